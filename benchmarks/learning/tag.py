"""Checks the verdict of a published competitive environment, MPE's simple_tag, by a plain loop with other seeds.

python -m benchmarks.learning.tag [--steps 2000 600000] [--seeds 1 2 3]
"""

from __future__ import annotations

import argparse
import tempfile
from statistics import fmean, stdev

import numpy as np

import slipstream as ss

ENV = "pettingzoo:mpe/simple_tag_v4"
PREY = "agent_0"
FIRST_SEED = 1_000_000


def chase_or_flee(obs: np.ndarray, info: dict[str, str]) -> int:
    """A hunter aims ahead of the prey. The prey flees from near hunters, and from the border."""
    position = obs[2:4]
    others = obs[8:14].reshape(3, 2)
    if info["agent"] == PREY:
        way = -(others / np.square(others).sum(1, keepdims=True)).sum(0) - 10 * position**3
    else:
        way = others[2] + 0.3 * obs[14:16]
    axis = int(np.abs(way).argmax())
    return 1 + 2 * axis + int(way[axis] > 0)


def play_pair(policy: ss.Policy, seed: int) -> float:
    """Return the policy's mean lead as the hunters and as the prey."""
    from mpe2 import simple_tag_v4

    env = simple_tag_v4.parallel_env()
    lead = 0.0
    for is_prey in (False, True):
        observations, _ = env.reset(seed=seed)
        ours = [agent for agent in env.agents if (agent == PREY) == is_prey]
        theirs = [agent for agent in env.agents if agent not in ours]
        policy.reset()
        while env.agents:
            scripted = {agent: chase_or_flee(observations[agent], {"agent": agent}) for agent in theirs}
            observations, rewards, *_ = env.step(policy.act(observations) | scripted)
            lead += fmean(rewards[agent] for agent in ours) - fmean(rewards[agent] for agent in theirs)
    env.close()
    return lead / 2


def main() -> None:
    """Print a row for each run."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--steps", type=int, nargs="+", default=[2_000, 600_000])
    parser.add_argument("--seeds", type=int, nargs="+", default=[1, 2, 3])
    parser.add_argument("--pairs", type=int, default=200, help="of the plain loop")
    a = parser.parse_args()
    print("| steps | seed | outcome | the verdict's lead | the plain loop's |\n" + "| --- " * 5 + "|")
    for steps in a.steps:
        for seed in a.seeds:
            with tempfile.TemporaryDirectory() as place:
                against = f"{__file__}:chase_or_flee"
                run = ss.train(
                    ENV, teams="per-kind", against=against, total_steps=steps, seed=seed, run=place, show="none"
                )
                policy = ss.load(run)
                leads = [play_pair(policy, FIRST_SEED + pair) for pair in range(a.pairs)]
            match = run.verdict.matches[0]
            own = f"{match.lead:.1f} ({match.low:.1f} to {match.high:.1f})"
            plain = f"{fmean(leads):.1f} ± {1.96 * stdev(leads) / a.pairs**0.5:.1f}"
            print(f"| {steps:,} | {seed} | {run.verdict.outcome} | {own} | {plain} |", flush=True)


if __name__ == "__main__":
    main()
