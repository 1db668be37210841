"""Computes a run's metrics from the workers' counters, as differences between two polls."""

from __future__ import annotations

import json
import time
from collections import deque
from dataclasses import dataclass, field
from typing import Any

import numpy as np
from numpy.typing import NDArray

from slipstream.config.values import Json
from slipstream.store import episode_ring
from slipstream.store.counters import EPISODE_RING_SIZE, STALENESS_BINS, Counter
from slipstream.store.layout import Header, Word
from slipstream.store.named_numbers import INFO, list_names
from slipstream.store.parameters import Store
from slipstream.watch.budget import sum_phase_seconds
from slipstream.watch.episode_metrics import PREFIX, EpisodeMetrics

RECENT_EPISODES = 2_000  # in which a verdict looks for catastrophes; they show one of 1 in 500 in 98 % of runs
MEANS = {
    "loss": Counter.LOSS,
    "gradient_norm": Counter.GRADIENT_NORM,
    "gradient_norm_clipped": Counter.GRADIENT_NORM_CLIPPED,
    "clipped_share": Counter.CLIPPED,
}
SHARES = {
    "collect_share": Counter.T_COLLECT,
    "gradient_share": Counter.T_GRADIENT,
    "pull_share": Counter.T_PULL,
    "wait_share": Counter.T_WAIT,
    "apply_share": Counter.T_APPLY,
}
TOTALS = {
    "nonfinite_gradients": Counter.NONFINITE,
    "environment_failures": Counter.ENV_FAILURES,
    "reads_retried": Counter.READ_RETRIES,
    "reads_bad": Counter.READS_BAD,
    "gradients_dropped_stale": Counter.DROPPED_STALE,
    "bytes_down": Counter.BYTES_DOWN,
    "bytes_up": Counter.BYTES_UP,
    "bytes_trajectories": Counter.BYTES_ROLLOUTS,  # 0 where workers act and learn in one place
}


@dataclass
class Episodes:
    """Finished episodes of all workers, in the order they ended.

    Only episodes that have ended are known, so the first numbers are of short ones; every mean is given with
    its count.
    """

    window: int
    returns: deque[float] = field(default_factory=deque)
    lengths: deque[int] = field(default_factory=deque)
    recent: deque[float] = field(default_factory=lambda: deque(maxlen=RECENT_EPISODES))  # returns
    count: int = 0
    lost: int = 0  # overwritten in a ring before this process looked
    heads: NDArray[np.int64] | None = None
    met_target: tuple[int, float] | None = None  # the step and the `perf_counter` at which the mean has reached it
    solved_at: int | None = None
    new_returns: list[float] = field(default_factory=list)
    new_lengths: list[int] = field(default_factory=list)
    new_of: dict[int, list[float]] = field(default_factory=dict)  # returns of each worker's
    pooled: bool = False  # only games against the pool count: self-play returns are uninformative
    against: list[tuple[int, float]] = field(default_factory=list)  # new games against it: (opponent, return)
    successes: deque[float] = field(default_factory=deque)  # of the last episodes of which the environment says it
    agents: list[str] = field(default_factory=list)  # where there are many: returns are those of all together
    each: dict[str, deque[float]] = field(default_factory=dict)  # and these of each agent
    told: bool = False  # whether a callback receives each episode
    ended: list[tuple[Any, ...]] = field(default_factory=list)  # then: return, length, steps, worker, success, info
    metrics: EpisodeMetrics | None = None

    def poll(self, store: Store, target: float | None) -> None:
        """Read the episodes that have ended since the last poll, and record when the target was first reached."""
        if self.heads is None:
            self.heads = np.zeros(store.layout.workers, np.int64)
        fresh: list[tuple[float, ...]] = []
        for w in range(store.layout.workers):
            head = int(store.rows[w, Counter.EPISODE_HEAD])
            store.fence()
            first = max(int(self.heads[w]), head - EPISODE_RING_SIZE + 16)  # rows about to be overwritten are left out
            self.lost += first - int(self.heads[w])
            ring = store.rings[w]
            fresh += [(*ring[i % EPISODE_RING_SIZE, : episode_ring.NUMBERS], w, i) for i in range(first, head)]
            self.heads[w] = head
        for total, length, steps, when, opponent, success, worker, index in sorted(fresh, key=lambda e: e[3]):
            if self.agents and opponent > 0:
                self.each.setdefault(self.agents[int(opponent) - 1], deque(maxlen=self.window)).append(total)
                continue
            self.count += 1
            if self.pooled:
                if not opponent:
                    continue
                self.against.append((abs(int(opponent)), total))
            if self.told or self.metrics:
                info = json.loads(episode_ring.read_info(store, int(worker), int(index)) or "{}")
            if self.metrics:
                self.metrics.add(info)
            if self.told:
                self.ended.append(
                    (float(total), int(length), int(steps), int(worker), _to_optional_bool(success), info)
                )
            self.returns.append(total)
            self.recent.append(total)
            self.lengths.append(int(length))
            self.new_returns.append(total)
            self.new_of.setdefault(int(worker), []).append(total)
            if success == success:  # it is known
                self.successes.append(success)
                if len(self.successes) > self.window:
                    self.successes.popleft()
            self.new_lengths.append(int(length))
            if len(self.returns) > self.window:
                self.returns.popleft()
                self.lengths.popleft()
            full = len(self.returns) == self.window
            is_reached = full and target is not None and self.met_target is None and self.mean >= target
            if is_reached and (self.metrics is None or self.metrics.are_within_limits()):
                self.met_target = int(steps), when

    def get_agent_returns(self) -> dict[str, float]:
        """Mean return of each agent, in the last `window` episodes it took part in."""
        return {name: sum(self.each[name]) / len(self.each[name]) for name in self.agents if name in self.each}

    @property
    def success_rate(self) -> float | None:
        """Fraction of the last `window` episodes that succeeded; None where environments do not say."""
        return sum(self.successes) / len(self.successes) if self.successes else None

    @property
    def mean(self) -> float:
        """Mean return of the last `window` episodes (fewer at the beginning)."""
        return sum(self.returns) / len(self.returns) if self.returns else float("nan")


