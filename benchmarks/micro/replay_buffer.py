"""Replay while it is written: two processes insert, one draws and updates priorities; beside a bare copy and others.

    python -m benchmarks.micro.replay_buffer  # the whole table
    python -m benchmarks.micro.replay_buffer --seconds 1  # shorter repeats
    python -m benchmarks.micro.replay_buffer --json  # one JSON object

- together: two writers append rollouts of CartPole's size as fast as they can, or at a pace, while a reader draws
  prioritized batches, gives them errors and updates their priorities.
- copy: NumPy's bare copy of as many bytes as a transition has: to the next row of a ring, and from random rows.
- alone: one process inserts a rollout and draws twice as many transitions, in turn; ours and other libraries'
  prioritized buffers, those that are installed (torchrl, tianshou, cpprb; the extra `bench` has none of them).
Every number is the median of the repeats, with their least and greatest in brackets.
"""

from __future__ import annotations

import argparse
import json
import multiprocessing
import os
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from importlib.metadata import version
from types import SimpleNamespace
from typing import Any

import numpy as np

from benchmarks.common.figures import about, number, spread
from benchmarks.common.processes import finish, start, wait
from slipstream.config.machine import SINGLE_THREADED
from slipstream.experience.replay_buffer.batches import ReplayBatches
from slipstream.experience.replay_buffer.buffer import ReplayBuffer, count_buffer_bytes, describe_row
from slipstream.experience.replay_buffer.samplers import prioritized
from slipstream.nets.distributions import Head
from slipstream.rollout import Rollout, get_rollout_shapes
from slipstream.store.counters import Counter
from slipstream.store.layout import Layout, Word
from slipstream.store.parameters import Segment, Store, initialize

T, B, OBS, ACTIONS = 16, 8, 4, 2  # a rollout, and CartPole
CAPACITY, ALPHA, BETA, STEPS, GAMMA = 100_000, 0.6, 0.4, 1, 0.99
BATCHES = (64, 512)
PACE = 50_000  # inserts/s of a writer that does not go as fast as it can
Turn = Callable[[], None]


def rollouts(count: int, seed: int) -> tuple[dict[str, Any], list[Rollout]]:
    """Arrays and contents of rollouts of random numbers, with episodes of 50 steps."""
    arrays = get_rollout_shapes(
        SimpleNamespace(shape=(OBS,), head=Head("categorical", (ACTIONS,)), two_players=False, info_width=0),
        T,
        B,
        0,
        1,
        np.float32,
        behaviour=False,
    )
    rng, made = np.random.default_rng(seed), []
    for _ in range(count):
        r = Rollout(**{n: np.zeros(s, d) for n, (s, d) in arrays.items()}, samples=T * B)
        r.obs[:], r.action[:], r.reward[:] = rng.normal(size=r.obs.shape), rng.integers(0, ACTIONS, (T, B)), 1
        r.valid[:], r.terminated[:] = True, rng.random((T, B)) < 1 / 50
        r.starts[1:] = r.terminated
        made.append(r)
    for one, then in zip(made, made[1:] + made[:1], strict=True):  # each begins where the one before ends
        then.obs[0], then.starts[0] = one.obs[-1], one.starts[-1]
    return arrays, made


class Table:
    """A store with a memory for `actors` writers, and a learner's end of it."""

    def __init__(self, actors: int, batch: int) -> None:
        arrays, self.rollouts = rollouts(8, 0)
        self.row, rows = describe_row(arrays, 1, ACTIONS), CAPACITY // (actors * B)
        layout = Layout(16, (("step", 1),), 0, actors + 1, replay=(rows, count_buffer_bytes(self.row, actors, rows)))
        self.segment = Segment.create(layout.locate_regions()[1], ["/dev/shm", "/tmp"])
        initialize(self.segment.path, layout, np.zeros(16, np.float32))
        self.store = Store(self.segment.path, actors)
        self.memory = ReplayBuffer(self.store, self.row, 1)
        replay = SimpleNamespace(
            batch=batch, start=1, samples_per_insert=0.0, updates_per_step=0.0, alpha=ALPHA, beta=BETA, save_mib=0
        )
        algo = SimpleNamespace(rollout_steps=T, n_step=STEPS, gamma=GAMMA)
        run: Any = SimpleNamespace(
            has_owner=False,
            waits_or_is_expensive=False,
            replay=replay,
            algo=algo,
            total_steps=10**9,
            chain=None,
            n_step=STEPS,
            seed=0,
            first_step=0,
        )
        self.rng = np.random.default_rng(0)
        sampler = prioritized.Sampler(self.memory.cells, replay)
        self.recall = ReplayBatches(run, self.store, self.memory, sampler, self.rng)
        self.inserted = 0

    def insert(self) -> None:
        """One rollout, by this process."""
        self.memory.append(0, self.rollouts[self.inserted % len(self.rollouts)])
        self.inserted += 1

    def draw(self) -> None:
        """One batch, with new priorities for it; what a learner does but for the learning."""
        batch = self.recall.collect(0, lambda: False)
        if batch is not None and batch.samples:
            batch.error[:] = errors(self.rng, batch.samples)
            self.recall.release()

    def close(self) -> None:
        """Give the memory back."""
        self.store.close()
        self.segment.close()


