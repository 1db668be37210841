"""Whether this checkout and another make the same plans, from drawn facts, machines and options.

    git worktree add ../before HEAD~1
    python -m benchmarks.structure.plans ../before

A plan is its options with their sources, its notes and its warnings, or else its error. Every tenth also has the
candidates of a time budget. The wording of an option's reason does not count.
"""

from __future__ import annotations

import argparse
import importlib
import importlib.util
import json
import os
import random
import subprocess
import sys
from pathlib import Path
from typing import Any

from slipstream.config.facts import Access, BaseFacts, Facts, Machine, TableFacts
from slipstream.config.files import run_to_dict
from slipstream.config.request import Request
from slipstream.errors import ConfigError

OURS = Path(__file__).resolve().parents[2]
ALGORITHMS = ["ppo", "appo", "a3c", "impala", "dqn", "nstep_q", "sac", "td3", "tqc", "xqc", "cmaes", "lqr"]
PRESETS = ["CartPole-v1", "Pendulum-v1", "MountainCarContinuous-v0", "PongNoFrameskip-v4"]
FINDINGS: list[dict[str, Any]] = [
    {"bounded": False, "action_scale": 0.1},
    {"images": True, "bytes": True, "features": 7_056},
    {"images": True, "bytes": True, "codes": True, "features": 75},
    {"goals": True},
    {"agents": 3},
    {"agents": 2, "policies": "per-kind"},
    {"two_players": True, "returns": (10.0, -10.0), "largest": 5.0},
    {"turns": True, "agents": 2, "mixed_strategies": True},
    {"hidden": "earlier steps predict the reward"},
    {"sparse": 0.0, "ranges": (5.0, 6.0)},
    {"sparse": -1.0, "ranges": (5.0, 6.0), "offset": (5.5,)},
    {"offset": (5.5,), "scale": (0.5,)},
    {"conflict": "copies share state"},
    {"conflict": "copies share state", "conflict_is_local": True},
    {"waits": True},
    {"vector_size": 16},
    {"lockstep": 300},
    {"lockstep": 2_000, "length": 0.0},
    {"unmeasured": dict.fromkeys(("hidden", "sparse", "conflict", "step_seconds"), "there was no time")},
    {"copy_mib": 500.0, "copy_seconds": 1.0, "costly_copies": True},
    {"tables": TableFacts(("jobs",), (2,), is_certain=True, has_row_actions=True, further_actions=1)},
    {"tables": TableFacts(("jobs",), (2,), is_certain=True)},
    {"tables": TableFacts(("jobs",), (2,))},
    {"ordered": True},
    {"takes_index": True},
    {"is_slow_to_open": True, "open_seconds": 2.0},
    {"is_slow_to_open": True, "open_seconds": 2.0, "is_reusable": True},
    {"uses_global_generators": True},
    {"divergence_limit": 30.0},
]
OPTIONS: dict[str, list[Any]] = {
    "workers": [1, 3],
    "copies": [1, 4],
    "exclusive": [True],
    "max_envs": [2, 12],
    "time_budget": [60, 3_600],
    "step_cost": ["cheap", "expensive"],
    "update": ["hogwild", "sync"],
    "backend": ["thread"],
    "explore": ["none", "rnd"],
    "reward_scale": [0.1],
    "normalize_observations": [True, False],
    "normalize_horizon": [5_000],
    "hierarchy.every": [10],
    "algo.gamma": [0.9],
    "algo.rollout_steps": [16],
    "algo.tau": [0.01],
    "algo.hindsight": [0.5],
    "net.core": ["none", "lstm"],
    "net.torso": ["mlp", "table"],
    "net.hidden": [(32,)],
    "net.log_std": [-1.0],
    "replay.batch": [64],
}


def draw_facts(rng: random.Random) -> dict[str, Any]:
    """Draw the fields of `Facts`."""
    actions = rng.choice(["gaussian", "gaussian", "gaussian", "categorical", "categorical", "multi", "mixed"])
    seconds = rng.choice([1e-5, 1e-5, 1e-5, 1e-3, 2e-2, 0.2])
    facts = {"actions": actions, "features": rng.choice([3, 12, 40, 200]), "length": rng.choice([20.0, 200.0, 900.0])}
    facts |= {"step_seconds": seconds, "batched_step_seconds": seconds / 2, "expensive": seconds >= 5e-3}
    if actions in ("gaussian", "mixed"):
        facts["dimensions"] = rng.choice([1, 2, 10])
    for finding in rng.sample(FINDINGS, rng.randrange(4)):
        facts |= finding
    return facts


