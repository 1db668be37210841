"""GAE and V-trace in one kernel; `slipstream/returns.py` defines them."""

from __future__ import annotations

import numpy as np

from slipstream.nets.kernels.library import Library
from slipstream.nets.kernels.parameters import F32
from slipstream.returns import Traced
from slipstream.rollout import Array, Rollout


def gae(library: Library, rollout: Rollout, value: Array, gamma: float, lam: float) -> Array:
    """Generalized advantage estimates `[T, B]` from values `[T+1, B]`."""
    return vtrace(library, rollout, value, None, (gamma, lam, 1.0, 1.0))[0].change


def vtrace(
    library: Library,
    rollout: Rollout,
    value: Array,
    log_prob: Array | None,
    settings: tuple[float, float, float, float],
) -> tuple[Traced, float]:
    """V-trace, and the estimated KL divergence of the behaviour policy from the target policy.

    Args:
        library: the kernels.
        rollout: `[T, B, ...]`.
        value: `[T+1, B]`.
        log_prob: `[T, B]`, of the actions under the target policy; None: it is the behaviour policy.
        settings: gamma, lambda, rho_bar and c_bar.
    """
    r = rollout
    if log_prob is not None and r.log_prob is None:
        raise ValueError("V-trace needs the behaviour policy's log-probabilities")
    arrays = r.reward, r.bootstrap, r.terminated, r.truncated, r.valid, r.has_bootstrap, r.starts
    flip = None if r.flip is None else np.ascontiguousarray(r.flip)
    log_ratio = None if log_prob is None else np.subtract(log_prob, r.log_prob, order="C")  # type: ignore[call-overload]
    trace = Traced(*np.empty((4, *r.reward.shape), F32))
    return trace, library.vtrace(*map(np.ascontiguousarray, arrays), flip, value, log_ratio, *settings, *trace)
