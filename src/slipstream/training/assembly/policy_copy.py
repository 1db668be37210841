"""A worker's own copy of the policy: its network, the weights pulled last, and the statistics it normalizes by."""

from __future__ import annotations

from slipstream.config.run import Run, UserObjects
from slipstream.store.layout import Snapshot
from slipstream.training.assembly import low_level_policy
from slipstream.training.assembly.environment import Described
from slipstream.training.assembly.exploration import make_exploration
from slipstream.training.assembly.network import AnyNetwork, magnet_update, make_flat_network, target_update
from slipstream.training.assembly.normalization import make_normalizer


class PolicyCopy:
    """A process's copy of the policy. A pull fills `snapshot.weights`, on which `network` computes."""

    def __init__(self, run: Run, objects: UserObjects, env: Described, learns: bool) -> None:
        """If it `learns`, the copy also has gradients, and the algorithm's target network."""
        self.flat = make_flat_network(run, objects, env, learns)
        self.network, weights, self.gradient = self.flat.network, self.flat.weights, self.flat.gradient
        target = make_flat_network(run, objects, env, learns) if learns and target_update(run) is not None else None
        follower = None if target is None else target.network
        self.target: AnyNetwork | None = follower if magnet_update(run) is None else None
        self.magnets = () if follower is self.target else (follower,)  # for `prepare`, where the loss gets a target
        followed = None if target is None else target.weights
        self.normalizer = make_normalizer(run, env)
        self.exploration = make_exploration(run, env)
        self.snapshot = Snapshot(weights, self.normalizer.size + self.exploration.size, followed)
        self.trainable = low_level_policy.find_offset(self.flat.pieces) if run.hierarchy.frozen else len(weights)

    def use_statistics(self) -> None:
        """Normalize and explore with the statistics that were pulled with the weights."""
        self.normalizer.use(self.snapshot.moments)
        self.exploration.use(self.snapshot.moments[self.normalizer.size :])