def draw_inputs(seed: int) -> tuple[Request, Access, Facts, Machine]:
    """Draw the arguments of `resolve`."""
    rng = random.Random(seed)
    facts = draw_facts(rng)
    options = {name: rng.choice(OPTIONS[name]) for name in rng.sample(sorted(OPTIONS), rng.randrange(3))}
    if rng.random() < 0.5:
        options["algorithm"] = rng.choice(ALGORITHMS)
    if rng.random() < 0.6:
        options["total_steps"] = rng.choice([5_000, 80_000, 999_999, 5_000_000])
    start = rng.choice(["base", "weights", "clone", "", "", "", "", ""])
    if start == "base":
        options["base"] = "rule.py:act"
        options |= rng.choice([{}, {"residual.limit": 0.1}, {"residual.noise": 0.05}, {"residual.form": "input"}])
        choices = 0 if "dimensions" in facts else 3
        facts["base"] = BaseFacts(0.1, action_units=(1.0,), observation_units=(1.0,), choices=choices)
    elif start:
        options["init"] = "start"
    inherited = {"teacher": "controller"} if start == "clone" else {}
    env = rng.choice(PRESETS) if rng.random() < 0.1 else "mine.py:Mine"
    access = Access(env in PRESETS, own_torso=rng.random() < 0.05, most_copies=1 if rng.random() < 0.05 else None)
    has_kernels = rng.random() < 0.9
    cores = rng.choice([1, 2, 2, 4, 8, 64])
    machine = Machine(cores, "", lambda run: has_kernels, rng.choice([2e3, 1e5]), lambda *sizes: 2e-6)
    return Request(env, options, inherited=inherited), access, Facts(**facts), machine


def describe_plan(seed: int) -> dict[str, Any]:
    """Resolve the inputs of a seed with the Slipstream that this process has imported."""
    package = "slipstream.planning" if importlib.util.find_spec("slipstream.planning") else "slipstream.config"
    resolver, completion, portfolio = (
        importlib.import_module(f"{package}.{name}") for name in ("resolver", "completion", "portfolio")
    )
    request, access, facts, machine = draw_inputs(seed)
    try:
        plan = resolver.resolve(request, access, facts, machine)
        run = completion.complete_run(plan.run)
    except ConfigError as error:
        return {"error": str(error)}
    described = run_to_dict(run) | {"notes": plan.describe(), "warnings": plan.warnings}
    described["processes"] = repr(run.processes)
    described |= {f"source of {name}": origin.source for name, origin in plan.origins.items()}
    if seed % 10 == 0:
        skipped = described["skipped"] = {}
        described["candidates"] = list(portfolio.list_candidates(plan, facts.actions, skipped.__setitem__).items())
    return described


def collect_plans(checkout: Path, count: int) -> list[dict[str, Any]]:
    """Let a checkout's code describe its plans."""
    command = [sys.executable, "-m", __spec__.name, "--plans", str(count)]
    environment = os.environ | {"PYTHONPATH": str(checkout / "src")}
    return [json.loads(line) for line in subprocess.check_output(command, env=environment, cwd=OURS).splitlines()]


def count_differences(theirs: list[dict[str, Any]], ours: list[dict[str, Any]]) -> int:
    """Print what differs, and count the plans that do."""
    for seed, (other, own) in enumerate(zip(theirs, ours, strict=True)):
        if name := next((name for name in other | own if other.get(name) != own.get(name)), ""):
            print(f"plan {seed}, {name}:\n  the other: {other.get(name)}\n  this:      {own.get(name)}")
    return sum(other != own for other, own in zip(theirs, ours, strict=True))


def main() -> None:
    """Compare, or print this checkout's plans."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("other", type=Path, nargs="?", help="another checkout; without it, the plans are printed")
    parser.add_argument("--plans", type=int, default=1_500)
    arguments = parser.parse_args()
    if arguments.other is None:
        for seed in range(arguments.plans):
            print(json.dumps(describe_plan(seed)))
        return
    if not (arguments.other / "src" / "slipstream").is_dir():
        parser.error(f"{arguments.other} is no checkout of Slipstream: it has no src/slipstream")
    ours = collect_plans(OURS, arguments.plans)
    different = count_differences(collect_plans(arguments.other.resolve(), arguments.plans), ours)
    refused = sum("error" in plan for plan in ours)
    print(f"{len(ours) - refused:,} plans and {refused:,} refusals; {different:,} differ")
    sys.exit(1 if different else 0)


if __name__ == "__main__":
    main()
