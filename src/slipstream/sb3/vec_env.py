"""Vectorized environments with the interface of Stable-Baselines3's `VecEnv`."""

from __future__ import annotations

import copy
import pickle
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import cached_property, partial
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np

from slipstream.config.machine import is_installed
from slipstream.config.values import Json
from slipstream.envs.core import instances
from slipstream.envs.core.infos import as_reward
from slipstream.envs.core.layers import is_instance, list_layers
from slipstream.envs.core.old_gym import convert_old_gym
from slipstream.envs.families.gym import EnvFactory
from slipstream.envs.running_statistics import OBSERVATION_STATISTICS, REWARD_STATISTICS
from slipstream.errors import ArgumentError
from slipstream.sb3 import original
from slipstream.system.code_pickler import pickle_with_code
from slipstream.warning import warn

Factory = Callable[[], gym.Env[Any, Any]]
Indices = int | Iterable[int] | None
Stepped = tuple[Any, np.ndarray, np.ndarray, list[Json]]


class DummyVecEnv:
    """Environments in this process.

    Attributes:
        private: the script holds none of them and has changed none, so workers may train on copies of their own.
        name, env_kwargs: the id that makes one, if an id does.
    """

    parallel = False  # whether the workers' copies are spread over several processes

    def __init__(self, env_fns: Sequence[Factory], *, private: bool = False) -> None:
        self.env_fns, self.num_envs, self.private, self.copied = list(env_fns), len(env_fns), private, False
        self.name = ""
        self.env_kwargs: Json = {}
        self.next_seed: int | None = None
        self.next_options: list[Json | None] = [None] * self.num_envs
        self.reset_infos: list[Json] = [{} for _ in env_fns]
        original.is_imported()
        if not private:  # the factories' variables may be bound to something else by the next line
            self._envs  # noqa: B018

    def for_training(self) -> object:
        """The environment as `slipstream.train` takes it."""
        if self.name and self.private:
            return self.name
        factories = self.env_fns if self.private or self.parallel else [partial(_copy, env) for env in self._envs]

        def make_environment(env_index: int) -> gym.Env[Any, Any]:
            return factories[env_index % len(factories)]()

        return make_environment

    @cached_property
    def _envs(self) -> list[gym.Env[Any, Any]]:
        envs: list[gym.Env[Any, Any]] = []
        for make in self.env_fns:
            env = convert_old_gym(make())
            envs.append(_copy(env) if any(env.unwrapped is other.unwrapped for other in envs) else env)
        return envs

    @property
    def envs(self) -> list[gym.Env[Any, Any]]:
        """The environments; from now on training steps these very objects."""
        self._expose()
        return self._envs

    def _expose(self) -> None:
        if self.private and self.copied:
            warn("option", "the last learn stepped copies of these environments; later calls step them")
        self.private = False

    @cached_property
    def _first(self) -> gym.Env[Any, Any]:
        if "_envs" in vars(self) or (self.num_envs == 1 and not self.parallel):
            return self._envs[0]
        env: gym.Env[Any, Any] = convert_old_gym(self.env_fns[0]())
        env.close()
        return env

    def __getattr__(self, name: str) -> Any:
        if name in ("observation_space", "action_space", "render_mode", "metadata"):
            return vars(self).setdefault(name, getattr(self._first, name))
        raise AttributeError(f"{type(self).__name__} has no {name}; get_attr and env_method reach its environments")

    @property
    def unwrapped(self) -> DummyVecEnv:
        """Itself."""
        return self

    def getattr_depth_check(self, name: str, already_found: bool) -> str | None:
        """Return this class if a wrapper of Stable-Baselines3 hides its attribute."""
        return type(self).__name__ if already_found and hasattr(self, name) else None

    def seed(self, seed: int | None = None) -> list[int | None]:
        """Seed the next `reset`; environment i gets seed + i."""
        self.next_seed = seed
        return [None if seed is None else seed + i for i in range(self.num_envs)]

    def set_options(self, options: list[Json | None] | Json | None = None) -> None:
        """The options of the next `reset`, for all environments or for each."""
        self._expose()
        self.next_options = copy.deepcopy(options if isinstance(options, list) else [options] * self.num_envs)

    def reset(self) -> Any:
        """The first observations, stacked."""
        each = zip(self._envs, self.seed(self.next_seed), self.next_options, strict=True)
        results = [env.reset(seed=seed, **({"options": options} if options else {})) for env, seed, options in each]
        self.next_seed, self.next_options = None, [None] * self.num_envs
        self.reset_infos = [info for _, info in results]
        return _stack_observations(self.observation_space, [obs for obs, _ in results])

    def step_async(self, actions: Any) -> None:
        """Keep the actions for `step_wait`."""
        self.actions = actions

    def step_wait(self) -> Stepped:
        """Observations, rewards, dones and infos. A finished environment is reset at once."""
        rows = []
        for i, env in enumerate(self._envs):
            obs, reward, terminated, truncated, info = env.step(self.actions[i])
            info = {**info, "TimeLimit.truncated": truncated and not terminated}
            if terminated or truncated:
                info["terminal_observation"], (obs, self.reset_infos[i]) = copy.deepcopy(obs), env.reset()
            rows.append((obs, reward, bool(terminated or truncated), info))
        observations, rewards, dones, infos = zip(*rows, strict=True)
        earned = np.array(rewards, np.float32).reshape(self.num_envs)
        return _stack_observations(self.observation_space, observations), earned, np.array(dones), list(infos)

    def step(self, actions: Any) -> Stepped:
        """See `step_wait`."""
        self.step_async(actions)
        return self.step_wait()

    def _select_envs(self, indices: Indices) -> list[gym.Env[Any, Any]]:
        return self.envs if indices is None else [self.envs[i] for i in np.ravel(indices)]  # type: ignore[arg-type]

    def has_attr(self, attr_name: str) -> bool:
        """Whether the environments have an attribute."""
        return self._first.has_wrapper_attr(attr_name)

    def get_attr(self, attr_name: str, indices: Indices = None) -> list[Any]:
        """An attribute of each environment."""
        return [env.get_wrapper_attr(attr_name) for env in self._select_envs(indices)]

    def set_attr(self, attr_name: str, value: object, indices: Indices = None) -> None:
        """Set an attribute of each environment, in the wrapper that has it."""
        for env in self._select_envs(indices):
            env.set_wrapper_attr(attr_name, value)

    def env_method(self, method_name: str, *args: Any, indices: Indices = None, **kwargs: Any) -> list[Any]:
        """Call a method of each environment."""
        return [method(*args, **kwargs) for method in self.get_attr(method_name, indices)]

    def env_is_wrapped(self, wrapper_class: type, indices: Indices = None) -> list[bool]:
        """Whether each environment has a wrapper of this class."""
        envs = self._envs if indices is None else self._select_envs(indices)
        return [any(isinstance(layer, wrapper_class) for layer in list_layers(env)) for env in envs]

    def get_images(self) -> list[Any]:
        """Render each environment."""
        return [env.render() for env in self._envs]

    def render(self, mode: str | None = None) -> Any:
        """The environments' images side by side; with the mode `human`, in a window."""
        if self.render_mode != "rgb_array":
            return self.get_images()[0]
        image = np.hstack(self.get_images())
        if mode != "human":
            return image
        if not is_installed("pygame"):
            raise ArgumentError("render: a window needs pygame: pip install 'slipstream-rl[classic]'")
        import pygame

        pygame.display.init()
        pygame.surfarray.blit_array(pygame.display.set_mode(image.shape[1::-1]), image.swapaxes(0, 1))
        pygame.event.pump()
        return pygame.display.flip()

    def close(self) -> None:
        """Close the environments."""
        for env in vars(self).get("_envs", []):
            env.close()


