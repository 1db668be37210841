"""A worker's own copy of the policy: its network, the weights pulled last, and the statistics it normalizes by."""

from __future__ import annotations

from slipstream.assembly.environment import Described
from slipstream.assembly.exploration import make_exploration
from slipstream.assembly.features import list_features
from slipstream.assembly.flat_network import AnyNetwork, FlatNetwork
from slipstream.assembly.networks.network import magnet_update, make_flat_network, target_update
from slipstream.assembly.normalization import make_normalizer
from slipstream.config.metrics import list_constraints
from slipstream.config.run import Run
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.experience.inference_client import InferenceClient
from slipstream.experience.lagrangian import GRADUAL_GAINS, IMMEDIATE_GAINS, Lagrangian
from slipstream.store.layout import Snapshot


class PolicyCopy:
    """A process's copy of the policy. A pull fills `snapshot.weights`, on which `network` computes."""

    def __init__(
        self, run: Run, objects: UserObjects, env: Described, learns: bool, client: InferenceClient | None = None
    ) -> None:
        """If it `learns`, the copy also has gradients and a target network. With a `client` it has no weights."""
        if client is None:
            self.flat = make_flat_network(run, objects, env, learns)
        else:
            self.flat = FlatNetwork(client, client.weights, client.weights, client.pieces, run)
        self.network = self.flat.network
        self.pieces = self.flat.pieces
        self.gradient = self.flat.gradient
        self.normalizer = make_normalizer(run, env)
        self.exploration = make_exploration(run, env)
        self.lagrangian: Lagrangian | None = None
        self.exploration_offset = self.normalizer.size  # in the statistics
        if run.constraints:
            batch_steps = run.worker_count * run.copies * run.algo.rollout_steps
            # A replay buffer relabels all its rewards, so the policy follows the multipliers without new steps.
            gains = IMMEDIATE_GAINS if run.has_replay else GRADUAL_GAINS
            self.lagrangian = Lagrangian(list_constraints(run), batch_steps, gains, run.has_replay)
            self.exploration_offset += self.lagrangian.size

        self.target: AnyNetwork | None = None
        self.magnets: tuple[AnyNetwork, ...] = ()  # for `prepare`, where the loss gets a target
        followed = None
        if learns and target_update(run) is not None:
            follower = make_flat_network(run, objects, env, learns)
            followed = follower.weights
            if magnet_update(run) is None:
                self.target = follower.network
            else:
                self.magnets = (follower.network,)
        self.snapshot = Snapshot(self.flat.weights, self.exploration_offset + self.exploration.size, followed)

        self.trainable = len(self.gradient)  # the weights from this offset on are frozen
        if client is not None:
            return
        for feature in list_features(run):
            self.trainable = feature.count_trainable_weights(self.pieces) or self.trainable

    def use_statistics(self) -> None:
        """Normalize and explore with the statistics that were pulled with the weights."""
        self.normalizer.use(self.snapshot.moments)
        if self.lagrangian is not None:
            self.lagrangian.use(self.snapshot.moments[self.normalizer.size :])
        self.exploration.use(self.snapshot.moments[self.exploration_offset :])