def _to_optional_bool(success: float) -> bool | None:
    return bool(success) if success == success else None


class Meter:
    """Computes the metrics of an interval from the store's counters, named as in metrics.jsonl and TensorBoard."""

    def __init__(self, store: Store, window: int) -> None:
        self.store = store
        self.episodes = Episodes(window)
        self.rows, self.named = store.rows.copy(), store.all_named.copy()
        self.reward: Json = {}  # of the latest rollouts
        self.started = self.last = time.perf_counter()
        self.version, self.steps = store.progress()

    def poll(self) -> Json:
        """Compute the metrics of the current interval, which lasts until `end_interval`."""
        store, now = self.store, time.perf_counter()
        rows, before, seconds = store.rows.copy(), self.rows, max(1e-9, now - self.last)
        actors = store.layout.actors
        version, steps = store.progress()
        delta = rows - before
        total = delta.sum(0)
        learned = max(1.0, total[Counter.LEARNED])
        e = self.episodes
        out: Json = {
            "steps": steps,
            "updates": version,
            "wall": round(now - self.started, 4),
            "steps_per_second": (steps - self.steps) / seconds,
            "updates_per_second": (version - self.version) / seconds,
            "episodes": e.count,
            "return": e.mean,
            "return_episodes": len(e.returns),
            "length": sum(e.lengths) / len(e.lengths) if e.lengths else float("nan"),
            "bytes_per_second": total[Counter.BYTES] / seconds,
        }
        if total[Counter.REWARDED]:
            self.reward = {"reward_per_step": float(total[Counter.REWARD] / total[Counter.REWARDED])}
        out |= self.reward
        if e.new_returns:
            out["return_interval"] = float(np.mean(e.new_returns))
            out["length_interval"] = float(np.mean(e.new_lengths))
        returns, named = e.new_of, store.all_named.copy()
        out |= {f"return_of_{name}": mean for name, mean in e.get_agent_returns().items()}
        if e.metrics:
            out |= {PREFIX + name: mean for name, mean in e.metrics.compute_means().items()}
        if total[Counter.LEARNED]:
            out |= {name: float(total[c] / learned) for name, c in MEANS.items()}
        out |= self._average_named_metrics((named - self.named).sum(0))
        if e.success_rate is not None:
            out["success_rate"] = e.success_rate
        out |= {name: float(delta[:actors, c].sum() / seconds / actors) for name, c in SHARES.items()}
        out["environment_share"] = float(delta[:actors, Counter.T_ENVIRONMENT].sum() / seconds / actors)
        if actors < len(rows):
            hub, name = delta[select_learner_rows(store)].mean(0), "learner" if store.layout.learner else "server"
            out[f"{name}_busy_share"] = float(1 - hub[Counter.T_IDLE] / seconds)
            out[f"{name}_apply_share"] = float(hub[Counter.T_APPLY] / seconds)
        if store.layout.learner:
            out |= summarize_policy_lag(total, rows)
        if store.layout.replay[0]:
            out |= replay(total, rows, steps - self.steps, seconds)
        out |= summarize_device(delta, rows[-1, Counter.DEVICE_MIB], seconds)
        if store.control[Word.LEARNED_STEPS]:  # the store's counts grow in jumps
            out["steps_per_second"] = float(delta[-1, Counter.STEPS] / seconds)
            out["updates_per_second"] = float(delta[-1, Counter.UPDATES] / seconds)
        if "target" in dict(store.layout.optimizer):
            out["target_age"] = version - int(store.current.header[Header.TARGET])
        out |= {name: int(rows[:, c].sum()) for name, c in TOTALS.items()}
        histogram = total[Counter.HISTOGRAM : Counter.HISTOGRAM + STALENESS_BINS]
        out |= summarize_staleness(histogram)
        out["staleness_max"] = int(rows[:, Counter.STALENESS_MAX].max())
        out["staleness_histogram"] = [int(n) for n in np.trim_zeros(histogram, "b")]
        reads = total[Counter.READS]
        if store.layout.in_place:
            out["reads_overlapped_share"] = float(total[Counter.READS_OVERLAPPED] / reads) if reads else 0.0
        out["worker_steps_per_second"] = [float(s / seconds) for s in delta[:actors, Counter.STEPS]]
        out["worker_returns"] = [float(np.mean(returns[w])) if w in returns else None for w in range(actors)]
        if not store.layout.learner:
            learned_by, loss = delta[:actors, Counter.LEARNED], delta[:actors, Counter.LOSS]
            out["worker_losses"] = [float(s / n) if n else None for s, n in zip(loss, learned_by, strict=True)]
        self.polled = rows, named, now, version, steps
        return out

    def end_interval(self) -> None:
        """Let the next interval begin at the last poll."""
        self.rows, self.named, self.last, self.version, self.steps = self.polled
        self.episodes.new_returns, self.episodes.new_lengths, self.episodes.new_of = [], [], {}

    def _average_named_metrics(self, sums: NDArray[np.float64]) -> Json:
        """Compute the means of the dynamically named metrics from their sums and counts; `terms` are the loss's."""
        names = list_names(self.store)
        means = {name: total / count for name, (total, count) in zip(names, sums.tolist(), strict=False) if count}
        terms = [name for name in means if not name.startswith(INFO)]
        return {name.replace(INFO, "info_", 1): mean for name, mean in means.items()} | {"terms": terms}

    def summarize_run(self) -> Json:
        """Figures of the whole run so far, for its summary."""
        rows, actors = self.store.rows, self.store.layout.actors
        total, seconds = rows.sum(0), max(1e-9, time.perf_counter() - self.started)
        histogram = total[Counter.HISTOGRAM : Counter.HISTOGRAM + STALENESS_BINS]
        phases = {name.removesuffix("_share"): float(rows[:actors, c].sum()) for name, c in SHARES.items()}
        split = self.store.layout.learner
        if actors < len(rows):
            hub, name = rows[select_learner_rows(self.store)].mean(0), "learner" if split else "server"
            phases[f"{name}_apply"] = float(hub[Counter.T_APPLY])
            if split:
                phases["learner_gradient"] = float(hub[Counter.T_GRADIENT])
                phases["learner_idle"] = float(hub[Counter.T_IDLE])
        busy = max(1e-9, sum(phases[name.removesuffix("_share")] for name in SHARES))
        out: Json = {
            "wait_share": phases["wait"] / busy,
            "phases": {k: round(v, 4) for k, v in phases.items()},
            "times": [
                sum_phase_seconds(row, i in range(len(rows))[select_learner_rows(self.store)])
                for i, row in enumerate(rows)
            ],
            "staleness_histogram": [int(n) for n in histogram],
            "bytes_per_second": float(total[Counter.BYTES] / seconds),
            "reads": int(total[Counter.READS]),
            **{name: int(total[c]) for name, c in TOTALS.items()},
            **summarize_staleness(histogram),
            "staleness_max": int(rows[:, Counter.STALENESS_MAX].max()),
            "worker_steps": [int(s) for s in rows[:actors, Counter.STEPS]],
        }
        if split:
            out |= summarize_policy_lag(total, rows)
        if self.store.layout.replay[0]:
            out |= replay(total, rows, self.store.progress()[1], seconds)
        out |= summarize_device(rows, rows[-1, Counter.DEVICE_MIB], seconds)
        if self.store.layout.in_place:
            out["reads_overlapped_share"] = float(total[Counter.READS_OVERLAPPED] / max(1, total[Counter.READS]))
        return out