def errors(rng: np.random.Generator, count: int) -> Any:
    """Temporal-difference errors."""
    return rng.random(count, np.float32)


# -- together ------------------------------------------------------------------------------------------


def keep_writing(path: str, actor: int, pace: float) -> None:
    """Append until told to stop, `pace` transitions/s or as fast as can be (0)."""
    store = Store(path, actor)
    arrays, made = rollouts(8, actor)
    memory = ReplayBuffer(store, describe_row(arrays, 1, ACTIONS), 1)
    begun, i = time.perf_counter(), 0
    while not store.control[Word.STOP]:
        memory.append(actor, made[i % len(made)])
        i += 1
        if pace and (ahead := begun + i * T * B / pace - time.perf_counter()) > 0:
            time.sleep(ahead)


def together(batch: int, pace: float, repeats: int, seconds: float) -> dict[str, Any]:
    """Inserts/s and samples/s of two writers and a reader, and the share of samples drawn again."""
    table = Table(2, batch)
    row = table.store.row
    processes = [start(keep_writing, table.segment.path, a, pace) for a in range(2)]
    wait(lambda: bool((table.memory.heads > 2 * T).all()), processes)
    inserts, samples = [], []
    for _ in range(repeats):
        steps, taken, begun = table.memory.steps.sum(), row[Counter.TAKEN], time.perf_counter()
        while (passed := time.perf_counter() - begun) < seconds:
            table.draw()
        inserts.append(float(table.memory.steps.sum() - steps) / passed)
        samples.append(float(row[Counter.TAKEN] - taken) / passed)
    table.store.control[Word.STOP] = 1
    finish(processes)
    again = float(row[Counter.SAMPLES_AGAIN] / (row[Counter.TAKEN] + row[Counter.SAMPLES_AGAIN]))
    table.close()
    return {"batch": batch, "pace": pace, "inserts": spread(inserts), "samples": spread(samples), "again": again}


# -- a bare copy ---------------------------------------------------------------------------------------


def copies(batch: int, repeats: int, seconds: float) -> dict[str, Any]:
    """Transitions/s of NumPy's copy of their bytes: a rollout's in one piece, a batch's from random places."""
    table = Table(1, batch)
    held = sum(a[0, 0].nbytes for a in table.memory.fields.values()) // B  # bytes in memory of each
    one = table.memory.gather(np.zeros(1, np.int64), table.memory.heads, STEPS, GAMMA, np.ones(1, np.float32))
    names = ("obs", "action", "reward", "discount", "following", "mask", "weight")
    drawn = sum(getattr(one, n).nbytes for n in names)
    ring, rows = np.zeros((CAPACITY, held), np.uint8), np.zeros((CAPACITY, drawn), np.uint8)
    rollout, out = np.ones((T * B, held), np.uint8), np.zeros((batch, drawn), np.uint8)
    places, at = table.rng.integers(0, CAPACITY, (64, batch)), 0

    def insert() -> None:
        nonlocal at
        ring[at : at + T * B] = rollout
        at = (at + T * B) % (CAPACITY - T * B)

    def draw() -> None:
        np.take(rows, places[at % 64], axis=0, out=out, mode="clip")

    found = {"bytes_held": held, "bytes_drawn": drawn}
    for name, call, count in (("inserts", insert, T * B), ("samples", draw, batch)):
        rates = []
        for _ in range(repeats):
            calls, begun = 0, time.perf_counter()
            while (passed := time.perf_counter() - begun) < seconds / 4:
                for _ in range(100):
                    call()
                calls += 100
            rates.append(calls * count / passed)
        found[name] = spread(rates)
    table.close()
    return found


# -- alone, and others ---------------------------------------------------------------------------------


def ours(batch: int) -> tuple[Turn, Turn, Turn]:
    """(insert a rollout, draw a batch and update its priorities, close) of our memory."""
    table = Table(1, batch)
    return table.insert, table.draw, table.close


