"""Returns and advantages computed from rollouts: GAE, V-trace. The order of time is that of rollout.py.

`gae`, `vtrace` and `normalized` also take the tensors of a rollout that lies on a device, and never wait for it.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from slipstream.rollout import Rollout, get_library
from slipstream.twins import compiled_twin

Array = NDArray[Any]


@compiled_twin("algos/compiled/returns.py:gae")
def gae(
    reward: Array,
    value: Array,
    terminated: Array,
    truncated: Array,
    valid: Array,
    bootstrap: Array,
    has_bootstrap: Array,
    gamma: float,
    lam: float,
    flip: Array | None = None,
    waits: Array | None = None,
) -> Array:
    """Generalized advantage estimates `[T, B]` (Schulman et al. 2016, eq. 16).

    delta_t = r_t + gamma V(s_{t+1}) (1 - terminated_t) - V(s_t);
    A_t = delta_t + gamma lam (1 - done_t) A_{t+1}. lam = 1 is the n-step return of A3C less V.

    Args:
        reward: `[T, B]`.
        value: `[T+1, B]`; the last row is V of the observation after the rollout.
        terminated: `[T, B]`; wins where both flags are set.
        truncated: `[T, B]`; cuts the trace, does not stop bootstrapping.
        valid: `[T, B]`; rows that are not have no advantage and pass none on.
        bootstrap: `[T, B]`; V of the final observation where `has_bootstrap`.
        has_bootstrap: `[T, B]`.
        gamma: discount.
        lam: lambda.
        flip: `[T, B]`, the next observation is the opponent's, so gamma is negative (two-player zero-sum games).
        waits: `[T, B]`, the agent waits for its next turn: a step lasts until then, and has the rewards of all its
            rows.
    """
    if value.shape != (len(reward) + 1, *reward.shape[1:]):
        raise ValueError(f"values {value.shape} do not fit rewards {reward.shape}")
    for other in (terminated, truncated, valid, bootstrap, has_bootstrap):
        if other.shape != reward.shape:  # it would be broadcast silently
            raise ValueError(f"an array {other.shape} does not fit rewards {reward.shape}")
    next_value = get_library(value).where(has_bootstrap, bootstrap, value[1:])
    if waits is not None:
        reward, next_value, terminated, truncated = merge_steps_into_turns(
            reward, next_value, terminated, truncated, waits
        )
    factor = compute_signed_discount(gamma, flip)
    delta = reward + factor * next_value * ~terminated - value[:-1]
    delta *= valid
    carry = factor * lam * valid * ~(terminated | truncated)
    if not isinstance(delta, np.ndarray):
        return delta + carry * _sum_later_steps(delta, carry, waits)  # type: ignore[no-any-return]
    carry = carry.astype(np.float32)
    advantage = np.empty_like(delta, dtype=np.float32)
    last = np.zeros(reward.shape[1:], np.float32)
    for t in range(len(reward) - 1, -1, -1):
        advantage[t] = now = delta[t] + carry[t] * last
        last = now if waits is None else np.where(waits[t], last, now)
    return advantage


def _sum_later_steps(own: Any, carry: Any, waits: Any) -> Any:
    """Return the tensor x_{t+1} of x_t = own_t + carry_t x_{t+1}, where a step that `waits` passes x on.

    Each round doubles the steps that a sum spans (Hillis and Steele 1986), as a device pays for every operation.
    """
    torch = get_library(own)
    if waits is not None:
        own, carry = torch.where(waits, 0, own), torch.where(waits, 1, carry)
    sums, factors = (torch.cat([each[1:], torch.zeros_like(each[:1])]) for each in (own, carry))
    span = 1
    while span < len(sums) - 1:
        sums[:-span] += factors[:-span] * sums[span:]
        factors[:-span] = factors[:-span] * factors[span:]
        span *= 2
    return sums


def merge_steps_into_turns(
    reward: Array, next_value: Array, terminated: Array, truncated: Array, waits: Array
) -> tuple[Array, Array, Array, Array]:
    """The arrays `[T, B]` as if each step lasted until the agent's next turn, within the episode and the rollout.

    A step collects the rewards, final next observation and termination of the following steps in which its agent
    `waits`.
    """
    xp = get_library(reward)
    reward, next_value, terminated, truncated = map(_copy_values, (reward, next_value, terminated, truncated))
    for t in range(len(reward) - 2, -1, -1):
        on = waits[t + 1] & ~(terminated[t] | truncated[t])
        reward[t] += on * reward[t + 1]
        next_value[t] = xp.where(on, next_value[t + 1], next_value[t])
        terminated[t] |= on & terminated[t + 1]
        truncated[t] |= on & truncated[t + 1]
    return reward, next_value, terminated, truncated


def _copy_values(values: Any) -> Any:
    return values.copy() if isinstance(values, np.ndarray) else values.clone()


def subtract_shared_luck(advantage: Array, valid: Array, group_size: int) -> Array:
    """Subtract the part of advantages `[T, B]` that other environments with the same seed have had at the same step.

    A_i - beta M_i, where M_i is the mean advantage of the others in a group of neighbouring columns. M_i does not
    depend on the actions of i, so it is a baseline. beta = cov(A, M) / var(M) within [0, 1] minimizes the variance; it
    is 0 where the seed decides nothing, or where the luck depends on the actions.
    """
    own = np.where(valid, advantage, 0).astype(np.float64)
    groups = own.reshape(len(own), -1, group_size)
    others = ((groups.sum(-1, keepdims=True) - groups) / (group_size - 1)).reshape(own.shape)
    if not valid.any():
        return advantage
    centred = others[valid] - others[valid].mean()
    variance = np.square(centred).sum()
    if not variance > 0:
        return advantage
    beta = min(1.0, max(0.0, (centred * own[valid]).sum() / variance))
    return np.asarray(own - beta * others, np.float32)


def normalized(
    advantage: Any, valid: Any, columns: Sequence[Any], deviation: Callable[[Any], Any] | None = None
) -> Any:
    """Advantages `[T, B]` of mean 0 and standard deviation 1 over the valid rows of each network's columns.

    Arrays or tensors, for which `deviation` is the standard deviation; by default that of their library.
    """
    is_one_network = isinstance(columns[0], slice) and columns[0] == slice(None)
    xp = get_library(advantage)
    is_on_device = xp is not np and not advantage.is_cpu
    if is_one_network and is_on_device and deviation is None:  # a mask as an index would wait for the device
        count = valid.sum()
        centred = advantage - xp.where(valid, advantage, 0).sum() / count.clamp(min=1)
        spread = (xp.where(valid, centred, 0).square().sum() / count.clamp(min=1)).sqrt()
        return xp.where(count > 1, centred / (spread + 1e-8), advantage)
    deviation = deviation or (np.std if xp is np else partial(xp.std, correction=0))
    if is_one_network and (seen := advantage[valid]).shape[0] > 1:
        return (advantage - seen.mean()) / (deviation(seen) + 1e-8)
    out = advantage * 1  # a copy
    for mine in columns:
        provided = advantage[:, mine]
        seen = provided[valid[:, mine]]
        if len(seen) > 1:
            out[:, mine] = (provided - seen.mean()) / (deviation(seen) + 1e-8)
    return out


def n_step_returns(rollout: Rollout, following: Array, gamma: float) -> Array:
    """Returns `[T, B]` from each row to the end of the rollout or of the episode, and `following` there.

    R_t = r_t + gamma R_{t+1} within an episode; r_t + gamma V(s_{t+1}) in the last row and where an episode is cut; r_t
    where it has ended (Mnih et al. 2016, alg. S2). Where the opponent moves next, gamma is negative.

    Args:
        rollout: of `T` steps.
        following: `[T+1, B]`, values of what is seen; `bootstrap` takes their place where `has_bootstrap`.
        gamma: discount.
    """
    r, T = rollout, len(rollout.reward)
    after, reward, waits = np.where(r.has_bootstrap, r.bootstrap, following[1:]), r.reward, r.waits
    terminated, cut = r.terminated, r.truncated | r.has_bootstrap
    if waits is not None:
        reward, after, terminated, cut = merge_steps_into_turns(reward, after, terminated, cut, waits)
    factor = compute_signed_discount(gamma, r.flip) * ~terminated
    out = np.empty((T, *reward.shape[1:]), np.float32)
    ahead, known = after[-1], np.zeros(reward.shape[1:], bool)  # the return from the next turn on, if there is one
    for t in range(T - 1, -1, -1):
        # beyond the end of an episode, or a row of which nothing is known, nothing of what follows counts
        later = np.where(cut[t] | ~known, after[t], ahead)
        out[t] = reward[t] + np.where(terminated[t], 0, factor[t] * later)
        if waits is None:
            ahead, known = out[t], r.valid[t]
        else:
            ahead, known = np.where(waits[t], ahead, out[t]), np.where(waits[t], known, r.valid[t])
    return out


def compute_signed_discount(gamma: float, flip: Array | None) -> Any:
    """The discount of the next value for the acting player; negative where the next observation is the opponent's."""
    return gamma if flip is None else get_library(flip).where(flip, np.float32(-gamma), np.float32(gamma))


