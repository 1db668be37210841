"""Training in the background, for notebooks."""

from __future__ import annotations

import atexit
import os
import queue
import sys
import threading
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Any, Unpack, cast

from slipstream.config.request import read_request
from slipstream.config.run import Run
from slipstream.config.typed_options import TrainOptions
from slipstream.config.values import flatten_names
from slipstream.digits import format_figure
from slipstream.errors import ConfigError
from slipstream.training.callbacks import Callback, Callbacks, Progress
from slipstream.training.opening import Pending, open_run
from slipstream.training.segments import Segments
from slipstream.training.session.result import Result
from slipstream.training.train import finish
from slipstream.watch.reader import Metrics, read_last_metrics, read_metrics

if TYPE_CHECKING:
    from slipstream.policies.policy import Policy


def start(
    env: object = None,
    *,
    preset: bool = True,
    run: str | os.PathLike[str] | None = None,
    torso: Callable[..., Any] | None = None,
    show: str = "auto",
    options: Run | None = None,
    callbacks: object = None,
    hooks: object = None,
    on_update: Callback | None = None,
    on_episode: Callback | None = None,
    on_evaluation: Callback | None = None,
    on_checkpoint: Callback | None = None,
    **settings: Unpack[TrainOptions],
) -> LiveRun:
    """Train a policy in the background; the arguments are those of `train`.

    Callbacks are called from another thread. If the program exits first, the run stops with a checkpoint.

    Raises:
        ConfigError: the options are invalid; nothing was started.
    """
    called = Callbacks(
        callbacks,
        hooks,
        on_update=on_update,
        on_episode=on_episode,
        on_evaluation=on_evaluation,
        on_checkpoint=on_checkpoint,
    )
    stated = read_request(None, settings).stated
    if stated.get("time_budget", options and options.time_budget):
        raise ConfigError("time_budget: a background run is a single trial; use limits.max_seconds, or ss.train")
    if stated.get("population", options.population if options else 1) not in (0, 1):
        raise ConfigError("population: a background run cannot be a population; use ss.train")
    pending = open_run(Segments(show, None, called), env, run, torso, settings, options, preset)
    return LiveRun(pending, called.progress)


class Background(threading.Thread):
    """A thread for one run after another: their processes come from a launcher that ends with the thread."""

    def __init__(self) -> None:
        super().__init__(name="slipstream-run", daemon=True)
        self.jobs: queue.SimpleQueue[Callable[[], None]] = queue.SimpleQueue()
        self.start()

    def run(self) -> None:
        """Run the queued tasks in order."""
        while True:
            self.jobs.get()()


_idle: list[Background] = []


class LiveRun:
    """A run in the background, which can be inspected, stopped and awaited."""

    def __init__(self, pending: Pending, progress: Progress, notify: str = "", quiet: bool = False) -> None:
        """`quiet`: a failure is only raised by `wait`, and not printed as well."""
        self._notify, self._quiet = notify, quiet
        self.directory: Path = progress.directory
        self._progress = progress
        self._result: Result | None = None
        self._error: BaseException | None = None
        self._over = threading.Event()
        atexit.register(self._end)
        (_idle.pop() if _idle else Background()).jobs.put(lambda: self._run_training(pending))

    def _run_training(self, pending: Pending) -> None:
        try:
            self._result = finish(pending, self._notify)
        except BaseException as e:
            self._error = e
            if not self._quiet:
                print(f"slipstream: {self.directory} ended: {e}", file=sys.stderr)
        finally:
            atexit.unregister(self._end)
            _idle.append(cast(Background, threading.current_thread()))
            self._over.set()

    def _end(self) -> None:
        if self.running:
            self._progress.stop("the program ended")
            self._over.wait(60)

    def __fspath__(self) -> str:
        return str(self.directory)

    def __repr__(self) -> str:
        last = read_last_metrics(self.directory)
        state = "running" if self.running else "ended" if self._error is None else f"ended: {self._error}"
        mean = last.get("return")
        seen = f"{last.get('steps', 0):,} steps" + ("" if mean is None else f", mean return {format_figure(mean)}")
        return f"<{self.directory}: {state}, {seen}>"

    @property
    def running(self) -> bool:
        """Whether the run is still training."""
        return not self._over.is_set()

    def metrics(self) -> Any:
        """The metrics so far as a pandas DataFrame: a row per second, a column per metric."""
        try:
            import pandas
        except ImportError:
            raise ConfigError("metrics: needs pandas: pip install 'slipstream-rl[notebook]'") from None
        return pandas.DataFrame(read_metrics(self.directory))

    def plot(self, *names: str | Iterable[str], axes: Any = None) -> Any:
        """Plot metrics against environment steps, by default the mean return; returns the matplotlib axes."""
        try:
            from matplotlib import pyplot
        except ImportError:
            raise ConfigError("plot: needs matplotlib: pip install 'slipstream-rl[notebook]'") from None
        metrics = Metrics(self.directory / "metrics.jsonl")
        known = set(filter(metrics.has, metrics.columns))
        if axes is None:
            _, axes = pyplot.subplots()
        for name in flatten_names(names) or ["return"]:
            if known and name not in known:
                from slipstream.errors import unknown

                raise unknown("plot", name, known)
            points = [(line["steps"], line[name]) for line in metrics.list_rows("steps", name) if name in line]
            axes.plot([x for x, _ in points], [y for _, y in points], label=name)
        axes.set_xlabel("environment steps")
        axes.set_title(str(self.directory))
        axes.legend()
        return axes

    def policy(self) -> Policy:
        """The policy as it is now; after the end, that of the last checkpoint."""
        if self.running:
            return self._progress.policy()
        from slipstream.policies.loading import load

        return load(self if self._result is None else self._result)

    def save(self) -> None:
        """Write a checkpoint soon."""
        self._progress.save()

    def change(self, **settings: Any) -> None:
        """Continue with other options, such as `algo={"learning_rate": 1e-4}`."""
        self._progress.change(**settings)

    def stop(self) -> Result:
        """End the run now, with a checkpoint, and return its result."""
        self._progress.stop("stopped by the program")
        return self.wait()

    def wait(self, timeout: float | None = None) -> Result:
        """Wait for the end, and return the result.

        Raises:
            TimeoutError: the run is still training after `timeout` seconds.
            Exception: what `train` would have raised.
        """
        self._over.wait(timeout)
        if self.running:
            raise TimeoutError(f"{self.directory} still goes on")
        if self._error is not None:
            raise self._error
        assert self._result is not None
        return self._result
