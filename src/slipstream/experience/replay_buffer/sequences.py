"""Sequences from the replay buffer for recurrent networks (R2D2, Kapturowski et al. 2019).

An actor stores its hidden state at the start of each rollout, where sequences begin. The first `burn_in` steps only
update that state under the current weights; the loss covers the rest.
"""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from slipstream.config.options import Chain
from slipstream.experience.replay_buffer.buffer import ReplayBuffer
from slipstream.experience.replay_buffer.flags import BEGINS, FLIP, STARTS, TERMINATED, TRUNCATED, VALID, WAITS
from slipstream.returns import merge_steps_into_turns
from slipstream.rollout import Array, Sequences


def gather(
    memory: ReplayBuffer,
    cells: NDArray[np.int64],
    heads: NDArray[np.int64],
    chain: Chain,
    steps: int,
    gamma: float,
    weight: Array,
) -> Sequences:
    """Gather the sequences that begin at `cells`, the first rows of rollouts, with returns of up to `steps` steps.

    A sequence ends where rows are missing between what an actor did before and what it did after: when it was killed,
    or had its environment replaced. (An episode's end is no such place.)
    """
    L, first = chain.steps, chain.burn_in
    actor, row, column = memory.locate_cells(cells, heads)
    rows = row + np.arange(first + L + steps)[:, None]
    at = memory.get_cell_index(actor, rows, column)
    flags = memory.flat["flags"][at]
    starts, known, waits = ((flags & bit) > 0 for bit in (STARTS, VALID, WAITS))
    over = (flags & (TERMINATED | TRUNCATED)) > 0
    goes_on = waits[-1] & ~over[-2]  # agents that wait in the last row, of which only the observation counts
    known[-1] = waits[-1] = False
    joined = np.ones_like(known)
    joined[1:] = known[:-1] | waits[:-1] | starts[1:]
    known &= np.logical_and.accumulate(joined)
    earned, terminated = memory.read_rewards(at), (flags & TERMINATED) > 0
    lands = np.broadcast_to(np.arange(1, len(at) + 1)[:, None], at.shape)
    if waits.any():
        earned, lands, terminated, over = merge_steps_into_turns(earned, lands, terminated, over, waits)
    onward = np.where(flags & FLIP, -gamma, gamma) * ~terminated
    valid = alive = known[first : first + L]
    reward, discount = np.zeros(alive.shape, np.float32), np.ones(alive.shape, np.float32)
    then, columns = np.broadcast_to(first + np.arange(L)[:, None], alive.shape), np.arange(len(cells))
    for _ in range(steps):
        now = then, columns
        alive = alive & known[now]
        reward += np.where(alive, discount * earned[now], 0).astype(np.float32)
        discount = np.where(alive, discount * onward[now], discount).astype(np.float32)
        then = np.where(alive, lands[now], then)
        alive = alive & ~over[now]
    if goes_on.any():  # a turn longer than the sequence is left to the sequence that covers most of it
        others = (flags[:L] & BEGINS) > 0  # where later ones begin
        others[0] = False
        valid = valid & ~(goes_on & np.logical_or.accumulate(others) & (then == len(at) - 1))
    learned = at[first : first + L]
    seen = memory.observations(*(np.broadcast_to(a, at.shape).reshape(-1) for a in (actor, rows, column)))
    return Sequences(
        obs=seen.reshape(*at.shape, *seen.shape[1:]),
        starts=starts,
        state=memory.flat["state"][cells],
        action=memory.flat["action"][learned],
        reward=reward,
        discount=discount,
        then=then,
        mask=memory.flat["mask"][at[then, columns]],
        weight=weight,
        valid=valid,
        error=np.zeros(len(cells), np.float32),
        burn_in=first,
    )
