"""The minibatches of PPO and APPO: their order, and the standardization of advantages across workers."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

import numpy as np

from slipstream.returns import normalized, subtract_shared_luck
from slipstream.rollout import Array, Rollout, stacked
from slipstream.twins import compiled_twin

if TYPE_CHECKING:
    from slipstream.nets.kernels.policy import CompiledPolicy
    from slipstream.nets.policy import Policy

Hyperparameters = Any  # those of PPO, whose file imports this one
WHOLE = ("state", "order", "frames", "standard")  # the entries of prepared data that have no column for each sample


def into_minibatches(
    hyper: Hyperparameters,
    policy: Policy | CompiledPolicy,
    rollout: Rollout,
    estimates: dict[str, Array],
    rng: np.random.Generator,
    beyond_magnet: Array | None = None,
) -> dict[str, Array]:
    """Bundle the rollout with the arrays in `estimates`, and draw the order of its minibatches.

    `beyond_magnet` is log pi(a|s) - log magnet(a|s); see `add_regularizers`.
    """
    r, T = rollout, len(rollout.action)
    advantage = estimates["advantage"]
    if (group_size := vars(hyper).get("group_size", 1)) > 1:  # APPO has none
        advantage = subtract_shared_luck(advantage, r.valid, group_size)
    if r.bonus is not None:
        advantage = advantage + r.bonus
    estimates = {**estimates, "advantage": advantage, **({} if r.weight is None else {"weight": r.weight})}
    if hyper.normalize_advantages and hyper.normalize_over == "rollout":
        estimates |= {
            "unscaled": advantage,
            "advantage": normalized(advantage, r.valid, policy.networks(r.obs)),
        }
    if beyond_magnet is not None and r.samples:
        estimates["beyond_magnet"] = np.where(r.valid, beyond_magnet, 0)
    if r.entropy_floor and r.samples:
        estimates["entropy_bonus"] = compute_entropy_bonus(estimates["log_prob"], r.valid, r.entropy_floor)
    if estimates.keys() & {"beyond_magnet", "entropy_bonus"}:
        later = hyper.normalize_advantages and hyper.normalize_over == "minibatch"
        unit = math.sqrt(np.square(advantage[r.valid], dtype=np.float64).mean()) if later else 1.0
        estimates["advantage"] = add_regularizers(hyper, estimates, unit)
    data = {**estimates, "action": r.action, "valid": r.valid, "starts": r.starts[:T]}
    if r.mask is not None:
        data["mask"] = r.mask
    if r.stack == 1 and r.uploaded_obs is None:
        data["obs"] = r.obs[:T]
    else:  # frames are not copied
        data["places"] = r.index_frames()[:T]
    if not isinstance(advantage, np.ndarray):
        return _order_tensors(hyper, data, r.state)
    if policy.state_size:
        data = {k: v.copy() for k, v in data.items()}  # the rollout is overwritten by the next one
        state = r.state.copy()
    else:
        kept = r.valid.reshape(-1) if r.valid.any() else np.ones(r.valid.size, bool)  # invalid steps get weight 0
        rows = np.flatnonzero(kept)
        data = {k: v.reshape(-1, *v.shape[2:]).take(rows, 0)[None] for k, v in data.items()}
        state = np.zeros((data["valid"].shape[1], 0), np.float32)
    columns = len(state)
    parts = min(hyper.minibatches, columns)
    width = -(-columns // parts)
    order = np.full((hyper.epochs, parts, width), -1, np.int64)
    sizes = columns // parts + (np.arange(parts) < columns % parts)
    filled = np.arange(width) < sizes[:, None]
    for epoch in order:
        epoch[filled] = rng.permutation(columns)
    if "places" in data:
        data["frames"] = r.obs.reshape(-1, *r.obs.shape[2:])
    return {**data, "state": state, "order": order.reshape(hyper.epochs * parts, width)}


def _order_tensors(hyper: Hyperparameters, data: dict[str, Any], state: Any) -> dict[str, Any]:
    """Draw the order on the device. Invalid steps stay, so that all shapes are fixed."""
    import torch

    if not state.numel():
        data = {name: tensor.flatten(0, 1)[None] for name, tensor in data.items()}
        state = state.new_zeros(data["valid"].shape[1], 0)
    columns = len(state)
    parts = min(hyper.minibatches, columns)
    order = torch.rand(hyper.epochs, columns, device=state.device).argsort(1)
    order = torch.nn.functional.pad(order, (0, -columns % parts), value=-1)
    return {**data, "state": state, "order": order.view(hyper.epochs, -1, parts).mT.flatten(0, 1)}


def compute_entropy_bonus(log_prob: Array, valid: Array, floor: float) -> Array:
    """Return c (-log pi(a|s) - H), whose policy gradient is c times that of the entropy H.

    H is the mean of -log pi(a|s) over the valid steps, and c = 2 (1 - H / floor) within [0, 1].
    """
    entropy = -log_prob[valid].mean()
    coefficient = min(1.0, max(0.0, 2 * (1 - entropy / floor)))
    return np.asarray(coefficient * np.where(valid, -log_prob - entropy, 0), np.float32)


def add_regularizers(hyper: Hyperparameters, data: dict[str, Array], unit: float = 1.0) -> Array:
    """Add the magnet's penalty and the entropy floor's bonus to the advantages, in the `unit` of the loss.

    The gradient of KL(pi || magnet) is the policy gradient with log pi(a|s) - log magnet(a|s) as the advantage.
    """
    advantage = data["advantage"]
    if "beyond_magnet" in data:
        advantage = advantage - data["beyond_magnet"] * np.float32(hyper.magnet * unit)
    if "entropy_bonus" in data:
        advantage = advantage + data["entropy_bonus"] * np.float32(unit)
    return advantage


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
        data["advantage"] = _scale_advantages(data["unscaled"], policy.networks(data.get("obs")), standard[0])
        data["advantage"] = add_regularizers(hyper, data)


def _scale_advantages(advantage: Array, networks: Sequence[slice | Array], standard: Array) -> Array:
    scaled = advantage.copy()
    for mine, (mean, scale) in zip(networks, standard, strict=True):
        scaled[:, mine] = (advantage[:, mine] - mean) * scale
    return scaled


@compiled_twin("algos/compiled/ppo.py:minibatch")
def minibatch(data: dict[str, Array], part: int) -> dict[str, Array]:
    """Select one minibatch of the prepared data: the columns in row `part` of its order."""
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
