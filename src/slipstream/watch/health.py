"""Alarms about an unhealthy run; each is raised once, and again only after recovery.

An alarm is a function of the metrics (`past`: the whole run, thinned; `recent`: the last 30 s) and the options. It
returns the problem with figures and a remedy, or None. The thresholds are wide, so an ordinary run raises none.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

import numpy as np
import psutil
from numpy.typing import NDArray

from slipstream.config.registry import find_algorithm
from slipstream.config.run import Run
from slipstream.config.values import Json
from slipstream.digits import format_figure
from slipstream.planning.advice import offer_advice, select_advice

Line = dict[str, Any]
Lines = Sequence[Line]

WINDOW_SECONDS = 30.0  # seconds of `recent`
MIN_LINES = 10  # lines in it, at least: fewer say nothing
POLL_SECONDS = 5.0  # seconds between two polls
MAX_PAST_LINES = 400  # lines of `past`
WARMUP_SECONDS = 60.0  # seconds until a run's memory and speed are its own
RECOVERY_SECONDS = 60.0  # seconds without a complaint, after which an alarm may come again
MEMORY_GROWTH_FACTOR, MEMORY_GROWTH_MIB = 1.5, 200.0  # memory: times what it was, and at least so much more
SLOWDOWN_FACTOR = 0.5  # steps/s, of what they were: the upper quarter now of the lower quarter then
MIN_ENTROPY_FRACTION = (
    0.02  # of the greatest entropy; of Gaussian actions the standard deviation, in units of half the range
)
MAX_GRADIENT_GROWTH = 100.0  # gradient norm, times the greatest of the first half of the run
MAX_STALENESS_PER_GRADIENT = 4.0  # updates, for each gradient that may be in flight
OUTLIER_ERRORS, OUTLIER_FRACTION = (
    8.0,
    0.5,
)  # a worker's difference from the others: standard errors, and fraction of their size
MIN_ROUNDS = 10  # in which all workers have had a figure
MAX_ROUNDS = 60
MAX_ENVIRONMENT_FRACTION = 0.8  # fraction of the workers' time spent in the environment


def get_values(lines: Lines, name: str) -> list[float]:
    """Return the values of a metric in the lines that have it."""
    return [m[name] for m in lines if m.get(name) is not None and math.isfinite(m[name])]


def compute_median(lines: Lines, name: str) -> float | None:
    """The median of a metric, or None where there are too few values."""
    values = get_values(lines, name)
    return float(np.median(values)) if len(values) >= MIN_LINES else None


def check_memory(past: Lines, recent: Lines, run: Run) -> str | None:
    """Warn if RAM outside the replay buffer keeps growing after the run has warmed up.

    Mapped files are left out: their pages are shared with other programs, and count for more when those end.
    """
    past, recent = (
        [{**m, "memory_mib": (m.get("memory_mib") or math.nan) - m.get("mapped_files_mib", 0)} for m in lines]
        for lines in (past, recent)
    )
    now = compute_median(recent, "memory_mib")
    size = recent[-1].get("replay_size", 0)
    settled = [m for m in past if m["wall"] >= WARMUP_SECONDS and m.get("replay_size", 0) >= 0.95 * size]
    then = get_values(settled, "memory_mib")
    if now is None or not then or now < max(MEMORY_GROWTH_FACTOR * then[0], then[0] + MEMORY_GROWTH_MIB):
        return None
    middle_time = (settled[0]["wall"] + recent[-1]["wall"]) / 2
    half = get_values([m for m in settled if m["wall"] <= middle_time], "memory_mib")[-1]
    if min(half - then[0], now - half) < (now - then[0]) / 4:  # it grew once, and has stopped
        return None
    minutes = (recent[-1]["wall"] - settled[0]["wall"]) / 60
    rate = (now - then[0]) / minutes
    free = psutil.virtual_memory().available / 2**20
    groups = [k for k in recent[-1] if k.startswith("memory_") and k != "memory_mib" and get_values(settled, k)]
    most = max(groups, key=lambda k: recent[-1][k] - get_values(settled, k)[0], default="memory_processes_mib")
    return (
        f"memory has grown from {then[0]:,.0f} to {now:,.0f} MiB in {minutes:.0f} minutes, most of it in the "
        f"{most.split('_')[1]}; at this rate what is free lasts {free / rate / 60:.1f} hours. Look for lists that an "
        "environment or a network of yours keeps adding to"
    )


def check_speed(past: Lines, recent: Lines, run: Run) -> str | None:
    """Warn if the steps per second have fallen and stay low."""
    before = [m for m in past if 10 <= m["wall"] < recent[0]["wall"] and m["updates_per_second"] > 0]
    now, then = compute_median(recent, "steps_per_second"), compute_median(before, "steps_per_second")
    if now is None or then is None or before[-1]["wall"] - before[0]["wall"] < WARMUP_SECONDS:
        return None
    low, high = (get_values(lines, "steps_per_second") for lines in (before, recent))
    if np.quantile(high, 0.75) >= SLOWDOWN_FACTOR * np.quantile(
        low, 0.25
    ):  # on a busy machine speed varies without end
        return None
    trace = "`slipstream trace` shows what takes the time, of a run trained with --trace"
    why = next(iter(select_advice(run, [trace])), "the report shows what takes the time")
    cores, had = compute_median(recent, "cores_busy"), compute_median(before, "cores_busy")
    if cores is not None and had is not None and cores < 0.7 * had:
        why = f"its processes get {cores:.1f} cores where they had {had:.1f}: is something else using this machine?"
    elif recent[-1]["environment_share"] > 1.3 * (compute_median(before, "environment_share") or 1.0):
        why = "the environment takes more of the time than it did: does it slow down as the policy gets further?"
    return f"{now:,.0f} steps/s, where it was {then:,.0f}; {why}"


def check_entropy(past: Lines, recent: Lines, run: Run, actions: Json) -> str | None:
    """The policy has stopped exploring, and its returns are not near the best it has had."""
    now, earlier, returns = compute_median(recent, "entropy"), get_values(past, "entropy"), get_values(past, "return")
    if now is None or not returns or run.env.startswith(("openspiel:", "pettingzoo:")):
        return None  # of self-play, returns say nothing about progress
    if actions["kind"] in ("mixed", "squashed", "noisy"):  # the last are led to an entropy
        return None
    if actions["kind"] == "gaussian":
        n = len(actions["sizes"])
        most, low = (
            n * 0.5 * math.log(2 * math.pi * math.e),
            n * (0.5 * math.log(2 * math.pi * math.e * MIN_ENTROPY_FRACTION**2)),
        )
    else:
        most = sum(math.log(size) for size in actions["sizes"])
        low = MIN_ENTROPY_FRACTION * most
    half_way = (max(returns) + min(returns)) / 2
    if now >= low or max(earlier) < low or recent[-1]["return"] > half_way or max(returns) == min(returns):
        return None
    problem = (
        f"the policy's entropy is {now:.3f} nats, where {most:.2f} is a uniform policy's, and its mean return "
        f"{format_figure(recent[-1]['return'])}, where it was {format_figure(max(returns))}: it has "
        "stopped exploring too soon"
    )
    return offer_advice(problem, run, "raise --algo.entropy", "lower --algo.learning-rate")


def check_gradient(past: Lines, recent: Lines, run: Run) -> str | None:
    """Warn if the gradient norm has exploded."""
    now, before = compute_median(recent, "gradient_norm"), get_values(past[: len(past) // 2], "gradient_norm")
    if now is None or len(before) < MIN_LINES or now < MAX_GRADIENT_GROWTH * max(before) or now < 1:
        return None
    return offer_advice(
        f"gradients have a norm of {now:,.0f}, where the greatest was {max(before):.2g} in the first half of the run",
        run,
        "lower --algo.learning-rate",
        "set --algo.max-gradient-norm",
        "scale rewards (--normalize-rewards)",
    )


def check_staleness(past: Lines, recent: Lines, run: Run) -> str | None:
    """Warn if gradients are applied to weights much newer than those they were computed from."""
    now = compute_median(recent, "staleness_mean")
    each = run.rule_options.under_way(run.worker_count) if run.update_rule.served else 1
    bound = run.watch.max_staleness or MAX_STALENESS_PER_GRADIENT * run.worker_count * each
    if now is None or now <= bound:
        return None
    return offer_advice(
        f"gradients are {now:.1f} updates old on average when they are applied (the bound is {bound:g})",
        run,
        "use fewer --workers",
        "use --update sync",
        "use --update server with --rule.max-staleness",
        "make stale steps smaller (--rule.staleness-scaling)",
    )


class WorkerOutliers:
    """The alarm on a worker whose returns or losses differ from the others'.

    It compares rounds. A round lasts as many lines as each worker needs to have a figure, as an episode may be long.
    """

    def __init__(self, name: str, what: str) -> None:
        self.name = name
        self.what = what
        self.rounds: deque[NDArray[np.float64]] = deque(maxlen=MAX_ROUNDS)
        self.sums: defaultdict[int, float] = defaultdict(float)  # of the open round, by worker
        self.counts: Counter[int] = Counter()

    def add(self, line: Line) -> None:
        """Take the figures of a line, none of which was in an earlier one."""
        figures = line.get(self.name) or []
        for worker, figure in enumerate(figures):
            if figure is not None and math.isfinite(figure):
                self.sums[worker] += figure
                self.counts[worker] += 1
        if len(self.counts) == len(figures) > 1:
            self.rounds.append(np.array([self.sums[worker] / self.counts[worker] for worker in range(len(figures))]))
            self.sums.clear()
            self.counts.clear()

    def __call__(self, past: Lines, recent: Lines, run: Run) -> str | None:
        """Judge the mean of a worker's differences in the rounds."""
        if len(self.rounds) < MIN_ROUNDS or len(past) < 2 * MIN_LINES:
            return None
        values = np.array(self.rounds)  # [T, workers]
        each = [own - np.median(np.delete(values, worker, 1), 1) for worker, own in enumerate(values.T)]
        differences = np.abs(np.mean(each, 1))
        errors = np.std(each, 1) / math.sqrt(len(values))
        for worker in np.argsort(-differences, kind="stable").tolist():  # of three, one shifts the others' median
            others = np.delete(values, worker, 1)
            if differences[worker] > max(OUTLIER_ERRORS * errors[worker], OUTLIER_FRACTION * np.abs(others).mean()):
                return (
                    f"worker {worker} has a mean {self.what} of {values[:, worker].mean():.4g}, the others "
                    f"{others.mean():.4g}, though all have the same weights: is its environment another one (a file, a "
                    "port, a seed that it takes from the process)?"
                )
        return None


