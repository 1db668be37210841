"""Applies the Lagrangian to the rollouts of one collector."""

from __future__ import annotations

import numpy as np

from slipstream.envs.core.costs import CostMeter
from slipstream.experience.lagrangian import Lagrangian, describe_outcome, penalize_rewards
from slipstream.rollout import Array, MetricSink, Rollout
from slipstream.store.named_numbers import MULTIPLIER


class Penalties:
    """See `collector.Objective`. A replay buffer keeps the costs apart, so that samples get the newest multipliers."""

    def __init__(self, lagrangian: Lagrangian, meter: CostMeter, numbers: MetricSink, is_replayed: bool) -> None:
        self.lagrangian = lagrangian
        self.meter = meter
        self.numbers = numbers
        self.is_replayed = is_replayed
        meter.keep_costs()

    def shape_rewards(self, rollout: Rollout, reward_scale: float) -> tuple[Array, Array]:
        """Return the penalized rewards of a raw rollout, and what it adds to the state of the multipliers."""
        lagrangian = self.lagrangian
        costs = self.meter.take_costs(rollout.valid)
        penalized = penalize_rewards(rollout.reward, costs, lagrangian.weights)
        if self.is_replayed:
            rollout.costs = costs * np.float32(reward_scale)
        else:
            rollout.reward[:] = penalized
        for name, multiplier in lagrangian.multipliers.items():
            self.numbers.add(MULTIPLIER + name, multiplier)
        outcomes = [
            describe_outcome(lagrangian.constraints, total, length, rollout.last_infos.get(index, {}))
            for index, (_, total, length, _, _) in enumerate(rollout.episodes)
        ]
        return penalized, lagrangian.gather(rollout.samples, outcomes)
