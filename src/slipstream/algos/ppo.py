"""PPO: proximal policy optimization (Schulman et al. 2017, arXiv 1707.06347), clipped.

Details follow Huang et al. 2022, "The 37 implementation details of PPO". Under `sync` each optimizer step averages all
workers' minibatches: N workers with M samples each form a minibatch of N·M. With policy lag, the ratio is clipped
against the behaviour policy. The `decoupled` objective (Hilton et al. 2021, arXiv 2110.00641) clips it against the
proximal policy, which is the policy before the batch's updates, and corrects by importance weights.

With `magnet` it is magnetic mirror descent (MMD, Sokota et al. 2023, arXiv 2206.05825): the entropy and a KL penalty
towards a slowly moving copy of the policy make self-play converge in games of hidden information, where it would cycle.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Literal

import numpy as np

from slipstream.config.ranges import check_ranges
from slipstream.nets.distributions import differentiable
from slipstream.returns import explained_variance, gae, normalized
from slipstream.rollout import Array, Rollout, stacked
from slipstream.schedule import Shape, scheduled

if TYPE_CHECKING:
    from torch import Tensor

    from slipstream.nets.kernels.policy import CompiledPolicy
    from slipstream.nets.numpy_backprop import Derivative
    from slipstream.nets.policy import Policy

BONUS = True  # see `divided`
TURNS = True  # see `prepare`
LOG_IMPORTANCE = math.log(100)  # the decoupled objective caps pi / mu
LOG_RATIO = 20.0  # and keeps pi / p from overflowing, which leaves w rho = pi / mu as it is
WHOLE = ("state", "order", "frames", "standard")  # the entries of prepared data that have no column for each sample
SEARCH = {  # search space: (low, high), or a list of choices
    "learning_rate": (1e-5, 3e-3), "rollout_steps": [32, 64, 128, 256, 512], "epochs": [4, 8, 16],
    "minibatches": [2, 4, 8, 16, 32], "gamma": [0.95, 0.98, 0.99, 0.995, 0.999], "gae_lambda": [0.9, 0.95, 0.98],
    "clip_range": [0.1, 0.2, 0.3], "entropy": (1e-5, 0.03),
}  # fmt: skip


@dataclass(frozen=True)
class Hyperparameters:
    """Hyperparameters of PPO."""

    rollout_steps: int = 128
    """Steps of each environment in a rollout."""
    epochs: int = 4
    """Number of passes over each rollout or batch."""
    minibatches: int = 4
    """Number of minibatches in each epoch; a recurrent policy's are whole environments."""
    gamma: float = 0.99
    """Discount factor."""
    gae_lambda: float = 0.95
    """Lambda of generalized advantage estimation (GAE); 1 gives n-step returns."""
    optimizer: Literal["adam", "rmsprop", "sgd"] = "adam"
    """The optimizer; all workers share its state."""
    learning_rate: float = 3e-4
    """Initial learning rate."""
    learning_rate_schedule: Shape = "linear"
    """Decay of the learning rate over environment steps."""
    epsilon: float = 1e-5
    """The optimizer's epsilon."""
    rmsprop_decay: float = 0.99
    """RMSProp's decay rate."""
    clip_range: float = 0.2
    """PPO's clipping parameter: the probability ratio is clipped to [1 - clip_range, 1 + clip_range]."""
    clip_schedule: Shape = "constant"
    """Decay of the clip range over environment steps."""
    value_clip: float = 0.0
    """Clipping range of the value function; 0: no clipping."""
    target_kl: float = 0.0
    """Stop the epochs early when the approximate KL divergence exceeds 1.5 times this value; 0: never."""
    entropy: float = 0.0
    """Entropy coefficient."""
    entropy_schedule: Shape = "constant"
    """Decay of the entropy coefficient over environment steps."""
    schedule_steps: int = 0
    """The step at which decaying schedules reach 0; 0: total_steps."""
    value_coefficient: float = 0.5
    """Value loss coefficient."""
    max_gradient_norm: float = 0.5
    """Global norm to which each gradient is clipped; 0: no clipping."""
    normalize_advantages: bool = True
    """Standardize the advantages."""
    normalize_over: Literal["minibatch", "rollout"] = "minibatch"
    """Whether advantages are standardized in each minibatch or over the rollout, which suits sparse rewards."""
    magnet: float = field(default=0.0, kw_only=True)
    """Coefficient of KL(policy || magnet), where the magnet is a slowly moving copy of the policy (MMD); 0: none."""
    magnet_tau: float = field(default=0.005, kw_only=True)
    """Polyak coefficient of the magnet, per update."""
    desired_kl: float = field(default=0.0, kw_only=True)
    """Lower the learning rate, down to 1 % of its schedule, while the KL divergence from the behaviour policy at the
    end of a batch exceeds this value, and raise it again below; 0: follow the schedule."""
    decoupled: bool | None = field(default=None, kw_only=True)
    """With policy lag, clip against the policy before the batch's updates and weight by importance, rather than clip
    against the behaviour policy. It suits small steps, as on Atari. Default: no."""

    def check(self) -> None:
        """Raise ConfigError where a value is out of range."""
        check_ranges(
            self, "algo.",
            at_least_one=("rollout_steps", "epochs", "minibatches"),
            fractions=("gamma", "gae_lambda", "rmsprop_decay", "magnet_tau"),
            not_negative=("learning_rate", "epsilon", "entropy", "value_coefficient", "max_gradient_norm",
                "schedule_steps", "clip_range", "value_clip", "target_kl", "magnet", "desired_kl"),
        )  # fmt: skip