def check_environment_time(past: Lines, recent: Lines, run: Run) -> str | None:
    """Warn if the workers spend nearly all their time in the environment."""
    now, cores = compute_median(recent, "environment_share"), compute_median(recent, "cores_busy")
    if now is None or now <= MAX_ENVIRONMENT_FRACTION or (compute_median(recent, "learner_busy_share") or 0.0) > 0.5:
        return None  # actors do little else, which is as it should be while the learner is kept busy
    if run.waits:
        return None  # or while each waits for its simulator
    used = f" ({cores:.1f} cores are busy)" if cores is not None else ""
    return offer_advice(
        f"the environment takes {100 * now:.0f} % of the workers' time{used}",
        run,
        "use its vectorized environment or fewer wrappers if it has any",
        "more --workers if cores are free (`slipstream tune-workers` measures it)",
    )


def check_learning_rate(past: Lines, recent: Lines, run: Run) -> str | None:
    """The learning rate has fallen to 0 before the end of the run."""
    line, end = recent[-1], getattr(run.algo, "schedule_steps", 0)
    if not 0 < end <= line["steps"] < run.total_steps or line["learning_rate"] != 0:
        return None
    return (
        f"the learning rate is 0 from step {end:,} on (algo.schedule_steps), so nothing more is learned until step "
        f"{run.total_steps:,}. Stop the run and resume it with --algo.schedule-steps 0, which is its whole length"
    )


