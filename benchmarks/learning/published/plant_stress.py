"""Whether the wins on ten plants of TargetGym survive a slightly different plant, by a wrapper of this file's own.

    make published
    .venv-published/bin/python -m benchmarks.learning.published.plant_stress [--parts default robust] [--reserved]

default      a budget of 120 s: the stresses under which the policy loses here, and those that its ending names
tune         the same with `tune`
robust       180 s with `robust=True`
travel       120 s with at most twice the controller's travel
tune-travel  the same with `tune`

Each policy plays the author's ten episodes under six stresses. It loses where the 95 % interval of its paired lead over
the PID lies below zero. The score is of the unchanged plant: 0 is the PID, and 1 the MPC.
"""

from __future__ import annotations

import argparse
import functools
import tempfile
from collections import deque
from statistics import median
from typing import Any

import gymnasium as gym
import numpy as np

import slipstream as ss
from benchmarks.common.figures import about
from benchmarks.learning.published.plants import (
    AUTHORS_SEEDS,
    DEVELOPMENT,
    PID,
    RESERVED,
    Plant,
    get_spec,
    list_gains,
    measure_gain,
    play_episodes,
)
from benchmarks.learning.time_budget import Measurements, add_budget_arguments
from slipstream.verdict.statistics.intervals import estimate_mean

STRESSES = [("delay", 1), ("lag", 0.5), ("gain", 0.8), ("gain", 1.25), ("offset", 0.02), ("noise", 0.02)]
PARTS: dict[str, tuple[float, dict[str, Any]]] = {  # the budget as a multiple of --seconds, and the options
    "default": (1.0, {}),
    "tune": (1.0, {}),
    "robust": (1.5, {"robust": True}),
    "travel": (1.0, {"constraints": {"travel": "2 * controller"}}),
    "tune-travel": (1.0, {"constraints": {"travel": "2 * controller"}}),
}


class Stressed(gym.Wrapper):
    """It shares no code with the package's wrapper."""

    def __init__(self, name: str, **sizes: float) -> None:
        super().__init__(Plant(name))
        self.centre, self.deviations = measure_scales(name)
        self.sizes = {"delay": 0, "lag": 0.0, "gain": 1.0, "offset": 0.0, "noise": 0.0} | sizes

    def measure(self, obs: np.ndarray) -> np.ndarray:
        return obs + np.float32(self.sizes["noise"] * self.deviations * self.np_random.normal(size=obs.shape))

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        obs, info = self.env.reset(seed=seed)
        self.queue: deque[np.ndarray] | None = None
        return self.measure(obs), info

    def step(self, action: np.ndarray) -> Any:
        sizes = self.sizes
        space = self.action_space
        if self.queue is None:
            self.queue = deque([action] * int(sizes["delay"]))
            self.position = action
        self.queue.append(action)
        self.position = sizes["lag"] * self.position + (1 - sizes["lag"]) * self.queue.popleft()
        executed = self.centre + sizes["gain"] * (self.position - self.centre)
        executed = executed + sizes["offset"] * (space.high - space.low)
        obs, *rest = self.env.step(np.clip(executed, space.low, space.high))
        return self.measure(obs), *rest


@functools.cache
def measure_scales(name: str) -> tuple[np.ndarray, np.ndarray]:
    """Return the PID's mean action, and the standard deviation of each feature within its episodes."""
    episodes = play_episodes(Plant(name), PID(name), range(50, 53))
    centre = np.concatenate([each.actions for each in episodes]).mean(0)
    return centre, np.mean([each.observations.std(0, dtype=np.float64) for each in episodes], 0)


def play_stresses(name: str, player: Any) -> dict[str, list[float]]:
    """Return the returns under each stress, and the travel on the unchanged plant."""
    figures = {}
    for kind, size in STRESSES:
        episodes = play_episodes(Stressed(name, **{kind: size}), player, AUTHORS_SEEDS)
        figures[f"{kind} {size:g}"] = [each.total for each in episodes]
    unchanged = play_episodes(Plant(name), player, AUTHORS_SEEDS)
    return figures | {"travel": [float(np.abs(np.diff(each.actions, axis=0)).sum()) for each in unchanged]}


def measure_controller(name: str) -> dict[str, list[float]]:
    """Play the PID."""
    return play_stresses(name, PID(name))


def measure_policy(name: str, seed: int, seconds: float, part: str) -> dict[str, Any]:
    """Train, and play what is delivered."""
    get_spec(name)  # a user's script has imported its packages before it trains
    factor, options = PARTS[part]
    options = options | ({"tune": list_gains(name)} if part.startswith("tune") else {})
    with tempfile.TemporaryDirectory() as place:
        options |= {"time_budget": factor * seconds, "seed": seed, "run": f"{place}/run", "show": "none"}
        run = ss.train(functools.partial(Plant, name), base=functools.partial(PID, name), **options)
        policy = ss.load(run)
    verdict = run.verdict
    return {
        "gain": measure_gain(name, policy),
        "outcome": verdict.outcome,
        "verdict": str(verdict),
        "policy": run.summary["policy"],
        "ending": {f"{each.stress.name} {each.stress.size:g}": each.outcome for each in verdict.stresses},
        "played": {} if verdict.delivers_base else play_stresses(name, policy),
    }


def list_losses(run: dict[str, Any], controller: dict[str, list[float]]) -> list[str]:
    """Name the stresses under which a policy loses."""
    leads = {label: np.subtract(own, controller[label]) for label, own in run["played"].items() if label != "travel"}
    return [label for label, each in leads.items() if estimate_mean(each.tolist()).high < 0]


def format_row(name: str, run: dict[str, Any], controller: dict[str, list[float]]) -> str:
    """Give a run's figures, and what its ending says of each loss."""
    travel = np.mean(run["played"].get("travel", controller["travel"])) / np.mean(controller["travel"])
    losses = [f"{label} ({run['ending'].get(label, 'not played')})" for label in list_losses(run, controller)]
    return f"| {name} | {run['outcome']} | {run['gain']:.2f} | {travel:.1f} | {', '.join(losses)} | {run['policy']} |"


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", choices=DEVELOPMENT + RESERVED, default=DEVELOPMENT, metavar="NAME")
    parser.add_argument("--reserved", dest="only", action="store_const", const=RESERVED, help="the ten unseen plants")
    parser.add_argument("--parts", nargs="+", choices=list(PARTS), default=list(PARTS))
    add_budget_arguments(parser)
    arguments = parser.parse_args()
    measurements = Measurements(arguments.keep)
    names = list(arguments.only)
    controllers = dict(zip(names, measurements.map(measure_controller, names, jobs=2), strict=True))
    print(about()["machine"])
    for part in arguments.parts:
        print(f"\n| {part} | outcome | score | travel | loses with (the ending says) | policy |\n{'| --- ' * 6}|")
        medians = []
        losses_of_wins = []
        for name in names:
            runs = [
                measurements.map(measure_policy, [name], seed, arguments.seconds, part)[0] for seed in arguments.seeds
            ]
            print(*(format_row(name, run, controllers[name]) for run in runs), sep="\n", flush=True)
            medians.append(median(run["gain"] for run in runs))
            losses_of_wins += [list_losses(run, controllers[name]) for run in runs if run["outcome"] == "won"]
        print(f"\nmedian {median(medians):.2f}; lowest {min(medians):.2f}")
        wins = f"{len(losses_of_wins)} of {len(names) * len(arguments.seeds)} runs won"
        print(f"{wins}; {losses_of_wins.count([])} of these lose under no stress")


if __name__ == "__main__":
    main()
