"""The life of a run: build the parts, start workers, watch, checkpoint, stop."""

from __future__ import annotations

import dataclasses
import fcntl
import json
import os
import time
from contextlib import nullcontext, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

import numpy as np

from slipstream.config.checks import check_resumed, check_run
from slipstream.config.files import FORMAT, run_from_dict, run_to_dict, save_config
from slipstream.config.machine import one_thread, this_machine
from slipstream.config.registry import find_algorithm, short_name
from slipstream.config.run import Given, Run
from slipstream.config.values import nested
from slipstream.envs import description
from slipstream.envs.core import fingerprint
from slipstream.errors import ConfigError, Interrupted, RunFailed, shell_word
from slipstream.experience.replay_buffer.buffer import refill
from slipstream.store import checkpoint, parameters, recording
from slipstream.store.checkpoint import KeptPolicy
from slipstream.store.counters import Counter
from slipstream.store.layout import Header, Snapshot, Word, layout_from
from slipstream.store.parameters import Store
from slipstream.store.run_lock import claim, note_sigterm_handler
from slipstream.training.assembly.user_objects import places, write_given
from slipstream.training.callbacks import Episode, HookRaised, Hooks, Progress
from slipstream.training.processes.launcher import Launcher
from slipstream.training.processes.process_pool import ProcessPool, ThreadPool
from slipstream.training.processes.supervisor import Supervisor
from slipstream.training.self_play.pool import Pool
from slipstream.training.session.checkpointing import Checkpointing
from slipstream.training.session.configure import Configuration
from slipstream.training.session.periodic_eval import Evaluator
from slipstream.training.session.periodic_video import Filming
from slipstream.training.session.prepare import prepare
from slipstream.training.session.stop_signals import stop_signals
from slipstream.training.workers.entry_points import KINDS
from slipstream.watch import terminal
from slipstream.watch.health import Health
from slipstream.watch.log import Log
from slipstream.watch.metrics import Meter
from slipstream.watch.random_play import StillRandom
from slipstream.watch.trackers import Outcome
from slipstream.watch.usage import Usage
from slipstream.watch.warnings import Warnings
from slipstream.watch.writer import Writer

if TYPE_CHECKING:
    from slipstream.training.cluster.pool import ClusterPool

POLL = 0.02  # seconds between looks of the parent
FIRST_CHECKPOINT = 5.0  # seconds after which a killed run can be resumed


@dataclasses.dataclass(frozen=True)
class Result:
    """What came of a run; `slipstream.load` and `slipstream.evaluate` take it as they take its directory."""

    directory: Path
    steps: int
    updates: int
    episodes: int
    mean_return: float
    solved_at: int | None
    seconds: float
    steps_per_second: float
    interrupted: str | None
    summary: dict[str, Any]
    given: Given = dataclasses.field(default_factory=Given, repr=False, compare=False)
    """What it was trained with in Python: so `slipstream.evaluate` needs not be told again."""

    def __fspath__(self) -> str:
        return str(self.directory)


