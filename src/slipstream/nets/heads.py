"""Log-probabilities and entropies of action distributions, for learning; see distributions.py for the acting side."""

from __future__ import annotations

import math

import torch
from torch import Tensor
from torch.nn import functional as F

from slipstream.nets.distributions import MASKED, Head
from slipstream.twins import compiled_twin


@compiled_twin("nets/kernels/distributions.py")
def log_prob_and_entropy(
    head: Head, params: Tensor, action: Tensor, mask: Tensor | None = None
) -> tuple[Tensor, Tensor]:
    """log pi(a|s) and the entropy of pi(.|s), both `[...]`.

    Args:
        head: what actions look like.
        params: `[..., P]`.
        action: `[...]` for a single choice, else `[..., components]`; the raw sample, never a clipped one.
        mask: `[..., P]`, True where an action is allowed; masked ones have no probability and no entropy.
    """
    if head.family is not None:
        return head.family.evaluate(params, action)
    if head.kind == "gaussian":
        mean, log_std = params.chunk(2, -1)
        if action.shape != mean.shape:
            raise ValueError(f"actions {tuple(action.shape)} do not fit means {tuple(mean.shape)}")
        z = (action - mean) * torch.exp(-log_std)
        log_prob = (-0.5 * z * z - log_std - 0.5 * math.log(2 * math.pi)).sum(-1)
        return log_prob, (log_std + 0.5 * math.log(2 * math.pi * math.e)).sum(-1)
    if head.kind == "categorical":
        return _evaluate_categorical(params, action, mask)
    if head.kind == "mixed":
        (choices, numbers), ((logits, chosen, allowed), rest) = head.halves, head.cut(params, action, mask)
        first = log_prob_and_entropy(choices, logits, chosen.long(), allowed)
        second = log_prob_and_entropy(numbers, *rest)
        return first[0] + second[0], first[1] + second[1]
    if action.shape != (*params.shape[:-1], len(head.sizes)):
        raise ValueError(f"actions {tuple(action.shape)} do not fit {len(head.sizes)} choices of {tuple(params.shape)}")
    log_prob = entropy = torch.zeros((), dtype=torch.float32)
    at = 0
    for i, n in enumerate(head.sizes):
        part = mask[..., at : at + n] if mask is not None else None
        one, h = _evaluate_categorical(params[..., at : at + n], action[..., i], part)
        log_prob, entropy, at = log_prob + one, entropy + h, at + n
    return log_prob, entropy


def sample_actions(head: Head, params: Tensor, mask: Tensor | None, generator: torch.Generator | None) -> Tensor:
    """Do what `distributions.sample` does for a policy gradient, on the device of `params [B, P]`."""
    if head.family is not None:
        return head.family.sample_tensors(params)  # type: ignore[no-any-return]
    if head.kind == "gaussian":
        mean, log_std = params.chunk(2, -1)
        return mean + log_std.exp() * torch.empty_like(mean).normal_(generator=generator)
    if head.kind == "mixed":
        (choices, numbers), ((logits, _, allowed), (rest, _)) = head.halves, head.cut(params, mask=mask)
        drawn = sample_actions(choices, logits, allowed, generator), sample_actions(numbers, rest, None, generator)
        return torch.cat(drawn, -1)
    scores = params - torch.empty_like(params).exponential_(generator=generator).log()  # Gumbel-max
    if mask is not None:
        scores = scores.masked_fill(~mask, -math.inf)
    if head.kind == "categorical":
        return scores.argmax(-1)
    return torch.stack([scores[:, branch].argmax(-1) for branch in head.branches], -1)


