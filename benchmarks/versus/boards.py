"""Connect four by self-play, with learning: moves a second, beside OpenSpiel's own DQN in PyTorch and beside a bound.

    python -m benchmarks.versus.boards  # the table
    python -m benchmarks.versus.boards --seconds 5  # shorter turns
    python -m benchmarks.versus.boards --json  # one JSON object

The same work on every side: an MLP of 64 and 64 units, batches of 32, one update for 10 moves, Adam.

- ours: `slipstream train openspiel:connect_four --algo dqn`, an actor with 256 games and a learner; and with two.
- OpenSpiel: the loop of its example `dqn_breakthrough_pytorch.py`, with its agents, on connect four.
- acting: one process plays 256 games with the same network, and does nothing else: no replay, no learning.
- gradients: one process computes gradients of one batch, and does nothing else: no replay, no optimizer.

What a move must cost is its acting and a tenth of a gradient; the cores over that are the bound. The sides take turns.
Every number is the median of the repeats, with their least and greatest in brackets.
"""

from __future__ import annotations

import os

from slipstream.config.completion import complete_run
from slipstream.config.files import run_from_dict

os.environ["OPENBLAS_NUM_THREADS"] = "1"  # before NumPy is imported: on a busy machine two made `bound` 20 times slower

import argparse
import json
import tempfile
import time
from functools import partial
from importlib.metadata import version
from pathlib import Path
from typing import Any

import numpy as np
import torch

import slipstream as ss
from benchmarks.common.figures import about, spread
from slipstream.assembly.environment import make_environment
from slipstream.assembly.network import make_flat_network
from slipstream.assembly.torch_network import make_network
from slipstream.config.run import UserObjects
from slipstream.exploration.action_noise import EpsilonGreedy
from slipstream.nets.policy import flatten
from slipstream.rollout import Batch
from slipstream.workers.updates.autograd import Backward

HIDDEN, BATCH, EVERY, COPIES, GAME = (64, 64), 32, 10, 256, "connect_four"
OPTIONS: dict[str, Any] = {
    "algorithm": "dqn",
    "workers": 1,
    "copies": COPIES,
    "net": {"torso": "mlp", "hidden": HIDDEN, "activation": "relu"},
    "algo": {"rollout_steps": 8, "double": False},
    "replay": {"kind": "uniform", "batch": BATCH, "samples_per_insert": BATCH / EVERY, "start": 1000},
}


def ours(seconds: float, learners: int = 1) -> float:
    """Moves a second of a whole run once it learns, without its last checkpoint: as `theirs` is measured."""
    with tempfile.TemporaryDirectory() as place:
        options = {**OPTIONS, "replay": {**OPTIONS["replay"], "learners": learners}}
        run = ss.train(
            f"openspiel:{GAME}",
            **options,
            total_steps=10**9,
            run=Path(place) / "r",
            show="none",
            limits={"max_seconds": seconds},
        )
        looks = [json.loads(line) for line in (Path(place) / "r" / "metrics.jsonl").read_text().splitlines()]
    made = run.summary["samples_per_insert"]
    assert made > 0.7 * BATCH / EVERY, f"only {made:.2f} samples a move were learned from"
    first, *_, last = [m for m in looks if m["updates"]][:-1]
    return float((last["steps"] - first["steps"]) / (last["wall"] - first["wall"]))


def theirs(seconds: float) -> float:
    """Moves a second of OpenSpiel's agents, once they learn."""
    from open_spiel.python import rl_environment
    from open_spiel.python.pytorch import dqn

    torch.set_num_threads(1)
    env = rl_environment.Environment(GAME)
    size, moves = env.observation_spec()["info_state"][0], env.action_spec()["num_actions"]
    agents = [
        dqn.DQN(
            player_id=i,
            state_representation_size=size,
            num_actions=moves,
            hidden_layers_sizes=list(HIDDEN),
            replay_buffer_capacity=100_000,
            batch_size=BATCH,
            learn_every=EVERY,
            optimizer_str="adam",
            learning_rate=5e-4,
        )
        for i in range(2)
    ]
    count, begun = 0, 0.0
    while not begun or time.perf_counter() - begun < seconds:
        step = env.reset()
        while not step.last():
            step = env.step([agents[step.observations["current_player"]].step(step).action])
            count += 1
        for agent in agents:
            agent.step(step)
        if not begun and count > 2500:  # both learn from 1,000 moves of their own on
            count, begun = 0, time.perf_counter()
    return count / (time.perf_counter() - begun)


