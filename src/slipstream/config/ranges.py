"""The ranges in which numeric options have to lie."""

from __future__ import annotations

import math
from dataclasses import dataclass

from slipstream.errors import ConfigError


@dataclass(frozen=True)
class Range:
    """The numbers from `low` to `high`, both included; `complaint` follows a value outside them. NaN is in no range."""

    low: float
    high: float
    complaint: str

    def check(self, name: str, value: object) -> None:
        """Raise ConfigError for a number outside the range, or a tuple with one. None and words such as `auto` pass."""
        numbers = value if isinstance(value, tuple) else (value,)
        for number in numbers:
            if isinstance(number, int | float) and not self.low <= number <= self.high:
                raise ConfigError(f"{name}: {value} {self.complaint}")


def at_least(low: int) -> Range:
    """Make the range of the numbers from `low` on."""
    return Range(low, math.inf, f"is too small; the minimum is {low}")


ABOVE_ZERO = math.nextafter(0, 1)
BELOW_ONE = math.nextafter(1, 0)
FINITE = math.nextafter(math.inf, 0)

AT_LEAST_ONE = at_least(1)
NOT_NEGATIVE = Range(0, math.inf, "is negative")
POSITIVE = Range(ABOVE_ZERO, FINITE, "is not a positive number")
FRACTION = Range(0, 1, "is not between 0 and 1")
FRACTION_BELOW_ONE = Range(0, BELOW_ONE, "is not between 0 and 1, or is 1")
WIDTHS = Range(1, math.inf, "has a layer without units")
POLYAK = Range(ABOVE_ZERO, 1, "is not between 0 and 1, or is 0, which would keep the target network as it began")