class Traced(NamedTuple):
    """The outputs of V-trace for a rollout, all `[T, B]`."""

    change: Array  # v_t - V(x_t)
    delta: Array  # r_t + gamma V(x_{t+1}) - V(x_t)
    carried: Array  # gamma (v_{t+1} - V(x_{t+1})), 0 where an episode ends
    rho: Array  # min(rho_bar, pi/mu)

    @property
    def advantage(self) -> Array:
        """r_t + gamma v_{t+1} - V(x_t), which the policy gradient multiplies by rho_t."""
        return np.asarray(self.delta + self.carried)


@compiled_twin("algos/compiled/returns.py:vtrace")
def vtrace(
    rollout: Rollout,
    value: Array,
    log_prob: Array,
    gamma: float,
    lam: float = 1.0,
    rho_bar: float = 1.0,
    c_bar: float = 1.0,
) -> Traced:
    """V-trace (Espeholt et al. 2018, arXiv 1802.01561, sec. 4.1): value targets for off-policy rollouts.

    With rho_t = min(rho_bar, pi/mu), c_t = lam min(c_bar, pi/mu) and delta_t = rho_t (r_t + gamma V(x_{t+1}) - V(x_t)):
    v_t - V(x_t) = delta_t + gamma c_t (v_{t+1} - V(x_{t+1})). Termination stops bootstrapping; truncation only cuts the
    trace. Rows that are not valid have no target and pass none on, but for those of waiting agents: see
    `merge_steps_into_turns`.

    Args:
        rollout: with `log_prob`, of the behaviour policy mu.
        value: `[T+1, B]`, of the target policy's critic; the last row is of the observation after the rollout.
        log_prob: `[T, B]`, of the actions under the target policy pi.
        gamma: discount.
        lam: lambda (remark 2).
        rho_bar: bound of the ratio in the temporal differences, which determines the fixed point.
        c_bar: bound of the ratios in the trace, which determines the speed of convergence.
    """
    r = rollout
    if r.log_prob is None:
        raise ValueError("V-trace needs the behaviour policy's log-probabilities")
    if value.shape != (len(r.reward) + 1, *r.reward.shape[1:]) or log_prob.shape != r.reward.shape:
        raise ValueError(f"values {value.shape} or probabilities {log_prob.shape} do not fit rewards {r.reward.shape}")
    # Invalid steps hold arbitrary values, so they get 0; a log-ratio of 20 exceeds every bound.
    xp = get_library(value)
    ratio = xp.exp(xp.where(r.valid, log_prob - r.log_prob, 0).clip(-20, 20))
    if xp is np:
        ratio = ratio.astype(np.float32)
    rho, c = ratio.clip(max=rho_bar), lam * ratio.clip(max=c_bar)
    next_value, waits = xp.where(r.has_bootstrap, r.bootstrap, value[1:]), r.waits
    reward, terminated, truncated = r.reward, r.terminated, r.truncated
    if waits is not None:
        reward, next_value, terminated, truncated = merge_steps_into_turns(
            reward, next_value, terminated, truncated, waits
        )
    factor = compute_signed_discount(gamma, r.flip)
    delta = (reward + factor * next_value * ~terminated - value[:-1]) * r.valid
    through = factor * r.valid * ~(terminated | truncated)
    if xp is not np:
        carried = through * _sum_later_steps(rho * delta, c * through, waits)
        return Traced(rho * delta + c * carried, delta, carried, rho)
    through = through.astype(np.float32)
    change, carried = np.empty_like(delta, np.float32), np.empty_like(delta, np.float32)
    last = np.zeros(r.reward.shape[1:], np.float32)  # v_{t+1} - V(x_{t+1})
    for t in range(len(delta) - 1, -1, -1):
        carried[t] = through[t] * last
        change[t] = now = rho[t] * delta[t] + c[t] * carried[t]
        last = now if waits is None else np.where(waits[t], last, now)
    return Traced(change, delta, carried, rho)


def explained_variance(prediction: Array, target: Array, valid: Array | None = None) -> float:
    """1 - Var(target - prediction) / Var(target) over valid rows, or all; NaN where the target is constant."""
    if valid is not None and np.count_nonzero(valid) < valid.size:
        prediction, target = prediction[valid], target[valid]
    n = target.size
    if not n:
        return float("nan")
    error = target - prediction
    y = target - np.add.reduce(target, None) / n  # a third of the time of `mean`
    error -= np.add.reduce(error, None) / n
    spread = float(np.vdot(y, y))
    return 1.0 - float(np.vdot(error, error)) / spread if spread > 0 else float("nan")
