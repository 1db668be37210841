"""Keeps a cloned policy from collapsing when RL begins: first only the critic learns, then the imitation fades.

The imitation is a distillation of the clone on the states of cloning, as in kickstarting (Schmitt et al. 2018, arXiv
1803.03835). Its gradient is scaled to w times the norm of the policy's RL gradient, so w suits every algorithm and
scale of rewards: g = g_RL + w |g_RL| g_clone / |g_clone|.
"""

from __future__ import annotations

import numpy as np
import torch

from slipstream.assembly.features import LearningPolicy
from slipstream.assembly.fine_tuning.source import EXAMPLES_FILE
from slipstream.assembly.networks.architecture import is_value_based
from slipstream.assembly.networks.network import flatten_module
from slipstream.assembly.networks.torch_network import make_network
from slipstream.assembly.worker_context import WorkerContext
from slipstream.config.seeding import Role, derive_seeds
from slipstream.envs.description import Description
from slipstream.nets.policy import Policy, adopt
from slipstream.store import checkpoint
from slipstream.training.features.cloning.losses import Examples, compute_distillation_loss, compute_outputs
from slipstream.training.features.cloning.options import Q_TEMPERATURE

CRITIC_UPDATES, OFF_POLICY_CRITIC_UPDATES = 120, 500  # before the actor moves
FADE_STEPS = 40_000  # of RL, over which w falls from 1 to 0


class Imitation:
    """Adjusts the gradients of one learner."""

    def __init__(self, context: WorkerContext, policy: LearningPolicy, env: Description) -> None:
        self.run, self.policy, self.head = context.run, policy, env.head
        self.examples = Examples(**checkpoint.read_part(context.home / EXAMPLES_FILE)[1])
        module = make_network(self.run, context.objects, env).eval()
        assert isinstance(module, Policy)
        flat = flatten_module(self.run, module)
        self.module, self.gradient = module, flat.gradient
        adopt(module, policy.snapshot.weights)
        actor = set(flat.name_roles().actor)
        self.of_actor = np.zeros(len(self.gradient), bool)
        for piece in policy.pieces:
            self.of_actor[piece.offset : piece.end] = piece.name in actor

    @property
    def actor_steps(self) -> int:
        """The steps since the actor may move; negative before."""
        return self.policy.snapshot.steps - self.run.actor_start

    @property
    def weight(self) -> float:
        """The factor w for the weights that were pulled last."""
        return max(0.0, 1 - max(0, self.actor_steps) / FADE_STEPS) ** 2

    @property
    def active(self) -> bool:
        """Whether gradients still need `adjust`."""
        return self.weight > 0

    @property
    def holds_actor(self) -> bool:
        """Whether only the critic learns so far."""
        least = OFF_POLICY_CRITIC_UPDATES if self.run.has_replay else CRITIC_UPDATES
        return self.actor_steps < 0 or self.policy.snapshot.version < least

    @torch.enable_grad()
    def adjust(self) -> dict[str, float]:
        """Change the policy's gradient in place, and return the metrics of that."""
        policy, version = self.policy, self.policy.snapshot.version
        if self.holds_actor:
            policy.gradient[self.of_actor] = 0
            return {}
        examples, rng = self.examples, np.random.default_rng(derive_seeds(self.run, Role.CLONING, 1, version))
        rows = examples.sample_indices(rng, recurrent=self.module.state_size > 0)
        obs, scale = examples.obs[rows], 1 / Q_TEMPERATURE if is_value_based(self.run) else 1.0
        if policy.normalizer.obs:
            policy.normalizer.observations(obs, obs)
        mask, teacher = (torch.from_numpy(array[rows.ravel()]) for array in (examples.mask, examples.target))
        params = compute_outputs(self.module, obs, examples.starts[rows])
        loss = compute_distillation_loss(self.head, scale * params, mask, scale * teacher)
        self.gradient[:] = 0
        torch.autograd.backward(loss)
        if norm := np.linalg.norm(self.gradient):
            policy.gradient += self.gradient / norm * (self.weight * np.linalg.norm(policy.gradient[self.of_actor]))
        return {"imitation_loss": loss.item(), "imitation_weight": self.weight}
