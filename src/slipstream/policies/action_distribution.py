"""What a policy thinks of each action: probabilities, Q-values, or the parameters of a Gaussian."""

from __future__ import annotations

from dataclasses import dataclass, replace

import numpy as np

from slipstream.envs.core.spaces import Actions, find_bounded_components, get_action_range
from slipstream.exploration.action_noise import EpsilonGreedy
from slipstream.nets import distributions
from slipstream.nets.distributions import Head
from slipstream.rollout import Array

EPSILON = 0.05  # the probability of a random action where a value-based policy samples


@dataclass(frozen=True)
class ActionDistribution:
    """The result of `Policy.distribution`. A field that the policy lacks is None; a batch adds a first axis to each.

    Attributes:
        probabilities: of each discrete action, counted from the space's `start`; 0 where it is masked. Several
            discrete components lie side by side, and each sums to 1.
        q_values: in their place for DQN and n-step Q-learning; minus infinity where an action is masked.
        mean: the deterministic continuous action, as a flat array in the environment's units.
        std: the standard deviation of a Gaussian policy's samples before they are clipped, in those units.
        value: the estimate of the discounted return; with a Q-network, that of the deterministic action.
    """

    probabilities: Array | None = None
    q_values: Array | None = None
    mean: Array | None = None
    std: Array | None = None
    value: Array | None = None

    def select_first(self) -> ActionDistribution:
        """Return that of the first observation of a batch."""
        return replace(self, **{name: value[0] for name, value in vars(self).items() if value is not None})


def sample_actions(head: Head, params: Array, rng: np.random.Generator, mask: Array | None, by_value: bool) -> Array:
    """Draw raw actions for a network's outputs `[B, P]`, which are Q-values if it acts `by_value`."""
    if not by_value:
        return distributions.sample(head, params, rng, mask)
    choose = EpsilonGreedy(head, len(params))
    choose.epsilon[:] = EPSILON
    return choose(params, rng, mask)


def describe_q_values(q_values: Array, mask: Array | None) -> ActionDistribution:
    """Describe the outputs `[B, actions]` of a Q-network."""
    allowed = q_values if mask is None else np.where(mask, q_values, -np.inf)
    return ActionDistribution(q_values=allowed, value=allowed.max(-1))


def describe_parameters(head: Head, decoder: Actions, parameters: Array, mask: Array | None) -> ActionDistribution:
    """Describe distribution parameters `[B, P]`."""
    probabilities = None
    if head.choices:
        logits = parameters[:, : head.choices].astype(np.float64)
        logits = logits if mask is None else np.where(mask[:, : head.choices], logits, -np.inf)
        components = np.split(logits, np.cumsum(head.sizes)[:-1], -1)
        probabilities = np.hstack([_compute_softmax(component) for component in components])
    boxes = [part for part in decoder.parts or (decoder,) if not part.head.choices]
    if not boxes:
        return ActionDistribution(probabilities)
    cuts = np.cumsum([part.head.outputs for part in boxes])
    raw = distributions.compute_mode(head, parameters, mask)[:, -cuts[-1] :]
    pairs = zip(boxes, np.split(raw, cuts[:-1], -1), strict=True)
    mean = np.hstack([part.decode(np.ascontiguousarray(own)).reshape(len(raw), -1) for part, own in pairs])
    std = None
    if head.kind in ("gaussian", "mixed") and head.family is None:
        std = np.exp(parameters[:, -cuts[-1] :]) * np.concatenate([_measure_stretch(part) for part in boxes])
    return ActionDistribution(probabilities, mean=mean, std=std)


def _compute_softmax(logits: Array) -> Array:
    odds = np.exp(logits - logits.max(-1, keepdims=True))
    return np.asarray(odds / odds.sum(-1, keepdims=True))


def _measure_stretch(box: Actions) -> Array:
    """Return the change of each action for a change of 1 of the raw action."""
    low, high = (bound.ravel().astype(np.float64) for bound in get_action_range(box.space))  # type: ignore[arg-type]
    return np.where(find_bounded_components(box.space), (high - low) / 2, 1.0)  # type: ignore[arg-type]