def magnet_update(hyper: Hyperparameters) -> float | None:
    """The Polyak coefficient of the magnet; None if there is none."""
    return hyper.magnet_tau if hyper.magnet else None


def prepare(
    hyper: Hyperparameters, policy: Policy, rollout: Rollout, rng: np.random.Generator, magnet: Policy | None = None
) -> dict[str, Array]:
    """Prepare a rollout for minibatching: log-probabilities, values, advantages, targets and order.

    A feed-forward policy gets the valid steps as `[1, samples, ...]`. A recurrent policy gets whole sequences, `[T, B,
    ...]`. `order` holds each minibatch's columns, padded with -1.
    """
    r, T = rollout, len(rollout.action)
    log_prob, predicted = evaluated(policy, rollout)
    advantage = gae(
        r.reward,
        predicted,
        r.terminated,
        truncated=r.truncated,
        valid=r.valid,
        bootstrap=r.bootstrap,
        has_bootstrap=r.has_bootstrap,
        gamma=hyper.gamma,
        lam=hyper.gae_lambda,
        flip=r.flip,
        waits=r.waits,
    )
    found = {"value": predicted[:T], "advantage": advantage, "target": advantage + predicted[:T]}
    found |= old_policies(hyper, rollout, log_prob)
    return divided(
        hyper, policy, rollout, found, rng, None if magnet is None else log_prob - evaluated(magnet, rollout)[0]
    )


def old_policies(hyper: Hyperparameters, rollout: Rollout, log_prob: Array) -> dict[str, Array]:
    """Log-probabilities under the behaviour policy and, if that differs, the proximal one, which gave `log_prob`."""
    if rollout.log_prob is None or hyper.decoupled is None:  # `check_run` sets it where PPO has a learner
        return {"log_prob": log_prob}
    return {"log_prob": rollout.log_prob, **({"proximal": log_prob} if hyper.decoupled else {})}


def evaluated(policy: Policy, rollout: Rollout) -> tuple[Array, Array]:
    """Log-probabilities `[T, B]` of a rollout's actions and values `[T+1, B]` under the current policy."""
    import torch

    from slipstream.nets.heads import log_prob_and_entropy

    r = rollout
    with torch.no_grad():
        (params, value), _ = policy(
            torch.from_numpy(r.observations()), torch.from_numpy(r.state), torch.from_numpy(r.starts), carry=False
        )  # fmt: skip
        mask = torch.from_numpy(r.mask) if r.mask is not None else None
        log_prob, _ = log_prob_and_entropy(policy.head, params[:-1], torch.from_numpy(r.action), mask)
    return log_prob.numpy(), value.numpy()


