"""CartPole-v1 until solved, by DQN: Slipstream beside Stable-Baselines3 with its tuned settings, in turn, in one run.

As in cartpole.py: every contestant is a fresh process, timed from the start of its command to its end, and stops when
the mean return of its last 100 training episodes (with their random actions) reaches 475. Runs that do not get there
within their cap are counted with the steps and time they used and named. Processor time is that of all processes of a
command: on a machine that does other things it says more than wall time.

    pip install 'slipstream-rl[bench]'
    python -m benchmarks.versus.dqn  # 5 seeds of each
    python -m benchmarks.versus.dqn --quick  # 1 seed of each
"""

from __future__ import annotations

import argparse
import json
import resource
import statistics
import sys
import time
from pathlib import Path
from typing import Any

from benchmarks.common.time_to_target import TARGET, Contestant, every_seed, one_run, table, values

CAP = {"sb3-dqn": 100_000, "slipstream-dqn": 200_000}


def contestants() -> list[Contestant]:
    """Both, in the order of a turn."""
    train = ("-m", "slipstream", "train", "CartPole-v1", "--json", "--algo", "dqn")
    return [
        Contestant(
            "slipstream-dqn",
            "Slipstream DQN, its preset",
            (*train, "--total-steps", str(CAP["slipstream-dqn"])),
            ours=True,
        ),
        Contestant("sb3-dqn", "Stable-Baselines3 DQN, tuned", (str(Path(__file__).resolve()), "--side", "sb3-dqn")),
    ]


def stable_baselines(seed: int) -> dict[str, Any]:
    """Train DQN of Stable-Baselines3 with the published tuned settings (rl-baselines3-zoo).

    Learning rate 2.3e-3, batches of 64, 128 updates every 256 steps, from step 1,000 on; the target network is copied
    every 10 steps, the share of random actions falls to 0.04 within 8,000 steps, an MLP of 256 and 256 units. The
    zoo stops after 50,000 steps; here it may go on to the cap.
    """
    import torch
    from stable_baselines3 import DQN
    from stable_baselines3.common.callbacks import BaseCallback
    from stable_baselines3.common.env_util import make_vec_env

    torch.set_num_threads(1)

    class UntilSolved(BaseCallback):
        """Notes the first step; stops at the target."""

        def __init__(self) -> None:
            super().__init__()
            self.first, self.solved_at = 0.0, None

        def _on_training_start(self) -> None:
            self.first = time.monotonic()

        def _on_step(self) -> bool:
            done = self.model.ep_info_buffer
            if len(done) == 100 and sum(e["r"] for e in done) / 100 >= TARGET:
                self.solved_at = self.num_timesteps
            return self.solved_at is None

    cap = CAP["sb3-dqn"]
    model = DQN(
        "MlpPolicy",
        make_vec_env("CartPole-v1", 1, seed=seed),
        learning_rate=2.3e-3,
        batch_size=64,
        buffer_size=100_000,
        learning_starts=1_000,
        gamma=0.99,
        target_update_interval=10,
        train_freq=256,
        gradient_steps=128,
        exploration_fraction=0.16 * 50_000 / cap,
        exploration_final_eps=0.04,
        policy_kwargs={"net_arch": [256, 256]},
        seed=seed,
        device="cpu",
    )
    watch = UntilSolved()
    model.learn(total_timesteps=cap, callback=watch)
    seconds = time.monotonic() - watch.first
    returns = [e["r"] for e in model.ep_info_buffer]
    return {
        "steps": model.num_timesteps,
        "seconds": seconds,
        "steps_per_second": model.num_timesteps / seconds,
        "solved_at": watch.solved_at,
        "mean_return": sum(returns) / len(returns),
        "first_step_clock": watch.first,
    }


def processor_seconds() -> float:
    """Processor time of all commands that have ended, their own processes included."""
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


def report(runs: list[dict[str, Any]]) -> str:
    """The tables, in Markdown."""
    everyone = contestants()
    walls = {c.name: statistics.median(values(runs, c.name, "wall")) for c in everyone if values(runs, c.name, "wall")}
    lines = [*table(runs, everyone), ""]
    if len(walls) == 2:
        ratio = walls["sb3-dqn"] / walls["slipstream-dqn"]
        least = "" if all(r["solved"] for r in runs) else ", at least: not all of its runs got there"
        lines += [f"Wall time, sb3-dqn / slipstream-dqn: {ratio:.1f}{least}", ""]
    for who in walls:
        used = " · ".join(f"{seconds:.1f}" for seconds in values(runs, who, "processor"))
        lines += [f"Processor time of {who}, s, each seed: {used}", ""]
    return "\n".join([*lines, "Every seed:", "", *every_seed(runs, everyone), ""])


def main() -> int:
    """Run both in turn and print the table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seeds", type=int, default=5, help="seeds of each contestant")
    parser.add_argument("--quick", action="store_true", help="one seed of each")
    parser.add_argument("--only", nargs="*", default=[], help="names of the contestants to run")
    parser.add_argument("--out", type=Path, help="write OUT.json and OUT.md")
    parser.add_argument("--side", choices=("sb3-dqn",), help=argparse.SUPPRESS)
    parser.add_argument("--seed", type=int, default=0, help=argparse.SUPPRESS)
    a = parser.parse_args()
    if a.side:
        print(json.dumps(stable_baselines(a.seed)))
        return 0
    runs: list[dict[str, Any]] = []
    text = ""
    for seed in range(1 if a.quick else a.seeds):
        for who in contestants():
            if a.only and who.name not in a.only:
                continue
            before = processor_seconds()
            r = one_run(who, seed)
            r["processor"] = processor_seconds() - before
            runs.append(r)
            told = (
                f"{'solved' if r['solved'] else 'NOT solved'} at {r['steps']:,} steps" if "steps" in r else r["error"]
            )
            print(f"seed {seed}  {who.name:<15} {r['wall']:6.1f} s  {told}", file=sys.stderr, flush=True)
        text = report(runs)
        if a.out:
            a.out.with_suffix(".md").write_text(text)
            a.out.with_suffix(".json").write_text(json.dumps(runs, indent=1))
    print(text)
    return int(any("error" in r for r in runs))


if __name__ == "__main__":
    sys.exit(main())
