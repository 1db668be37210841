"""Counts the steps of a measurement from which options are derived."""

from __future__ import annotations

from slipstream.planning.allotment import Portion
from slipstream.system.clock import read_clock


class Countdown:
    """The steps of one phase, from its creation on.

    Attributes:
        is_late: the deadline has come before the last step.
    """

    def __init__(self, portion: Portion) -> None:
        self.portion = portion
        self.begun = read_clock()
        self.steps = 0
        self.is_late = False

    def count_step(self, fraction: float = 1.0) -> bool:
        """Count a step that is to follow, unless this fraction of the portion is used up; tell whether it is."""
        if self.steps >= fraction * self.portion.steps:
            return True
        if read_clock() - self.begun >= fraction * self.portion.seconds:
            self.is_late = True
            return True
        self.steps += 1
        return False
