"""Makes the user's module from a class, a factory or an instance."""

from __future__ import annotations

import inspect
import random
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from copy import deepcopy
from types import SimpleNamespace
from typing import Any

import numpy as np
import torch
from torch import nn

from slipstream.errors import USER_ERRORS, ConfigError, format_one_line
from slipstream.nets.buffers import freeze_buffers
from slipstream.nets.frozen import mark_fixed_modules
from slipstream.nets.own.keras_model import KerasModule, is_keras_model
from slipstream.nets.own.task import Task
from slipstream.nets.torch_defaults import use_float32

# The length of a vector and the channels of an image are both its first size.
OF_INPUTS = "num_inputs n_inputs n_observations obs_dim obs_size state_dim state_size s_dim input_dim in_channels"
OF_SHAPE = "shape obs_shape observation_shape input_shape state_shape"
OF_OUTPUTS = "num_actions n_actions action_dim act_dim action_size a_dim num_outputs n_outputs output_dim"


def _list_known_arguments(task: Task) -> dict[str, object]:
    both = {"observation_space": task.observation_space, "action_space": task.action_space}
    env = SimpleNamespace(**both, **{f"single_{name}": space for name, space in both.items()})
    known: dict[str, object] = {**both, "obs_space": task.observation_space, "env": env, "envs": env}
    known |= dict.fromkeys(OF_SHAPE.split(), task.shape)
    known |= dict.fromkeys(OF_OUTPUTS.split(), task.head.outputs)
    return known | dict.fromkeys(OF_INPUTS.split(), next(iter(task.shape), 1))


def _call_factory(factory: Callable[..., Any], task: Task, name: str) -> Any:
    """Give each parameter without a default the value that its name stands for."""
    known = _list_known_arguments(task)
    variadic = (inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD)
    parameters = inspect.signature(factory).parameters.values()
    required = [each.name for each in parameters if each.default is each.empty and each.kind not in variadic]
    if unknown := [each for each in required if each not in known]:
        raise ConfigError(
            f"network: {name} needs {', '.join(unknown)}; give an instance, or a function such as "
            f"`lambda observation_space, action_space: {name}(...)`"
        )
    try:
        return factory(**{each: known[each] for each in required})
    except USER_ERRORS as error:
        raise ConfigError(f"network: making {name} raised {type(error).__name__}: {format_one_line(error)}") from error


@contextmanager
def _seed_generators(seed: int) -> Iterator[None]:
    """Keras draws its seeds from `random`, and some initializers draw from NumPy."""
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


def make_module(source: Any, task: Task, seed: int, name: str) -> nn.Module:
    """Make a new module in `eval()` mode, with its own initialization or with the weights of the instance.

    Raises:
        ConfigError: that fails, or the result is no network that workers can share.
    """
    with _seed_generators(seed):
        made = source if is_instance(source) else _call_factory(source, task, name)
        if not is_instance(made):
            raise ConfigError(f"network: {name} gives a {type(made).__name__}, not an nn.Module or a Keras model")
        if isinstance(made, torch.jit.ScriptModule):
            raise ConfigError(f"network: {name} is TorchScript; give the nn.Module that it was made from")
        # A factory may return an object that the user keeps.
        module = KerasModule(made, task.shape) if is_keras_model(made) else _copy_module(made, task)
    if next(module.parameters(), None) is None:
        raise ConfigError(f"network: {name} has no parameters")
    mark_fixed_modules(module)
    freeze_buffers(module, task.shape, name, option="network")
    return module.eval()


def _copy_module(original: nn.Module, task: Task) -> nn.Module:
    module = deepcopy(original).cpu().float()
    if any(isinstance(each, nn.UninitializedParameter) for each in module.parameters()):
        with suppress(Exception), torch.no_grad():  # a lazy layer takes its size from its first input
            module(torch.zeros(2, *task.shape))
    for name, parameter in module.named_parameters():
        if isinstance(parameter, nn.UninitializedParameter):
            raise ConfigError(f"network: {name} has no size yet; call the network once, and give that instance")
    return module