def _copy(env: gym.Env[Any, Any]) -> Any:
    return instances.Instance(env)()


def _stack_observations(space: gym.Space[Any], observations: Sequence[Any]) -> Any:
    if isinstance(space, gym.spaces.Dict):
        return {key: _stack_observations(part, [obs[key] for obs in observations]) for key, part in space.items()}
    if isinstance(space, gym.spaces.Tuple):
        return tuple(_stack_observations(part, [obs[i] for obs in observations]) for i, part in enumerate(space))
    return np.array(observations, space.dtype).reshape(len(observations), *(space.shape or ()))


class SubprocVecEnv(DummyVecEnv):
    """Training spreads these environments over workers. Where the script needs them itself, they are in its process."""

    parallel = True

    def __init__(self, env_fns: Sequence[Factory], start_method: str | None = None) -> None:
        """`start_method` has no effect, as workers are started by Slipstream's launcher."""
        frozen = None
        with suppress(Exception):  # what cannot be pickled stays in this process
            frozen = pickle.loads(pickle_with_code(list(env_fns)))
        super().__init__(frozen or env_fns, private=frozen is not None)


original.VECTORIZED.append(DummyVecEnv)


class EpisodeInfo(gym.Wrapper[Any, Any, Any, Any]):
    """Puts each episode's return, length and time into its last `info`, as a `Monitor` does."""

    def __init__(self, env: gym.Env[Any, Any]) -> None:
        super().__init__(env)
        self._total, self._length, self._begun = 0.0, 0, time.time()

    def reset(self, **kwargs: Any) -> Any:
        """Begin an episode."""
        self._total, self._length = 0.0, 0
        return self.env.reset(**kwargs)

    def step(self, action: Any) -> Any:
        """Step the environment, and add the episode's statistics to its last `info`."""
        obs, reward, terminated, truncated, info = self.env.step(action)
        self._total, self._length = self._total + as_reward(reward), self._length + 1
        if terminated or truncated:
            info = {"episode": {"r": self._total, "l": self._length, "t": time.time() - self._begun}, **info}
        return obs, reward, terminated, truncated, info


