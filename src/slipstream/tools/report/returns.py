"""Gives a chart of returns the controller's line, and an axis on which the late returns can be told apart."""

from __future__ import annotations

from collections.abc import Sequence
from statistics import fmean, median

from slipstream.tools.report.charts import Chart
from slipstream.tools.report.markup import format_number
from slipstream.tools.report.run_files import RunFiles

SHOWN_SPREADS, FLATTENING_SPREADS = 3, 8  # times the spread of the late returns, below the best one
MIN_SPREAD_FRACTION = 0.5  # of the best return


def frame_returns(chart: Chart | None, runs: Sequence[RunFiles]) -> Chart | None:
    """Add the players that all runs share, and a `floor` if early returns would flatten the curves."""
    if chart is None:
        return None
    series = list(chart["series"])
    ends = [min(each["x"][0] for each in series), max(each["x"][-1] for each in series)]
    of_runs = [_list_comparable_means(run) for run in runs]
    is_one_task = len({(run.format_option("env"), run.format_option("env_kwargs")) for run in runs}) == 1
    shared = [name for name in of_runs[0] if is_one_task and all(name in means for means in of_runs)]
    for hue, name in enumerate(shared, 1 + max(each["hue"] for each in series)):
        mean = fmean(means[name] for means in of_runs)
        series.append({"name": name, "hue": hue, "dash": 1, "x": ends, "y": [mean, mean]})
    chart = chart | {"series": series}
    curves = [each["y"] for each in series if not each.get("faint")]
    best = max(map(max, curves))
    late = min(min(y[-1], median(y[len(y) // 2 :])) for y in curves)
    spread = max(best - late, MIN_SPREAD_FRACTION * abs(best))
    if not spread or min(min(each["y"]) for each in series) >= best - FLATTENING_SPREADS * spread:
        return chart
    floor = best - SHOWN_SPREADS * spread
    about = f"{chart['about']} Returns below {format_number(floor, 3)} are drawn at that value."
    return chart | {"floor": floor, "about": about.strip()}


def _list_comparable_means(run: RunFiles) -> dict[str, float]:
    """A match, or a test on other data or of longer episodes, has returns of another size than training."""
    verdict = run.verdict
    if (
        verdict is None
        or run.is_game
        or verdict.env_kwargs
        or verdict.split in ("validation", "test")
        or verdict.declared_horizon
        or run.options.get("time_limit")
    ):
        return {}
    return {each.name: each.mean for each in verdict.comparisons if each.name in verdict.rules}
