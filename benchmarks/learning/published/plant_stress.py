"""Whether the wins on ten plants of TargetGym survive a slightly different plant, by a wrapper of this file's own.

    make published
    .venv-published/bin/python -m benchmarks.learning.published.plant_stress [--parts default robust] [--only NAME ...]

default      a budget of 120 s: the stresses under which the policy loses here, and those that its ending names
tune         the same with `tune`
robust       180 s with `robust=True`
travel       120 s with at most twice the controller's travel
tune-travel  the same with `tune`

Each policy plays the author's ten episodes under six stresses. It loses where the 95 % interval of its paired lead over
the PID lies below zero, and wins where it lies above. The score is of the unchanged plant: 0 is the PID, and 1 the MPC.
`--keep FILE` also keeps the runs, in a folder beside that file.
"""

from __future__ import annotations

import argparse
import functools
import itertools
import json
import tempfile
from collections import deque
from pathlib import Path
from statistics import median
from typing import Any

import gymnasium as gym
import numpy as np

import slipstream as ss
from benchmarks.common.figures import about
from benchmarks.learning.published.plants import (
    AUTHORS_SEEDS,
    DEVELOPMENT,
    FIRST_PLANTS,
    PID,
    Plant,
    get_recorded_returns,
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
    """It shares no code with the package's wrapper. Discrete actions can only be delayed."""

    def __init__(self, env: gym.Env, centre: np.ndarray, deviations: Any, **sizes: float) -> None:
        super().__init__(env)
        self.centre = centre
        self.deviations = deviations
        self.sizes = {"delay": 0, "lag": 0.0, "gain": 1.0, "offset": 0.0, "noise": 0.0} | sizes

    def add_noise(self, obs: Any, deviations: Any) -> Any:
        if isinstance(obs, dict):
            return {key: self.add_noise(entry, deviations[key]) for key, entry in obs.items()}
        return obs + np.float32(self.sizes["noise"] * deviations * self.generator.normal(size=obs.shape))

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        obs, info = self.env.reset(seed=seed)
        self.generator = np.random.default_rng(seed)
        self.queue: deque[np.ndarray] | None = None
        return self.add_noise(obs, self.deviations), info

    def move_actuator(self, action: np.ndarray) -> np.ndarray:
        sizes = self.sizes
        space = self.action_space
        self.position = sizes["lag"] * self.position + (1 - sizes["lag"]) * action
        executed = self.centre + sizes["gain"] * (self.position - self.centre)
        executed = executed + sizes["offset"] * (space.high - space.low)
        return np.clip(executed, space.low, space.high)

    def step(self, action: np.ndarray) -> Any:
        if self.queue is None:
            self.queue = deque([action] * int(self.sizes["delay"]))
            self.position = action
        self.queue.append(action)
        executed = self.queue.popleft()
        if isinstance(self.action_space, gym.spaces.Box):
            executed = self.move_actuator(executed)
        obs, *rest = self.env.step(executed)
        return self.add_noise(obs, self.deviations), *rest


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
        stressed = Stressed(Plant(name), *measure_scales(name), **{kind: size})
        episodes = play_episodes(stressed, player, AUTHORS_SEEDS)
        figures[f"{kind} {size:g}"] = [each.total for each in episodes]
    unchanged = play_episodes(Plant(name), player, AUTHORS_SEEDS)
    return figures | {"travel": [float(np.abs(np.diff(each.actions, axis=0)).sum()) for each in unchanged]}


@functools.cache
def play_controller(name: str) -> dict[str, list[float]]:
    """Return the same for the PID, which only a plant with a winner needs."""
    return play_stresses(name, PID(name))


def train_policy(name: str, seed: int, seconds: float, part: str, folder: str) -> dict[str, Any]:
    """Train in a new directory of the folder."""
    get_spec(name)  # a user's script has imported its packages before it trains
    factor, options = PARTS[part]
    options = options | ({"tune": list_gains(name)} if part.startswith("tune") else {})
    directory = tempfile.mkdtemp(prefix=f"{part}-{name}-{seed}-", dir=folder)
    options |= {"time_budget": factor * seconds, "seed": seed, "run": directory, "show": "none"}
    run = ss.train(functools.partial(Plant, name), base=functools.partial(PID, name), **options)
    verdict = run.verdict
    return {
        "directory": directory,
        "outcome": verdict.outcome,
        "delivers_base": verdict.delivers_base,
        "verdict": str(verdict),
        "policy": run.summary["policy"],
        "ending": {f"{each.stress.name} {each.stress.size:g}": each.outcome for each in verdict.stresses},
    }


def play_policies(name: str, trained: dict[str, list[dict[str, Any]]]) -> list[dict[str, Any]]:
    """Add to each run of a plant the score of what it delivers, and the outcomes against the PID under stress."""
    runs = []
    for run in trained[name]:
        policy = ss.load(run["directory"], base=functools.partial(PID, name))
        figures = {"gain": measure_gain(name, policy), "travel": 1.0, "wins": [], "losses": []}
        figures["steps"] = json.loads(Path(run["directory"], "summary.json").read_text(encoding="utf-8"))["steps"]
        if not run["delivers_base"]:
            controller = play_controller(name)
            played = play_stresses(name, policy)
            figures["travel"] = float(np.mean(played.pop("travel")) / np.mean(controller["travel"]))
            leads = {label: estimate_mean(np.subtract(played[label], controller[label]).tolist()) for label in played}
            figures["wins"] = [label for label, lead in leads.items() if lead.low > 0]
            figures["losses"] = [label for label, lead in leads.items() if lead.high < 0]
        runs.append(run | figures)
    return runs


def list_losses(run: dict[str, Any]) -> list[str]:
    """Name each stress under which either test shows a loss, with what the run's ending says of it."""
    here = [f"{label} ({run['ending'].get(label, 'not played')})" for label in run["losses"]]
    own = [label for label, outcome in run["ending"].items() if outcome == "lost" and label not in run["losses"]]
    return here + [f"{label} (only the ending)" for label in own]


def format_row(name: str, run: dict[str, Any]) -> str:
    """Give a run's figures."""
    losses = list_losses(run)
    cells = [name, *(f"{mean:.1f}" for mean in get_recorded_returns(name)), run["outcome"], f"{run['gain']:.2f}"]
    cells += [f"{run['travel']:.1f}", str(len(run["wins"])), ", ".join(losses), run["policy"], f"{run['steps']:,}"]
    return f"| {' | '.join(cells)} |"


def print_table(part: str, plants: dict[str, list[dict[str, Any]]]) -> None:
    """Print a row for each run, and count the wins."""
    head = [part, "PID", "MPC", "outcome", "score", "travel", "stresses won", "loses with (the ending says)"]
    head += ["policy", "training steps"]
    print(f"\n| {' | '.join(head)} |\n{'| --- ' * len(head)}|")
    for name, runs in plants.items():
        print(*(format_row(name, run) for run in runs), sep="\n")
    medians = [median(run["gain"] for run in runs) for runs in plants.values()]
    print(f"\nmedian {median(medians):.2f}; lowest {min(medians):.2f}")
    every = [run for runs in plants.values() for run in runs]
    won = [run for run in every if run["outcome"] == "won"]
    print(f"{len(won)} of {len(every)} runs won")
    print(f"{sum(len(run['wins']) == len(STRESSES) for run in won)} of these win under every stress")
    print(f"{sum(bool(list_losses(run)) for run in won)} lose under a stress, here or in their own test", flush=True)


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", choices=DEVELOPMENT, default=FIRST_PLANTS, metavar="NAME")
    parser.add_argument("--parts", nargs="+", choices=list(PARTS), default=list(PARTS))
    add_budget_arguments(parser)
    arguments = parser.parse_args()
    measurements = Measurements(arguments.keep)
    names = list(arguments.only)
    print(about()["machine"])
    with tempfile.TemporaryDirectory() as place:
        folder = Path(f"{arguments.keep}.runs" if arguments.keep else place)
        folder.mkdir(exist_ok=True)
        for part in arguments.parts:
            trained: dict[str, list[dict[str, Any]]] = {name: [] for name in names}
            # One call for each run gives it a new process, as a user's script has.
            for seed, name in itertools.product(arguments.seeds, names):
                trained[name] += measurements.map(train_policy, [name], seed, arguments.seconds, part, str(folder))
            # A plain loop uses one core, and no clock limits it.
            played = Measurements().map(play_policies, names, trained, jobs=2)
            print_table(part, dict(zip(names, played, strict=True)))


if __name__ == "__main__":
    main()
