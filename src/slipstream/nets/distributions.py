"""Action distributions for acting, in NumPy.

Parameters are on the last axis: logits for discrete actions (one block per component), or means and then log standard
deviations. nets/heads.py is the learning side. The supervising process imports this module, so it does not import
torch.
"""

from __future__ import annotations

import itertools
from dataclasses import dataclass, field
from typing import Any, Literal, Protocol

import numpy as np

from slipstream.rollout import Array
from slipstream.twins import compiled_twin

MASKED = -1e9  # finite, so that masked rows give no NaN
LOG_STD = -20.0, 2.0  # bounds of the log standard deviations that a network gives (Haarnoja et al. 2018)


class Family(Protocol):
    """A continuous distribution of the user's. Its parameters begin with the deterministic action."""

    @property
    def parameters(self) -> int: ...
    def sample(self, params: Array, rng: np.random.Generator) -> Array: ...
    def sample_tensors(self, params: Any) -> Any: ...
    def log_prob(self, params: Array, action: Array) -> Array: ...
    def evaluate(self, params: Any, action: Any) -> tuple[Any, Any]: ...


@dataclass(frozen=True)
class Head:
    """The action distribution.

    Attributes:
        kind: `categorical` (one discrete component), `multi` (several), `gaussian`, or `mixed` (discrete, then
            continuous); with Q-networks `squashed` (tanh of a Gaussian whose deviation is an output, too) or `noisy`
            (tanh of the output, then noise).
        sizes: the number of actions of each component; one 1 for each dimension of a Gaussian.
        numbers: of `mixed`, how many dimensions are Gaussian.
        family: takes the place of a `gaussian`.
    """

    kind: Literal["categorical", "multi", "gaussian", "mixed", "squashed", "noisy"]
    sizes: tuple[int, ...]
    numbers: int = 0
    family: Family | None = field(default=None, repr=False, compare=False)

    @property
    def outputs(self) -> int:
        """Outputs of the policy's last layer (log standard deviations are not among them)."""
        return (sum(self.sizes) + self.numbers) * (1 + (self.kind == "squashed"))

    @property
    def deviations(self) -> int:
        """Log standard deviations, which follow the outputs."""
        return len(self.sizes) if self.kind in ("gaussian", "noisy") else self.numbers

    @property
    def parameters(self) -> int:
        """The total number of distribution parameters."""
        return self.outputs + self.deviations if self.family is None else self.family.parameters

    @property
    def action_shape(self) -> tuple[int, ...]:
        """The shape of one action: () for a single discrete one, else (components,)."""
        return () if self.kind == "categorical" else (len(self.sizes) + self.numbers,)

    @property
    def action_dtype(self) -> type:
        """Type in which actions are stored."""
        return np.int64 if self.kind in ("categorical", "multi") else np.float32

    @property
    def choices(self) -> int:
        """The total number of discrete actions, each of which may be masked."""
        return 0 if self.kind in ("gaussian", "squashed", "noisy") else sum(self.sizes)

    @property
    def branches(self) -> list[slice]:
        """The outputs of each discrete component."""
        ends = list(itertools.accumulate(self.sizes))
        return [slice(end - size, end) for end, size in zip(ends, self.sizes, strict=True)]

    @property
    def halves(self) -> tuple[Head, Head]:
        """The discrete and the continuous head of a `mixed` one."""
        return Head("multi", self.sizes), Head("gaussian", (1,) * self.numbers)

    def cut(self, params: Any, action: Any = None, mask: Any = None) -> tuple[tuple[Any, Any, Any], tuple[Any, Any]]:
        """Split a `mixed` head's parameters, actions and mask into the discrete and the continuous part."""
        n, m = sum(self.sizes), len(self.sizes)
        choices = params[..., :n], None if action is None else action[..., :m], None if mask is None else mask[..., :n]
        return choices, (params[..., n:], None if action is None else action[..., m:])


def _split_mean_and_log_std(params: Array) -> tuple[Array, Array]:
    """Split parameters into means and log standard deviations; `np.split` takes twenty times as long."""
    n = params.shape[-1] // 2
    return params[..., :n], params[..., n:]


