"""Callbacks with the interface of Stable-Baselines3's, with which they can be mixed."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np

from slipstream.config.machine import is_installed
from slipstream.config.values import Json
from slipstream.sb3 import original
from slipstream.sb3.evaluation import evaluate_policy
from slipstream.sb3.unsupported import refuse, refuse_any
from slipstream.sb3.vec_env import to_vec_env
from slipstream.system.outputs import check_output
from slipstream.training.callbacks import EVENTS, Progress


class BaseCallback:
    """A subclass overrides `_on_step`, which returns whether training continues, and any of the other `_on` methods."""

    def __init__(self, verbose: int = 0) -> None:
        self.verbose, self.n_calls, self.num_timesteps = verbose, 0, 0
        self.locals: Json = {}
        self.globals: Json = {}
        self.model: Any = None
        self.parent: Any = None
        self._children: list[Any] = []

    @property
    def training_env(self) -> Any:
        """The model's vectorized environment."""
        return self.model.get_env()

    @property
    def logger(self) -> Any:
        """The model's logger."""
        return self.model.logger

    def init_callback(self, model: Any) -> None:
        self.model = model
        for child in self._children:
            child.parent = self.parent if isinstance(self, CallbackList) else self
            child.init_callback(model)
        self._init_callback()

    def update_locals(self, locals_: Json) -> None:
        self.locals.update(locals_)
        for child in self._children:
            child.update_locals(locals_)

    def on_training_start(self, locals_: Json, globals_: Json) -> None:
        self.locals, self.globals, self.num_timesteps = locals_, globals_, self.model.num_timesteps
        for child in self._children:
            child.on_training_start(locals_, globals_)
        self._on_training_start()

    def on_step(self) -> bool:
        self.n_calls, self.num_timesteps = self.n_calls + 1, self.model.num_timesteps
        return self._on_step()

    def on_rollout_start(self) -> None:
        self._on_rollout_start()

    def on_rollout_end(self) -> None:
        self._on_rollout_end()

    def on_training_end(self) -> None:
        self._on_training_end()

    def _init_callback(self) -> None: ...
    def _on_training_start(self) -> None: ...
    def _on_rollout_start(self) -> None: ...
    def _on_rollout_end(self) -> None: ...
    def _on_training_end(self) -> None: ...

    def _on_step(self) -> bool:
        return True


class CallbackList(BaseCallback, list[Any]):
    """Several callbacks."""

    def __init__(self, callbacks: Iterable[Any] = ()) -> None:
        super().__init__()
        self.extend(callbacks)
        self.callbacks = self._children = self

    def _on_step(self) -> bool:
        return all([callback.on_step() for callback in self])  # noqa: C419  (each is called)

    def _on_rollout_start(self) -> None:
        for callback in self:
            callback.on_rollout_start()

    def _on_rollout_end(self) -> None:
        for callback in self:
            callback.on_rollout_end()

    def _on_training_end(self) -> None:
        for callback in self:
            callback.on_training_end()


class _Function(BaseCallback):
    def __init__(self, function: Callable[[Json, Json], bool]) -> None:
        super().__init__()
        self.function = function

    def _on_step(self) -> bool:
        return self.function(self.locals, self.globals)


class StopTrainingOnRewardThreshold(BaseCallback):
    """For `EvalCallback`: ends training once the best mean return has reached the threshold."""

    def __init__(self, reward_threshold: float, verbose: int = 0) -> None:
        super().__init__(verbose)
        self.reward_threshold = reward_threshold

    def _on_step(self) -> bool:
        best, threshold = float(self.parent.best_mean_reward), self.reward_threshold
        if self.verbose and best >= threshold:
            print(f"Stopping training because the mean reward {best:.2f} is above the threshold {threshold}")
        return best < threshold


