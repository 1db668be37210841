"""Divides a budget's time and cores among brackets, rounds and time slices.

A bracket is successive halving (Jamieson and Talwalkar 2016, arXiv 1502.07943) with runs that continue. A long budget
has several, each four times as long as the last, so that a finished policy exists early.
"""

from __future__ import annotations

import math
from typing import NamedTuple

ROUND_FRACTIONS = (0.30, 0.22, 0.24, 0.24)  # of a bracket
FRACTIONS_WITH_REFINEMENT = (0.30, 0.16, 0.17, 0.17, 0.20)
FINAL_ROUND, REFINEMENT_ROUND = 3, 4  # by their indices; the schedules of a trial end with the former
BRACKET_GROWTH = 4
MIN_BRACKET_SECONDS = 90.0  # of the first of several
MIN_SLICE_SECONDS, MIN_SLICE_STEPS = 5.0, 50_000  # less does not rank the candidates
MIN_FRUGAL_STEPS, MIN_FRUGAL_EPISODES = 4_000, 3  # the same for off-policy learners and short horizons
FRUGAL_TRIALS = 6  # for which a slice is shortened where steps are not negligible
USUAL_TRIALS = 8  # unless more can run at the same time
MAX_USEFUL_CORES = 4  # of one trial; further cores gain more in further trials


class TimeSlice(NamedTuple):
    """The share of one trial in a round."""

    cores: int
    seconds: float


def round_steps(steps: float) -> int:
    """Round down to three significant digits."""
    unit = 10 ** max(0, int(math.log10(max(1, steps))) - 2)
    return max(1, int(steps // unit * unit))


def choose_bracket_seconds(left: float, slice_seconds: float, last_bracket_seconds: float) -> float:
    """Choose the length of the next bracket, so that it and the following ones fill the time."""
    least = max(
        MIN_BRACKET_SECONDS, 2 * slice_seconds / ROUND_FRACTIONS[0], 0.75 * BRACKET_GROWTH * last_bracket_seconds
    )
    parts = 1
    while left / (BRACKET_GROWTH * parts + 1) >= least:
        parts = BRACKET_GROWTH * parts + 1
    return left / parts


def count_places(seconds: float, slice_seconds: float, candidates: int, slots: int, cores: int) -> list[int]:
    """Count the trials of each round of a bracket. A bracket that is too short for two has one round with one."""
    wanted_waves = math.ceil(min(candidates, USUAL_TRIALS) / slots)
    waves = min(int(ROUND_FRACTIONS[0] * seconds / slice_seconds), wanted_waves)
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


def divide_cores(cores: int, slots: int, most: int) -> list[int]:
    """Divide the cores among trials that run at the same time; none gets more than `most`."""
    return [max(1, min(most, cores // slots + (slot < cores % slots))) for slot in range(slots)]


def allot_round_seconds(left: float, rounds: int, index: int, waiting_fraction: float = 1.0) -> float:
    """Return the seconds of a round, of which only a fraction may be left after an interruption."""
    fractions = FRACTIONS_WITH_REFINEMENT if rounds > REFINEMENT_ROUND else ROUND_FRACTIONS
    own = waiting_fraction * fractions[index]
    return left * own / (own + sum(fractions[index + 1 : rounds]))


def list_later_slices(left: float, sizes: list[int], index: int, slots: int, cores: int) -> list[TimeSlice]:
    """List the time slices after round `index` of a trial that stays in the race for the `left` seconds.

    The final round is taken to be as full as the one before, as it takes evidence to drop a last survivor.
    """
    slices = []
    for later in range(index + 1, min(len(sizes), REFINEMENT_ROUND)):
        seconds = allot_round_seconds(left, len(sizes), later)
        left -= seconds
        size = sizes[min(later, FINAL_ROUND - 1)]
        slices.append(TimeSlice(max(1, cores // min(size, slots)), seconds / math.ceil(size / slots)))
    return slices
