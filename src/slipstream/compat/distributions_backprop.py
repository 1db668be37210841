"""The derivatives of log-probabilities and entropies in NumPy."""

from __future__ import annotations

import math
from collections.abc import Callable

import numpy as np

from slipstream.nets.distributions import MASKED, Head
from slipstream.rollout import Array

Backward = Callable[[Array, Array], Array]


def differentiable(
    head: Head, params: Array, action: Array, mask: Array | None = None
) -> tuple[Array, Array, Backward]:
    """log pi(a|s) and the entropy, `[...]`, and a function that backpropagates their gradients to `params`.

    As `log_prob_and_entropy` of nets/heads.py, for learning without autograd (compat/numpy_backprop.py).
    """
    if head.kind == "gaussian":
        mean, log_std = np.split(params, 2, -1)
        inverse = np.exp(-log_std)
        z = (action - mean) * inverse
        log_prob = (-0.5 * z * z - log_std).sum(-1) - 0.5 * math.log(2 * math.pi) * z.shape[-1]

        def differentiate_gaussian(by_log_prob: Array, by_entropy: Array) -> Array:
            g, h = by_log_prob[..., None], by_entropy[..., None]
            return np.concatenate([g * z * inverse, g * (z * z - 1) + h], -1)

        return log_prob, log_std.sum(-1) + 0.5 * math.log(2 * math.pi * math.e) * z.shape[-1], differentiate_gaussian
    if head.kind == "categorical":
        return _evaluate_categorical(params, action, mask)
    if head.kind == "mixed":
        (choices, numbers), ((logits, chosen, allowed), rest) = head.halves, head.cut(params, action, mask)
        one = differentiable(choices, logits, chosen.astype(np.int64), allowed)
        other = differentiable(numbers, *rest)

        def differentiate_hybrid(by_log_prob: Array, by_entropy: Array) -> Array:
            return np.concatenate([grad(by_log_prob, by_entropy) for grad in (one[2], other[2])], -1)

        return one[0] + other[0], one[1] + other[1], differentiate_hybrid
    cuts = np.cumsum(head.sizes)[:-1]
    masks = [None] * len(head.sizes) if mask is None else np.split(mask, cuts, -1)
    components = [
        _evaluate_categorical(p, action[..., i], m)
        for i, (p, m) in enumerate(zip(np.split(params, cuts, -1), masks, strict=True))
    ]

    def differentiate_multi_discrete(by_log_prob: Array, by_entropy: Array) -> Array:
        return np.concatenate([grad(by_log_prob, by_entropy) for _, _, grad in components], -1)

    return (
        np.add.reduce([f[0] for f in components]),
        np.add.reduce([f[1] for f in components]),
        differentiate_multi_discrete,
    )


def _evaluate_categorical(logits: Array, action: Array, mask: Array | None) -> tuple[Array, Array, Backward]:
    if mask is not None:
        logits = np.where(mask, logits, np.float32(MASKED))
    logp = logits - logits.max(-1, keepdims=True)
    p = np.exp(logp)
    total = p.sum(-1, keepdims=True)
    p /= total
    logp -= np.log(total)
    rows, taken = np.arange(action.size), action.reshape(-1)
    entropy = -(p * logp).sum(-1)

    def grad(by_log_prob: Array, by_entropy: Array) -> Array:
        """d log p_a / d z_i = [i = a] - p_i; d H / d z_i = -p_i (log p_i + H)."""
        out: Array = logp + entropy[..., None]
        out *= by_entropy[..., None]
        out += by_log_prob[..., None]
        out *= p
        np.negative(out, out=out)
        out.reshape(len(rows), -1)[rows, taken] += by_log_prob.reshape(-1)
        return out

    return logp.reshape(len(rows), -1)[rows, taken].reshape(action.shape), entropy, grad