def check_critic_support(past: Lines, recent: Lines, run: Run) -> str | None:
    """The targets of a categorical critic lie at the ends of its support."""
    if (now := compute_median(recent, "beyond_support")) is None or now < 0.25:
        return None
    return offer_advice(
        f"{100 * now:.0f} % of the critics' targets are at the ends of algo.support, where better and worse actions "
        "look alike",
        run,
        "use --normalize-rewards True",
        "use a larger --algo.support",
    )


SPEED_ALARMS = ("memory grows", "slower", "slow environment")
Alarm = Callable[[Lines, Lines, Run], str | None]


class Health:
    """The alarms of one run."""

    def __init__(self, run: Run, actions: Json) -> None:
        """`actions`: kind and sizes of the policy's head, as in parts.json."""
        self.run = run
        self.alarms: dict[str, Alarm] = {
            "memory grows": check_memory,
            "slower": check_speed,
            "entropy collapsed": partial(check_entropy, actions=actions),
            "gradients explode": check_gradient,
            "stale gradients": check_staleness,
            "slow environment": check_environment_time,
            "learning is over": check_learning_rate,
            "returns beyond the support": check_critic_support,
        }
        self.outliers = {"losses differ": WorkerOutliers("worker_losses", "loss")}
        if not find_algorithm(run.algorithm).by_value:  # there each actor explores to its own degree
            self.outliers["returns differ"] = WorkerOutliers("worker_returns", "return")
        self.alarms |= self.outliers
        self.past: list[Line] = []
        self.recent: deque[Line] = deque()
        self.every, self.seen = 1, 0  # of the lines that come, how many are kept in `past`
        self.looked = -math.inf  # when
        self.unwell: dict[str, float] = {}  # alarms that are on, and when they last had reason

    def poll(self, line: Line, ends_interval: bool = True) -> list[tuple[str, str]]:
        """Check a line of metrics, and return (name, sentence) for each alarm that it raises.

        Unless it `ends_interval`, the next line will have its episodes again.
        """
        if ends_interval:
            for outliers in self.outliers.values():
                outliers.add(line)
        if self.seen % self.every == 0:
            self.past.append(line)
        self.seen += 1
        if len(self.past) > MAX_PAST_LINES:
            del self.past[1::2]
            self.every *= 2
        self.recent.append(line)
        while len(self.recent) > MIN_LINES and line["wall"] - self.recent[0]["wall"] > WINDOW_SECONDS:
            self.recent.popleft()
        if line["wall"] - self.looked < POLL_SECONDS:
            return []
        self.looked, alarms = line["wall"], []
        for name, alarm in self.alarms.items():
            text = alarm(self.past, self.recent, self.run)
            if text is None:
                if line["wall"] - self.unwell.get(name, math.inf) > RECOVERY_SECONDS:
                    del self.unwell[name]
                continue
            if name not in self.unwell:
                alarms.append((name, text))
            self.unwell[name] = line["wall"]
        return alarms