def make_vec_env(
    env_id: str | Callable[..., gym.Env[Any, Any]],
    n_envs: int = 1,
    seed: int | None = None,
    start_index: int = 0,
    monitor_dir: str | None = None,
    wrapper_class: Callable[..., gym.Env[Any, Any]] | None = None,
    env_kwargs: dict[str, Any] | None = None,
    vec_env_cls: Any = None,
    vec_env_kwargs: dict[str, Any] | None = None,
    monitor_kwargs: dict[str, Any] | None = None,
    wrapper_kwargs: dict[str, Any] | None = None,
) -> Any:
    """`n_envs` environments of an id, a class or a factory."""
    kwargs, logs = dict(env_kwargs or {}), bool(monitor_dir or monitor_kwargs)
    factory = EnvFactory(env_id) if isinstance(env_id, str) else env_id
    monitor = original.import_helper("Monitor") if logs or original.is_imported() else None
    modes = getattr(factory.target(), "metadata", {}) if isinstance(factory, EnvFactory) else {}
    renders = (
        {"render_mode": "rgb_array"} if isinstance(modes, dict) and "rgb_array" in modes.get("render_modes", ()) else {}
    )

    def make(rank: int) -> gym.Env[Any, Any]:
        try:
            env = factory(**renders | kwargs)
        except TypeError:  # it may take no render_mode
            env = factory(**kwargs)
        env = convert_old_gym(env)
        if seed is not None:
            env.action_space.seed(seed + rank)
        file = monitor_dir and str(Path(monitor_dir, str(rank)))
        env = monitor(env, file, **(monitor_kwargs or {})) if monitor else EpisodeInfo(env)
        return env if wrapper_class is None else wrapper_class(env, **(wrapper_kwargs or {}))

    # An Atari id would be preprocessed by Slipstream, and is not by Stable-Baselines3.
    named = isinstance(factory, EnvFactory) and not (wrapper_class or logs or "ale_py" in str(factory.spec.entry_point))
    kind = vec_env_cls or DummyVecEnv
    arguments = {"private": named} if kind is DummyVecEnv else vec_env_kwargs or {}
    made = kind([partial(make, start_index + i) for i in range(n_envs)], **arguments)
    made.seed(seed)
    if isinstance(made, DummyVecEnv):
        made.name, made.env_kwargs = (str(env_id), kwargs) if named else ("", {})
    return made


def to_vec_env(env: Any) -> Any:
    """An id, an environment or a `VecEnv` of any library as the latter."""
    if isinstance(env, str):
        return make_vec_env(env)
    if not is_instance(env) or isinstance(env, gym.vector.VectorEnv):
        raise ArgumentError(
            f"env: {type(env).__name__} is not supported; give an id, a Gymnasium environment or a VecEnv. "
            "slipstream.train takes a gymnasium.vector.VectorEnv"
        )
    if hasattr(type(env), "step_async"):
        return env
    env = convert_old_gym(env)
    if any(type(layer).__name__ == "Monitor" for layer in list_layers(env)):
        return DummyVecEnv([lambda: env])
    return DummyVecEnv([lambda: (original.import_helper("Monitor") if original.is_imported() else EpisodeInfo)(env)])


def can_copy_to_workers(env: Any) -> bool:
    """Whether workers may train on their own copies: no wrapper keeps statistics or writes a file for the script."""
    if not (isinstance(env, DummyVecEnv) and env.private):
        return False
    own = () if env.name else list_layers(env._first)
    names = ("results_writer", OBSERVATION_STATISTICS, *REWARD_STATISTICS)
    return not any(vars(layer).get(name) is not None for layer in own for name in names)
