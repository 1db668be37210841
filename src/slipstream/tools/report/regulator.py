"""The section of a report on the model and the regulator of `lqr`: its tables, and the chart of a step response."""

from __future__ import annotations

from typing import TYPE_CHECKING

import numpy as np

from slipstream.tools.report.charts import Chart

if TYPE_CHECKING:
    from slipstream.policies.linear_model import LinearModel

MAX_POLES, MAX_LINES = 8, 8
MIN_STEPS, MAX_STEPS, TIME_CONSTANTS = 30, 500, 4
Table = tuple[str, list[str], list[tuple[str, list[float]]]]  # its text, its head, and its named rows


def list_model_tables(model: LinearModel) -> list[Table]:
    """List the errors, the poles and the gains."""
    errors = [(name, [100 * error]) for name, error in zip(model.states, model.errors.tolist(), strict=False)]
    poles = [
        (str(number), [pole.real, pole.imag, abs(pole)])
        for number, pole in enumerate(model.poles[:MAX_POLES].tolist(), 1)
    ]
    gains = [(name, [rest, *column]) for name, rest, column in zip(model.states, model.x0, -model.K.T, strict=True)]
    is_stable = abs(model.poles[0]) < 1
    stability = "All lie inside the unit circle" if is_stable else "One does not decay, as that of a constant set point"
    return [
        (
            f"{model.description}. The model's error one step ahead, in episodes that the fit has not seen. "
            "A small error does not show that the regulator is good; only the verdict does.",
            ["output", "RMS error, % of its deviation"],
            errors,
        ),
        (
            f"The slowest poles of the closed loop. {stability}. Stability holds for the model, not for the plant.",
            ["pole", "real", "imaginary", "modulus"],
            poles,
        ),
        (
            "The gains. An action is its operating point plus each gain times the deviation of that state from its "
            "own, in the environment's units, and is then clipped. ss.linear_model(run) returns A, B, Q, R, N and K.",
            ["state", "operating point", *model.actions],
            [("constant", [float("nan"), *model.u0]), *gains],
        ),
    ]


def make_step_chart(model: LinearModel) -> Chart | None:
    """Draw the closed loop's response to a disturbance of the first action; None if it is not finite."""
    decaying = [abs(pole) for pole in model.poles if abs(pole) < 0.999]
    steps = int(np.clip(TIME_CONSTANTS / (1 - max(decaying, default=0.0)), MIN_STEPS, MAX_STEPS))
    with np.errstate(all="ignore"):
        response = model.simulate_step(0, steps)
    if not (response.size and np.isfinite(response).all()):
        return None
    series = [
        {"name": name.removesuffix(" (t)"), "hue": hue, "dash": 0, "x": list(range(steps)), "y": column.tolist()}
        for hue, (name, column) in enumerate(zip(model.states[:MAX_LINES], response.T, strict=False))
    ]
    about = f"The model under its regulator, without clipping, after a lasting disturbance of 1 on {model.actions[0]}."
    chart = {"name": "step-response", "title": "Step response", "kind": "lines", "unit": "deviation"}
    return chart | {"x": "steps", "about": about, "series": series}
