"""Makes the user's module from a class, a factory or an instance."""

from __future__ import annotations

import inspect
import random
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from types import SimpleNamespace
from typing import Any

import numpy as np
import torch
from torch import nn

from slipstream.errors import USER_ERRORS, ConfigError, abbreviate_value, format_one_line
from slipstream.nets.own.inputs import LAYOUTS, list_layouts
from slipstream.nets.own.keras_model import KerasModule, build_on_cpu, is_keras_model
from slipstream.nets.own.task import Task
from slipstream.nets.user_modules.buffers import store_buffers
from slipstream.nets.user_modules.copies import copy_module, move_module
from slipstream.nets.user_modules.frozen import mark_fixed_modules
from slipstream.nets.user_modules.torch_defaults import use_float32
from slipstream.system.generator_lock import GLOBAL_GENERATORS

# The length of a vector and the channels of an image are both its first size.
OF_INPUTS = (
    "num_inputs n_inputs n_observations obs_dim obs_size state_dim state_size s_dim input_dim in_channels n_obs in_dim "
    "observation_dim observation_size input_size in_features num_obs num_actor_obs num_critic_obs"
)
OF_SHAPE = "shape obs_shape observation_shape input_shape input_dims state_shape"
OF_OUTPUTS = (
    "num_actions n_actions action_dim act_dim action_size a_dim num_outputs n_outputs output_dim act_size n_acts "
    "output_size out_features out_dim"
)
OF_QUANTILES = "quantiles n_quantiles num_quantiles"
OF_LIMIT = "max_action act_limit action_limit action_bound"


def _list_known_arguments(task: Task) -> dict[str, object]:
    both = {"observation_space": task.observation_space, "action_space": task.action_space}
    env = SimpleNamespace(**both, **{f"single_{name}": space for name, space in both.items()})
    known: dict[str, object] = {**both, "obs_space": task.observation_space, "env": env, "envs": env}
    known |= dict.fromkeys(OF_SHAPE.split(), task.shape)
    known |= dict.fromkeys(OF_OUTPUTS.split(), task.width)
    if task.is_continuous:
        known |= dict.fromkeys(OF_LIMIT.split(), float(np.max(task.middle + task.stretch)))
    x = LAYOUTS[list_layouts(task)[0][0]](torch.zeros(1, *task.shape), task)
    groups = x if isinstance(x, dict) else {"policy": x}  # as rsl_rl describes the observations
    known |= {"obs": groups, "obs_groups": {"policy": list(groups), "critic": list(groups)}}
    return known | dict.fromkeys(OF_INPUTS.split(), next(iter(task.shape), 1))


def _call_factory(factory: Callable[..., Any], known: dict[str, object], name: str, kwargs: Mapping[str, Any]) -> Any:
    """Give each further parameter without a default the value that its name stands for."""
    variadic = (inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD)
    parameters = inspect.signature(factory).parameters.values()
    required = [each.name for each in parameters if each.default is each.empty and each.kind not in variadic]
    if missing := [each for each in required if each not in known and each not in kwargs]:
        example = ", ".join(f"{each!r}: ..." for each in missing)
        raise ConfigError(f"network: {name} needs {', '.join(missing)}; give network_kwargs={{{example}}}")
    arguments = {each: known[each] for each in required if each in known} | dict(kwargs)
    try:
        return factory(**arguments)
    except USER_ERRORS as error:
        passed = ", ".join(f"{key}={abbreviate_value(value)}" for key, value in arguments.items())
        raise ConfigError(
            f"network: {name}({passed}) raised {type(error).__name__}: {format_one_line(error)}. network_kwargs gives "
            "other values"
        ) from error


def initialize_again(module: nn.Module, seed: int) -> None:
    """Make a twin of an instance differ from it: each trained layer draws new weights."""
    with seed_generators(seed):
        for part in module.modules():
            if hasattr(part, "reset_parameters") and any(each.requires_grad for each in part.parameters(recurse=False)):
                part.reset_parameters()  # type: ignore[operator]


@contextmanager
def seed_generators(seed: int) -> Iterator[None]:
    """Keras draws its seeds from `random`, and some initializers draw from NumPy."""
    with GLOBAL_GENERATORS:
        of_python, of_numpy = random.getstate(), np.random.get_state()  # noqa: NPY002
        random.seed(seed)
        np.random.seed(seed)  # noqa: NPY002
        try:
            with use_float32(), torch.random.fork_rng(devices=[]):
                torch.default_generator.manual_seed(seed)
                yield
        finally:
            random.setstate(of_python)
            np.random.set_state(of_numpy)  # noqa: NPY002


def is_instance(source: object) -> bool:
    """Tell whether this is a network, rather than what makes one."""
    return isinstance(source, nn.Module) or is_keras_model(source)


def make_module(
    source: Any, task: Task, seed: int, name: str, kwargs: Mapping[str, Any] | None = None, quantiles: int = 1
) -> nn.Module:
    """Make a new module in `eval()` mode, with its own initialization or with the weights of the instance.

    Raises:
        ConfigError: that fails, or the result is no network that workers can share.
    """
    known = _list_known_arguments(task) | dict.fromkeys(OF_QUANTILES.split(), quantiles)
    with seed_generators(seed), build_on_cpu():
        made = source if is_instance(source) else _call_factory(source, known, name, kwargs or {})
        if not is_instance(made):
            raise ConfigError(f"network: {name} gives a {type(made).__name__}, not an nn.Module or a Keras model")
        if isinstance(made, torch.jit.ScriptModule):
            raise ConfigError(f"network: {name} is TorchScript; give the nn.Module that it was made from")
        # A factory may return an object that the user keeps.
        module = KerasModule(made, task.shape) if is_keras_model(made) else _copy_module(made, task)
    if next(module.parameters(), None) is None:
        raise ConfigError(f"network: {name} has no parameters")
    mark_fixed_modules(module)
    store_buffers(module)
    return module.eval()


def _copy_module(original: nn.Module, task: Task) -> nn.Module:
    """Of what `torch.compile` has wrapped, the module inside is trained."""
    module: nn.Module = copy_module(vars(original)["_modules"].get("_orig_mod", original))
    move_module(module, "cpu").float()
    if any(isinstance(each, nn.UninitializedParameter) for each in module.parameters()):
        with suppress(Exception), torch.no_grad():  # a lazy layer takes its size from its first input
            module(torch.zeros(2, *task.shape))
    for name, parameter in module.named_parameters():
        if isinstance(parameter, nn.UninitializedParameter):
            raise ConfigError(f"network: {name} has no size yet; call the network once, and give that instance")
    return module
