"""The charts of a page as plain data, few enough points for a phone; page.js draws them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import pairwise
from typing import Any

import numpy as np
from numpy.typing import NDArray

from slipstream.config.values import Json
from slipstream.errors import SlipstreamError
from slipstream.tools.report.run_files import RunFiles, read_options_without_imports
from slipstream.watch.budget import WHAT, budget
from slipstream.watch.episode_metrics import PREFIX
from slipstream.watch.iqm import bootstrap_iqm, compute_iqm
from slipstream.watch.reader import Metrics
from slipstream.watch.usage import CARD_MEMORY

Array = NDArray[np.float64]
Groups = dict[str, list[RunFiles]]
Chart = dict[str, Any]
PHASES = ("collect", "gradient", "pull", "wait", "apply")
PHASE_NAMES = ("stepping and acting", "gradients", "reading weights", "waiting", "applying updates")
CURVE_POINTS = 300  # per curve; each bucket keeps its minimum and maximum
BAND_POINTS = 200  # points of a band
RESAMPLES = 1000
MATCH_SCORE = "match_score_"  # begins the metric of each opponent
MAX_WORKERS_SHOWN = 12  # workers whose time is shown one by one, the learner or server among them


@dataclass(frozen=True)
class Lines:
    """A chart of metrics against `steps` or `elapsed`; `metrics` maps each name to the label of its curve."""

    name: str
    title: str
    unit: str
    metrics: dict[str, str]
    against: str = "steps"
    about: str = ""
    faint: str = ""


RETURNS = (
    Lines(
        "return-steps",
        "Return",
        "reward an episode",
        {"return": "mean of the last episodes"},
        about="In training, with exploration.",
        faint="return_interval",
    ),
    Lines(
        "return-time",
        "Return over time",
        "reward an episode",
        {"return": "mean of the last episodes"},
        "elapsed",
        about="The same against training time.",
        faint="return_interval",
    ),
    Lines(
        "evaluations",
        "Return in evaluations",
        "reward an episode",
        {"evaluation_return": "mean"},
        about="In separate environments, with the deterministic policy.",
    ),
)
LEARNING = (
    Lines("success", "Success", "share of episodes", {"success_rate": "of the last episodes"}),
    Lines("length", "Length of episodes", "steps", {"length": "mean of the last episodes"}),
    Lines("entropy", "Entropy", "nats", {"entropy": "entropy"}, about="Entropy of the action distribution."),
)
LEAD = Lines(
    "match-lead",
    "Lead in matches",
    "reward a game",
    {"match_lead": "mean"},
    about="The policy's return minus that of its fixed opponents.",
)
SELF_PLAY_RETURN = Lines(
    "self-play-return",
    "Return in self-play",
    "reward a game",
    {"return": "mean of the last games"},
    about="Of the games in training. It does not show the policy's strength, which the matches do.",
)
SELF_PLAY = (
    Lines("rating", "Rating", "Elo", {"rating": "rating"}, about="By games against past versions; random play has 0."),
    Lines("pool-score", "Score against the pool", "share of points", {"pool_score": "all opponents"}),
)
LOSSES = (
    Lines("policy-loss", "Policy loss", "", {"policy_loss": "policy loss"}),
    Lines("value-loss", "Value loss", "", {"value_loss": "value loss"}),
    Lines(
        "explained",
        "Explained variance",
        "",
        {"explained_variance": "explained variance"},
        about="1: the value predicts returns exactly.",
    ),
    Lines("q-value", "Value of the actions taken", "", {"q_value": "value"}),
    Lines("gradient", "Gradient norm", "", {"gradient_norm": "before clipping", "gradient_norm_clipped": "after"}),
    Lines("kl", "Change of the policy in an update", "nats", {"approx_kl": "KL divergence"}),
    Lines("clip", "Clipped ratios", "share", {"clip_fraction": "clipped"}),
    Lines("rate", "Learning rate", "", {"learning_rate": "learning rate"}),
)
ASYNCHRONY = (
    Lines("staleness", "Staleness", "updates", {"staleness_mean": "mean", "staleness_p99": "99 % within"}),
    Lines(
        "wait",
        "Waiting",
        "share of time",
        {"wait_share": "waiting"},
        about="For the lock, other workers, the server or the learner.",
    ),
    Lines("lag", "Policy lag", "updates", {"policy_lag_mean": "mean"}, about="In learner updates."),
    Lines("busy", "Learner", "share of time", {"learner_busy_share": "busy"}),
    Lines("server", "Server", "share of time", {"server_busy_share": "busy"}),
    Lines("inference", "Inference server", "share of time", {"inference_busy_share": "busy"}),
    Lines("inference-batch", "Observations in a forward pass", "", {"inference_batch_mean": "mean"}),
)
MACHINE = (
    Lines("speed", "Speed", "environment steps a second", {"steps_per_second": "steps a second"}, "elapsed"),
    Lines("cores", "CPU", "cores kept busy", {"cores_busy": "cores"}, "elapsed"),
    Lines("gpu", "GPU", "share of time", {"gpu_busy_share": "at work for this run"}, "elapsed"),
    Lines("memory", "Memory", "MiB", {"memory_mib": "all processes"}, "elapsed"),
)


def list_run_specific_charts(runs: Sequence[RunFiles]) -> tuple[list[Lines], list[Lines]]:
    """Charts of the metrics that vary by run: further loss terms, and values from `info`."""
    drawn = {m for spec in (*RETURNS, *LEARNING, *LOSSES) for m in spec.metrics}
    terms = dict.fromkeys(t for r in runs for t in r.metrics.terms if t not in drawn)
    said = dict.fromkeys(c for r in runs for c in r.metrics.columns if c.startswith("info_"))
    losses = [Lines(f"term-{i}", t.replace("_", " "), "", {t: t}) for i, t in enumerate(terms)]
    about = "Each point is a mean over many steps; single steps reach further."
    return losses, [
        Lines(f"info-{i}", f"Mean {c[5:].replace('_', ' ')}", "", {c: c[5:]}, about=about) for i, c in enumerate(said)
    ]


def describe_gpu_memory(runs: Sequence[RunFiles]) -> Lines:
    """Describe the chart of the run's own memory on its GPU, and of all that is used on each card."""
    columns = sorted(column for run in runs for column in run.metrics.columns)
    cards = filter(None, map(CARD_MEMORY.fullmatch, columns))
    labels = {"gpu_memory_mib": "this run"} | {card[0]: f"all on card {card[1]}" for card in cards}
    return Lines("gpu-memory", "GPU memory", "MiB", labels, "elapsed")