@compiled_twin("nets/kernels/distributions.py")
def sample(head: Head, params: Array, rng: np.random.Generator, mask: Array | None = None) -> Array:
    """Sample actions `[B, ...]` from parameters `[B, P]` (Gumbel-max for discrete actions)."""
    if head.family is not None:
        return head.family.sample(params, rng)
    if head.kind in ("gaussian", "squashed", "noisy"):
        mean, log_std = _split_mean_and_log_std(params)
        noise = rng.standard_normal(mean.shape, dtype=np.float32)
        if head.kind == "squashed":
            return np.asarray(np.tanh(mean + np.exp(np.clip(log_std, *LOG_STD)) * noise))
        if head.kind == "noisy":
            return np.asarray(np.clip(np.tanh(mean) + np.exp(log_std) * noise, -1, 1))
        return np.asarray(mean + np.exp(log_std) * noise)
    if head.kind == "mixed":
        (choices, numbers), (first, rest) = head.halves, head.cut(params, mask=mask)
        drawn = sample(choices, first[0], rng, first[2]), sample(numbers, rest[0], rng)
        return np.concatenate(drawn, -1, dtype=np.float32)
    noisy = params + rng.gumbel(size=params.shape)
    return select_greedy_actions(head, noisy, mask)


def log_prob(head: Head, params: Array, action: Array, mask: Array | None = None) -> Array:
    """log pi(a|s), `[...]`, of raw samples from parameters `[..., P]`; masked choices have no probability."""
    if head.family is not None:
        return head.family.log_prob(params, action)
    if head.kind == "gaussian":
        mean, log_std = _split_mean_and_log_std(params)
        z = (action - mean) * np.exp(-log_std)
        return np.asarray((-0.5 * z * z - log_std - 0.5 * np.log(2 * np.pi)).sum(-1))
    if head.kind == "mixed":
        (choices, numbers), ((logits, chosen, allowed), rest) = head.halves, head.cut(params, action, mask)
        return log_prob(choices, logits, chosen.astype(np.int64), allowed) + log_prob(numbers, *rest)
    if mask is not None:
        params = np.where(mask, params, MASKED)
    joint, at = np.zeros(params.shape[:-1], params.dtype), 0
    for i, n in enumerate(head.sizes):
        logits = params[..., at : at + n]
        chosen = (action if head.kind == "categorical" else action[..., i])[..., None]
        top = logits.max(-1)
        total = np.exp(logits - top[..., None]).sum(-1)
        joint += np.take_along_axis(logits, chosen, -1)[..., 0] - top - np.log(total)
        at += n
    return joint


def q_values(params: Array, value: Array, dueling: bool) -> Array:
    """Values of actions `[..., A]`, as `q_values` of nets/heads.py."""
    return np.asarray(value[..., None] + params - params.mean(-1, keepdims=True)) if dueling else params


def by_branches(grad: Array, chosen: Array, choices: int, dueling: bool) -> tuple[Array, Array | None]:
    """As `by_action` for `[N, branches]`, where `chosen` are indices of the outputs."""
    out = np.zeros((len(grad), choices), np.float32)
    out[np.arange(len(grad))[:, None], chosen] = grad
    total = grad.sum(1)
    if dueling:
        out -= total[:, None] / choices
    return out, total if dueling else None


def by_action(grad: Array, action: Array, choices: int, dueling: bool) -> tuple[Array, Array | None]:
    """The gradients of a network's outputs `([..., A], [...])`, from those of the Q-values of `action`."""
    out = np.zeros((grad.size, choices), np.float32)
    out[np.arange(grad.size), action.reshape(-1)] = grad.reshape(-1)
    if dueling:
        out -= grad.reshape(-1, 1) / choices
    return out.reshape(*grad.shape, choices), grad if dueling else None


def compute_mode(head: Head, params: Array, mask: Array | None = None) -> Array:
    """The deterministic actions `[B, ...]`."""
    if head.kind in ("gaussian", "squashed", "noisy"):
        mean = params[..., : len(head.sizes)]
        return mean if head.kind == "gaussian" else np.tanh(mean)
    if head.kind == "mixed":
        (choices, numbers), (first, rest) = head.halves, head.cut(params, mask=mask)
        return np.concatenate(
            [compute_mode(choices, first[0], first[2]), compute_mode(numbers, rest[0])], -1, dtype=np.float32
        )
    return select_greedy_actions(head, params, mask)


def select_greedy_actions(head: Head, scores: Array, mask: Array | None) -> Array:
    """The allowed discrete actions with the highest scores."""
    if mask is not None:
        scores = np.where(mask, scores, MASKED * 10)
    if head.kind == "categorical":
        return np.asarray(scores.argmax(-1))
    parts = np.split(scores, np.cumsum(head.sizes)[:-1], -1)
    return np.stack([p.argmax(-1) for p in parts], -1)
