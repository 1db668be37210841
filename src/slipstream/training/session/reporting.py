"""Metrics and alarms of a running segment: measured at intervals, shown, and written."""

from __future__ import annotations

import time

from slipstream.assembly.builder import make_builder
from slipstream.assembly.setup_messages import describe_masks
from slipstream.config.values import Json
from slipstream.store.counters import Counter
from slipstream.store.layout import Word
from slipstream.training.session.context import Context
from slipstream.training.session.match_progress import has_opponents, read_scores
from slipstream.warning import warn
from slipstream.watch.health import SPEED_ALARMS, Health
from slipstream.watch.terminal import IS_COMPILING, MATCH_SCORES
from slipstream.watch.usage import ResourceUsage
from slipstream.watch.writer import Writer


class Reporting:
    """Feeds the terminal, metrics.jsonl, TensorBoard and the trackers."""

    def __init__(self, context: Context) -> None:
        run, loaded = context.run, context.loaded
        self.context = context
        self.usage = ResourceUsage(run.worker_count, run.processes.hub_kinds, run.device)
        self.health = Health(run, context.parts.actions)
        first = loaded.state["steps"] + 1 if loaded is not None else None
        self.writer = Writer(context.directory, run.watch, context.parts.pieces, first, context.log)
        self.next_memory = self.next_metrics = 0.0
        self.first_version = context.store.progress()[0]
        self.awaits_first_update = True
        self.disk_full, self.torn_reads = False, 0
        self.has_told_of_masks = loaded is not None
        self.is_game = has_opponents(context)
        self.scores: dict[str, float] = {}  # of the newest matches

    def poll(self, last_checkpoint: float) -> None:
        """Measure what is due. Memory is measured more often after a checkpoint, whose time is `time.monotonic`."""
        now, context = time.monotonic(), self.context
        context.note_graphs()
        if self.awaits_first_update and context.store.progress()[0] > self.first_version:
            self.awaits_first_update = False
            self.next_memory = now  # all processes are at work now, and a short run may end before the next turn
        if now >= self.next_memory:
            self.measure_memory()
            took = time.monotonic() - now  # 10 ms for each process that has PyTorch: at most a fiftieth of the time
            self.next_memory = now + max(0.5 if now - last_checkpoint < 5 else 5.0, 50 * took)
        if now >= self.next_metrics:  # more often at first, so that a short run has curves
            early = 0.1 + 0.2 * (time.perf_counter() - context.meter.started)
            self.next_metrics = now + min(context.run.watch.every, early)
            self.publish(self.measure())

    def measure_memory(self) -> None:
        """Measure the memory that the next lines report."""
        self.usage.measure_memory(self.context.supervisor.pool.list_pids())

    def measure(self) -> Json:
        """The metrics of the time since the last line of metrics.jsonl."""
        m, run, supervisor = self.context.meter.poll(), self.context.run, self.context.supervisor
        m |= make_builder(run).measure(self.context.store, m["steps"])
        m |= self.usage.poll(supervisor.pool.list_pids())
        m["restarts"] = sum(seat.restarts for seat in supervisor.seats)
        return m

    def publish(self, metrics: Json, last: bool = False) -> None:
        """Show and write metrics, with those of the services."""
        context = self.context
        entries = [batch for service in context.services if (batch := service.metrics())]
        for earlier in (entry for batch in entries for entry in batch[:-1]):
            self.writer.write(metrics | earlier, context.store)
        for batch in entries:
            metrics = metrics | batch[-1]
        context.metrics = metrics
        if not self.has_told_of_masks and context.note_masks() and not context.run.has_only_own_mask:
            self.has_told_of_masks = True
            context.say(describe_masks(context.parts.description))
        shown: Json = {"steps": context.collected_steps} if context.run.waits_or_is_expensive and not last else {}
        shown[IS_COMPILING] = context.supervisor.is_compiling
        if self.is_game:
            self.scores = read_scores(metrics) or self.scores
            shown[MATCH_SCORES] = self.scores
        context.view.show(metrics | shown, last)
        if ends_interval := self.writer.accepts(metrics):
            self.writer.write(metrics, context.store)
            context.meter.end_interval()
        if last:
            self.writer.write_last_histograms(context.store)
        context.supervisor.log_worker_output()
        self._report_alarms(metrics, ends_interval)
        context.show_warnings()

    def _report_alarms(self, metrics: Json, ends_interval: bool) -> None:
        context = self.context
        for name, text in self.health.poll(metrics, ends_interval):
            warn("speed" if name in SPEED_ALARMS else "learning", text, context.log, alarm=name)
        if context.meter.episodes.metrics and context.loaded is None:
            for text in context.meter.episodes.metrics.take_warnings():
                warn("option", text, context.log)
        full = bool(context.store.control[Word.DISK_FULL])
        if full and not self.disk_full:
            context.say(f"the disk of {context.directory} is full: training waits for room for its recording", "error")
        self.disk_full = full
        torn = int(context.store.rows[:, Counter.READS_BAD].sum())
        if torn > self.torn_reads:
            self.torn_reads = torn
            context.log("error", f"{torn} reads were torn: this must not happen under rule {context.run.update}")
