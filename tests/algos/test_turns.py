"""Who acts may wait for its next turn: each kind of return counts the rows until then as one step."""

from __future__ import annotations

from typing import Any

import numpy as np
from hypothesis import given
from hypothesis import strategies as st

from slipstream.returns import gae, n_step_returns, vtrace
from slipstream.rollout import Rollout

Array = np.ndarray[Any, Any]


def returned(reward: Array, terminated: Array, truncated: Array, valid: Array, value: Array, now: Array) -> list[Array]:
    """What is learned from one column, by every function: advantages, V-trace's three arrays, n-step returns."""
    none, zeros = np.zeros_like(valid), np.zeros_like(reward)
    r = Rollout(
        obs=value[..., None],
        action=zeros,
        reward=reward,
        terminated=terminated,
        truncated=truncated,
        valid=valid,
        starts=np.zeros((len(valid) + 1, 1), bool),
        bootstrap=zeros,
        has_bootstrap=none,
        state=np.zeros((1, 0)),
        log_prob=zeros,
    )
    advantage = gae(reward, value, terminated, truncated, valid, zeros, none, 0.9, 0.8, waits=r.waits)
    trace = vtrace(r, value, now, 0.9, 0.8)
    return [advantage, trace.change, trace.advantage, trace.rho, n_step_returns(r, value, 0.9)]


@given(st.integers(0, 2**32 - 1))
def test_a_turn_that_lasts_counts_as_one_step(seed: int) -> None:
    """Of the turns alone, each with all that was earned until the next, the same is learned."""
    rng = np.random.default_rng(seed)
    turns, before = int(rng.integers(1, 6)), int(rng.integers(0, 3))  # it may wait at first
    lengths = rng.integers(1, 5, turns)
    first = before + np.cumsum([0, *lengths[:-1]])
    T = before + int(lengths.sum())
    reward, now = rng.standard_normal((2, T, 1)).astype(np.float32)
    value = rng.standard_normal((T + 1, 1)).astype(np.float32)
    valid, ends = np.zeros((T, 1), bool), np.zeros((2, T, 1), bool)
    valid[first] = True
    for last in first[1:] - 1:  # rows before a turn, some of which end an episode
        ends[rng.integers(2), last] = rng.random() < 0.4

    found = returned(reward, *ends, valid, value, now)
    ended = [np.logical_or.reduceat(e, first) for e in ends]
    wanted = returned(np.add.reduceat(reward, first), *ended, valid[first], value[[*first, T]], now[first])
    for one, other in zip(found, wanted, strict=True):
        np.testing.assert_allclose(one[first], other, rtol=1e-4, atol=1e-4)
    for advantage in found[:3]:
        assert not advantage[~valid].any()
