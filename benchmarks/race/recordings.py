"""The recorded tasks, and the regret of one simulated race on one of them."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace
from functools import cache
from pathlib import Path
from statistics import median

import numpy as np

from slipstream.config.facts import Facts
from slipstream.config.run import Run
from slipstream.config.step_cost import CostClass
from slipstream.planning.learner_kind import find_race_profile
from slipstream.training.race.scheduling.ledger import Ledger
from slipstream.training.race.scheduling.messages import Candidate, Setting
from slipstream.training.race.scheduling.scheduler import Scheduler
from slipstream.training.race.scheduling.timetable import MAX_USEFUL_CORES, SCALING_EXPONENT
from slipstream.training.race.simulated_runner import Curve, SimulatedRunner
from slipstream.training.race.validation_set import size_validation_set

CURVES = Path(__file__).with_name("curves")
TRAINING_FRACTION = 0.88  # of a budget, beside the examination and the verdict
OVERHEAD_SECONDS = 0.3
SCALING = {"search": 0.15, "model-based": 0.15, "off-policy": 0.3}  # where the learner limits the speed
USUAL_SCALING = 0.7
MakeScheduler = Callable[[Ledger, Setting], Scheduler]


class Recording:
    """A task within a budget. If its curves end too soon, they are played as on a machine that is so much slower."""

    def __init__(self, name: str, budget: float) -> None:
        stored = json.loads((CURVES / f"{name}.json").read_text(encoding="utf-8"))
        self.seconds = TRAINING_FRACTION * budget
        reach = max(curve["seconds"][-1] for curve in stored["curves"].values() if curve["seconds"])
        self.slowdown = slowdown = max(1.0, self.seconds / reach)
        self.run = Run(copies=stored["copies"])
        self.facts = Facts("gaussian", step_seconds=stored["step_seconds"], length=stored["episode_steps"])
        self.is_scarce = self.facts.cost_class > CostClass.NEGLIGIBLE
        self.candidates = [Candidate(key, each["options"], each["learner"]) for key, each in stored["curves"].items()]
        self.profiles = {}
        self.curves = {}
        for key, curve in stored["curves"].items():
            profile = find_race_profile(curve["learner"], "ppo")
            self.profiles[profile.name] = replace(profile, step_seconds=slowdown * profile.step_seconds)
            self.curves[key] = Curve(
                [slowdown * seconds for seconds in curve["seconds"]],
                curve["steps"],
                np.array(curve["returns"]),
                slowdown * curve["episode_seconds"],
                SCALING_EXPONENT if self.is_scarce else SCALING.get(profile.name, USUAL_SCALING),
                curve.get("burdens", []),
            )
        self.default = next(iter(self.curves.values()))

    def list_best_returns(self, cores: int) -> list[float]:
        """List the mean return of each candidate's best checkpoint, if it has the whole budget."""
        returns = []
        for curve in self.curves.values():
            if curve.seconds:
                end = self.seconds * curve.compute_speed_up(cores)
                reached = curve.returns[np.less(curve.seconds, end)].mean(1)
                returns.append(float(max([curve.interpolate_returns(end).mean(), *reached])))
        return returns

    def simulate_race(self, make: MakeScheduler, cores: int, seed: int) -> SimulatedRunner:
        """Race with validation episodes that are drawn from the recorded ones, with replacement."""
        ledger = Ledger({}, None, self.seconds, slots=cores, overhead=OVERHEAD_SECONDS, is_race=True)
        ledger.speed_cores = min(cores, MAX_USEFUL_CORES)
        ledger.speed = self.default.steps[-1] / self.default.seconds[-1] * ledger.speed_cores**SCALING_EXPONENT
        ledger.episode_steps = int(self.facts.length)
        ledger.step_seconds = min(
            self.slowdown * self.facts.step_seconds, self.default.episode_seconds / self.facts.length
        )
        recorded = self.default.returns.shape[1]
        ledger.is_one_episode = recorded == 1
        drawn = np.random.default_rng(seed).integers(recorded, size=recorded)

        def choose_episodes(seconds: float) -> np.ndarray:
            return drawn[: size_validation_set(self.run, self.facts, ledger, seconds).episodes]

        setting = Setting(self.candidates, self.profiles, cores, cores, self.seconds)
        runner = SimulatedRunner(make(ledger, setting), self.curves, choose_episodes)
        runner.run()
        return runner

    def measure_regret(self, make: MakeScheduler, cores: int, seeds: int) -> float:
        """Return the mean of min(1, (best - delivered) / (best - median)), of the candidates with the whole budget."""
        returns = self.list_best_returns(cores)
        delivered = np.array([self.simulate_race(make, cores, seed).delivered.mean() for seed in range(seeds)])
        return float(np.clip((max(returns) - delivered) / (max(returns) - median(returns)), 0, 1).mean())


def list_tasks() -> list[str]:
    """List the recorded tasks."""
    return sorted(file.stem for file in CURVES.glob("*.json"))


load_recording = cache(Recording)
