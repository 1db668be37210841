"""Spreads the trials of one machine over its CUDA cards."""

from __future__ import annotations

import os
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

from slipstream.config.run import Run
from slipstream.planning.devices import list_working_gpus
from slipstream.processes.launcher import WORKER_VARIABLES

VISIBLE = "CUDA_VISIBLE_DEVICES"


class Cards:
    """A trial's processes see its card first. So it stores `cuda` without an index, and resumes on any machine."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.trials: Counter[int] = Counter()  # that run on each card

    @contextmanager
    def lend_card(self, run: Run) -> Iterator[None]:
        """Give the card with the fewest trials to the processes that this thread starts, unless the run names one."""
        with self.lock:  # the first call probes the cards, while no trial has begun
            names = list_working_gpus() if run.device in ("cuda", "auto") and run.backend == "process" else []
            cards = [int(name.removeprefix("cuda:")) for name in names] if "cuda:0" in names else [0]
            card = min(cards, key=self.trials.__getitem__)
            self.trials[card] += bool(names)
        token = WORKER_VARIABLES.set({VISIBLE: _put_first(card, cards)} if card else {})
        try:
            yield
        finally:
            WORKER_VARIABLES.reset(token)
            with self.lock:
                self.trials[card] -= bool(names)


def _put_first(card: int, cards: list[int]) -> str:
    """torch numbers the cards that the user's own variable lists. The others stay visible for a simulator."""
    names = os.environ[VISIBLE].split(",") if VISIBLE in os.environ else list(map(str, range(max(cards) + 1)))
    names.insert(0, names.pop(card))
    return ",".join(names)
