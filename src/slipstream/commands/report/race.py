"""The chart of a time budget's race: each attempt's validation return against time, beside the user's rules."""

from __future__ import annotations

from statistics import median

from slipstream.commands.report.charts import Chart
from slipstream.config.values import Json
from slipstream.watch.digits import format_figure

MAX_ATTEMPTS = 7  # those that have stayed longest
FLOOR_SPREADS = 3  # times the distance from the best score to the median, below which scores would flatten the rest


def make_race_chart(budget: Json) -> Chart | None:
    """Make the chart from the contents of budget.json; None if no attempt was validated."""
    attempts = [attempt for attempt in budget.get("attempts", []) if attempt.get("history")]
    if not attempts:
        return None
    attempts.sort(key=lambda each: (each["number"] == budget["best"], len(each["history"])), reverse=True)
    attempts = attempts[:MAX_ATTEMPTS]
    rules = budget["rules"]
    times = [seconds for attempt in attempts for seconds, _ in attempt["history"]]
    scores = [score for attempt in attempts for _, score in attempt["history"]]
    spread = max(scores) - min([median(scores), *rules.values()])
    floor = max(scores) - FLOOR_SPREADS * spread if spread else min(scores)
    series = [
        {
            "name": f"{attempt['number']}: {attempt['name']}",
            "hue": hue,
            "dash": 0,
            "x": [seconds for seconds, _ in attempt["history"]],
            "y": [max(floor, score) for _, score in attempt["history"]],
        }
        for hue, attempt in enumerate(attempts)
    ]
    for hue, (name, score) in enumerate(rules.items(), len(series)):
        series.append({"name": name, "hue": hue, "dash": 1, "x": [min(times), max(times)], "y": [score, score]})
    about = "All attempts play the same episodes. A line ends where its attempt has left the race."
    if min(scores) < floor:
        about += f" Lower returns are drawn at {format_figure(floor)}."
    chart = {"name": "race", "title": "Validation return", "kind": "lines", "unit": "reward an episode"}
    return chart | {"x": "seconds of the budget", "about": about, "series": series}