def flat(rng: np.random.Generator, count: int) -> dict[str, Any]:
    """Transitions as other buffers take them."""
    return {
        "obs": rng.normal(size=(count, OBS)).astype(np.float32),
        "act": rng.integers(0, ACTIONS, count),
        "rew": np.ones(count, np.float32),
        "next_obs": rng.normal(size=(count, OBS)).astype(np.float32),
        "done": rng.random(count) < 1 / 50,
    }


def cpprb(batch: int) -> tuple[Turn, Turn, Turn]:
    """The same of cpprb: one process, and added in one piece."""
    from cpprb import PrioritizedReplayBuffer

    rng = np.random.default_rng(0)
    rows = flat(rng, T * B)
    form = {n: {"shape": a.shape[1:] or 1, "dtype": a.dtype} for n, a in rows.items()}
    buffer = PrioritizedReplayBuffer(CAPACITY, form, alpha=ALPHA)

    def draw() -> None:
        found = buffer.sample(batch, BETA)
        buffer.update_priorities(found["indexes"], errors(rng, batch))

    return lambda: buffer.add(**rows), draw, lambda: None


def tianshou(batch: int) -> tuple[Turn, Turn, Turn]:
    """The same of tianshou: its vector buffer takes one step of all copies at a time."""
    from tianshou.data import Batch, PrioritizedVectorReplayBuffer

    rng = np.random.default_rng(0)
    buffer = PrioritizedVectorReplayBuffer(CAPACITY, B, alpha=ALPHA, beta=BETA)
    steps = []
    for _ in range(T):
        r = flat(rng, B)
        no = np.zeros(B, bool)
        steps.append(
            Batch(
                obs=r["obs"],
                act=r["act"],
                rew=r["rew"],
                terminated=r["done"],
                truncated=no,
                done=r["done"],
                obs_next=r["next_obs"],
                info=Batch(),
            )
        )

    def insert() -> None:
        for step in steps:
            buffer.add(step)

    def draw() -> None:
        _, places = buffer.sample(batch)
        buffer.update_weight(places, errors(rng, batch))

    return insert, draw, lambda: None


def torchrl(batch: int) -> tuple[Turn, Turn, Turn]:
    """The same of torchrl: TensorDicts, extended by a whole rollout."""
    import torch
    from tensordict import TensorDict
    from torchrl.data import LazyTensorStorage, TensorDictPrioritizedReplayBuffer

    torch.set_num_threads(1)
    rng = np.random.default_rng(0)
    rows = TensorDict({n: torch.from_numpy(a) for n, a in flat(rng, T * B).items()}, [T * B])
    storage = LazyTensorStorage(CAPACITY)
    buffer = TensorDictPrioritizedReplayBuffer(alpha=ALPHA, beta=BETA, storage=storage, batch_size=batch)

    def draw() -> None:
        found = buffer.sample()
        found["td_error"] = torch.from_numpy(errors(rng, batch))
        buffer.update_tensordict_priority(found)

    return lambda: buffer.extend(rows), draw, lambda: None


SIDES = {"slipstream": ours, "torchrl": torchrl, "tianshou": tianshou, "cpprb": cpprb}
WRITERS = {
    "torchrl": "not to be written by several processes",
    "tianshou": "not to be written by several processes",
    "cpprb": "its MPPrioritizedReplayBuffer can be written by several processes",
}


