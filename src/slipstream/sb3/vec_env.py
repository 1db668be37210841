"""Vectorized environments: the factories that a model trains with, and Stable-Baselines3's interface to step them."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cached_property, partial
from typing import Any

import gymnasium as gym
import numpy as np
from gymnasium.vector.utils import concatenate, create_empty_array

from slipstream.envs.core import instances
from slipstream.envs.gym import EnvFactory
from slipstream.errors import ArgumentError
from slipstream.sb3.unsupported import refuse, refuse_any

Factory = Callable[[], gym.Env[Any, Any]]


class DummyVecEnv:
    """Training makes its own environments of the factories. `reset` and `step` use others, in this process."""

    parallel = False  # whether training spreads the environments over workers

    def __init__(self, env_fns: Sequence[Factory]) -> None:
        self.env_fns, self.num_envs = list(env_fns), len(env_fns)
        self.trained: object = None  # what `slipstream.train` takes in their place: an id, or an environment
        self.env_kwargs: dict[str, Any] = {}
        self.next_seed: int | None = None

    def for_training(self) -> object:
        """The environment as `slipstream.train` takes it."""
        if self.trained is not None or len(set(map(id, self.env_fns))) == 1:
            return self.env_fns[0] if self.trained is None else self.trained
        factories = self.env_fns

        def environment(env_index: int) -> gym.Env[Any, Any]:
            return factories[env_index % len(factories)]()

        return environment

    @cached_property
    def envs(self) -> list[gym.Env[Any, Any]]:
        """The environments of this process."""
        return [make() for make in self.env_fns]

    @cached_property
    def _spaces(self) -> tuple[gym.Space[Any], gym.Space[Any]]:
        env = self.envs[0] if "envs" in vars(self) or self.num_envs == 1 else self.env_fns[0]()
        if "envs" not in vars(self):
            env.close()
        return env.observation_space, env.action_space

    @property
    def observation_space(self) -> gym.Space[Any]:
        """Of one environment."""
        return self._spaces[0]

    @property
    def action_space(self) -> gym.Space[Any]:
        """Of one environment."""
        return self._spaces[1]

    def seed(self, seed: int | None = None) -> None:
        """Seed the next `reset`; environment i gets seed + i."""
        self.next_seed = seed

    def reset(self) -> Any:
        """The first observations, stacked."""
        seed, self.next_seed = self.next_seed, None
        return self._stacked([env.reset(seed=None if seed is None else seed + i)[0] for i, env in enumerate(self.envs)])

    def step(self, actions: Any) -> tuple[Any, np.ndarray, np.ndarray, list[dict[str, Any]]]:
        """Observations, rewards, dones and infos. A finished environment is reset at once."""
        rows = []
        for env, action in zip(self.envs, actions, strict=True):
            obs, reward, terminated, truncated, info = env.step(action)
            info = {**info, "TimeLimit.truncated": truncated and not terminated}
            if terminated or truncated:
                info["terminal_observation"], obs = obs, env.reset()[0]
            rows.append((obs, reward, terminated or truncated, info))
        observations, rewards, dones, infos = zip(*rows, strict=True)
        return self._stacked(observations), np.array(rewards, np.float32), np.array(dones), list(infos)

    def _stacked(self, observations: Sequence[Any]) -> Any:
        out: Any = create_empty_array(self.observation_space, self.num_envs)
        return concatenate(self.observation_space, observations, out)

    def render(self) -> Any:
        """Render the first environment, in the mode that it was made with."""
        return self.envs[0].render()

    def close(self) -> None:
        """Close the environments of this process."""
        for env in vars(self).pop("envs", []):
            env.close()


class SubprocVecEnv(DummyVecEnv):
    """Training spreads these environments over several worker processes."""

    parallel = True


def make_vec_env(
    env_id: str | Callable[..., gym.Env[Any, Any]],
    n_envs: int = 1,
    seed: int | None = None,
    start_index: int = 0,
    monitor_dir: str | None = None,
    wrapper_class: Callable[..., gym.Env[Any, Any]] | None = None,
    env_kwargs: dict[str, Any] | None = None,
    vec_env_cls: type[DummyVecEnv] | None = None,
    vec_env_kwargs: dict[str, Any] | None = None,
    monitor_kwargs: dict[str, Any] | None = None,
    wrapper_kwargs: dict[str, Any] | None = None,
) -> DummyVecEnv:
    """`n_envs` environments of an id, a class or a factory."""
    refuse_any(
        start_index=start_index, monitor_dir=monitor_dir, vec_env_kwargs=vec_env_kwargs, monitor_kwargs=monitor_kwargs
    )
    if vec_env_cls not in (None, DummyVecEnv, SubprocVecEnv):
        raise refuse("vec_env_cls", vec_env_cls)
    plain = partial(EnvFactory(env_id) if isinstance(env_id, str) else env_id, **(env_kwargs or {}))

    def wrapped() -> gym.Env[Any, Any]:
        return plain() if wrapper_class is None else wrapper_class(plain(), **(wrapper_kwargs or {}))

    made = (vec_env_cls or DummyVecEnv)([wrapped] * n_envs)
    made.seed(seed)
    # An Atari id would be preprocessed by Slipstream, and is not by Stable-Baselines3.
    if wrapper_class is None and not (isinstance(env_id, str) and "ale_py" in str(plain.func.spec.entry_point)):  # type: ignore[attr-defined]
        made.trained, made.env_kwargs = env_id, dict(env_kwargs or {})
    return made


def vectorized(env: object) -> DummyVecEnv:
    """An id, an environment or a vectorized environment of this module as the latter."""
    if isinstance(env, DummyVecEnv):
        return env
    if isinstance(env, str):
        return make_vec_env(env)
    if not instances.is_instance(env) or hasattr(type(env), "step_async") or isinstance(env, gym.vector.VectorEnv):
        raise ArgumentError(
            f"env: {type(env).__name__} is not supported; give an id, a Gymnasium environment, or the result of "
            "slipstream.sb3.make_vec_env. options={'normalize_observations': True, 'normalize_rewards': True} takes "
            "the place of VecNormalize"
        )
    single: Any = env
    made = DummyVecEnv([lambda: single])
    made.trained = env
    return made