@dataclass(eq=False)
class EvalCallback(BaseCallback):
    """Evaluates the policy on `eval_env` and keeps the best one as `best_model`."""

    eval_env: Any
    callback_on_new_best: Any = None
    callback_after_eval: Any = None
    n_eval_episodes: int = 5
    eval_freq: int = 10_000
    log_path: str | None = None
    best_model_save_path: str | None = None
    deterministic: bool = True
    render: bool = False
    verbose: int = 1
    warn: bool = True

    def __post_init__(self) -> None:
        super().__init__(self.verbose)
        self._children = [c for c in (self.callback_on_new_best, self.callback_after_eval) if c is not None]
        if self.log_path is not None:
            check_output("log_path", Path(self.log_path, "evaluations.npz"), rb"ep_lengths\.npy.*successes\.npy")
        self.eval_env = to_vec_env(self.eval_env)
        self.best_mean_reward = self.last_mean_reward = -math.inf
        self.evaluations_timesteps: list[int] = []
        self.evaluations_results: list[Any] = []
        self.evaluations_length: list[Any] = []
        self.evaluations_successes: list[Any] = []

    def _on_step(self) -> bool:
        if self.eval_freq <= 0 or self.n_calls % self.eval_freq:
            return True
        self.last_mean_reward, continues = self._evaluate(), True
        if self.last_mean_reward > self.best_mean_reward:
            self.best_mean_reward = self.last_mean_reward
            if self.best_model_save_path is not None:
                self.model.save(Path(self.best_model_save_path, "best_model"))
            continues = self.callback_on_new_best is None or self.callback_on_new_best.on_step()
        return continues and (self.callback_after_eval is None or self.callback_after_eval.on_step())

    def _evaluate(self) -> float:
        def record_success(step: Json, _: Json) -> None:
            if step["done"] and "is_success" in step["info"]:
                successes.append(step["info"]["is_success"])

        if self.model.get_vec_normalize_env() is not None:
            original.import_helper("sync_envs_normalization")(self.training_env, self.eval_env)
        successes: list[bool] = []
        how = self.n_eval_episodes, self.deterministic, self.render, record_success
        returns, lengths = evaluate_policy(
            self.model, self.eval_env, *how, return_episode_rewards=True, use_masking=False
        )
        self.evaluations_timesteps.append(self.num_timesteps)
        self.evaluations_results.append(returns)
        self.evaluations_length.append(lengths)
        self.evaluations_successes += [successes] if len(successes) == self.n_eval_episodes else []
        if self.log_path is not None:
            Path(self.log_path).mkdir(parents=True, exist_ok=True)
            np.savez(
                Path(self.log_path, "evaluations.npz"),
                timesteps=self.evaluations_timesteps,
                results=self.evaluations_results,
                ep_lengths=self.evaluations_length,
                successes=self.evaluations_successes,
            )
        mean = float(np.mean(returns))
        if self.verbose:
            print(f"Eval num_timesteps={self.num_timesteps}, episode_reward={mean:.2f} +/- {np.std(returns):.2f}")
        if self.model._logger is not None or (self.model.tensorboard_log and is_installed(original.PACKAGE)):
            for name, values in {"mean_reward": returns, "mean_ep_length": lengths, "success_rate": successes}.items():
                if values:
                    self.logger.record(f"eval/{name}", float(np.mean(values)))
            self.logger.dump(self.num_timesteps)
        return mean


@dataclass(eq=False)
class CheckpointCallback(BaseCallback):
    """Saves the policy as `<name_prefix>_<steps>_steps`."""

    save_freq: int
    save_path: str
    name_prefix: str = "rl_model"
    save_replay_buffer: bool = False
    save_vecnormalize: bool = False
    verbose: int = 0

    def __post_init__(self) -> None:
        super().__init__(self.verbose)

    def _on_step(self) -> bool:
        if self.save_freq > 0 and not self.n_calls % self.save_freq:
            self.model.save(path := Path(self.save_path, f"{self.name_prefix}_{self.num_timesteps}_steps"))
            if self.save_vecnormalize and (statistics := self.model.get_vec_normalize_env()) is not None:
                statistics.save(path.with_name(f"{self.name_prefix}_vecnormalize_{self.num_timesteps}_steps.pkl"))
            if self.verbose >= 2:
                print(f"Saving model checkpoint to {path}")
        return True


def sort_out(callback: object, has_replay: bool) -> tuple[CallbackList, list[object]]:
    """The argument of `learn` as the callbacks for each step, and those that are Slipstream's."""

    def flatten_callbacks(one: Any) -> Iterator[Any]:
        if type(one) is CallbackList or (isinstance(one, Iterable) and not hasattr(one, "on_step")):
            for inner in one:
                yield from flatten_callbacks(inner)
        elif any(hasattr(one, name) for name in (*EVENTS, "on_step")):
            yield one
        elif callable(one):
            yield _Function(one)
        elif one is not None:
            raise refuse("callback", one)

    def check(one: object) -> None:  # the original's CheckpointCallback would skip the replay buffer in silence
        refuse_any(save_replay_buffer=has_replay and getattr(one, "save_replay_buffer", False))
        for inner in filter(None, (getattr(one, "callback", None), *getattr(one, "callbacks", ()))):
            check(inner)

    for one in (every := list(flatten_callbacks(callback))):
        check(one)
    return CallbackList(c for c in every if hasattr(c, "on_step")), [c for c in every if not hasattr(c, "on_step")]


def is_periodic(callback: Any) -> bool:
    """Whether a callback only evaluates or saves, so that it needs no environment of training."""
    stock = type(callback) in (EvalCallback, CheckpointCallback)
    return stock and all(type(child) is StopTrainingOnRewardThreshold for child in callback._children)


class Polled:
    """A callback of Slipstream that calls a periodic one shortly after it is due, while the workers continue."""

    def __init__(self, callback: EvalCallback | CheckpointCallback, model: Any) -> None:
        self.callback, self.model, self.first = callback, model, model.num_timesteps - callback.n_calls * model.n_envs
        self.every = callback.eval_freq if isinstance(callback, EvalCallback) else callback.save_freq

    def on_update(self, progress: Progress) -> None:
        """See `slipstream.train`."""
        calls = (progress.steps + self.model._offset - self.first) // self.model.n_envs
        is_due = self.every > 0 and calls // self.every > self.callback.n_calls // self.every
        if is_due and (not progress.ending or isinstance(self.callback, CheckpointCallback)):  # it was due before that
            self.callback.n_calls = calls - calls % self.every - 1
            self.callback.init_callback(snapshot := self.model.snapshot(progress.policy()))
            snapshot.num_timesteps = self.first + (self.callback.n_calls + 1) * self.model.n_envs
            if not self.callback.on_step():
                progress.stop("a callback reached its threshold")
