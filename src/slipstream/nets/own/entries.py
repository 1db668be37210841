"""The ways into a module of the user's: its `forward`, the option `forward`, or methods that the field knows."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

import torch
from torch import Tensor, nn

from slipstream.nets.own.sampling import Sampled, catch_samples
from slipstream.nets.own.task import Task

FORWARD = "forward"
GIVEN = "forward="
CLEANRL = "get_action_and_value"
RSL_RL = "act and evaluate"
PI_AND_V = "pi and v"
SAMPLING = "forward, which samples"


def sample_like_cleanrl(net: Any, obs: Any, state: Any = None) -> Any:
    """Return an action, its log-probability, the entropy and the value. The state is already reset where it must be."""
    if state is None:
        return net.get_action_and_value(obs)
    return net.get_action_and_value(obs, state, torch.zeros(len(obs), device=obs.device))


def sample_like_rsl_rl(net: Any, obs: Any) -> Any:
    """Return an action and the value. From version 3 on, rsl_rl takes a dictionary of groups of observations."""
    if isinstance(obs, Tensor) and hasattr(net, "obs_groups"):
        obs = {name: obs for names in net.obs_groups.values() for name in names}
    return net.act(obs), net.evaluate(obs)


def _list_distributions(caught: list[Sampled]) -> Any:
    return caught[0].distribution if len(caught) == 1 else [each.distribution for each in caught]


def _call_like_cleanrl(net: Any, obs: Any, state: Any = None) -> Any:
    with catch_samples() as caught:
        _, _, _, value, *after = sample_like_cleanrl(net, obs, state)
    return {"distribution": _list_distributions(caught), "value": value, "state": after or None}


def _call_like_rsl_rl(net: Any, obs: Any) -> Any:
    with catch_samples() as caught:
        _, value = sample_like_rsl_rl(net, obs)
    return {"distribution": _list_distributions(caught), "value": value}


def _call_pi_and_v(net: Any, obs: Any) -> Any:
    """An optional parameter of `pi` for the axis of its softmax gets that of the actions."""
    names = () if isinstance(net.pi, nn.Module) else inspect.signature(net.pi).parameters
    return net.pi(obs, **{name: -1 for name in names if name.endswith("dim")}), net.v(obs)


def _call_sampling_actor(net: Any, obs: Any) -> Any:
    with catch_samples() as caught:
        net(obs)
    return {"distribution": _list_distributions(caught)}


CONVENTIONS: dict[str, tuple[tuple[str, ...], Callable[..., Any]]] = {
    CLEANRL: (("get_action_and_value",), _call_like_cleanrl),
    RSL_RL: (("act", "evaluate"), _call_like_rsl_rl),
    PI_AND_V: (("pi", "v"), _call_pi_and_v),
    SAMPLING: (("forward",), _call_sampling_actor),
}


def has_forward(module: nn.Module) -> bool:
    """Tell whether a module has a `forward` that takes something."""
    is_defined = "forward" in vars(module) or type(module).forward is not nn.Module.forward
    return is_defined and bool(inspect.signature(module.forward).parameters)


def takes_one_argument(method: Any) -> bool:
    """Tell whether a method can be called with a single argument."""
    with suppress(TypeError):
        inspect.signature(method).bind(None)
        return True
    return False


def list_entries(module: nn.Module, task: Task) -> list[str]:
    """List the ways into a module, in the order in which they are tried."""
    if task.forward is not None:
        return [GIVEN]
    own = [FORWARD] if has_forward(module) else []
    if task.has_critics:
        return [SAMPLING, FORWARD] if own and task.head.kind == "squashed" else own
    known = [] if task.by_value else [CLEANRL, RSL_RL, PI_AND_V]
    if not takes_one_argument(getattr(module, "evaluate", None)):  # many others have these two names
        known = [name for name in known if name != RSL_RL]
    layers = [each for each in ("pi", "v") if isinstance(getattr(module, each, None), nn.Module)]
    if own and layers:  # `forward` may prepare their input
        known = [name for name in known if name != PI_AND_V]
    return own + [name for name in known if all(hasattr(module, method) for method in CONVENTIONS[name][0])]


def bind_entry(module: nn.Module, entry: str, task: Task) -> Callable[..., Any]:
    """Return the function that takes the observation, and any state and mask."""
    if entry == FORWARD:
        return module
    function = task.forward if entry == GIVEN else CONVENTIONS[entry][1]
    assert function is not None
    return partial(function, module)


def read_signature(module: nn.Module, entry: str, task: Task) -> inspect.Signature:
    """Return the signature of `bind_entry`'s function."""
    return inspect.signature(module.forward if entry == FORWARD else bind_entry(module, entry, task))