@compiled_twin("nets/kernels/c/distributions.h")
def penalize_saturation(head: Head, params: Tensor, mask: Tensor | None, barrier: float, bound: float) -> Tensor:
    """Penalize outputs `[..., P]` so extreme that the policy gradient vanishes, and return the penalties `[...]`.

    barrier KL(uniform || pi) over the allowed actions of each discrete component (Agarwal et al. 2021, arXiv
    1908.00261, eq. 12), plus bound max(0, |mean| - 1)^2 / 2 for each continuous one. Unlike the entropy's gradient,
    that of the barrier stays when an action's probability approaches 0.
    """
    excess = (params[..., head.choices : head.outputs].abs() - 1).relu()
    penalty = 0.5 * bound * excess.square().sum(-1)
    if not head.choices:
        return penalty
    at = 0
    for n in head.sizes:
        logits = params[..., at : at + n]
        allowed = torch.ones_like(logits, dtype=torch.bool) if mask is None else mask[..., at : at + n]
        at += n
        log_p = F.log_softmax(logits.masked_fill(~allowed, MASKED), -1)
        count = allowed.sum(-1).clamp(min=1)
        penalty = penalty - barrier * (torch.where(allowed, log_p, 0).sum(-1) / count + count.log())
    return penalty


def q_values(params: Tensor, value: Tensor, dueling: bool) -> Tensor:
    """Values of actions `[..., A]`: the policy's outputs, or of a dueling network V + A - mean A.

    (Wang et al. 2016, arXiv 1511.06581, eq. 9.) The order of actions is that of `params` in both, so that acting
    needs no more than these.

    Args:
        params: `[..., A]`.
        value: `[...]`.
        dueling: whether `params` are advantages.
    """
    if not dueling:
        return params
    return value.unsqueeze(-1) + params - params.mean(-1, keepdim=True)


def quantile_values(q: Tensor, spread: Tensor) -> Tensor:
    """Quantiles of the return of each action, `[..., A, N]`, whose mean is the action's value.

    They are what Dabney et al. 2018 (arXiv 1710.10044, sec. 4) let a network say, in two parts as values are of a
    dueling one: acting needs the means alone.

    Args:
        q: `[..., A]`, values of actions.
        spread: `[..., A * N]`, how far from them quantiles are; whatever its mean over the `N` of an action is.
    """
    spread = spread.view(*q.shape, -1)
    return q.unsqueeze(-1) + spread - spread.mean(-1, keepdim=True)


def quantile_loss(found: Tensor, target: Tensor, huber: bool = True) -> Tensor:
    """The quantile regression loss `[...]` of quantiles `found [..., N]` for target samples `target [..., M]`.

    2/N times the quantile Huber loss of Dabney et al. 2018 (arXiv 1710.10044, eq. 10 with kappa 1): N = 1 is Huber's
    loss, and gradients do not grow with N. Without `huber` 2/N times that of their eq. 8, where errors count linearly.
    """
    n = found.shape[-1]
    # The middles of N equal parts: their lemma 2.
    level = ((torch.arange(n, dtype=torch.float32, device=found.device) + 0.5) / n).unsqueeze(-1)
    error = target.unsqueeze(-2) - found.unsqueeze(-1)
    size = F.huber_loss(error, error.new_zeros(()).expand_as(error), reduction="none") if huber else error.abs()
    return 2 * ((level - (error < 0).float()).abs() * size).mean((-2, -1))


def distance(a: Tensor, b: Tensor) -> Tensor:
    """Compute the 1-Wasserstein distance `[...]` of two distributions with equally many samples, `[..., N]`."""
    return (a.sort(-1).values - b.sort(-1).values).abs().mean(-1)


def best_action(q: Tensor, mask: Tensor | None = None) -> Tensor:
    """The action of the highest value among those allowed, `[...]`."""
    if mask is not None:
        q = q.masked_fill(~mask, -math.inf)
    return q.argmax(-1)


def _evaluate_categorical(logits: Tensor, action: Tensor, mask: Tensor | None) -> tuple[Tensor, Tensor]:
    if action.shape != logits.shape[:-1]:
        raise ValueError(f"actions {tuple(action.shape)} do not fit logits {tuple(logits.shape)}")
    if mask is not None:
        logits = logits.masked_fill(~mask, MASKED)
    logp = F.log_softmax(logits, -1)
    chosen = logp.gather(-1, action.unsqueeze(-1)).squeeze(-1)
    p = logp.exp()  # 0 * a very negative number is 0: no 0 * inf
    return chosen, -(p * logp).sum(-1)
