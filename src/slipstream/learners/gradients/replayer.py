"""The deterministic replay of a run with gradients.

The record holds the global order of pulls and updates, and the rollouts that a learner consumed. A worker's computation
is a pure function of its seeds and the weights it pulled, so executing the workers sequentially in that order must give
the same weights. Every rollout, loss, gradient norm and checksum is compared.
"""

from __future__ import annotations

import tempfile
from collections import defaultdict
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np

from slipstream.assembly import store_contents
from slipstream.assembly.environment import get_description
from slipstream.assembly.normalization import get_moment_sizes
from slipstream.assembly.recorded_run import Inspection, RecordedRun, find_first_checkpoint
from slipstream.assembly.updates import count_exchanged_sums, make_optimizer
from slipstream.config.files import run_from_dict
from slipstream.config.machine import describe_machine
from slipstream.config.registry import find_algorithm
from slipstream.config.run import Run
from slipstream.config.values import Json
from slipstream.errors import ConfigError, quote_shell_word
from slipstream.experience.replay_buffer.buffer import make_separate_buffer, open_replay, refill
from slipstream.experience.replay_buffer.buffer_file import map_buffer_file
from slipstream.learners.gradients import one_update
from slipstream.learners.gradients.replayed_workers import Workers
from slipstream.rollout import Source
from slipstream.store import checkpoint, recording, step_size
from slipstream.store.contribution import Contribution
from slipstream.store.layout import Header, Slot, compute_checksum
from slipstream.store.parameters import CHECKSUM_EVERY as EVERY
from slipstream.store.parameters import Segment, Store, initialize
from slipstream.store.recording import Kind, checksum_parameters, read_source, to_strict_json
from slipstream.store.replay_result import ARITHMETIC, ENVIRONMENT, Differs, Replay
from slipstream.workers.lifecycle import get_worker_state


@dataclass(frozen=True)
class Aim:
    """The computation that a replay is to inspect."""

    entry: int
    poll: one_update.Look
    place: Path | None


def aim_at_worker(recorded: RecordedRun, inspection: Inspection) -> Aim:
    """Find the computation; raises ConfigError if the replay would not pass it."""
    worker, first = inspection.worker, recorded.first
    entry = one_update.find(recorded.entries, worker, recorded.until)
    if first is not None and entry < first.state["entries"]:
        raise ConfigError(f"from: what worker {worker} did for that update was before {first.path.name}")
    if inspection.dump is not None:
        one_update.check_place(inspection.dump)
    return Aim(entry, one_update.Look(recorded.entries[entry], inspection.debug), inspection.dump)


def replay_gradients(recorded: RecordedRun, aim: Aim | None = None) -> Replay:
    """Execute the recorded computations, up to the one that is aimed at."""
    with tempfile.TemporaryDirectory() as scratch:
        return _Replayer(recorded, Path(scratch)).execute(recorded.until, recorded.first, aim)


