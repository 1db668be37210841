"""What a run learns from the user's controller or log. 0 is random play, and 1 the environment's rule.

    python -m benchmarks.learning.controllers [--parts few curve detuned log off-policy published] [--seeds 3]

few         5,000 steps from the rule
curve       100,000 steps from the rule: the lowest of ten evaluations after cloning, and the last
scratch     100,000 steps without a controller
detuned     100,000 steps from a rule that scores about 0.6
log         5,000 steps from a CSV file of 5,000 rows
off-policy  as `few` with expensive steps, so with XQC or DQN where the actions allow it
published   returns of the suite's motor from its PI controller, and of Flappy Bird from a rule (the suite's packages)

Each run has one worker, and one runs on each core.
"""

from __future__ import annotations

import argparse
import functools
import json
import sys
import tempfile
import warnings
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import Any
from unittest.mock import MagicMock

import gymnasium as gym
import numpy as np

import slipstream as ss
from benchmarks.common.figures import about
from benchmarks.learning.defaults import industry, workaday
from benchmarks.learning.defaults.measure import by_policy, ends, mean_return, score
from benchmarks.learning.suite.scoring import TASKS
from slipstream.config.machine import count_usable_cores

KINDS = {kind.__name__: kind for kind in [*workaday.ALL, *industry.ALL]}
DETUNED_SCORE = 0.6


class Rule:
    """An environment's rule as a controller.

    `error` detunes it. A continuous action is moved by that fraction towards the end of its range; a discrete one is
    replaced by the last allowed one wherever the first feature is below that quantile of its `usual` values.
    """

    def __init__(self, kind: type, error: float = 0.0, usual: Any = (0.0,)) -> None:
        self.env, self.error, self.threshold = kind(), error, np.quantile(usual, error)

    def __call__(self, obs: Any, action_mask: Any) -> Any:
        env, space = self.env, self.env.action_space
        env.action_masks = lambda: action_mask
        action = env.reference(obs)
        if isinstance(space, gym.spaces.Box):
            return np.clip((1 - self.error) * action + self.error * space.high, space.low, space.high)
        if not self.error or get_first_feature(obs) >= self.threshold:
            return action
        return np.flatnonzero(action_mask)[-1] if isinstance(space, gym.spaces.Discrete) else np.zeros_like(action)


def get_first_feature(obs: Any) -> float:
    """Return the first number of an observation."""
    first = next(iter(obs.values())) if isinstance(obs, dict) else obs[0] if isinstance(obs, tuple) else obs
    return float(np.ravel(first)[0])


def score_rule(kind: type, rule: Rule) -> float:
    """Score a controller on 20 episodes."""
    choices = np.ones(getattr(kind.action_space, "n", 0), bool)

    def choose(envs: list[Any], seen: list[Any]) -> list[Any]:
        masks = [env.action_masks() if hasattr(env, "action_masks") else choices for env in envs]
        return list(map(rule, seen, masks))

    low, high = ends(kind)
    return (mean_return(kind, choose, 20) - low) / (high - low)


@functools.cache
def detune(kind: type) -> tuple[Rule, float]:
    """Find the error at which the rule scores nearest to `DETUNED_SCORE`, by bisection."""
    usual: list[float] = []
    score_rule(kind, lambda obs, mask: usual.append(get_first_feature(obs)) or Rule(kind)(obs, mask))
    low, high, tried = 0.0, 1.0, []
    for _ in range(7):
        tried.append((rule := Rule(kind, (low + high) / 2, usual), score_rule(kind, rule)))
        low, high = (rule.error, high) if tried[-1][1] > DETUNED_SCORE else (low, rule.error)
    return min(tried, key=lambda pair: abs(pair[1] - DETUNED_SCORE))


class MotorController:
    """The PI controller of gym-electric-motor, clipped to the action space."""

    def __init__(self) -> None:
        sys.modules.setdefault("control_block_diagram", MagicMock())  # it only draws, and is not among the requirements
        for part in ("components", "predefined_components"):
            sys.modules.setdefault(f"control_block_diagram.{part}", MagicMock())
        from gem_controllers import GemController

        env = TASKS["motor"].make().unwrapped
        self.inner = GemController.make(env, "Cont-CC-PMSM-v0", block_diagram=False, plot_references=False)
        self.inner.reset()

    def __call__(self, obs: Any) -> Any:
        return np.clip(self.inner.control(*obs), -1, 1)