class Session:
    """One stretch of a run, from its start or resumption to its end."""

    def __init__(
        self, run: Run, given: Any, directory: Path, show: str, launcher: Launcher | None, hooks: Hooks | None = None
    ) -> None:  # fmt: skip
        self.options, self.given, self.directory = run, given, directory
        self.show_mode, self.launcher = show, launcher
        self.loaded: checkpoint.Loaded | None = None
        self.states: dict[int, Path] = {}  # what each process goes on from
        self.changes: list[str] = []
        self.configuration = Configuration(run)  # how a new run came by its options
        self.new: bool | None = None  # of a new run: whether it has made its directory
        self.has_stepped = False
        self.before: Session | None = None  # the segment that this one continues in the same call
        self.other_environment = False
        self.hooks, self.progress = hooks or Hooks(), Progress(self)
        self.told = 0  # version that hooks have seen
        self.enough: str | None = None  # why the run has reached its end before its last step
        self.changed: dict[str, Any] | None = None  # options to go on with
        self.save_soon = False
        self.metrics: dict[str, Any] = {}
        self.evaluator: Evaluator | None = None
        self.filming: Filming | None = None
        self.notebook = terminal.notebook() if show == "auto" else None
        self.ended: float | None = None
        self.earlier, self.first = 0.0, 0  # seconds of stretches before this one, and the steps they began with
        self.claim = claim(directory)
        self.log = Log(directory)
        self.warnings = Warnings(self.log.path)
        self.usage = Usage(run.worker_count, run.hub_kinds)
        self.signals: list[str] = []  # by which somebody has asked for an end
        self.begun = time.perf_counter()
        self.next = dict.fromkeys(("metrics", "memory"), 0.0)
        self.disk_full = False
        self.bad_reads = 0
        self.segments: list[parameters.Segment] = []
        self.cluster: ClusterPool | None = None

    # -- start -----------------------------------------------------------------------------------

    def run(self) -> Result:
        """Do everything; whatever happens, no process and no shared memory is left."""
        threads = self.options.backend == "thread"
        pool: ProcessPool | ThreadPool
        if self.options.cluster:
            from slipstream.training.cluster.connection import gpus_of_workers
            from slipstream.training.cluster.pool import ClusterPool

            gpus = gpus_of_workers(self.options)
            pool = self.cluster = ClusterPool(self.directory, self.launcher, self.options.worker_count, gpus)
        else:
            pool = ThreadPool(self.directory) if threads else ProcessPool(self.directory, self.launcher)
        self.pool = pool
        outcome: Outcome = "failed"
        try:
            with stop_signals(self._again) as self.signals, one_thread() if threads else nullcontext():
                note_sigterm_handler(self.claim)
                self._build()
                self._start(self.segments[0].path)
                result = self._live()
            outcome = "finished"
            return result
        except BaseException as e:
            outcome = "stopped" if isinstance(e, Interrupted | KeyboardInterrupt) else "failed"
            if not isinstance(e, Interrupted):
                self.log("error", str(e), kind=type(e).__name__)
            raise
        finally:
            if hasattr(self, "store"):
                self.store.control[Word.STOP] = 1
                self.has_stepped = self._has_stepped()
            pool.close(keep=True)
            if self.filming is not None:
                self.filming.close(hurry=self.asked is not None)
            if hasattr(self, "view"):
                self.view.close()
            if hasattr(self, "writer"):
                self.writer.close(hurry=self.asked is not None, outcome=outcome)
            if hasattr(self, "view"):
                self._show_warnings()
            if hasattr(self, "store"):
                self.store.close()
            for segment in self.segments:
                segment.close()
            self.log.close()
            fcntl.flock(self.claim, fcntl.LOCK_UN)
            os.close(self.claim)

    def _has_stepped(self) -> bool:
        """Whether anything was collected, or kept for debugging."""
        return bool(self.store.progress()[1] or self.store.rows[:, Counter.ROLLOUTS].any())

    @property
    def asked(self) -> str | None:
        """Why to stop: the name of a signal."""
        return self.signals[0] if self.signals else None

    @property
    def hurry(self) -> bool:
        """Asked twice: wait for nobody."""
        return len(self.signals) > 1

    def _again(self, signals: list[str]) -> None:
        """The third signal ends the run at once."""
        if len(signals) > 2:
            self.pool.close()
            raise KeyboardInterrupt(signals[-1])

    def _build(self) -> None:
        """Lay out the store for environment and network."""
        self.given = dataclasses.replace(self.given, description=None, reward_model=b"")
        values, arrays = prepare(self.options, self.given, self.directory, self.pool, lambda: self.asked)
        layout = layout_from(values["layout"])
        self.parts = values["parts"]
        model = arrays["reward_model"].tobytes() if "reward_model" in arrays else b""
        self.given = dataclasses.replace(self.given, description=description.stored(self.parts), reward_model=model)
        if self.loaded is not None:
            self._compare_environments(self.loaded.state.get("parts", {}))
        if self.cluster is not None:
            self.cluster.parts = self.parts
        self.segments = parameters.create(
            layout, arrays["weights"], self.directory, self.options.replay.place, arrays["moments"]
        )
        if self.segments[0].place != "/dev/shm" and os.path.isdir("/dev/shm"):
            self.log("warning", f"/dev/shm is too small; the parameter store is a file in {self.segments[0].place}")
        self.store = Store(self.segments[0].path)
        if self.loaded is not None:
            self.loaded.publish(self.store)
            self.states = self.loaded.states(self.options.worker_count)
            self._remember()
            save_config(self.options, self.directory / "config.yaml")  # only now: these options work
            write_given(self.directory, self.given, self.options)
        self._record()

    def _compare_environments(self, before: dict[str, Any]) -> None:
        """Note whether a resumed run has another environment than its checkpoint had.

        Raises:
            ConfigError: the policy cannot act in it.
        """
        was, now = description.stored(before), self.given.description
        if was is not None and now is not None and not was.fits(now):
            raise ConfigError(f"env: it has {now}, but the run was trained with {was}; start a new run instead")
        self.other_environment = any(c.startswith(("env_kwargs:", "evaluate_env_kwargs:")) for c in self.changes)
        if self.before is not None or self.other_environment:
            return
        replaced = "env" in places(self.given) and not (self.directory / "given.json").exists()
        unknown = replaced and not before.get("fingerprint")
        self.other_environment = unknown or fingerprint.differ(before.get("fingerprint"), self.parts["fingerprint"])
        if self.other_environment:
            name = places(self.given).get("env", {}).get("defined", self.options.env)
            self.changes.append(f"env: {name} differs in its code or settings from the environment trained so far")

    def _start_again(self, steps: int) -> None:
        """Returns in another environment cannot be compared: the best policy so far is kept under another name."""
        best = self.directory / "checkpoints" / checkpoint.BEST
        kept = best.with_name(f"{checkpoint.BEST}-until-{steps}")
        text = "the environment has changed: mean return, targets and the best evaluation start again"
        if best.exists() and not kept.exists():
            best.rename(kept)
            text += f"; the best policy so far is {kept}"
        self.view.say(text)
        self.log("info", text)

    def _remember(self) -> None:
        """Put the learner's replay back, where the checkpoint has it."""
        if not self.store.layout.replay[0]:
            return
        kept = self.states.get(self.options.worker_count)
        saved = checkpoint.read_part(kept)[1] if kept else {}
        if not refill(self.store, self.parts["memory"], saved):
            why = "it was too large for the checkpoint (replay.save_mib)"
            if "memory.flags" in saved:
                why = "that of the checkpoint is of another number of copies"
            self.log("warning", f"replay begins empty: {why}")

    def _record(self) -> None:
        """Begin the record, or cut it back to the checkpoint; each part of a run has its configuration."""
        file = self.directory / "parts.json"
        entries = int(self.store.current.header[Header.ENTRIES])
        parts = json.loads(file.read_text(encoding="utf-8")) if self.loaded is not None and file.exists() else []
        parts = [p for p in parts if p["entry"] <= entries]
        parts.append({
            "entry": entries, "config": run_to_dict(self.options), "parts": self.parts,
            "callables": list(places(self.given)), "given": places(self.given), "machine": this_machine(),
        })  # fmt: skip
        if self.loaded is not None and self.options.recorded:
            own = self.store.layout.replicas or "optimizer.replicas" in self.loaded.arrays
            if self.options.has_learner or own:  # what actors had sent last, or each worker's weights, is nowhere else
                parts[-1]["checkpoint"] = self.loaded.path.name
                parts[-1]["states"] = {i: file.name for i, file in self.states.items()}
        checkpoint.write_file(file, json.dumps(parts, indent=1).encode())
        if self.options.recorded:
            recorder = recording.Recorder(self.directory / "schedule.bin")
            recorder.truncate(entries)
            recorder.close()

    def _start(self, store_path: str) -> None:
        run, given, directory = self.options, self.given, self.directory
        last = self.loaded.state["incarnations"] if self.loaded is not None else {}

        def begin(index: int, incarnation: int) -> None:
            kind = run.hub_kinds[index - run.worker_count] if index >= run.worker_count else ""
            if kind == "server":
                sizes = tuple(self.parts["moment_sizes"])
                self.pool.start(index, KINDS[kind], run, index, incarnation, store_path, directory, sizes)
                return
            life = KINDS[kind or ("actor" if run.has_learner else "worker")]
            state = self.states.get(index) if self.supervisor.seats[index].restarts == 0 else None
            self.pool.start(index, life, run, given, index, incarnation, store_path, directory, state)

        for stale in (f for kind in ("*.state", "*.spans") for f in (directory / "workers").glob(kind)):
            stale.unlink()
        self.supervisor = Supervisor(run.worker_count, self.pool, self.store, self.log, run.limits, begin, run.hubs)
        self.checkpointing = Checkpointing(self)
        self.health = Health(run, self.parts["actions"])
        self.meter = Meter(self.store, run.target_window)
        self.meter.episodes.pooled = run.self_play != "mirror"
        self.meter.episodes.agents = self.parts.get("agents", [])
        self.meter.episodes.told = bool(self.hooks["on_episode"])
        self.versions = Pool(run, directory, self.store, self.log) if run.self_play != "mirror" else None
        self.target = run.target_return
        if self.loaded is not None:
            self._go_on(self.loaded.state)
        first = self.loaded.state["steps"] + 1 if self.loaded is not None else None
        self.writer = Writer(directory, run.watch, self.parts["pieces"], first, self.log)
        who = f"{run.workers} actors" if run.has_learner else f"{run.update}, {run.workers} workers"
        title = f"{run.env}  {short_name(run.algorithm)}, {who} x {run.copies} copies"
        if self.before is not None:
            self.warnings.shown = self.before.warnings.shown
        self.view = terminal.view(self.show_mode, title, run.total_steps, self.notebook)
        quiet = self.before is not None and not self.changes  # it has only taken turns with an evaluation
        if not quiet:
            self.view.say(f"run {directory}")
        for said in [*self.configuration.reasons, *self.parts["said"]] if not quiet else ():
            self.view.say(said)
            self.log("info", said)
        for warning in [*self.configuration.warnings, *(() if quiet else self.parts["ignored"])]:
            self._warn(warning)
        for change in self.changes:
            self.view.say(f"changed: {change}")
            self.log("info", f"changed: {change}")
        for path, why in self.loaded.passed_over if self.loaded is not None else []:
            self._warn(f"passed over a damaged checkpoint: {why}")
            path.rename(path.with_name(f"damaged-{path.name}"))  # else it would count as the newest again
        if self.loaded is not None:
            if self.other_environment:
                self._start_again(self.loaded.state["steps"])
            if not quiet:
                self.view.say(f"resuming at step {self.loaded.state['steps']:,} from {self.loaded.path}")
            self.log("info", f"resuming at step {self.loaded.state['steps']}", checkpoint=str(self.loaded.path))
        if run.update_rule.in_place:
            self.view.say(
                f"{run.update}: lock-free updates in place; reads may mix versions by design (it is measured)"
            )
        if run.unrepeatable:
            self.view.say(run.unrepeatable)
        if run.evaluate_every:
            self.evaluator = Evaluator(
                run, given, directory, self.supervisor, self.present_policy, self.view.say, self.log
            )
            if self.before is not None and self.before.evaluator is not None and not self.other_environment:
                self.evaluator.worse = self.before.evaluator.worse
        self.still_random = StillRandom(run, self.configuration.random_returns)
        if self.before is not None and not self.other_environment:
            self.still_random = self.before.still_random
        elif self.loaded is not None or self.parts["environment"]["two_players"]:
            self.still_random.over = True  # there is no random play to compare with
        if run.watch.video_every:
            steps = self.store.progress()[1]
            self.filming = Filming(directory, run.watch.video_every, steps, self.present_policy, self._warn)
        if run.update_rule.meets or run.server_waits:  # the first round waits for all: a seed gives the same events
            self.store.rows[:, Counter.ACTIVE] = 1
        # after a resume, numbers of incarnations that ran before are not used again
        self.supervisor.start({i: int(last.get(str(i), -1)) + 1 for i in range(self.store.layout.workers)})

    def _go_on(self, state: dict[str, Any]) -> None:
        """Take over the episodes of the stretch before; a target reached then does not stop this one."""
        e = self.meter.episodes
        e.count = state["episodes"]
        if self.other_environment:
            return
        e.solved_at = state["solved_at"]
        e.returns.extend(state["returns"][-e.window :])
        e.lengths.extend(state["lengths"][-e.window :])
        if e.solved_at is not None:
            self.target = None

    # -- watch -----------------------------------------------------------------------------------

    def _live(self) -> Result:
        """Look after the workers until they have finished or must stop."""
        supervisor, episodes = self.supervisor, self.meter.episodes
        failure: RunFailed | ConfigError | None = None
        raised: BaseException | None = None
        taking_turns = False
        try:
            while supervisor.busy:
                time.sleep(POLL)
                supervisor.tick()
                episodes.look(self.store, self.target)
                self._watch()
                steps = self.store.progress()[1]
                if warning := self.still_random.poll(steps, episodes.returns, episodes.count):
                    self.log("warning", warning, alarm="no progress")
                turn = self.options.exclusive and any(s and s.due(steps) for s in (self.evaluator, self.filming))
                if not self.options.exclusive:
                    self._evaluate()
                    if self.filming is not None:
                        self.filming.look(steps)
                self._tell()
                solved = self.target is not None and episodes.solved_at is not None
                self.enough = self.progress.ending or self.enough
                if self.asked or self.enough or solved or self._time_is_up():
                    break
                if turn:  # the only environment is closed, evaluated and opened again
                    taking_turns = True
                    break
        except (RunFailed, ConfigError) as e:
            failure = e
        except HookRaised as e:
            raised = e.__cause__
        self.usage.memory(self.pool.pids())
        self.checkpointing.halt()
        episodes.look(self.store, self.target)
        if self.versions is not None:
            self.versions.take(episodes.against)
        if failure is not None and self.new is not None and not self._has_stepped():
            raise failure
        saved = self.checkpointing.save(patience=1.0 if self.asked else 3.0 if failure else 60.0)
        self.ended = time.perf_counter()
        measured = self._measure()
        try:
            if failure is None and raised is None:
                self._take_turn() if taking_turns else self._evaluate_last()
                self._tell(saved)
        except HookRaised as e:
            raised = e.__cause__
        self._publish(measured, last=True)
        if raised is not None:
            if saved:
                raised.add_note(
                    f"Trained weights are kept in {saved}; `slipstream resume {shell_word(self.directory)}` goes on."
                )
            raise raised
        if failure is not None:
            again = (
                f" `slipstream replay {shell_word(self.directory)}` executes the run again."
                if self.options.recorded
                else ""
            )
            kept = f"{failure}\nTrained weights are kept in {saved}.{again}" if saved else str(failure)
            raise type(failure)(kept) from failure
        result = self._result()
        if self.asked:
            self.log("info", f"stopped by {self.asked}")
            lost = "" if saved else ", which could not be saved (see above)"
            again = f"`slipstream resume {shell_word(self.directory)}`"
            raise Interrupted(
                f"stopped by {self.asked} at step {result.steps:,}{lost}; {again} goes on"
                f"{'' if saved else ' from the checkpoint before it'}"
            )
        if saved is None:
            raise RunFailed(f"the final checkpoint could not be written (disk full?) in {self.directory}")
        return result

    @property
    def seconds(self) -> float:
        """Since training began, with the stretches before a change of options."""
        return self.earlier + (self.ended or time.perf_counter()) - self.meter.started

    def present_policy(self) -> KeptPolicy:
        """The policy as it is now."""
        layout = self.store.layout
        snapshot = Snapshot(np.zeros(layout.weights, np.float32), layout.moments)
        self.store.read(snapshot)
        version, steps = self.store.progress() if layout.in_place else (snapshot.version, snapshot.steps)
        state = {"format": FORMAT, "config": run_to_dict(self.options), "steps": steps, "version": version}
        state["parts"] = {"environment": self.parts["environment"]}
        return KeptPolicy(self.directory, state, {"weights": snapshot.weights, "moments": snapshot.moments})

    def change(self, settings: dict[str, Any]) -> None:
        """End this stretch of the run, and have the next one go on with other options.

        Raises:
            ConfigError: they are wrong, or of what a run cannot change.
        """
        wanted = {**(self.changed or {}), **nested(settings)}
        check_resumed(self.options, check_run(run_from_dict(wanted, self.options)))
        self.changed = wanted
        self.enough = "to go on with other options"

    def _warn(self, text: str) -> None:
        self.log("warning", text)
        self._show_warnings()

    def _show_warnings(self) -> None:
        for text in self.warnings.new():
            self.view.warn(text)

    def _tell(self, saved: Path | None = None) -> None:
        """Call the hooks for what has happened since the last call.

        Raises:
            HookRaised: by what a hook raised.
        """
        episodes = self.meter.episodes
        if self.hooks["on_update"] and (version := self.store.progress()[0]) > self.told:
            self.told = version
            self.hooks.call("on_update", self.progress)
        for episode in episodes.ended:
            self.hooks.call("on_episode", self.progress, Episode(*episode))
        episodes.ended.clear()
        if saved is not None:
            self.hooks.call("on_checkpoint", self.progress, saved)

    def _evaluate(self) -> None:
        """See to the evaluations."""
        evaluator = self.evaluator
        if evaluator is None:
            return
        for found in evaluator.look(self.store.progress()[1]):
            self.hooks.call("on_evaluation", self.progress, found)
            self.enough = self.enough or evaluator.enough() or None

    def _take_turn(self) -> None:
        """With the workers stopped, evaluate and film as is due; then have the run continue unless it is over."""
        steps = self.store.progress()[1]
        over = steps >= self.options.total_steps
        if over or (self.evaluator is not None and self.evaluator.due(steps)):
            self._evaluate_last(announce=over)
        if self.filming is not None and not self.asked:
            self.filming.look(steps)  # the end of this segment waits for it
        if not (over or self.enough):
            self.changed = {}

    def _evaluate_last(self, announce: bool = True) -> None:
        """Measure the last policy, too, unless somebody waits for the end."""
        steps, begun, told = self.store.progress()[1], time.monotonic(), not announce
        while self.evaluator is not None and self.evaluator.behind(steps) and not self.asked and self.changed is None:
            self.supervisor.tick(replace=False)
            self._evaluate()
            time.sleep(POLL)
            if not told and time.monotonic() > begun + 2:
                self.view.say("training is over; the last policy is being evaluated (Ctrl-C: leave that out)")
                told = True

    def _time_is_up(self) -> bool:
        limit = self.options.limits.max_seconds
        return bool(limit and self.seconds >= limit)

    def _watch(self) -> None:
        """Metrics, TensorBoard, checkpoints: what is due."""
        now, w = time.monotonic(), self.options.watch
        if self.versions is not None:
            self.versions.take(self.meter.episodes.against)
            self.versions.look()
        if now >= self.next["memory"]:
            self.usage.memory(self.pool.pids())
            took = time.monotonic() - now  # 10 ms for each process that has PyTorch: at most a fiftieth of the time
            self.next["memory"] = now + max(0.5 if now - self.checkpointing.saved < 5 else 5.0, 50 * took)
        if now >= self.next["metrics"]:
            # finely at first, so that a short run has curves, too
            self.next["metrics"] = now + min(w.every, 0.1 + 0.2 * (time.perf_counter() - self.meter.started))
            self._publish(self._measure())
        often = max(FIRST_CHECKPOINT, time.perf_counter() - self.meter.started)  # then at 5, 10, 20, 40 … seconds
        due = 0 < min(w.checkpoint_every, often) <= now - self.checkpointing.saved and w.checkpoint_every > 0
        if due or self.save_soon or checkpoint.asked(self.directory):
            self.save_soon = False
            self._tell(self.checkpointing.checkpoint())

    def _measure(self) -> dict[str, Any]:
        """The metrics of the time since the last look."""
        m, run = self.meter.look(), self.options
        m["learning_rate"] = find_algorithm(run.algorithm).learning_rate(run.algo, m["steps"], run.total_steps)
        m |= self.usage.look(self.pool.pids())
        m["restarts"] = sum(s.restarts for s in self.supervisor.seats)
        if self.cluster is not None:
            sent = self.cluster.bytes
            m["bytes_network"], m["network_gb_per_hour"] = sent, sent / max(m["wall"], 1e-3) * 3600 / 1e9
        return m | (self.versions.metrics() if self.versions is not None else {})

    def _publish(self, m: dict[str, Any], last: bool = False) -> None:
        """Show and write them, with what evaluations have found meanwhile."""
        *before, newest = (self.evaluator.metrics() if self.evaluator is not None else None) or [{}]
        for found in before:  # a line has room for one
            self.writer.write(m | found, self.store)
        self.metrics = m = m | newest
        self.view.show(m, last)
        self.writer.write(m, self.store)
        self.supervisor.output()
        self._alarms(m)
        self._show_warnings()

    def _alarms(self, metrics: dict[str, Any]) -> None:
        for name, text in self.health.look(metrics):
            self.log("warning", text, alarm=name)
        full = bool(self.store.control[Word.DISK_FULL])
        if full and not self.disk_full:
            text = f"the disk of {self.directory} is full: training waits until there is room for its record"
            self.view.say(text)
            self.log("error", text)
        self.disk_full = full
        bad = int(self.store.rows[:, Counter.READS_BAD].sum())
        if bad > self.bad_reads:
            self.bad_reads = bad
            self.log("error", f"{bad} reads were torn: this must not happen under rule {self.options.update}")

    def _result(self) -> Result:
        version, steps = self.store.progress()
        e, seconds = self.meter.episodes, self.seconds
        totals = self.meter.totals()
        summary = {
            "run": str(self.directory), "env": self.options.env, "algorithm": self.options.algorithm,
            "update": self.options.update, "workers": self.options.workers, "seed": self.options.seed,
            "steps": steps, "steps_asked": self.options.total_steps, "updates": version,
            "episodes": e.count, "mean_return": e.mean if e.returns else None, "episodes_in_mean": len(e.returns),
            "solved_at": e.solved_at,
            "seconds_to_solved": None if e.solved_after is None else e.solved_after - self.begun,
            "seconds": seconds, "steps_per_second": (steps - self.first) / seconds,
            "peak_memory_mib": round(self.usage.peak, 1), "parameters": self.parts["parameters"],
            "restarts": sum(s.restarts for s in self.supervisor.seats), **totals,
            **({"mean_return_of": e.of_agents()} if e.agents else {}),
            **({} if e.success_rate is None else {"success_rate": e.success_rate}),
            **({"ended": self.enough} if self.enough else {}),
            **({"best_evaluation": best} if self.evaluator is not None and (best := self.evaluator.best) else {}),
        }  # fmt: skip
        with suppress(OSError):
            checkpoint.write_file(self.directory / "summary.json", json.dumps(summary, indent=1).encode())
        return Result(
            self.directory, steps, version, e.count, e.mean, e.solved_at, seconds,
            cast(float, summary["steps_per_second"]), self.asked, summary, self.given,
        )  # fmt: skip
