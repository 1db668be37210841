"""Arguments of Stable-Baselines3 that have no equivalent, each with the nearest way."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable
from typing import Any, TypeVar, cast

from slipstream.errors import ArgumentError, abbreviate_value, nearest

Function = TypeVar("Function", bound=Callable[..., Any])
OPTIONS = "options= passes options of slipstream.train"
BUFFER = "Slipstream's buffers lie in shared memory; options={'replay': {'kind': ...}} selects a sampler"
NEAREST = {
    **dict.fromkeys(
        ("use_sde", "sde_sample_freq", "use_sde_at_warmup"),
        "gSDE is not implemented; use options={'correlated_noise': 0.3} on-policy, and action_noise off-policy",
    ),
    **dict.fromkeys(("rollout_buffer_class", "rollout_buffer_kwargs", "replay_buffer_class"), BUFFER),
    "optimize_memory_usage": "leave it out, as the replay buffer always stores each observation once",
    "target_update_interval": "the target network is updated after every gradient step; lower tau instead",
    "clip_range_vf": "give a number",
    "optimizer_class": "options={'algo': {'optimizer': ...}} selects adam, muon, rmsprop or sgd",
    "optimizer_kwargs": "options={'algo': {'epsilon': ...}} sets the optimizer's epsilon",
    "share_features_extractor": "options={'net': {'critic': ...}} selects a shared or a separate torso",
    "save_replay_buffer": "the run's own checkpoints hold the replay buffer",
    **dict.fromkeys(("replay_buffer", "rollout_buffer"), f"{BUFFER}. A callback gets each step in self.locals"),
    "load_replay_buffer": "slipstream.resume continues a run with its replay buffer",
    "net_arch": "give a list of widths, or a dictionary with those of pi, and of vf or qf",
    "activation_fn": "give an activation of torch.nn without parameters; a features_extractor_class may have any",
    "train_freq": "give it in steps, or with gradient_steps=-1; actors and the learner run at the same time",
    "policy": "a features_extractor_class holds a network of your own, and model.trained.network is the torch module",
    "callback": "give a BaseCallback, a function, or an object with Slipstream's on_update or on_episode",
    "train": "see the guide 'Modify an algorithm'",
}


class Unsupported(ArgumentError, AttributeError):
    """An attribute that Slipstream's classes lack; `hasattr` says False."""


def make_unsupported_error(name: str) -> Unsupported:
    """The error for such an attribute."""
    way = NEAREST.get(name, "model.trained is the policy, and model.result the run")
    return Unsupported(f"{name} has no equivalent in Slipstream; {way}")


def explain_unknown_arguments(function: Function) -> Function:
    """Wrap a function so that an unknown argument gets an error with the nearest valid name."""
    names = inspect.signature(function).parameters

    @functools.wraps(function)
    def call(*args: Any, **kwargs: Any) -> Any:
        for name in kwargs.keys() - names:
            raise ArgumentError(
                f"{name} has no equivalent in Slipstream; the nearest is {nearest(name, names, 1, 0)[0]}"
            )
        return function(*args, **kwargs)

    return cast(Function, call)


def refuse(name: str, value: object) -> ArgumentError:
    """The error for an argument without an equivalent."""
    return ArgumentError(
        f"{name}: {abbreviate_value(value)} has no equivalent in Slipstream; {NEAREST.get(name, OPTIONS)}"
    )


def refuse_any(**arguments: object) -> None:
    """Raise for the first of these that is set."""
    for name, value in arguments.items():
        if value:
            raise refuse(name, value)