class _Replayer:
    def __init__(self, recorded: RecordedRun, scratch: Path) -> None:
        self.recorded = recorded
        self.directory = recorded.directory
        self.parts = recorded.segments
        self.objects = recorded.objects
        self.entries = recorded.entries
        self.scratch = scratch
        self.part = 0
        self.ready: dict[int, Contribution] = {}  # entry -> contribution computed, not yet applied
        self.collected: set[tuple[int, int, int]] = set()  # rollouts of actors
        self.checksums = self.checkpoints = 0
        self.verified = 0  # last version whose weights were found the same
        self.segment: Segment | None = None
        self.workers: Any = None
        self.pieces: list[Any] = self.parts[0]["parts"]["pieces"]

    def execute(self, until: int | None, first: checkpoint.Loaded | None, aim: Aim | None) -> Replay:
        """Execute the recorded computations in their order."""
        entries = self.entries
        pulls, due = self._group_by_pull()
        begun = at = 0 if first is None else int(first.state["entries"])
        part = self.recorded.find_segment(at) if at else 0
        self._open(part, first)
        ends = [*(int(p["entry"]) for p in self.parts[1:]), len(entries)]
        marks = checkpoint.index_by_record_length(self.directory)
        final = looked = None
        try:
            while at < len(entries):
                while at >= ends[part]:
                    part += 1
                    self._begin_next_segment(part)
                for i in pulls.get(self.store.tick, ()):
                    if at <= i < ends[part]:
                        self.workers.pull(entries[i])
                looked = self._compute([i for i in due[self.store.tick] if at <= i < ends[part]], aim)
                if looked is not None:
                    break
                end = at
                while end < len(entries) and entries["tick"][end] == entries["tick"][at]:
                    end += 1
                self._apply(at, end)
                at, final = end, marks.get(end)
                if final is not None:
                    self._compare(final)
                if until is not None and aim is None and self.store.current.version >= until:
                    break
            return self._build_result(begun, at, final is not None, looked)
        finally:
            self._close()

    def _group_by_pull(self) -> tuple[dict[int, list[int]], dict[int, list[int]]]:
        """The entries, grouped by the tick that they pulled.

        With several learners, one may consume a rollout collected with newer weights than its own. Such an entry
        appears twice: at the tick that it pulled, and at the tick of its newest rollout.
        """
        pulls: dict[int, list[int]] = defaultdict(list)
        due: dict[int, list[int]] = defaultdict(list)
        newest = -1  # of the rollouts consumed for the next entry
        for i, (pulled, kind) in enumerate(zip(self.entries["pulled"].tolist(), self.entries["kind"], strict=True)):
            if kind == Kind.TAKEN:
                newest = max(newest, pulled)
                due[pulled].append(i)
                continue
            if newest > pulled:
                pulls[pulled].append(i)
            due[max(pulled, newest)].append(i)
            newest = -1
        return pulls, due

    def _build_result(self, begun: int, at: int, compared: bool, looked: Json | None) -> Replay:
        done = self.entries[begun:at]
        offered = done[done["kind"] != Kind.TAKEN]
        bad = offered[offered["kind"] == Kind.DROPPED]
        where = {"worker": int(bad["worker"][0]), "update": int(bad["version"][0])} if len(bad) else None
        version, steps = self.store.progress()
        return Replay(
            run=str(self.directory),
            identical=True,
            updates=version,
            contributions=len(offered),
            checksums=self.checksums,
            workers=len(set(done["worker"].tolist())),
            final_checksum=compute_checksum(self.store.current.weights),
            compared_with_checkpoint=compared,
            steps=steps,
            seconds=0.0,
            begun=begun,
            rollouts=len(done) - len(offered),
            checkpoints=self.checkpoints,
            cpu_seconds=0.0,
            not_finite=len(bad),
            first_not_finite=where,
            looked_at=looked,
            files=None if looked is None else looked.pop("files"),
        )

    # -- the parts of a run ------------------------------------------------------------------------

    def _enter(self, index: int) -> Run:
        self.part = index
        run, self.objects = self.recorded.load_segment(index)
        return run

    def _open(self, part: int, loaded: checkpoint.Loaded | None) -> None:
        """A store with the first weights of a part, or with those of the checkpoint that it begins with."""
        self._close()
        self.collected.clear()
        run = self._enter(part)
        layout, weights, described = store_contents.plan_store(run, self.objects, self.directory)
        self.objects = replace(self.objects, description=described.description)
        self.objects = replace(self.objects, reward_model=store_contents.copy_reward_model(run, self.objects))
        later = (count_exchanged_sums(run_from_dict(p["config"]), len(layout.networks) or 1) for p in self.parts[part:])
        layout = replace(layout, sums=max(later))  # the following segments may continue in this store
        self.segment = Segment.create(layout.locate_regions()[1], [tempfile.gettempdir()])
        initialize(
            self.segment.path, layout, weights, store_contents.make_initial_moments(run, described, self.directory)
        )
        self.store = Store(self.segment.path)
        self.store.slots[0].header[Header.STEPS] = run.first_step
        others = run.replay.learners - 1 if run.has_replay else 0
        self.stores = [self.store, *(make_separate_buffer(self.store, described.memory) for _ in range(others))]
        states: dict[int, Path] = {}
        if loaded is not None:
            loaded.publish(self.store)
            if loaded.state["entries"] == self.parts[part]["entry"]:
                self._restore_rate_factor(part)
            states = loaded.workers
            resumed = self.parts[part].get("checkpoint") == loaded.path.name
            if resumed and "states" in self.parts[part]:  # with another number of workers the states do not match
                states = {int(i): loaded.path / name for i, name in self.parts[part]["states"].items()}
            if run.replay.learners > 1 and not resumed:
                raise ConfigError(
                    f"from: {loaded.path.name} has only the first learner's view of the replay buffer, and this run "
                    "has "
                    f"{run.replay.learners}; begin at the beginning"
                )
            if resumed and "buffer_file" in self.parts[part]:
                self._fill_buffers(loaded.path / self.parts[part]["buffer_file"], described.memory)
            elif run.has_replay and run.worker_count in states:
                saved = checkpoint.read_part(states[run.worker_count])[1]
                whole = False not in [refill(store, described.memory, saved) for store in self.stores]
                if not whole and not resumed:  # a resumed run began so, too
                    raise ConfigError(
                        f"from: {loaded.path.name} does not include the replay buffer, which was larger than "
                        "replay.save_mib; begin at the beginning"
                    )
        self._use(run, states)

    def _fill_buffers(self, file: Path, described: Json) -> None:
        if not file.exists():
            raise ConfigError(
                f"the run was resumed from {file}, which was removed to free the disk; replay up to there"
            )
        arrays = map_buffer_file(file)
        for store in self.stores:
            open_replay(store, described).fill(arrays)

    def _close(self) -> None:
        if self.workers is not None:
            self.workers.close()
            self.workers = None
        if self.segment is not None:
            self.store.close()
            self.segment.close()
            self.segment = None

    def _use(self, run: Run, states: dict[int, Path]) -> None:
        algorithm = find_algorithm(run.algorithm)
        self.learner = run.processes.has_learner
        self.rate = lambda steps: algorithm.learning_rate(run.algo, steps, run.total_steps)
        self.optimizer = make_optimizer(run, self.store, get_moment_sizes(run, get_description(run, self.objects)))
        self.workers = Workers(run, self.objects, self.stores, self.scratch, self.directory / "pool", states)

    def _begin_next_segment(self, index: int) -> None:
        """The run was resumed here: workers continue from their saved state under the new configuration."""
        part = self.parts[index]
        if "checkpoint" in part:  # only the checkpoint knows the actors' rollouts in flight
            loaded = checkpoint.Loaded(find_first_checkpoint(self.directory, part["checkpoint"]))
            self._compare(loaded.path)
            self._open(index, loaded)
            return
        continuing = {} if part.get("episodes_restart") else self.workers.now
        states = {
            number: (worker.context.incarnation, get_worker_state(worker)) for number, worker in continuing.items()
        }
        unused = {} if part.get("episodes_restart") else dict(self.workers.states)  # of workers that have done nothing
        self.workers.close()  # first: the environment may exist once
        self._use(self._enter(index), unused)
        self._restore_rate_factor(index)
        for number, (incarnation, state) in states.items():
            if number < self.workers.run.worker_count:  # it may have been resumed with fewer
                self.workers.adopt(number, incarnation, state)

    def _restore_rate_factor(self, index: int) -> None:
        """Set the factor of the learning rate with which a segment has begun."""
        slot = self.store.current
        if step_size.STATE in self.parts[index] and step_size.STATE in slot.optimizer:
            step_size.set_factor(slot, self.parts[index][step_size.STATE])

    # -- the events --------------------------------------------------------------------------------

    def _compute(self, due: list[int], aim: Aim | None) -> Json | None:
        """Collect and compute for the entries that pulled the current tick; returns the inspected one, if any."""
        entries, taken = self.entries, Kind.TAKEN
        for i in [i for i in due if entries["kind"][i] == taken] + [i for i in due if entries["kind"][i] != taken]:
            e, poll = entries[i], aim.poll if aim is not None and aim.entry == i else None
            if e["kind"] == taken:
                s = read_source(e)
                if s[:3] in self.collected:  # by a learner before, too, that was killed
                    continue
                self.collected.add(s[:3])
                collected = self.workers.collect(s, poll)
                c = None
            elif self.learner:
                sources = self._list_sources(i)
                for s in sources:
                    if s[:3] not in self.collected:
                        raise self._make_damaged_record_error(i, f"taken up rollout {s.rollout} of worker {s.worker}")
                before = int(np.searchsorted(entries["tick"], e["tick"])) - 1
                has_updated = e["version"] > (entries["version"][before] if before >= 0 else 0)
                # Sequences without a valid step make no update. An empty batch has the fingerprint 1.
                drawn = has_updated or e["kind"] == Kind.DROPPED or e["fingerprint"] > 1
                c = self.workers.learn(e, sources, drawn, poll)
            else:
                c = self.workers.compute(e, poll)
            if poll is not None and aim is not None:
                arrays = poll.arrays(self.pieces, c)
                told = one_update.describe(poll, arrays, c, self.workers.said)
                place = None if aim.place is None else str(one_update.write(aim.place, arrays, told))
                return {**told, "files": place}
            if c is None:
                self._check_rollout(e, collected)
            else:
                self.ready[i] = c
                self._check_contribution(e, c)
        return None

    def _list_sources(self, i: int) -> list[Source]:
        """The rollouts that the learner consumed for entry `i`."""
        begin = i
        while begin and self.entries["kind"][begin - 1] == Kind.TAKEN:
            begin -= 1
        return [read_source(e) for e in self.entries[begin:i]]

    def _check_rollout(self, e: np.void, s: Source) -> None:
        """Whether an actor's rollout is the recorded one."""
        for name, was, now in (
            ("number", int(e["rollout"]), s.rollout),
            ("content", int(e["fingerprint"]), s.fingerprint),
        ):
            if was != now:
                raise self._make_difference_error(
                    f"the {name} of a rollout",
                    e,
                    was,
                    now,
                    f"of actor {_describe_worker(e)}, taken up for update {e['version']}",
                    ENVIRONMENT,
                )

    def _check_contribution(self, e: np.void, c: Contribution) -> None:
        """Whether a contribution is the recorded one."""
        where = f"of {_describe_worker(e)}, computed from tick {c.tick} for update {int(e['version'])}"
        for name, was, now, cause in (
            ("rollout", int(e["rollout"]), c.rollout, "a damaged record"),
            ("what was done and seen", int(e["fingerprint"]), c.fingerprint if e["fingerprint"] else 0, ENVIRONMENT),
            ("gradient finite", bool(e["kind"] == Kind.APPLIED), c.finite, ENVIRONMENT),
            ("loss", float(e["loss"]), c.loss, ARITHMETIC if e["fingerprint"] else f"{ENVIRONMENT}; {ARITHMETIC}"),
            ("gradient norm", float(e["norm"]), c.norm, f"the loss is the same, so: {ARITHMETIC}"),
        ):
            if was != now and not (was != was and now != now):
                ratio = f" ({was / now:.6g} times as much)" if name == "gradient norm" and now else ""
                raise self._make_difference_error(name, e, was, now=now, where=where, cause=cause, ratio=ratio)

    def _make_difference_error(
        self, name: str, e: np.void, was: Any, now: Any, where: str, cause: str, ratio: str = "", **more: Any
    ) -> Differs:
        """The error for the first difference, with a command to inspect it."""
        worker, update = int(e["worker"]), int(e["version"])
        since = f"weights were last found the same at update {self.verified}. " if self.verified else ""
        return Differs(
            f"{self._compare_machines()}the replay differs first in {name} {where}: recorded "
            f"{was!r}{ratio}, now {now!r}. "
            f"{since}Possible causes: {self._list_causes(cause)}, or a damaged record. To look at it as it is now:\n"
            f"  slipstream replay {quote_shell_word(self.directory)} --until-update {update} --worker {worker} "
            "--dump difference",
            quantity=name,
            worker=worker,
            start=int(e["incarnation"]),
            rollout=int(e["rollout"]),
            update=update,
            tick=int(e["tick"]),
            recorded=to_strict_json(was),
            now=to_strict_json(now),
            **more,
        )

    def _compare_machines(self) -> str:
        """Begin a sentence on how this machine differs from the recording's; the text is empty if it does not."""
        then, now = self.parts[self.part]["machine"], describe_machine()
        other = [f"{name} {was} (here: {now.get(name, 'none')})" for name, was in then.items() if was != now.get(name)]
        return f"the run was recorded with {', '.join(other)}, which can change its arithmetic: " if other else ""

    def _list_causes(self, cause: str) -> str:
        """The causes of a difference, the machine first unless it is known to be the same."""
        if self.parts[self.part]["config"].get("keep_open"):
            cause = f"state that the environment kept from before training (--no-keep-open avoids it); {cause}"
        if self._compare_machines():
            return f"these differences; otherwise {cause}"
        if self.parts[self.part]["machine"]:
            return cause
        return f"another CPU or other library versions, which the run has not stored; {cause}"

    def _apply(self, begin: int, end: int) -> None:
        entries, offered = self.entries, []
        for i in range(begin, end):
            e = entries[i]
            if e["kind"] == Kind.TAKEN:
                continue
            if i not in self.ready:
                raise self._make_damaged_record_error(i, f"pulled tick {e['pulled']}")
            offered.append(self.ready.pop(i))
        e = entries[end - 1]
        with self.store.transaction() as slot:
            self.optimizer.apply(slot, offered, self.rate)
            self._check(e, slot, offered)
        if self.learner:
            self.workers.release_batch(int(e["worker"]))

    def _make_damaged_record_error(self, i: int, what: str) -> Differs:
        e = self.entries[i]
        return Differs(
            f"the record is damaged, or this was in flight when the checkpoint was made: worker {e['worker']} "
            f"cannot have {what} for its contribution {i}, which made tick {e['tick']} and update {e['version']}"
        )

    def _check(self, e: np.void, slot: Slot, offered: list[Contribution]) -> None:
        who = " and ".join(str(c.worker) for c in offered)
        for name, was, now in [
            ("tick", int(e["tick"]), self.store.tick + 1),
            ("version", int(e["version"]), slot.version),
            ("steps", int(e["steps"]), slot.steps),
        ]:
            if was != now:
                raise self._make_difference_error(
                    name, e, was, now, f"at update {int(e['version'])} of worker {who}", "a changed setting"
                )
        if not e["checksum"]:
            return
        self.checksums += 1
        now = compute_checksum(slot.weights)
        if now != int(e["checksum"]):
            names = self._list_differing_parameters(slot)
            which = f" ({', '.join(names)})" if names else ""
            raise self._make_difference_error(
                f"the weights{which}",
                e,
                f"{int(e['checksum']):016x}",
                f"{now:016x}",
                f"at update {slot.version}, applied by worker {who}; all gradients up to here had the same norm",
                "other versions of torch, another kind of CPU, or a changed optimizer",
                parameters=names,
            )
        self.verified = slot.version

    def _list_differing_parameters(self, slot: Slot) -> list[str]:
        """Names of the parameters that are not those of the record."""
        begins = self.store.layout.pieces
        was = recording.read_pieces(self.directory / "schedule.bin", slot.version // EVERY, len(begins))
        if was is None:
            return []
        now = np.frombuffer(checksum_parameters(slot.weights, begins), "<u4")
        return [str(self.pieces[i][0]) for i in np.flatnonzero(was != now)]

    def _compare(self, path: Path) -> None:
        """A checkpoint of exactly this moment exists; its weights must be ours."""
        loaded, ours = checkpoint.Loaded(path), self.store.current.weights
        self.checkpoints += 1
        apart = np.abs(loaded.arrays["weights"] - ours)
        if loaded.state["weights_checksum"] != compute_checksum(ours):
            at = int(np.nanargmax(apart))
            name = next(n for n, _, offset in reversed(self.pieces) if offset <= at)
            raise Differs(
                f"{self._compare_machines()}the weights at update {self.store.current.version} are "
                f"not those of {path}: {name} "
                f"differs most, by {apart[at]:.3g}",
                quantity="weights",
                update=self.store.current.version,
                parameters=[name],
            )
        self.verified = self.store.current.version


def _describe_worker(e: np.void) -> str:
    return f"worker {int(e['worker'])} (start {int(e['incarnation'])}), its rollout {int(e['rollout'])}"