def flap_near_the_edge(obs: Any) -> int:
    """Flap when the bird is near the lower edge of the next gap."""
    ahead = [obs[i : i + 3] for i in (0, 3, 6) if obs[i] * 288 + 52 > 57 and obs[i] < 1]
    return int(obs[9] + 0.085 > min(ahead, key=lambda pipe: pipe[0])[2]) if ahead else int(obs[9] > 0.5)


def measure_run(part: str, name: str, seed: int, options: dict[str, Any]) -> dict[str, float]:
    """Train once, and return the figures of its row."""
    with tempfile.TemporaryDirectory() as place:
        train = functools.partial(ss.train, seed=seed, workers=1, run=f"{place}/run", show="none", **options)
        if part == "published":
            task, controller = TASKS[name], {"motor": MotorController, "flappy": flap_near_the_edge}[name]
            run = train(task.make, init=controller, total_steps=task.steps)
            played = ss.evaluate(run, 8, against=controller, max_episode_steps=3_000)
            return {"return": played.mean, "controller": played.against.mean, "episode length": played.length}
        kind, figures = KINDS[name], {}
        if part == "curve":
            policies: dict[int, ss.Policy] = {}

            def keep_policy(run: ss.Progress) -> None:
                if run.steps // 9_000 not in policies:
                    policies[run.steps // 9_000] = run.policy()

            run = train(kind, init=Rule(kind), total_steps=100_000, on_update=keep_policy)
            figures["lowest"] = min(score(kind, by_policy(policy)) for policy in policies.values())
        elif part == "scratch":
            run = train(kind, total_steps=100_000)
        elif part == "detuned":
            rule, figures["rule"] = detune(kind)
            run = train(kind, init=rule, total_steps=100_000)
        elif part == "log":
            log, length = Path(place) / "log.csv", ss.evaluate(Rule(kind), 16, env=kind).length
            ss.evaluate(Rule(kind), int(6_000 / length) + 1, env=kind, seed=seed + 100, save=log)
            log.write_text("\n".join(log.read_text().splitlines()[:5_001]))
            run = train(kind, init=log, total_steps=5_000)
        else:
            slow = {"step_cost": "expensive"} if part == "off-policy" else {}
            if slow and isinstance(kind.action_space, gym.spaces.Box | gym.spaces.Discrete):
                slow["replay"] = {"throttle": True, "updates_per_step": 1.0, "learners": 1}
            run = train(kind, init=Rule(kind), total_steps=5_000, **slow)
            last = max((run.directory / "checkpoints").glob("0*"))
            figures |= {
                "clone": score(kind, by_policy(ss.load(run, "clone"))),
                "after RL": score(kind, by_policy(ss.load(last))),
            }
        return figures | {"delivered": score(kind, by_policy(ss.load(run)))}


def main() -> None:
    """Measure and print."""
    parts = ["few", "curve", "scratch", "detuned", "log", "off-policy", "published"]
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--parts", nargs="+", choices=parts, default=parts)
    parser.add_argument("--seeds", type=int, default=3)
    parser.add_argument("--only", nargs="+", choices=list(KINDS), default=list(KINDS), metavar="NAME")
    parser.add_argument("--options", type=json.loads, default={}, help="of every run, as JSON")
    arguments = parser.parse_args()
    print(about()["machine"])
    with ProcessPoolExecutor(count_usable_cores(), initializer=warnings.simplefilter, initargs=("ignore",)) as pool:
        rows = {
            (part, name): [
                pool.submit(measure_run, part, name, seed, arguments.options) for seed in range(arguments.seeds)
            ]
            for part in arguments.parts
            for name in (["motor", "flappy"] if part == "published" else arguments.only)
        }
        for (part, name), futures in rows.items():
            seeds = [future.result() for future in futures]
            cells = [f"{key} {' · '.join(f'{figures[key]:.2f}' for figures in seeds)}" for key in seeds[0]]
            print(f"| {part} | {name} | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
