"""Stable-Baselines3's usual callbacks. They run in the calling process while the workers continue to train."""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

import numpy as np

from slipstream.sb3.evaluation import evaluate_policy
from slipstream.sb3.unsupported import refuse, refuse_any
from slipstream.sb3.vec_env import vectorized
from slipstream.training.callbacks import EVENTS, Progress


class Snapshot(Protocol):
    """A model as it was at one moment of its training."""

    num_timesteps: int

    def save(self, path: Path) -> None: ...


class Periodic:
    """Is called once `frequency` steps of each environment have passed, and so at most once for each poll."""

    frequency: int

    def __call__(self, model: Snapshot) -> bool:
        """Returns whether training continues."""
        raise NotImplementedError


@dataclass
class StopTrainingOnRewardThreshold:
    """For `EvalCallback`: ends training once the best mean return has reached the threshold."""

    reward_threshold: float
    verbose: int = 0

    def continues(self, best: float) -> bool:
        """Whether training continues at this best mean return."""
        if self.verbose and best >= self.reward_threshold:
            print(
                f"Stopping training because the mean reward {best:.2f} is above the threshold {self.reward_threshold}"
            )
        return best < self.reward_threshold


@dataclass
class EvalCallback(Periodic):
    """Evaluates the policy on `eval_env` and keeps the best one as `best_model`."""

    eval_env: Any
    callback_on_new_best: StopTrainingOnRewardThreshold | None = None
    callback_after_eval: StopTrainingOnRewardThreshold | None = None
    n_eval_episodes: int = 5
    eval_freq: int = 10_000
    log_path: str | None = None
    best_model_save_path: str | None = None
    deterministic: bool = True
    render: bool = False
    verbose: int = 1
    warn: bool = True

    def __post_init__(self) -> None:
        self.stops = [c for c in (self.callback_on_new_best, self.callback_after_eval) if c is not None]
        for stop in self.stops:
            if not isinstance(stop, StopTrainingOnRewardThreshold):
                raise refuse("callback", stop)
        self.eval_env, self.frequency = vectorized(self.eval_env), self.eval_freq
        self.best_mean_reward = self.last_mean_reward = -math.inf
        self.evaluations_timesteps: list[int] = []
        self.evaluations_results: list[Any] = []
        self.evaluations_length: list[Any] = []

    def __call__(self, model: Snapshot) -> bool:
        returns, lengths = evaluate_policy(
            model, self.eval_env, self.n_eval_episodes, self.deterministic, self.render, return_episode_rewards=True
        )
        self.evaluations_timesteps.append(model.num_timesteps)
        self.evaluations_results.append(returns)
        self.evaluations_length.append(lengths)
        if self.log_path is not None:
            Path(self.log_path).mkdir(parents=True, exist_ok=True)
            np.savez(
                Path(self.log_path, "evaluations.npz"),
                timesteps=self.evaluations_timesteps,
                results=self.evaluations_results,
                ep_lengths=self.evaluations_length,
            )
        mean = self.last_mean_reward = float(np.mean(returns))
        if self.verbose:
            print(f"Eval num_timesteps={model.num_timesteps}, episode_reward={mean:.2f} +/- {np.std(returns):.2f}")
        if mean > self.best_mean_reward:
            self.best_mean_reward = mean
            if self.best_model_save_path is not None:
                model.save(Path(self.best_model_save_path, "best_model"))
        return all(stop.continues(self.best_mean_reward) for stop in self.stops)


@dataclass
class CheckpointCallback(Periodic):
    """Saves the policy as `<name_prefix>_<steps>_steps`."""

    save_freq: int
    save_path: str
    name_prefix: str = "rl_model"
    save_replay_buffer: bool = False
    save_vecnormalize: bool = False
    verbose: int = 0

    def __post_init__(self) -> None:
        refuse_any(save_replay_buffer=self.save_replay_buffer, save_vecnormalize=self.save_vecnormalize)
        self.frequency = self.save_freq

    def __call__(self, model: Snapshot) -> bool:
        model.save(path := Path(self.save_path, f"{self.name_prefix}_{model.num_timesteps}_steps"))
        if self.verbose >= 2:
            print(f"Saving model checkpoint to {path}")
        return True


class CallbackList(list[Any]):
    """Several callbacks."""


class Schedule:
    """A callback of Slipstream that calls a `Periodic` one when it is due."""

    def __init__(self, callback: Periodic, model: Any, first_step: int) -> None:
        self.callback, self.model, self.every = callback, model, callback.frequency * model.n_envs
        self.calls = first_step // self.every if self.every > 0 else 0

    def on_update(self, progress: Progress) -> None:
        """See `slipstream.train`."""
        if self.every > 0 and progress.steps // self.every > self.calls and not progress.ending:
            self.calls = progress.steps // self.every
            if not self.callback(self.model.snapshot(progress.policy())):
                progress.stop("a callback reached its threshold")


def translated(callback: object, model: Any, first_step: int) -> list[object]:
    """The callbacks of `learn` as `slipstream.train` takes them."""
    if isinstance(callback, Iterable):
        return [found for one in callback for found in translated(one, model, first_step)]
    if isinstance(callback, Periodic):
        return [Schedule(callback, model, first_step)]
    if callback is not None and not any(hasattr(callback, event) for event in EVENTS):
        raise refuse("callback", callback)
    return [] if callback is None else [callback]
