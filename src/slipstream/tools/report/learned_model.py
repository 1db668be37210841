"""The section of a report on the model of `mbpg`: its predictions beside what really happened."""

from __future__ import annotations

import numpy as np

from slipstream.assembly.builder import Findings
from slipstream.tools.report.charts import Chart, Groups, Lines, frame_lines, make_curve, make_line_chart

MAX_FEATURES = 12
RETURNS = Lines(
    "imagined-return",
    "Imagined and real return",
    "return",
    {"real_return": "real", "imagined_return": "imagined"},
    about="Over algo.horizon steps from the same unseen states. Only the real steps have exploration noise.",
)


def describe_findings(findings: Findings) -> str:
    """Say what the charts show, and name the exogenous features."""
    text = (
        "The model predicts a part of an episode that it had not been fitted to, from its first state and its actions. "
        "A good prediction does not show that the policy is good; only the verdict does. "
    )
    if len(findings.predictions) > MAX_FEATURES:
        text += f"The first {MAX_FEATURES} of {len(findings.predictions)} features are shown. "
    return f"{text}{findings.exogenous[0].upper()}{findings.exogenous[1:]}."


def make_model_charts(findings: Findings, groups: Groups) -> list[Chart | None]:
    """Draw the returns, and then the features."""
    charts = [make_line_chart(RETURNS, groups)]
    for index, (name, values) in enumerate(list(findings.predictions.items())[:MAX_FEATURES]):
        steps = np.arange(1, 1 + values.shape[1], dtype=np.float64)
        series = [
            {"name": label, "hue": side, "dash": side} | make_curve([(steps, values[side])])
            for side, label in enumerate(("real", "predicted"))
        ]
        charts.append(frame_lines(Lines(f"prediction-{index}", name, "", {}), "steps", series))
    return charts