def select_learner_rows(store: Store) -> slice:
    """Rows of the learners, or of the server."""
    return slice(store.layout.actors, store.layout.actors + store.layout.learners)


def summarize_policy_lag(total: NDArray[np.float64], rows: NDArray[np.float64]) -> dict[str, float]:
    """The policy lag, and the rollouts that the learner dropped."""
    return {
        "policy_lag_mean": float(total[Counter.LAG] / max(1.0, total[Counter.TAKEN])),
        "policy_lag_max": int(rows[:, Counter.LAG_MAX].max()),
        "rollouts_dropped": int(rows[:, Counter.ROLLOUTS_DROPPED].sum()),
    }


def summarize_device(rows: NDArray[np.float64], mib: float, seconds: float) -> dict[str, float]:
    """The inference server's batch size, queueing time and load, and the use of a GPU, if the run holds `mib` there."""
    owner = rows[-1]
    out = {}
    if owner[Counter.PASSES]:
        out["inference_batch_mean"] = owner[Counter.ANSWERED] / owner[Counter.PASSES]
        out["inference_queue_seconds"] = owner[Counter.T_QUEUED] / owner[Counter.ANSWERED]
        out["inference_busy_share"] = owner[Counter.T_ANSWERING] / seconds
    if mib:
        out["gpu_acting_share"] = owner[Counter.T_DEVICE_ACTS] / seconds
        out["gpu_learning_share"] = owner[Counter.T_DEVICE_LEARNS] / seconds
        out["gpu_busy_share"] = min(1, out["gpu_acting_share"] + out["gpu_learning_share"])  # the two may overlap
        out["gpu_memory_mib"] = mib
    return {name: float(value) for name, value in out.items()}


def replay(total: NDArray[np.float64], rows: NDArray[np.float64], steps: int, seconds: float) -> dict[str, float]:
    """The replay buffer's size, the samples' age in environment steps, and the insert and sample rates."""
    taken = total[Counter.TAKEN]
    return {
        "replay_size": int(rows[:, Counter.REPLAY_SIZE].max()),  # each learner says so
        "sample_age_mean": float(total[Counter.SAMPLE_AGE] / max(1.0, taken)),
        "samples_per_second": float(taken / seconds),
        "inserts_per_second": steps / seconds,
        "samples_per_insert": float(taken / max(1, steps)),
        "samples_again": int(rows[:, Counter.SAMPLES_AGAIN].sum()),
    }


def summarize_staleness(histogram: NDArray[np.float64]) -> dict[str, float]:
    """Mean and 99th percentile of staleness from its histogram (the last bin counts as its lower end)."""
    n = histogram.sum()
    if n <= 0:
        return {"staleness_mean": 0.0, "staleness_p99": 0.0}
    bins = np.arange(len(histogram))
    p99 = int(np.searchsorted(histogram.cumsum(), 0.99 * n))
    return {"staleness_mean": float((histogram * bins).sum() / n), "staleness_p99": float(p99)}
