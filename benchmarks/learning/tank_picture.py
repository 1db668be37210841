"""Draws README's picture: the tank under a gentle PI controller, its tuned gains, and a correction (extra `plot`).

python -m benchmarks.learning.tank_picture --out docs/images/tank.png
"""

from __future__ import annotations

import argparse
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
from matplotlib.figure import Figure

import slipstream as ss
from examples.tutorial.tank import PI, Tank

GENTLE = partial(PI, kp=0.6, ki=0.1)
SET_POINT = 55


def play_episode(act: Callable[[Any], Any]) -> np.ndarray:
    """Return the temperature, the power and the demand in each step."""
    env = Tank()
    obs, _ = env.reset(seed=0)
    rows = []
    truncated = False
    while not truncated:
        action = act(obs)
        rows.append([obs["temperature"][0], action[0], obs["demand"][0]])
        obs, _, _, truncated, _ = env.step(action)
    return np.transpose(rows)


def main() -> None:
    """Train unless the run exists, print its verdict, and draw."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--run", type=Path, default=Path("runs/tank-picture"))
    parser.add_argument("--out", type=Path, required=True)
    arguments = parser.parse_args()
    if not arguments.run.exists():
        options = {"tune": ["kp", "ki"], "robust": True, "constraints": {"travel": "2 * controller"}}
        ss.train(Tank, base=GENTLE, time_budget="2m", seed=0, run=arguments.run, **options)
    policy = ss.load(arguments.run, base=GENTLE)
    players = [
        ("PI controller as it came", GENTLE(), "0.55"),
        ("with tuned gains", GENTLE(**policy.parameters), "tab:orange"),
        ("learned policy", policy.act, "tab:blue"),
    ]
    figure = Figure((8.4, 4.4), dpi=100, layout="constrained")
    water, heater, load = figure.subplots(3, sharex=True, height_ratios=(3, 2, 1))
    for label, act, colour in players:
        temperature, power, demand = play_episode(act)
        water.plot(temperature, color=colour, label=label)
        heater.plot(power, color=colour, drawstyle="steps-post")
    water.axhline(SET_POINT, color="k", linestyle=":", linewidth=1, label="set point")
    load.plot(demand, "k", drawstyle="steps-post")
    water.set(ylabel="temperature, °C")
    heater.set(ylabel="heater, kW")
    load.set(ylabel="demand", xlabel="step", ylim=(-0.1, 1.1))
    figure.legend(loc="outside upper center", ncols=4, frameon=False)
    figure.align_ylabels()
    figure.savefig(arguments.out)


if __name__ == "__main__":
    main()
