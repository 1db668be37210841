"""A worker's own copy of the policy: its network, the weights pulled last, and the statistics it normalizes by."""

from __future__ import annotations

from slipstream.config.run import Given, Run
from slipstream.nets.device import select
from slipstream.nets.multi_policy import Network
from slipstream.nets.policy import flatten
from slipstream.store.layout import Snapshot
from slipstream.training.assembly import factory


class PolicyCopy:
    """What a pull fills: `snapshot.weights` is the memory that `network` computes with."""

    def __init__(self, run: Run, given: Given, env: factory.Described, learns: bool) -> None:
        """`learns`: gradients are made too, with a target network where the algorithm has one."""
        self.network = factory.policy_for(run, given, env)
        pinned = learns and select(run.device)
        weights, self.gradient = flatten(self.network, pinned)
        self.target: Network | None = None
        if learns and factory.target_update(run) is not None:
            self.target = factory.policy_for(run, given, env)
        followed = flatten(self.target, pinned)[0] if self.target is not None else None
        self.normalizer = factory.normalizer_for(run, env)
        self.snapshot = Snapshot(weights, self.normalizer.size, followed)
