"""Numbers that have to lie in a range."""

from __future__ import annotations

from collections.abc import Iterable

from slipstream.errors import ConfigError


def check_ranges(
    options: object,
    where: str,
    *,
    at_least_one: Iterable[str] = (),
    fractions: Iterable[str] = (),
    not_negative: Iterable[str] = (),
) -> None:
    """Raise ConfigError for the first named field that is out of its range; `where` is the options' prefix.

    NaN is in no range.
    """
    for name in at_least_one:
        if not (value := getattr(options, name)) >= 1:
            raise ConfigError(f"{where}{name}: {value} is too small; the minimum is 1")
    for name in fractions:
        if not 0 <= (value := getattr(options, name)) <= 1:
            raise ConfigError(f"{where}{name}: {value} is not between 0 and 1")
    for name in not_negative:
        if not (value := getattr(options, name)) >= 0:
            raise ConfigError(f"{where}{name}: {value} is negative")
