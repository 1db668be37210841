"""The chart of a time budget's race: each attempt's validation return against time, beside the user's rules."""

from __future__ import annotations

from statistics import median

from slipstream.config.values import Json
from slipstream.tools.report.charts import Chart
from slipstream.watch.digits import format_figure

MAX_ATTEMPTS = 7  # the champion, and the best by their last scores
FLOOR_SPREADS = 3  # times the distance from the best score to the median, below which scores would flatten the rest


def make_race_chart(budget: Json) -> Chart | None:
    """Make the chart from the contents of budget.json; None if no attempt was validated."""
    validated = [attempt for attempt in budget.get("attempts", []) if attempt.get("history")]
    if not validated:
        return None
    validated.sort(key=lambda each: (each["number"] == budget["best"], each["history"][-1][1]), reverse=True)
    lines = {f"{each['number']}: {each['name']}": _list_points(each, budget) for each in validated[:MAX_ATTEMPTS]}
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
            "y": [max(floor, score) for _, score in points],
        }
        for hue, (name, points) in enumerate(lines.items())
    ]
    for hue, (name, score) in enumerate(rules.items(), len(series)):
        series.append({"name": name, "hue": hue, "dash": 1, "x": [min(times), max(times)], "y": [score, score]})
    about = "All attempts play the same episodes. A line ends where its attempt has left the race."
    if len(validated) > MAX_ATTEMPTS:
        about += f" These are the best {MAX_ATTEMPTS} of {len(validated)}."
    if min(scores) < floor:
        about += f" Lower returns are drawn at {format_figure(floor)}."
    chart = {"name": "race", "title": "Validation return", "kind": "lines", "unit": "reward an episode"}
    return chart | {"x": "seconds of the budget", "about": about, "series": series}


def _list_points(attempt: Json, budget: Json) -> list[list[float]]:
    """List an attempt's times and scores. The line of a refinement branches off from that of its parent."""
    points: list[list[float]] = attempt["history"]
    if not attempt.get("parent"):
        return points
    parent = budget["attempts"][attempt["parent"] - 1]
    earlier = [point for point in parent["history"] if point[0] < points[0][0]]
    return earlier[-1:] + points
