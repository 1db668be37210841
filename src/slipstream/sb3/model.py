"""What all models share: `learn`, `predict`, `save` and `load` over one run of Slipstream."""

from __future__ import annotations

import copy
import dataclasses
import os
import secrets
import warnings
from collections.abc import Callable
from pathlib import Path
from typing import Any, ClassVar, Self

import numpy as np

from slipstream.config.checks import check_run
from slipstream.config.run import Run
from slipstream.config.values import Json, flat, nested
from slipstream.errors import ArgumentError
from slipstream.sb3 import callbacks, saving
from slipstream.sb3.vec_env import DummyVecEnv, vectorized
from slipstream.schedule import POINTS, sampled
from slipstream.training.session.configure import configure, request_of
from slipstream.training.session.result import Result
from slipstream.training.train import resume, train
from slipstream.training.trained.loading import load, untrained
from slipstream.training.trained.policy import Policy

Schedule = float | Callable[[float], float]
Torso = Callable[..., Any] | None


class Model:
    """A subclass is a dataclass of Stable-Baselines3's arguments, which `_options` translates.

    Attributes:
        result: of the last `learn`; its `directory` is a normal run.
    """

    ALGORITHM: ClassVar[str]
    policy: Any
    env: Any
    policy_kwargs: Json | None
    stats_window_size: int
    tensorboard_log: str | None
    verbose: int
    seed: int | None
    device: Any
    options: Json | None

    def __post_init__(self) -> None:
        self.num_timesteps = 0
        self.result: Result | None = None
        self._init = ""  # what the next run starts from, if `result` is not continued
        self._offset = 0  # `num_timesteps` less the run's steps
        self._policy: Policy | None = None
        if self.env is not None:
            self.env = vectorized(self.env)
            self.seed = next(
                (seed for seed in (self.seed, self.env.next_seed) if seed is not None), secrets.randbits(31)
            )
            self._configured()  # an argument without an equivalent raises here

    def _options(self, total: int) -> tuple[Json, Torso]:
        """The algorithm's options of `slipstream.train`, by dotted names, for a run of `total` steps; and its torso."""
        raise NotImplementedError

    def _network(self, env: Any) -> tuple[Json, Torso]:
        """The options of `net`, and the torso of a feature extractor, for an environment's spaces."""
        raise NotImplementedError

    def _settings(self, total: int) -> tuple[Json, Torso]:
        options, torso = self._options(total)
        device = "cpu" if self.device == "auto" else str(self.device)
        options |= {"algorithm": self.ALGORITHM, "total_steps": total, "seed": self.seed, "device": device}
        options |= {"target_window": self.stats_window_size, "watch.tensorboard": self.tensorboard_log is not None}
        options |= {"env_kwargs": self.env.env_kwargs, "exclusive": False, "init": self._init}
        for name, schedule in (
            ("algo.learning_rate", "algo.learning_rate_schedule"),
            ("algo.clip_range", "algo.clip_schedule"),
        ):
            if name in options:
                options[name], options[schedule] = self._schedule(options[name], total)
        return options | flat(nested(self.options or {})), torso

    def _schedule(self, value: Schedule, total: int) -> tuple[float, Any]:
        """The value and shape over the run's steps, of a function of the progress that `num_timesteps` has left."""
        if not callable(value):
            return value, "constant"
        end = total + self._offset

        def of_run(left: float) -> float:
            return value(min(1.0, 1 - ((1 - left) * total + self._offset) / end))

        return sampled(of_run, min(20 * POINTS, POINTS * -(-total // end)))

    def _configured(self) -> tuple[Run, Any]:
        settings, torso = self._settings(Run.total_steps)
        name, objects = request_of(self.env.for_training(), torso, settings, Run())
        return check_run(configure(name, objects, settings, base=Run()).run), objects

    @property
    def n_envs(self) -> int:
        """The number of parallel environments."""
        return int(self.env.num_envs)

    @property
    def trained(self) -> Policy:
        """The current policy; its `network` is a torch module."""
        if self._policy is None:
            if self.result is None and self.env is None:
                raise ArgumentError("env: the model has none; give one, or call set_env")
            self._policy = untrained(*self._configured()) if self.result is None else load(self.result)
        return self._policy

    @property
    def observation_space(self) -> Any:
        """Of one environment."""
        return (self.env or self.trained.description).observation_space

    @property
    def action_space(self) -> Any:
        """Of one environment."""
        return (self.env or self.trained.description).action_space

    def get_env(self) -> DummyVecEnv | None:
        """The vectorized environment, to be stepped in this process."""
        env: DummyVecEnv | None = self.env
        return env

    def set_env(self, env: object) -> None:
        """Train in another environment with the same spaces; the next `learn` starts a new run from these weights."""
        new = vectorized(env)
        if self.env is not None or self._policy is not None:
            ours, theirs = ((e.observation_space, e.action_space) for e in (self, new))
            if [(type(s), s.shape) for s in ours] != [(type(s), s.shape) for s in theirs]:
                raise ArgumentError(f"set_env: the model's spaces are {ours}, the environment's {theirs}")
        if self.result is not None:
            self._policy, self._init, self.result = self.trained, os.fspath(self.result), None
        self.env, self.seed = new, secrets.randbits(31) if self.seed is None else self.seed

    def learn(
        self,
        total_timesteps: int,
        callback: object = None,
        log_interval: int | None = None,
        tb_log_name: str | None = None,
        reset_num_timesteps: bool = True,
        progress_bar: bool = False,
    ) -> Self:
        """Train for so many more steps. Later calls continue the same run, with its optimizer and replay buffer."""
        if self.env is None:
            raise ArgumentError("learn: the model has no environment; give env= to load, or call set_env")
        if log_interval is not None:
            warnings.warn("log_interval has no effect: metrics are logged by time (watch.every)", stacklevel=2)
        if int(total_timesteps) < 1:
            raise ArgumentError(f"total_timesteps: {total_timesteps} is too small; the minimum is 1")
        done = 0 if self.result is None else self.result.steps
        self._offset = (0 if reset_num_timesteps else self.num_timesteps) - done
        settings, torso = self._settings(done + int(total_timesteps))
        common: Json = {"torso": torso, "callbacks": callbacks.translated(callback, self, done)}
        common["show"] = "auto" if progress_bar else "plain" if self.verbose else "none"
        env = self.env.for_training()
        if self.result is None:
            self.result = train(env, options=Run(), run=self._directory(tb_log_name), **common, **settings)
        else:  # what the run has decided for itself stays
            changed = {
                name: value
                for name, value in settings.items()
                if name.startswith("algo.") or name in ("total_steps", "device")
            }
            self.result = resume(self.result, **common, **changed)
        self._policy, self.num_timesteps = None, self.result.steps + self._offset
        return self

    def _directory(self, name: str | None) -> Path | None:
        """`<tensorboard_log>/<name>_<n>` for the first n that is free."""
        if self.tensorboard_log is None:
            return None
        candidates = (Path(self.tensorboard_log, f"{name or type(self).__name__}_{n}") for n in range(1, 10**6))
        return next(path for path in candidates if not path.exists())

    def snapshot(self, policy: Policy) -> Self:
        """The model with the policy of a moment of its training."""
        made = copy.copy(self)
        made._policy, made.num_timesteps = policy, policy.steps + self._offset
        return made

    def predict(
        self, observation: Any, state: Any = None, episode_start: Any = None, deterministic: bool = False
    ) -> tuple[np.ndarray, Any]:
        """The action for one observation or a batch, and the hidden state of a recurrent policy, else None."""
        policy = self.trained
        if policy.state_size:
            policy.state = state
            if state is not None:
                policy.starts = (
                    np.zeros(len(state), bool) if episode_start is None else np.array(episode_start, bool, ndmin=1)
                )
        return np.asarray(policy.act(observation, deterministic)), policy.state if policy.state_size else None

    def save(self, path: str | os.PathLike[str]) -> None:
        """Write a policy file, `<path>.safetensors`, with the hyperparameters."""
        names = [f.name for f in dataclasses.fields(self) if f.name not in ("env", "device")]  # type: ignore[arg-type]
        arguments = {name: saving.plain(getattr(self, name)) for name in names}
        notes = {"model": type(self).__name__, "arguments": arguments, "num_timesteps": self.num_timesteps}
        self.trained.save(saving.file_for(path), {saving.NOTE: notes})

    @classmethod
    def load(
        cls, path: str | os.PathLike[str], env: object = None, device: Any = "auto", custom_objects: Json | None = None,
        **kwargs: Any,
    ) -> Self:  # fmt: skip
        """A model of `save`, or a zip of Stable-Baselines3, which needs `env`. Arguments override the saved ones."""
        file = saving.existing(path)
        names = {f.name for f in dataclasses.fields(cls)}  # type: ignore[arg-type]
        arguments, steps = saving.arguments_of(file, cls.__name__, cls.ALGORITHM, names)
        made: Any = cls(**{**arguments, "env": None, "device": device, **(custom_objects or {}), **kwargs})
        made.num_timesteps, made._init = steps, os.fspath(file.absolute())
        if file.suffix != ".zip":
            made._policy = load(file, torso=made._network(saving.spaces_of(file))[1])
        elif env is None:
            raise ArgumentError(f"{file} keeps its spaces in a pickle, which is not read; give env=")
        if env is not None:
            made.set_env(env)
        made.trained  # noqa: B018  # the file may change or go away
        return made  # type: ignore[no-any-return]
