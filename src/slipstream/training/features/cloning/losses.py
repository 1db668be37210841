"""The losses by which a policy imitates actions, or the outputs of its own clone."""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np
import torch
from torch import Tensor
from torch.nn import functional as F

from slipstream.nets.actor_critic import ActorCritic
from slipstream.nets.distributions import MASKED, Head
from slipstream.nets.own.actor_critic import OwnActorCritic
from slipstream.nets.policy import Policy
from slipstream.rollout import Array

BATCH, IMAGE_BATCH = 256, 32
MAX_SEQUENCE_STEPS, SEQUENCES = 128, 8
LINEAR_FROM = 0.02  # errors count linearly beyond it, so the clone of a switching rule switches rather than blends
SATURATED_WEIGHT = 0.01  # of a mean beyond the bound at which its label lies; the action is the same
MAX_SQUASHED = 0.995


@dataclass(frozen=True)
class Examples:
    """N states in the order of their episodes: encoded observations, masks, episode starts, and a target for each."""

    obs: Array
    mask: Array
    starts: Array
    target: Array

    def sample_indices(self, rng: np.random.Generator, recurrent: bool) -> Array:
        """Sample a batch `[T, B]`; a recurrent policy gets sequences that begin with an episode."""
        if not recurrent:
            return rng.integers(len(self.obs), size=(1, IMAGE_BATCH if self.obs.dtype == np.uint8 else BATCH))
        first = np.flatnonzero(self.starts)
        steps = min(MAX_SEQUENCE_STEPS, np.diff(first, append=len(self.obs)).max())
        return np.asarray((rng.choice(first, SEQUENCES) + np.arange(steps)[:, None]) % len(self.obs))


def compute_outputs(policy: Policy, obs: Array, starts: Array) -> Tensor:
    """Return the distribution parameters `[T * B, P]` of normalized observations `[T, B, ...]`, from a zero state."""
    inputs = torch.from_numpy(obs)
    if isinstance(policy, ActorCritic | OwnActorCritic):
        return policy.parameters_of(inputs.flatten(0, 1))
    state = torch.zeros(obs.shape[1], policy.state_size, dtype=torch.float32)
    (params, _), _ = policy(inputs, state, torch.from_numpy(starts), carry=False)
    return torch.flatten(params, 0, 1)


def split_outputs(head: Head, params: Tensor, mask: Tensor) -> tuple[list[Tensor], Tensor]:
    """Return the log-probabilities of each discrete component, and the means of the continuous ones."""
    if not head.choices:
        mean = params[:, : len(head.sizes)]
        return [], mean if head.kind == "gaussian" else mean.tanh()
    logits = params[:, : head.choices].masked_fill(~mask, MASKED)
    return [part.log_softmax(-1) for part in torch.split(logits, list(head.sizes), -1)], params[
        :, head.choices : head.outputs
    ]


def compute_cloning_loss(head: Head, params: Tensor, mask: Tensor, action: Tensor, log_std: float) -> Tensor:
    """Return -log pi(a|s) of the discrete components plus the Huber loss of the means, for raw actions `[N, ...]`."""
    log_probs, mean = split_outputs(head, params, mask)
    action = action.reshape(len(action), -1)
    terms = [F.nll_loss(part, action[:, i].long()) for i, part in enumerate(log_probs)]
    if mean.shape[1]:
        label = action[:, len(log_probs) :]
        if head.kind in ("squashed", "noisy"):
            label = label.clamp(-MAX_SQUASHED, MAX_SQUASHED)
        weight = torch.where((label.abs() == 1) & (mean * label > 1), SATURATED_WEIGHT, 1.0).float()
        terms.append((weight * F.smooth_l1_loss(mean, label, reduction="none", beta=LINEAR_FROM)).sum(-1).mean())
    if head.kind == "squashed":  # its deviation is an output
        terms.append(0.1 * (params[:, mean.shape[1] :] - log_std).square().mean())
    if head.kind in ("squashed", "noisy"):  # the mean stays where tanh has a gradient
        terms.append(SATURATED_WEIGHT * (params[:, : mean.shape[1]].abs() - 3).relu().mean())
    return torch.stack(terms).sum()


def compute_distillation_loss(head: Head, params: Tensor, mask: Tensor, teacher: Tensor) -> Tensor:
    """Return KL(teacher || policy) of the discrete components plus the squared distance of the means."""
    (ours, mean), (theirs, their_mean) = split_outputs(head, params, mask), split_outputs(head, teacher, mask)
    divergences = [(q.exp() * (q - p)).sum(-1).mean() for p, q in zip(ours, theirs, strict=True)]
    return torch.stack([*divergences, (mean - their_mean).square().sum(-1).mean()]).sum()
