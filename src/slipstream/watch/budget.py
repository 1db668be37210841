"""A run's time budget: the fractions of each worker's time, and its bottleneck in one sentence."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

import numpy as np

from slipstream.config.files import load_config
from slipstream.config.run import Run
from slipstream.config.values import Json
from slipstream.errors import ConfigError
from slipstream.planning.advice import select_advice
from slipstream.store import timing
from slipstream.store.counters import ROW, Counter

MAX_WAIT_FRACTION = 0.25  # a worker that waits for more of its time than this is held up by others
WHAT = {  # kinds of time, as tables show them
    "environment": "stepping environments",
    "act": "choosing actions and keeping what came of them",
    "batch": "putting batches together (a learner)",
    "gradient": "losses and gradients",
    "apply": "applying updates",
    "pull": "copying weights",
    "send": "handing over rollouts or gradients",
    "lock": "waiting for the lock",
    "wait": "waiting for other workers, the server, the learner or rollouts",
    "pause": "checkpoints",
}
CURES = {
    "environment": (
        "a faster environment helps most (vectorized, fewer wrappers)",
        "more --workers if cores are free",
    ),
    "act": ("more parallel environments (--copies) share each forward pass", "a smaller network makes it cheaper"),
    "batch": ("larger rollouts (--algo.rollout-steps) make batches cheaper", "fewer frames do"),
    "gradient": ("a smaller network helps", "fewer --algo.epochs", "more --workers if cores are free"),
    "apply": ("longer rollouts (--algo.rollout-steps) make fewer updates of the same steps",),
    "pull": ("longer rollouts (--algo.rollout-steps) need weights less often",),
    "send": ("longer rollouts (--algo.rollout-steps) are handed over less often",),
    "pause": ("make checkpoints less often (--watch.checkpoint-every)",),
}


@dataclass(frozen=True)
class Bottleneck:
    """A run's bottleneck.

    Attributes:
        who: `workers`, `actors`, `learner` or `server`: whose time `share` is a fraction of.
        kind: a key of `WHAT`.
        share: from 0 to 1.
        text: a sentence with the figures and what to try.
    """

    who: str
    kind: str
    share: float
    text: str


def sum_phase_seconds(row: Any, hub: bool) -> dict[str, float]:
    """Convert a row of counters to the seconds in each phase; a `hub` is a learner or a server."""
    collected = row[Counter.T_COLLECT] - row[Counter.T_ENVIRONMENT] - (row[Counter.T_IDLE] if hub else 0.0)
    found = {
        "environment": row[Counter.T_ENVIRONMENT],
        "act": 0.0 if hub else collected,
        "batch": collected if hub else 0.0,
        "gradient": row[Counter.T_GRADIENT],
        "apply": row[Counter.T_APPLY],
        "pull": row[Counter.T_PULL],
        "send": row[Counter.T_SEND],
        "lock": row[Counter.T_WAIT] - row[Counter.T_BLOCKED],
        "wait": row[Counter.T_BLOCKED] + row[Counter.T_IDLE],
        "pause": row[Counter.T_PAUSED],
    }
    return {kind: round(max(0.0, float(seconds)), 6) for kind, seconds in found.items()}


def to_fractions(seconds: dict[str, float]) -> dict[str, float]:
    """Convert seconds to fractions of their sum."""
    total = sum(seconds.values()) or 1.0
    return {kind: s / total for kind, s in seconds.items()}


def list_process_names(run: Run) -> list[str]:
    """Names of a run's workers, and of its learner or servers."""
    worker = "actor" if run.processes.has_learner else "worker"
    return [f"{worker} {i}" for i in range(run.worker_count)] + list(run.processes.hubs)


def read_traces(directory: Path) -> dict[int, dict[int, tuple[Any, int]]]:
    """Read the spans of each incarnation of each worker, and the number of lost spans; an untraced run has none."""
    by_worker: dict[int, dict[int, tuple[Any, int]]] = {}
    for file in sorted((directory / "workers").glob("*-*.spans")):
        index, incarnation = (int(n) for n in file.stem.split("-"))
        kept = timing.read(file)
        if len(kept[0]):
            by_worker.setdefault(index, {})[incarnation] = kept
    return by_worker


def _read_worker_seconds(directory: Path, run: Run) -> tuple[str, list[dict[str, float]]]:
    """Read each worker's seconds per phase: from its spans if the run is traced, and else from the summary."""
    by_worker, hub = read_traces(directory), run.worker_count
    if by_worker:
        sums = np.zeros((hub + len(run.processes.hubs), ROW))
        for index, lives in by_worker.items():
            for kept, _ in lives.values():
                sums[index] += np.bincount(kept["what"], kept["ended"] - kept["begun"], ROW)
        sums[:, Counter.T_WAIT] += sums[:, Counter.T_BLOCKED]
        return "trace", [sum_phase_seconds(row, hub <= i < hub + run.replay.learners) for i, row in enumerate(sums)]
    file = directory / "summary.json"
    kept = json.loads(file.read_text(encoding="utf-8")).get("times") if file.exists() else None
    if kept is None:
        raise ConfigError(f"{directory}: has not ended, and is not traced; train with --trace to look into it")
    return "summary", [_book_untimed_environment(seconds) for seconds in kept]


def _book_untimed_environment(seconds: dict[str, float]) -> dict[str, float]:
    """A custom learner, or a stored run, may not have timed its environments apart from its policy."""
    return seconds if seconds["environment"] else seconds | {"environment": seconds["act"], "act": 0.0}