def divided(
    hyper: Hyperparameters,
    policy: Policy | CompiledPolicy,
    rollout: Rollout,
    found: dict[str, Array],
    rng: np.random.Generator,
    beyond_magnet: Array | None = None,
) -> dict[str, Array]:
    """The rollout with the arrays in `found`, and the order of its minibatches.

    `beyond_magnet` is log pi(a|s) - log magnet(a|s); see `penalized`.
    """
    r, T = rollout, len(rollout.action)
    advantage = found["advantage"] if r.bonus is None else found["advantage"] + r.bonus
    found = {**found, "advantage": advantage, **({} if r.weight is None else {"weight": r.weight})}
    if hyper.normalize_advantages and hyper.normalize_over == "rollout":
        found |= {"unscaled": advantage, "advantage": normalized(advantage, r.valid, policy.networks(r.obs), np.std)}
    if beyond_magnet is not None and r.samples:
        later = hyper.normalize_advantages and hyper.normalize_over == "minibatch"
        unit = math.sqrt(np.square(advantage[r.valid], dtype=np.float64).mean()) if later else 1.0
        found["beyond_magnet"] = np.where(r.valid, beyond_magnet, 0)
        found["advantage"] = penalized(hyper, found, unit)
    data = {**found, "action": r.action, "valid": r.valid, "starts": r.starts[:T]}
    if r.mask is not None:
        data["mask"] = r.mask
    if r.stack == 1:
        data["obs"] = r.obs[:T]
    else:  # frames are not copied
        data["places"] = r.frames()[:T] * r.obs.shape[1] + np.arange(r.obs.shape[1])[:, None]
    if policy.state_size:
        data = {k: v.copy() for k, v in data.items()}  # the rollout is overwritten by the next one
        state = r.state.copy()
    else:
        kept = r.valid.reshape(-1) if r.valid.any() else np.ones(r.valid.size, bool)  # invalid steps get weight 0
        data = {k: v.reshape(-1, *v.shape[2:])[kept][None] for k, v in data.items()}
        state = np.zeros((data["valid"].shape[1], 0), np.float32)
    columns = len(state)
    parts = min(hyper.minibatches, columns)
    width = -(-columns // parts)
    order = np.full((hyper.epochs, parts, width), -1, np.int64)
    for epoch in order:
        for part, chosen in zip(epoch, np.array_split(rng.permutation(columns), parts), strict=True):
            part[: len(chosen)] = chosen
    if r.stack > 1:
        data["frames"] = r.obs.reshape(-1, *r.obs.shape[2:])
    return {**data, "state": state, "order": order.reshape(hyper.epochs * parts, width)}


def penalized(hyper: Hyperparameters, data: dict[str, Array], unit: float = 1.0) -> Array:
    """The advantages with the magnet's penalty, in the `unit` by which the loss divides them.

    The gradient of KL(pi || magnet) is the policy gradient with log pi(a|s) - log magnet(a|s) as the advantage.
    """
    return np.asarray(data["advantage"] - data["beyond_magnet"] * np.float32(hyper.magnet * unit))


def advantage_sums(hyper: Hyperparameters, policy: Policy | CompiledPolicy, data: dict[str, Array]) -> Array | None:
    """Count, sum and sum of squares of the advantages, `[1 + minibatches, networks, 3]`; first those of the rollout.

    Synchronous workers add these up for `standardize`. None if advantages are not standardized.
    """
    if not hyper.normalize_advantages:
        return None
    valid, order, networks = data["valid"], data["order"], policy.networks(data.get("obs"))
    advantage = np.where(valid, data.get("unscaled", data["advantage"]), 0).astype(np.float64)
    columns = np.stack([valid, advantage, advantage * advantage]).sum(1)
    sums = np.zeros((1 + hyper.epochs * hyper.minibatches, len(networks), 3))
    for network, mine in enumerate(networks):
        own = np.zeros((3, columns.shape[1] + 1))  # the last column is that of the padding
        own[:, :-1][:, mine] = columns[:, mine]
        sums[0, network] = own.sum(1)
        if hyper.normalize_over == "minibatch":
            sums[1 : 1 + len(order), network] = own.take(order, 1).sum(2).T
    return sums


def standardize(hyper: Hyperparameters, policy: Policy | CompiledPolicy, data: dict[str, Array], sums: Array) -> None:
    """Standardize a worker's advantages by the `advantage_sums` of all workers, in place of the loss.

    `data["standard"]` holds the mean and the reciprocal standard deviation for each minibatch and network.
    """
    count, total, squares = np.moveaxis(sums, -1, 0)
    mean = np.where(count > 1, total / np.maximum(count, 1), 0)
    deviation = np.sqrt(np.maximum(squares / np.maximum(count, 1) - mean * mean, 0))
    standard = np.stack([mean, np.where(count > 1, 1 / (deviation + 1e-8), 1)], -1).astype(np.float32)
    if hyper.normalize_over == "minibatch":
        data["standard"] = standard[1 : 1 + len(data["order"])]
    elif "unscaled" in data:
        data["advantage"] = _scaled(data["unscaled"], policy.networks(data.get("obs")), standard[0])
        if "beyond_magnet" in data:
            data["advantage"] = penalized(hyper, data)


def _scaled(advantage: Array, networks: Sequence[slice | Array], standard: Array) -> Array:
    scaled = advantage.copy()
    for mine, (mean, scale) in zip(networks, standard, strict=True):
        scaled[:, mine] = (advantage[:, mine] - mean) * scale
    return scaled


def minibatch(data: dict[str, Array], part: int) -> dict[str, Array]:
    """One minibatch of what `prepare` returned: the columns in row `part` of its order."""
    chosen = data["order"][part]
    chosen = chosen[chosen >= 0]
    # five times as fast as `v[:, chosen]`
    cut = {k: v.take(chosen, 1) for k, v in data.items() if k not in WHOLE}
    if "places" in cut:
        cut["obs"] = stacked(data["frames"], cut.pop("places"))
    if "standard" in data:
        standard = data["standard"][
            part
        ]  # with several networks, an observation's last feature is the index of its own
        network = cut["obs"][0, :, -1].astype(np.int64) if len(standard) > 1 else 0
        cut["advantage"] = (cut["advantage"] - standard[network, 0]) * standard[network, 1]
    return {**cut, "state": data["state"].take(chosen, 0)}


def loss(
    hyper: Hyperparameters, policy: Policy, batch: dict[str, Array], steps: int, horizon: int
) -> tuple[Tensor, dict[str, float]]:
    """The loss of one minibatch, and its terms for the metrics.

    -w min(rho A, clip(rho, 1 - eps, 1 + eps) A) - beta H(pi) + c_v (R - V)^2 / 2, the mean over valid rows (Schulman
    et al. 2017, eqs. 7 and 9). With the proximal policy p and the behaviour policy mu, rho = pi(a|s) / p(a|s) and
    w = p(a|s) / mu(a|s); without policy lag p = mu. `approx_kl` is the mean of (rho - 1) - log rho (Schulman 2020,
    "Approximating KL divergence", k3).

    Args:
        hyper: hyperparameters.
        policy: the network, holding the newest weights pulled.
        batch: what `minibatch` returned, `[T, M, ...]`.
        steps: global environment steps, for the schedules.
        horizon: steps at which schedules end.
    """
    import torch

    from slipstream.nets.heads import log_prob_and_entropy

    cut = {k: torch.from_numpy(v) for k, v in batch.items()}
    valid = cut["valid"]
    samples = max(1, int(valid.sum()))
    weight = valid.float() / samples * cut.get("weight", 1.0)
    end = hyper.schedule_steps or horizon

    (params, value), _ = policy(cut["obs"], cut["state"], cut["starts"], carry=False)
    log_prob, entropy = log_prob_and_entropy(policy.head, params, cut["action"], cut.get("mask"))
    advantage = cut["advantage"]
    if hyper.normalize_advantages and hyper.normalize_over == "minibatch" and samples > 1:
        advantage = normalized(advantage, valid, policy.networks(batch["obs"]), partial(torch.std, correction=0))
    # Invalid steps hold arbitrary values; their ratio must not become 0 * inf.
    old = cut["log_prob"]
    if "proximal" in cut:
        now = log_prob.detach()
        behaviour, old = old.maximum(now - LOG_IMPORTANCE), cut["proximal"].clamp(now - LOG_RATIO, now + LOG_RATIO)
        advantage = advantage * torch.where(valid, old - behaviour, 0).exp()
    change = torch.where(valid, log_prob - old, torch.zeros(()))
    ratio = change.exp()
    reach = scheduled(hyper.clip_range, hyper.clip_schedule, steps, end)
    gain = torch.minimum(ratio * advantage, ratio.clamp(1 - reach, 1 + reach) * advantage)
    policy_loss = -(gain * weight).sum()

    error = (value - cut["target"]).square()
    if hyper.value_clip > 0:
        near = cut["value"] + (value - cut["value"]).clamp(-hyper.value_clip, hyper.value_clip)
        error = torch.maximum(error, (near - cut["target"]).square())
    value_loss = 0.5 * (error * weight).sum()
    mean_entropy = (entropy * weight).sum()
    beta = scheduled(hyper.entropy, hyper.entropy_schedule, steps, end)
    total = policy_loss - beta * mean_entropy + hyper.value_coefficient * value_loss
    moved = ratio.detach() - 1
    return total, {
        "loss": total.item(),
        "policy_loss": policy_loss.item(),
        "value_loss": value_loss.item(),
        "entropy": mean_entropy.item(),
        "explained_variance": explained_variance(
            cut["value"].numpy(), cut["target"].numpy(), cut["valid"].numpy()
        ),
        "approx_kl": ((moved - change.detach()) * weight).sum().item(),
        "clip_fraction": ((moved.abs() > reach).float() * weight).sum().item(),
    }  # fmt: skip


def standardized(advantage: Array, valid: Array, samples: int) -> Array:
    """A faster `normalized` for a single network with `samples` > 1 valid steps."""
    whole = samples == valid.size
    apart = advantage - np.add.reduce(advantage if whole else advantage[valid], None) / np.float32(samples)
    seen = apart.reshape(-1) if whole else apart[valid]
    return np.asarray(apart / np.float32(math.sqrt(float(seen @ seen) / samples) + 1e-8))


def differentiate(
    hyper: Hyperparameters, net: Derivative, batch: dict[str, Array], steps: int, horizon: int
) -> dict[str, float]:
    """The gradient of `loss` without a proximal policy or weights of samples, derived by hand.

    dL/d log pi(a|s) = -rho A, or 0 where the clip is active; dL/dH = -beta; dL/dV = c_v (V - R).
    """
    valid = batch["valid"]
    samples = max(1, int(np.count_nonzero(valid)))
    weight = valid.astype(np.float32) / samples
    end = hyper.schedule_steps or horizon
    params, value = net.forward(batch["obs"])
    log_prob, entropy, grad = differentiable(net.head, params, batch["action"], batch.get("mask"))
    advantage = batch["advantage"]
    if hyper.normalize_advantages and hyper.normalize_over == "minibatch" and samples > 1:
        advantage = standardized(advantage, valid, samples)
    change = np.where(valid, log_prob - batch["log_prob"], np.float32(0))
    ratio = np.exp(change)
    reach = scheduled(hyper.clip_range, hyper.clip_schedule, steps, end)
    free, held = ratio * advantage, np.minimum(np.maximum(ratio, 1 - reach), 1 + reach) * advantage
    by_log_prob = np.where(free <= held, -free, np.float32(0)) * weight

    error = value - batch["target"]
    by_value = error * weight
    square = error * error
    if hyper.value_clip > 0:
        moved = value - batch["value"]
        near = batch["value"] + np.clip(moved, -hyper.value_clip, hyper.value_clip) - batch["target"]
        farther = near * near > square
        by_value = np.where(farther & (np.abs(moved) > hyper.value_clip), np.float32(0), by_value)
        square = np.where(farther, near * near, square)
    beta = scheduled(hyper.entropy, hyper.entropy_schedule, steps, end)
    net.backward(grad(by_log_prob, -beta * weight), hyper.value_coefficient * by_value)
    policy_loss, value_loss = -float(np.vdot(np.minimum(free, held), weight)), 0.5 * float(np.vdot(square, weight))
    mean_entropy = float(np.vdot(entropy, weight))
    return {
        "loss": policy_loss - beta * mean_entropy + hyper.value_coefficient * value_loss,
        "policy_loss": policy_loss,
        "value_loss": value_loss,
        "entropy": mean_entropy,
        "explained_variance": explained_variance(batch["value"], batch["target"], valid),
        "approx_kl": float(np.vdot(ratio - 1 - change, weight)),
        "clip_fraction": float(np.vdot(np.abs(ratio - 1) > reach, weight)),
    }


def too_far(hyper: Hyperparameters, terms: dict[str, float]) -> bool:
    """Whether the KL divergence has passed its limit, so that the remaining epochs are skipped."""
    return hyper.target_kl > 0 and terms["approx_kl"] > 1.5 * hyper.target_kl
