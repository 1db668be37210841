"""Keeps the policy of the best stretch of training, in case RL later makes it worse; the verdict decides that."""

from __future__ import annotations

import math
from contextlib import suppress

import numpy as np

from slipstream.errors import ConfigError
from slipstream.store import checkpoint
from slipstream.store.checkpoint import SavedPolicy
from slipstream.training.session.context import Context, Service

INTERVALS = 20  # of a run's steps
MIN_EPISODES = 10  # of an interval


class PeakPolicy(Service):
    """Rates a policy by the returns of training that follow it, so that a collapse after it counts against it."""

    def start(self, context: Context) -> None:
        """See `Service.start`."""
        self.context = context
        self.file = context.directory / "checkpoints" / checkpoint.PEAK
        self.candidate: SavedPolicy | None = None
        self.episodes_before = 0
        self.best_mean = -math.inf
        if not context.episodes_restart:
            with suppress(ConfigError):  # a resumed run may have one
                self.best_mean = checkpoint.read_policy(self.file).state["training_mean"]

    def poll(self) -> None:
        """Rate the candidate at the end of its interval, and take the next."""
        context = self.context
        episodes = context.meter.episodes
        if self.candidate is not None:
            count = episodes.count - self.episodes_before
            end = self.candidate.state["steps"] + context.run.total_steps / INTERVALS
            if context.steps < end or count < MIN_EPISODES:
                return
            self._keep_if_best(self.candidate, float(np.mean(list(episodes.returns)[-count:])))
        self.candidate = context.copy_current_policy()
        self.episodes_before = episodes.count

    def _keep_if_best(self, policy: SavedPolicy, mean: float) -> None:
        if not mean > self.best_mean or not policy.state["version"]:  # version 0 is the clone
            return
        self.best_mean = mean
        policy.state["training_mean"] = mean
        try:
            policy.write(self.file)
        except OSError as error:
            self.context.log("error", f"the policy of step {policy.state['steps']} was not written: {error.strerror}")
