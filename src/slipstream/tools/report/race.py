"""The chart of a time budget's race: each trial's validation return against time, beside the user's controllers."""

from __future__ import annotations

from statistics import median

from slipstream.config.values import Json
from slipstream.digits import format_figure
from slipstream.tools.report.charts import Chart

MAX_TRIALS = 7  # the best checkpoint, and the best by their last scores
FLOOR_SPREADS = 3  # times the distance from the best score to the median, below which scores would flatten the rest


def make_race_chart(budget: Json, is_game: bool = False) -> Chart | None:
    """Make the chart from the contents of budget.json; None if no trial was validated."""
    validated = [trial for trial in budget.get("trials", []) if trial.get("history")]
    if not validated:
        return None
    validated.sort(key=lambda each: (each["number"] == budget["best"], each["history"][-1][1]), reverse=True)
    lines = {f"{each['number']}: {each['name']}": _list_points(each, budget) for each in validated[:MAX_TRIALS]}
    rules = budget["rules"]
    times = [seconds for points in lines.values() for seconds, _ in points]
    scores = [score for points in lines.values() for _, score in points]
    spread = max(scores) - min([median(scores), *rules.values()])
    floor = max(scores) - FLOOR_SPREADS * spread if spread else min(scores)
    series = [
        {
            "name": name,
            "hue": hue,
            "dash": 0,
            "x": [seconds for seconds, _ in points],
            "y": [score for _, score in points],
        }
        for hue, (name, points) in enumerate(lines.items())
    ]
    for hue, (name, score) in enumerate(rules.items(), len(series)):
        series.append({"name": name, "hue": hue, "dash": 1, "x": [min(times), max(times)], "y": [score, score]})
    about = "All trials play the same episodes. A line ends where its trial has left the race."
    if len(validated) > MAX_TRIALS:
        about += f" These are the best {MAX_TRIALS} of {len(validated)}."
    chart: Chart = {"name": "race", "title": "Validation return", "kind": "lines", "unit": "reward an episode"}
    if is_game:
        chart |= {"title": "Lead in validation matches", "unit": "reward a game"}
    if min(scores) < floor:
        about += f" Lower returns are drawn at {format_figure(floor)}."
        chart["floor"] = floor
    return chart | {"x": "seconds of the budget", "about": about, "series": series}


def _list_points(trial: Json, budget: Json) -> list[list[float]]:
    """List a trial's times and scores. The line of a refinement branches off from that of its parent."""
    points: list[list[float]] = trial["history"]
    if not trial.get("parent"):
        return points
    parent = budget["trials"][trial["parent"] - 1]
    earlier = [point for point in parent["history"] if point[0] < points[0][0]]
    return earlier[-1:] + points
