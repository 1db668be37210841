"""A run that is ready to start, and its training to the end."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from slipstream.errors import Interrupted, TooManyCopies
from slipstream.processes.simulator_pool import close_pool
from slipstream.training.population import Population
from slipstream.training.race.budget import TimeBudget
from slipstream.training.segments import Segments
from slipstream.training.session.result import Result
from slipstream.training.session.run_directory import discard
from slipstream.watch import notify as notifying
from slipstream.watch.digits import format_figure


class Pending(NamedTuple):
    """A run that is ready to start.

    Attributes:
        made_directory: None unless the run is new.
        open_smaller: opens a new run again with fewer environments.
    """

    work: Segments | Population | TimeBudget
    made_directory: bool | None = None
    open_smaller: Callable[[TooManyCopies], Pending] | None = None


def finish(pending: Pending, notify: str = "") -> Result:
    """Train to the end, then send the notification. A new run that fails before its first step is removed."""
    work = pending.work
    place = str(work.directory)
    objects = work.session.context.objects if isinstance(work, Segments) else work.objects
    try:
        result = _train(pending)
    except BaseException as error:
        if pending.made_directory is not None and _is_unused(work):
            discard(work.directory, pending.made_directory)
            if isinstance(error, Interrupted):  # its advice to resume no longer holds
                error.args = Interrupted.by(error, " before training began").args
        if notify:
            text = f"{place} ended: {error or type(error).__name__}"
            notifying.notify(notify, text, {"run": place, "error": str(error)})
        raise
    finally:
        close_pool(objects)
    if notify:
        text = f"{place} has ended after {result.steps:,} steps"
        if result.episodes:
            text += f", mean return {format_figure(result.mean_return)}"
        notifying.notify(notify, text, result.summary)
    return result


def _train(pending: Pending) -> Result:
    work = pending.work
    try:
        return work.run_with_verdict() if isinstance(work, Segments) else work.run()
    except TooManyCopies as error:
        is_first = work.session.start.is_planned if isinstance(work, Segments) else isinstance(work, TimeBudget)
        if pending.open_smaller is None or not is_first or (isinstance(work, TimeBudget) and work.ledger.best):
            raise
        smaller = pending.open_smaller(error)
    return _train(smaller)


def _is_unused(work: Segments | Population | TimeBudget) -> bool:
    if isinstance(work, TimeBudget):
        return not any(work.directory.glob("attempts/*/metrics.jsonl"))
    return isinstance(work, Segments) and work.session.start.is_planned and not work.session.has_stepped