def acting(seconds: float) -> float:
    """Moves a second of games and network alone."""
    run = complete_run(run_from_dict({"env": f"openspiel:{GAME}", **OPTIONS}).as_new())
    env: Any = make_environment(run, UserObjects(), COPIES, np.random.SeedSequence(0))
    act, _ = make_flat_network(run, UserObjects(), env).make_acting_functions()
    choose = EpsilonGreedy(env.head, COPIES)
    choose.epsilon[:] = 0.1
    rng, state, starts = np.random.default_rng(0), np.zeros((COPIES, 0), np.float32), np.zeros(COPIES, bool)
    obs, mask = env.reset()
    count, begun = 0, time.perf_counter()
    while time.perf_counter() - begun < seconds:
        step = env.step(choose(act(obs, state, starts)[0], rng, mask))
        obs, mask = step.obs, step.mask
        count += int(step.valid.sum())
    return count / (time.perf_counter() - begun)


def gradients(seconds: float) -> float:
    """Gradients a second of the same network and batches alone."""
    run = complete_run(run_from_dict({"env": f"openspiel:{GAME}", **OPTIONS}).as_new())
    env = make_environment(run, UserObjects(), 1, np.random.SeedSequence(0))
    policy, target = (make_network(run, UserObjects(), env) for _ in range(2))
    (_, gradient), _ = flatten(policy), flatten(target)
    learning, rng = Backward(run, policy, target, lambda *_, **__: None), np.random.default_rng(0)
    seen, following = rng.integers(0, 2, (2, BATCH, *env.shape)).astype(np.float32)
    some = np.ones(BATCH, np.float32)
    batch = Batch(
        seen,
        rng.integers(0, env.head.outputs, BATCH),
        0 * some,
        -some,
        following,
        np.ones((BATCH, env.head.outputs), bool),
        some,
        0 * some,
    )
    count, begun = 0, time.perf_counter()
    while time.perf_counter() - begun < seconds:
        gradient[:] = 0
        learning.differentiate(batch, 0)
        count += 1
    return count / (time.perf_counter() - begun)


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--seconds", type=float, default=15.0)
    parser.add_argument("--repeats", type=int, default=3)
    parser.add_argument("--json", action="store_true")
    a = parser.parse_args()
    if a.seconds < 4:
        parser.error(f"--seconds: {a.seconds:g}, but 4 are the least: runs are timed by their metrics, a line a second")
    sides = {
        "ours": ours,
        "ours, two": partial(ours, learners=2),
        "OpenSpiel": theirs,
        "acting": acting,
        "gradients": gradients,
    }
    found: dict[str, list[float]] = {name: [] for name in sides}
    for _ in range(a.repeats):
        for name, side in sides.items():
            found[name].append(side(a.seconds))
    result: dict[str, Any] = {**about(), "open_spiel": version("open_spiel"), "seconds": a.seconds}
    result |= {name: spread(values) for name, values in found.items()}
    middle = {name: float(np.median(values)) for name, values in found.items()}
    best = max(middle["ours"], middle["ours, two"])
    result["times_openspiel"] = best / middle["OpenSpiel"]
    result["bound"] = len(os.sched_getaffinity(0)) / (1 / middle["acting"] + 1 / (EVERY * middle["gradients"]))
    result["bound_over_ours"] = result["bound"] / best
    if a.json:
        print(json.dumps(result))
        return
    for name in ("command", "date", "versions", "machine"):
        print(f"{name}: {result[name]}")
    print(f"open_spiel {result['open_spiel']}; {a.repeats} turns of {a.seconds:.0f} s\n")
    for name, values in found.items():
        unit = "      /s" if name == "gradients" else "moves/s"
        print(f"{name:<10} {np.median(values):>9,.0f} {unit}  ({min(values):,.0f} to {max(values):,.0f})")
    print(f"{'bound':<10} {result['bound']:>9,.0f} moves/s")
    print(f"\nours / OpenSpiel {result['times_openspiel']:.1f}")
    print(f"bound / ours     {result['bound_over_ours']:.2f}")


if __name__ == "__main__":
    main()
