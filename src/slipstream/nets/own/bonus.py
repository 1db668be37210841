"""An exploration bonus of the user's: a module with `forward` and perhaps `loss`, or a function."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, Protocol

import numpy as np
import torch
from gymnasium import spaces
from torch import Tensor, nn

from slipstream.errors import USER_ERRORS, ConfigError, abbreviate_value, format_one_line
from slipstream.nets.distributions import Head
from slipstream.nets.inputs.images import Parts, convert_to_floats
from slipstream.nets.own.construction import OF_INPUTS, OF_OUTPUTS, OF_SHAPE, seed_generators
from slipstream.nets.transfers import download, upload
from slipstream.nets.user_modules.buffers import store_buffers
from slipstream.nets.user_modules.copies import copy_module, move_module
from slipstream.nets.user_modules.frozen import mark_fixed_modules, set_module_mode
from slipstream.nets.user_modules.torch_defaults import use_float32
from slipstream.rollout import Array

ARGUMENTS = "(obs, action, next_obs)"


class Spaces(Protocol):
    """What a bonus is made for; a `Description` has it."""

    @property
    def observation_space(self) -> spaces.Space[Any]: ...
    @property
    def action_space(self) -> spaces.Space[Any]: ...
    @property
    def shape(self) -> tuple[int, ...]: ...
    @property
    def head(self) -> Head: ...
    @property
    def encoder(self) -> Any: ...
    @property
    def decoder(self) -> Any: ...


class OwnBonus(nn.Module):
    """Calls `bonus` on NumPy arrays of `N` transitions; each call's `key` seeds the random numbers that it draws."""

    anchor: Tensor

    def __init__(self, bonus: Callable[..., Any], title: str, env: Spaces) -> None:
        super().__init__()
        self.bonus: Any = bonus
        self.title = title
        self.parts: Parts | None = env.encoder.parts
        self.decoder = env.decoder if isinstance(env.action_space, spaces.Box) else None
        self.register_buffer("anchor", torch.zeros(0), persistent=False)  # tells the device

    @property
    def learns(self) -> bool:
        """Whether it has a loss."""
        return isinstance(self.bonus, nn.Module) and hasattr(self.bonus, "loss")

    def make_error(self, cause: str) -> ConfigError:
        """Make the refusal of this bonus."""
        return ConfigError(f"explore: {self.title} {cause}")

    def predict(self, obs: Array, action: Array, next_obs: Array, key: Array) -> list[Array]:
        """Compute the bonus of each transition."""
        with torch.no_grad():
            bonus = self._call(self.bonus, "forward", obs, action, next_obs, key)
        if not isinstance(bonus, Tensor) or bonus.shape != (len(obs),):
            raise self.make_error(
                f"returns {_describe_result(bonus)} for {len(obs)} transitions; the bonus is a tensor [{len(obs)}]"
            )
        return download([bonus.float()])

    def compute_loss(self, obs: Array, action: Array, next_obs: Array, key: Array) -> Tensor:
        """Compute the loss in `train()` mode."""
        set_module_mode(self.bonus, True)
        try:
            with torch.enable_grad():
                loss = self._call(self.bonus.loss, "loss", obs, action, next_obs, key)
        finally:
            set_module_mode(self.bonus, False)
        if not isinstance(loss, Tensor) or loss.numel() != 1:
            raise self.make_error(f"returns {_describe_result(loss)} from loss; that must be a tensor of one number")
        if not loss.requires_grad:
            raise self.make_error("has a loss that depends on no trained parameter; remove its detach or no_grad")
        return loss

    def learn(self, **transitions: Array) -> dict[str, float]:
        """Add the gradient of the loss, if there is one, and return it as a metric."""
        if not self.learns:
            return {}
        loss = self.compute_loss(**transitions)
        loss.backward()  # type: ignore[no-untyped-call]
        return {"bonus_loss": loss.item()}

    def _call(
        self, function: Callable[..., Any], name: str, obs: Array, action: Array, next_obs: Array, key: Array
    ) -> object:
        if self.decoder is not None:
            action = self.decoder.decode(action).astype(np.float32).reshape(action.shape)
        # These are copies, which the user's code may change.
        arrays = convert_to_floats(obs, self.parts), action.copy(), convert_to_floats(next_obs, self.parts)
        inputs = [upload(array, self.anchor.device) for array in arrays]
        try:
            with _seed_torch(int(key[0])):
                return function(*inputs)
        except USER_ERRORS as error:
            shapes = ", ".join(str(list(each.shape)) for each in inputs)
            raise self.make_error(
                f"raised {type(error).__name__} in {name}{ARGUMENTS} of the shapes {shapes}: {format_one_line(error)}"
                + (". A Dict comes as one vector, in the order of its space" if isinstance(error, IndexError) else "")
            ) from error


@contextmanager
def _seed_torch(seed: int) -> Iterator[None]:
    with use_float32(), torch.random.fork_rng(devices=[]):
        torch.default_generator.manual_seed(seed)
        yield


def _describe_result(result: object) -> str:
    return f"a tensor {list(result.shape)}" if isinstance(result, Tensor) else f"a {type(result).__name__}"


def make_bonus(given: Any, title: str, env: Spaces, seed: int) -> OwnBonus:
    """Make a bonus in `eval()` mode from the class of a module, an instance or a function.

    Raises:
        ConfigError: it is none of these, or its constructor fails.
    """
    inner = given.func if isinstance(given, partial) else given
    if inspect.isfunction(inner):
        return OwnBonus(given, title, env)
    if not issubclass(inner if isinstance(inner, type) else type(inner), nn.Module):
        raise ConfigError(f"explore: {title} is neither an nn.Module nor a function of {ARGUMENTS}")
    with seed_generators(seed):
        module = copy_module(given) if isinstance(given, nn.Module) else _construct_module(given, title, env)
    move_module(module, "cpu").float()
    mark_fixed_modules(module)
    store_buffers(module)
    return OwnBonus(module.eval(), title, env)


def _construct_module(factory: Callable[..., nn.Module], title: str, env: Spaces) -> nn.Module:
    """Give each parameter without a default the value that its name stands for, as in a network's constructor."""
    shape = convert_to_floats(np.zeros((1, *env.shape), env.encoder.dtype), env.encoder.parts).shape[1:]
    known: dict[str, object] = {"observation_space": env.observation_space, "action_space": env.action_space}
    known |= dict.fromkeys(OF_SHAPE.split(), shape)
    known |= dict.fromkeys(OF_INPUTS.split(), next(iter(shape), 1))
    known |= dict.fromkeys(OF_OUTPUTS.split(), sum(env.head.sizes) + env.head.numbers)
    variadic = (inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD)
    parameters = inspect.signature(factory).parameters.values()
    required = [each.name for each in parameters if each.default is each.empty and each.kind not in variadic]
    if missing := [name for name in required if name not in known]:
        raise ConfigError(
            f"explore: {title} needs {', '.join(missing)}; give that a default. A bonus gets obs_shape, obs_dim, "
            "n_actions, observation_space and action_space by these names"
        )
    try:
        return factory(**{name: known[name] for name in required})
    except USER_ERRORS as error:
        passed = ", ".join(f"{name}={abbreviate_value(known[name])}" for name in required)
        raise ConfigError(
            f"explore: {title}({passed}) raised {type(error).__name__}: {format_one_line(error)}"
        ) from error