def budget(directory: str | Path, run: Run | None = None) -> Json:
    """Return the breakdown of a run's time as plain data; `run` replaces its stored configuration.

    Returns:
        `run`, `source` (`trace`: the spans that are kept, also of a run that continues; `summary`: the whole run),
        `workers`: for each `name`, `seconds` and `shares` (by the keys of `WHAT`, their sum is 1), and
        `bottleneck`: the fields of `Bottleneck`.

    Raises:
        ConfigError: no run there, or nothing has been measured yet.
    """
    directory = Path(directory)
    if not (directory / "config.yaml").exists():
        raise ConfigError(f"{directory}: no run there (a run directory has a config.yaml)")
    run = run or load_config(directory / "config.yaml")
    source, measured = _read_worker_seconds(directory, run)
    parts = [to_fractions(seconds) for seconds in measured]
    workers = [
        {"name": name, "seconds": round(sum(seconds.values()), 3), "shares": part}
        for name, seconds, part in zip(list_process_names(run), measured, parts, strict=True)
    ]
    hub = parts[run.worker_count] if run.processes.hubs else None
    return {
        "run": str(directory),
        "source": source,
        "workers": workers,
        "bottleneck": asdict(find_bottleneck(run, parts[: run.worker_count], hub)),
    }


def find_bottleneck(run: Run, workers: list[dict[str, float]], hub: dict[str, float] | None) -> Bottleneck:
    """A run's bottleneck, from the time fractions of its workers or actors, and of its server or learner."""
    mean = {kind: sum(w[kind] for w in workers) / len(workers) for kind in WHAT}
    work = {kind: share for kind, share in mean.items() if kind not in ("lock", "wait")}
    if run.processes.has_learner:
        assert hub is not None
        return _split(run, mean, work, hub)
    if max(mean["lock"], mean["wait"]) < MAX_WAIT_FRACTION:
        return _describe_longest_phase(run, "workers", work)
    if mean["lock"] > mean["wait"]:
        text = _add_cures(
            f"workers wait for the lock {_format_percent(mean['lock'])} of the time",
            run,
            "make fewer updates of the same steps with longer rollouts (--algo.rollout-steps)",
            "add environments (--copies)",
            "update without a lock (--update hogwild)",
        )
        return Bottleneck("workers", "lock", mean["lock"], text)
    said = f"{_format_percent(mean['wait'])} of the time"
    if hub is None:
        problem = f"workers wait for each other {said}, as the slowest sets the pace"
        cures = ["update asynchronously (--update lock)", "use no more workers than there are cores"]
    elif hub["wait"] < 0.5:
        problem = f"workers wait for the server {said}, which is busy {_format_percent(1 - hub['wait'])}"
        cures = [
            "send it the gradients of longer rollouts (--algo.rollout-steps)",
            "add environments (--copies)",
            "average several gradients into an update (--rule.quorum)",
        ]
    else:
        idle = _format_percent(hub["wait"])
        problem = f"workers wait {said} until their gradients are applied, though the server is idle {idle}"
        cures = ["let more be in flight (--rule.pipeline)", "ask for a smaller --rule.quorum"]
    return Bottleneck("workers", "wait", mean["wait"], _add_cures(problem, run, *cures))


def _split(run: Run, actors: dict[str, float], work: dict[str, float], learner: dict[str, float]) -> Bottleneck:
    """Find whether the actors wait for the learner, or the learner for the actors."""
    if learner["wait"] >= max(MAX_WAIT_FRACTION, actors["wait"]):
        most = max(work, key=lambda kind: work[kind])
        problem = f"the learner waits for rollouts {_format_percent(learner['wait'])} of the time"
        text = _add_cures(problem, run, "add actors (--workers)", "add environments (--copies)")
        text += f"; actors spend most on {WHAT[most]} ({_format_percent(work[most])})"
        return Bottleneck("learner", "wait", learner["wait"], text)
    if actors["wait"] < MAX_WAIT_FRACTION:
        return _describe_longest_phase(
            run, "learner", {kind: share for kind, share in learner.items() if kind not in ("lock", "wait")}
        )
    most = max(learner, key=lambda kind: learner[kind])
    cures = ["give it larger batches (--split.batch)", "give it cores (--split.shards)", "for torch --split.threads"]
    if run.has_replay:
        cures = [
            "learn less from each step (--replay.samples-per-insert)",
            "add learners if cores are free (--replay.learners)",
        ]
    problem = (
        f"actors wait for the learner {_format_percent(actors['wait'])} of the time, which spends most on "
        f"{WHAT[most]} ({_format_percent(learner[most])})"
    )
    return Bottleneck("actors", "wait", actors["wait"], _add_cures(problem, run, *cures, "use fewer actors"))


def _describe_longest_phase(run: Run, who: str, work: dict[str, float]) -> Bottleneck:
    """Describe the phase that takes the most time in a run with little waiting."""
    most = max(work, key=lambda kind: work[kind])
    whose = "the learner's" if who == "learner" else f"the {who}'"
    problem = f"{_format_percent(work[most])} of {whose} time goes to {WHAT[most]}, and little to waiting"
    return Bottleneck(who, most, work[most], _add_cures(problem, run, *CURES[most]))


def _add_cures(problem: str, run: Run, *cures: str) -> str:
    accepted = ", or ".join(select_advice(run, cures))
    return f"{problem}: {accepted}" if accepted else problem


def _format_percent(share: float) -> str:
    return f"{100 * share:.0f} %"