def list_metric_charts(runs: Sequence[RunFiles]) -> list[Lines]:
    """List the charts of the user's metrics in training."""
    names = {
        column: column.removeprefix(PREFIX) for r in runs for column in r.metrics.columns if column.startswith(PREFIX)
    }
    about = "The mean of the last training episodes, with exploration."
    return [
        Lines(f"metric-{index}", name, "in an episode", {column: name}, about=about)
        for index, (column, name) in enumerate(names.items())
    ]


# -- fewer points ------------------------------------------------------------------------------------


def downsample_curve(x: Array, y: Array, points: int = CURVE_POINTS) -> tuple[Array, Array]:
    """Downsample a curve to about `points` points, keeping its ends and each bucket's extremes."""
    good = np.isfinite(x) & np.isfinite(y)
    x, y = x[good], y[good]
    if len(x) <= points:
        return x, y
    edges = np.linspace(0, len(x), points // 2, dtype=int)
    parts = list(pairwise(edges))
    kept = {a + int(f(y[a:b])) for a, b in parts for f in (np.argmin, np.argmax)} | {0, len(x) - 1}
    at = np.array(sorted(kept))
    return x[at], y[at]


def compute_iqm_band(curves: Sequence[tuple[Array, Array]]) -> tuple[Array, Array, Array, Array]:
    """Grid, IQM over runs, and its 95 % interval (low, high); a run that has ended keeps its last value."""
    first = max(x[0] for x, _ in curves)
    last = max(x[-1] for x, _ in curves)
    grid = np.linspace(first, last, BAND_POINTS if last > first else 1)
    values = np.array([np.interp(grid, x, y) for x, y in curves])
    return grid, compute_iqm(values), *bootstrap_iqm(values, RESAMPLES)


# -- charts ------------------------------------------------------------------------------------------


def make_line_chart(spec: Lines, groups: Groups) -> Chart | None:
    """Make one chart of metrics over the runs of each group; return None if no run has them."""
    unit, factor = ("environment steps", 1.0) if spec.against == "steps" else _choose_time_unit(groups)
    series = []
    for g, (group, runs) in enumerate(groups.items()):
        for m, (metric, label) in enumerate(spec.metrics.items()):
            name = label if len(groups) == 1 else group if len(spec.metrics) == 1 else f"{group}: {label}"
            style = {"name": name, "hue": m if len(groups) == 1 else g, "dash": m if len(groups) > 1 else 0}
            known = [c for r in runs if len((c := _read_curve(r, spec.against, metric, factor))[0])]
            if known:
                series.append(style | make_curve(known))
    if not series:
        return None
    if len(series) == 1 < len(groups):  # a single curve gets no legend
        spec = replace(spec, about=f"{spec.about} Only {series[0]['name']} has it.".strip())
    only = [r for runs in groups.values() for r in runs]
    if spec.faint and len(only) == 1 and only[0].metrics.has(spec.faint):
        faint = make_curve([_read_curve(only[0], spec.against, spec.faint, factor)])
        series.append({"name": "episodes of each moment", "hue": 0, "dash": 0, "faint": 1} | faint)
    return frame_lines(spec, unit, series)


def frame_lines(spec: Lines, x_unit: str, series: list[Json]) -> Chart:
    """Give curves the title and the axes of their chart."""
    texts = {"name": spec.name, "title": spec.title, "unit": spec.unit, "x": x_unit, "about": spec.about}
    return texts | {"kind": "lines", "series": series}


def make_curve(curves: Sequence[tuple[Array, Array]]) -> Json:
    """Return the points of one run, or the IQM of several with its interval."""
    arrays = compute_iqm_band(curves) if len(curves) > 1 else downsample_curve(*curves[0])
    return dict(zip(("x", "y", "low", "high"), map(_round_values, arrays), strict=False))


def read_axis(metrics: Metrics, against: str, metric: str) -> Array:
    """Return the `steps` or `elapsed` of a metric's lines. A match counts where its policy was copied."""
    if not metric.startswith("match_") or not metrics.has("match_steps"):
        return metrics[against]
    steps = np.where(np.isfinite(metrics["match_steps"]), metrics["match_steps"], metrics["steps"])
    if against == "steps":
        return steps
    return np.asarray(np.interp(steps, np.append(0, metrics["steps"]), np.append(0, metrics[against])))


def _read_curve(left: RunFiles, against: str, metric: str, factor: float) -> tuple[Array, Array]:
    x, y = read_axis(left.metrics, against, metric) * factor, left.metrics[metric]
    good = np.isfinite(x) & np.isfinite(y)
    return x[good], y[good]


def _choose_time_unit(groups: Groups) -> tuple[str, float]:
    """Choose a readable unit for the training time, and return it with its size."""
    most = max((r.metrics.get_last("elapsed") or 0.0 for runs in groups.values() for r in runs), default=0.0)
    if most <= 300:
        return "seconds", 1.0
    return ("minutes", 1 / 60) if most <= 18_000 else ("hours", 1 / 3600)


def _round_values(values: Array) -> list[float | int]:
    """Round to five digits."""
    rounded = (float(f"{v:.5g}") for v in values)
    return [int(v) if v.is_integer() else v for v in rounded]


def make_score_chart(groups: Groups) -> Chart | None:
    """The score against each anchor in the pool."""
    return _chart_scores(groups, "pool_score_", "program-score", "Score against programs")


def make_match_charts(groups: Groups) -> list[Chart | None]:
    """The strength against the fixed opponents."""
    return [_chart_scores(groups, MATCH_SCORE, "match-score", "Score in matches"), make_line_chart(LEAD, groups)]


def name_opponent(suffix: str) -> str:
    """Name the opponent of a score, from the end of its metric's name."""
    return suffix.replace("mcts_", "mcts:")


def _chart_scores(groups: Groups, prefix: str, name: str, title: str) -> Chart | None:
    columns = sorted({column for runs in groups.values() for run in runs for column in run.metrics.columns})
    metrics = {column: name_opponent(column.removeprefix(prefix)) for column in columns if column.startswith(prefix)}
    about = f"Against {', '.join(metrics.values())}. A draw is half a point."
    return make_line_chart(Lines(name, title, "share of points", metrics, about=about), groups)


def make_staleness_chart(groups: Groups) -> Chart | None:
    """Chart the staleness of each group's gradients."""

    def read_counts(run: RunFiles) -> list[float]:
        return run.metrics.staleness or run.summary.get("staleness_histogram") or []

    return chart_staleness({group: [read_counts(run) for run in runs] for group, runs in groups.items()})


def chart_staleness(groups: Mapping[str, Sequence[Sequence[float]]]) -> Chart | None:
    """Make a histogram in percent from each run's counts by staleness; the last bar collects the top 0.1 %."""
    histograms = []
    for g, (group, rows) in enumerate(groups.items()):
        total = np.zeros(max(map(len, rows)))
        for row in rows:
            total[: len(row)] += row
        if total.any():
            histograms.append((group if len(groups) > 1 else "gradients", g, 100 * total / total.sum()))
    if not histograms:
        return None
    last = max(int(np.searchsorted(share.cumsum(), 99.9)) for _, _, share in histograms)
    series = [
        {"name": name, "hue": g, "y": _round_values(np.append(share[:last], share[last:].sum()))}
        for name, g, share in histograms
    ]
    beyond = any(share[last + 1 :].any() for _, _, share in histograms)
    labels = [*map(str, range(last)), f"{last}+" if beyond else str(last)]
    return {
        "name": "staleness-histogram",
        "title": "Staleness of gradients",
        "kind": "bars",
        "unit": "% of gradients",
        "x": "updates since the weights were read",
        "labels": labels,
        "series": series,
        "about": "",
    }


def make_phase_chart(groups: Groups) -> Chart | None:
    """Chart the percentage of time in each phase: for each worker of a single run, or else for each group."""
    alone = [run for runs in groups.values() for run in runs]
    found = _read_time_fractions(alone[0]) if len(alone) == 1 else None
    if found is not None:
        rows = {w["name"]: [100 * w["shares"][kind] for kind in WHAT] for w in found["workers"][-MAX_WORKERS_SHOWN:]}
        return stack_phases(rows, list(WHAT), f"{found['bottleneck']['text']}.")
    rows = {}
    for group, runs in groups.items():
        spent, whole = np.zeros(len(PHASES)), 0.0
        for r in runs:
            seconds = np.diff(r.metrics["elapsed"], prepend=0.0)
            whole += float(seconds.sum())
            spent += [float(np.nansum(seconds * r.metrics[f"{p}_share"])) for p in PHASES]
        if spent.any():
            rows[group if len(groups) > 1 else ""] = [*(100 * spent / whole), max(0.0, 100 * (1 - spent.sum() / whole))]
    return stack_phases(rows, [*PHASE_NAMES, "other"], "") if rows else None


def _read_time_fractions(left: RunFiles) -> Json | None:
    """Fractions of each worker's time; known for a finished or traced run."""
    with suppress(SlipstreamError, OSError, ValueError, LookupError, TypeError, AttributeError):  # damaged files
        return budget(left.directory, read_options_without_imports(left))
    return None


def stack_phases(rows: dict[str, list[float]], names: Sequence[str], about: str) -> Chart:
    """Chart the percentages of each row as one bar."""
    series = [
        {"name": n, "hue": i + 2, "y": _round_values(np.array([row[i] for row in rows.values()]))}
        for i, n in enumerate(names)
        if any(row[i] for row in rows.values())
    ]
    return {
        "name": "phases",
        "title": "Where the workers' time goes",
        "kind": "stack",
        "unit": "% of the time",
        "x": "",
        "labels": list(rows),
        "series": series,
        "about": about,
    }


def make_worker_chart(groups: Groups) -> Chart | None:
    """Environment steps of each worker of a single run."""
    (first, *more), *others = groups.values()
    if more or others or not any(first.metrics.worker_steps):
        return None
    done = first.metrics.worker_steps
    return {
        "name": "workers",
        "title": "Steps of each worker",
        "kind": "bars",
        "unit": "environment steps",
        "x": "worker",
        "labels": [str(i) for i in range(len(done))],
        "about": "",
        "series": [{"name": "steps", "hue": 0, "y": [round(s) for s in done]}],
    }


def make_evaluation_chart(groups: Groups) -> Chart | None:
    """A histogram of the returns in a single run's last evaluation."""
    (first, *more), *others = groups.values()
    episodes = first.evaluation.get("returns")
    if more or others or not isinstance(episodes, list) or len(set(episodes)) < 2:
        return None
    counts, edges = np.histogram(episodes, bins=min(20, len(set(episodes))))
    labels = [f"{a:.4g} to {b:.4g}" for a, b in pairwise(edges)]
    return {
        "name": "evaluation",
        "title": "Returns in self-play" if first.evaluation.get("is_self_play") else "Returns in evaluation",
        "kind": "bars",
        "unit": "episodes",
        "x": "return",
        "labels": labels,
        "series": [{"name": "episodes", "hue": 0, "y": [int(c) for c in counts]}],
        "about": "",
    }
