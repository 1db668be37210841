"""Devices whose poles differ learn one CartPole policy: is it good on all of them, and what does it cost to send?

    pip install 'slipstream-rl[federated]'
    python -m benchmarks.learning.federated --seeds 5

Beside it a policy that learned on the first device alone, for as many steps as all devices together, and the bytes that
rule `server` sends for the same steps. A device is good at 475, of 500.
"""

from __future__ import annotations

import argparse
import statistics
import tempfile
from pathlib import Path

import slipstream as ss
from benchmarks.common.local_ray import keep_ray_local
from slipstream.config.files import run_from_dict
from slipstream.evaluation.evaluate import measure

ENV = "slipstream/CartPoleVaried-v1"
BODIES = [
    {"length": 0.15},
    {"length": 0.25},
    {"length": 0.4},
    {"length": 0.6},
    {"length": 0.9},
    {"length": 1.3},
    {"length": 0.5, "gravity": 20.0},
    {"length": 1.0, "force": 5.0},
]
EPISODES = 100


def on_each(loaded: ss.Policy, seed: int) -> list[float]:
    """The mean return of a policy with each body."""
    found = []
    for body in BODIES:
        options = run_from_dict({"env_kwargs": body, "seed": seed + 1000}, loaded.run)
        found.append(measure(loaded, options, EPISODES).mean)
    return found


def line(name: str, returns: list[float], sent: float, seconds: float) -> str:
    """One row of the table."""
    each = " ".join(f"{r:4.0f}" for r in returns)
    return f"| {name} | {min(returns):.0f} | {each} | {sent:,.1f} | {seconds:.0f} |"


def main() -> None:
    """Print a table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seeds", type=int, default=5)
    parser.add_argument("--rounds", type=int, default=20)
    parser.add_argument("--local-steps", type=int, default=5_000)
    a = parser.parse_args()
    print("| | least | return on each device | MiB sent | s |\n| --- | --- | --- | --- | --- |", flush=True)
    least = {"federated": [], "alone": []}  # type: dict[str, list[float]]
    for seed in range(a.seeds):
        with tempfile.TemporaryDirectory() as room:
            done = ss.federate(
                ENV,
                clients=len(BODIES),
                rounds=a.rounds,
                local_steps=a.local_steps,
                client_env_kwargs=BODIES,
                evaluate=0,
                seed=seed,
                run=Path(room) / "all",
                say=lambda text: None,
            )
            returns = on_each(ss.load(done), seed)
            least["federated"].append(min(returns))
            print(line(f"federated, seed {seed}", returns, done.bytes / 2**20, done.seconds), flush=True)
            alone = ss.train(
                ENV,
                env_kwargs=BODIES[0],
                update="server",
                total_steps=done.steps,
                target_return=None,
                seed=seed,
                run=Path(room) / "one",
                show="none",
            )
            returns = on_each(ss.load(alone), seed)
            least["alone"].append(min(returns))
            sent = (alone.summary["bytes_up"] + alone.summary["bytes_down"]) / 2**20
            print(line(f"one device, seed {seed}", returns, sent, alone.seconds), flush=True)
    for name, found in least.items():
        spread = f"{min(found):.0f} to {max(found):.0f}"
        print(f"{name}: least return of any device, median {statistics.median(found):.0f}, {spread}")


if __name__ == "__main__":
    with keep_ray_local():
        main()