def alone(name: str, batch: int, repeats: int, seconds: float) -> dict[str, Any]:
    """Samples/s with half as many inserts, and microseconds of each, of one process with a full buffer."""
    insert, draw, close = SIDES[name](batch)
    for _ in range(CAPACITY // (T * B) + 1):
        insert()
    parts = max(1, batch // (2 * T * B)), max(1, 2 * T * B // batch)  # rollouts and batches in a turn
    rates: list[float] = []
    times: dict[str, list[float]] = {"insert": [], "draw": []}
    for _ in range(repeats):
        spent, turns, begun = [0.0, 0.0], 0, time.perf_counter()
        while time.perf_counter() - begun < seconds:
            for i, (call, count) in enumerate(zip((insert, draw), parts, strict=True)):
                at = time.perf_counter()
                for _ in range(count):
                    call()
                spent[i] += time.perf_counter() - at
            turns += 1
        rates.append(turns * parts[1] * batch / sum(spent))
        times["insert"].append(spent[0] / (turns * parts[0] * T * B) * 1e6)
        times["draw"].append(spent[1] / (turns * parts[1] * batch) * 1e6)
    close()
    return {"samples": spread(rates), **{n: spread(v) for n, v in times.items()}}


def keep_adding(buffer: Any, flag: Any, added: Any) -> None:
    """Add to cpprb's shared buffer until told to stop."""
    rows = flat(np.random.default_rng(os.getpid()), T * B)
    while not flag.value:
        buffer.add(**rows)
        added.value += T * B


def cpprb_together(batch: int, repeats: int, seconds: float) -> dict[str, Any]:
    """Two processes that add to cpprb's shared buffer, and this one that draws."""
    from cpprb import MPPrioritizedReplayBuffer

    context, rng = multiprocessing.get_context("fork"), np.random.default_rng(0)
    rows = flat(rng, T * B)
    form = {n: {"shape": a.shape[1:] or 1, "dtype": a.dtype} for n, a in rows.items()}
    buffer = MPPrioritizedReplayBuffer(CAPACITY, form, alpha=ALPHA, ctx=context)
    buffer.add(**rows)
    flag, added = context.RawValue("i", 0), [context.RawValue("q", 0) for _ in range(2)]
    processes = [context.Process(target=keep_adding, args=(buffer, flag, a), daemon=True) for a in added]
    for p in processes:
        p.start()
    samples: list[float] = []
    inserts: list[float] = []
    wait(lambda: all(a.value for a in added), processes)
    for _ in range(repeats):
        count, before, begun = 0, sum(a.value for a in added), time.perf_counter()
        while (passed := time.perf_counter() - begun) < seconds:
            found = buffer.sample(batch, BETA)
            buffer.update_priorities(found["indexes"], errors(rng, batch))
            count += batch
        samples.append(count / passed)
        inserts.append((sum(a.value for a in added) - before) / passed)
    flag.value = 1
    finish(processes)
    return {"inserts": spread(inserts), "samples": spread(samples)}


def apart(function: Callable[..., dict[str, Any]], *args: Any) -> dict[str, Any]:
    """What a function finds in a process of its own, which imports what it likes."""
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        return pool.submit(function, *args).result()


def measure(batch: int, repeats: int, seconds: float, say: Callable[[str], None]) -> dict[str, Any]:
    """Everything with one size of batch."""
    found: dict[str, Any] = {"together": [], "alone": {}}
    say(f"\nbatches of {batch}, rollouts of {T} x {B}, {CAPACITY:,} transitions, {repeats} x {seconds:g} s")
    for pace in (0, PACE):
        r = together(batch, pace, repeats, seconds)
        found["together"].append(r)
        say(f"  2 writers, {f'{pace:,} inserts/s each' if pace else 'as fast as can be'}; a reader")
        say(f"    inserts/s {number(r['inserts'])}")
        say(f"    samples/s {number(r['samples'])}   {r['again']:.2%} drawn again")
    found["copy"] = c = copies(batch, repeats, seconds)
    say(f"  bare copy, {c['bytes_held']} and {c['bytes_drawn']} bytes each")
    say(f"    inserts/s {number(c['inserts'])}\n    samples/s {number(c['samples'])}")
    say("  one process that inserts one for every two it draws")
    for name in SIDES:
        try:
            found["alone"][name] = s = apart(alone, name, batch, repeats, seconds)
        except (ImportError, RuntimeError) as e:
            say(f"    {name}: skipped, {str(e).splitlines()[0]}")
            continue
        times = found["alone"]["slipstream"]["samples"]["median"] / s["samples"]["median"]
        said = "" if name == "slipstream" else f" {version(name)}: ours is {times:.1f} times it; {WRITERS[name]}"
        say(f"    {name}{said}\n      samples/s {number(s['samples'])}")
        say(f"      insert    {number(s['insert'], 'µs')}\n      sample    {number(s['draw'], 'µs')}")
    if "cpprb" in found["alone"]:
        found["cpprb_together"] = s = apart(cpprb_together, batch, repeats, seconds)
        say("  2 writers as fast as can be and a reader, cpprb's MPPrioritizedReplayBuffer")
        say(f"    inserts/s {number(s['inserts'])}\n    samples/s {number(s['samples'])}")
    return found


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").split("\n\n")[0])
    parser.add_argument("--seconds", type=float, default=3.0, help="of each repeat")
    parser.add_argument("--repeats", type=int, default=5)
    parser.add_argument("--json", action="store_true", help="print one JSON object")
    o = parser.parse_args()
    os.environ.update(SINGLE_THREADED)
    found: dict[str, Any] = {"about": about(), "batches": {}}

    def say(text: str) -> None:
        if not o.json:
            print(text, flush=True)

    for name, text in found["about"].items():
        say(f"{name:9} {text}")
    for batch in BATCHES:
        found["batches"][batch] = measure(batch, o.repeats, o.seconds, say)
    if o.json:
        print(json.dumps(found))


if __name__ == "__main__":
    main()
