"""Divides a budget's time and cores among heats, rounds and turns.

A heat is successive halving (Jamieson and Talwalkar 2016, arXiv 1502.07943) with runs that continue. A long budget has
several, each four times as long as the last, so that a finished policy exists early.
"""

from __future__ import annotations

import math
from typing import NamedTuple

ROUND_FRACTIONS = (0.30, 0.22, 0.24, 0.24)  # of a heat
FRACTIONS_WITH_REFINEMENT = (0.30, 0.16, 0.17, 0.17, 0.20)
FINAL_ROUND, REFINEMENT_ROUND = 3, 4  # by their indices; the schedules of an attempt end with the former
HEAT_GROWTH = 4
MIN_HEAT_SECONDS = 90.0  # of the first of several
MIN_TURN_SECONDS, MIN_TURN_STEPS = 5.0, 50_000  # less does not rank the candidates
USUAL_ENTRANTS = 8  # unless more can run at the same time
MAX_USEFUL_CORES = 4  # of one attempt; further cores gain more in further attempts


class Turn(NamedTuple):
    """The share of one attempt in a round."""

    cores: int
    seconds: float


def choose_heat_seconds(left: float, turn_seconds: float, last_heat_seconds: float) -> float:
    """Choose the length of the next heat, so that it and the following ones fill the time."""
    least = max(MIN_HEAT_SECONDS, 2 * turn_seconds / ROUND_FRACTIONS[0], 0.75 * HEAT_GROWTH * last_heat_seconds)
    parts = 1
    while left / (HEAT_GROWTH * parts + 1) >= least:
        parts = HEAT_GROWTH * parts + 1
    return left / parts


def count_places(seconds: float, turn_seconds: float, candidates: int, slots: int, cores: int) -> list[int]:
    """Count the attempts of each round of a heat. A heat that is too short for two has one round with one."""
    wanted_waves = math.ceil(min(candidates, USUAL_ENTRANTS) / slots)
    waves = min(int(ROUND_FRACTIONS[0] * seconds / turn_seconds), wanted_waves)
    if waves * slots < 2:
        return [1]
    fewest = min(slots, math.ceil(cores / MAX_USEFUL_CORES))
    sizes = [waves * slots]
    for least in (2, 2, 1):
        size = max(math.ceil(sizes[-1] / 2), least, fewest)
        if size > slots:  # whole waves leave no core idle
            size = slots * round(size / slots)
        sizes.append(min(size, sizes[-1]))
    return sizes


def divide_cores(cores: int, lanes: int, most: int) -> list[int]:
    """Divide the cores among attempts that run at the same time; none gets more than `most`."""
    return [max(1, min(most, cores // lanes + (lane < cores % lanes))) for lane in range(lanes)]


def allot_round_seconds(left: float, rounds: int, index: int, waiting_fraction: float = 1.0) -> float:
    """Return the seconds of a round, of which only a fraction may be left after an interruption."""
    fractions = FRACTIONS_WITH_REFINEMENT if rounds > REFINEMENT_ROUND else ROUND_FRACTIONS
    own = waiting_fraction * fractions[index]
    return left * own / (own + sum(fractions[index + 1 : rounds]))


def list_later_turns(left: float, sizes: list[int], index: int, slots: int, cores: int) -> list[Turn]:
    """List the turns after round `index` of an attempt that stays in the race for the `left` seconds.

    The final round is taken to be as full as the one before, as it takes evidence to drop a finalist.
    """
    turns = []
    for later in range(index + 1, min(len(sizes), REFINEMENT_ROUND)):
        seconds = allot_round_seconds(left, len(sizes), later)
        left -= seconds
        size = sizes[min(later, FINAL_ROUND - 1)]
        turns.append(Turn(max(1, cores // min(size, slots)), seconds / math.ceil(size / slots)))
    return turns
