"""The speed of networks and losses that people bring, beside Stable-Baselines3 or eager torch.

    python -m benchmarks.versus.any_network [--rows NAME ...] [--turns 3] [--seconds 6]

The sides take turns, each in a new interpreter. A figure is the steps/s of a run without an end and with otherwise
default options, after its start and its compilation. Stable-Baselines3 gets the same layers, batch and number of
updates, and the better of one and two threads.
"""

from __future__ import annotations

import argparse
import json
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from benchmarks.common.figures import about, median_and_range
from benchmarks.versus import common_networks as networks
from benchmarks.versus.own_network import PONG, compute_rate

SB3, COPY = "Stable-Baselines3", "a copy of ppo.py"
EAGER = "eager torch", {"compile": False}
WARM_UPDATES = 32


@dataclass(frozen=True)
class Row:
    """The options of a run, and the title and the changed options of the side beside it."""

    title: str
    env: str
    options: dict[str, Any]
    beside: tuple[str, dict[str, Any]] = field(default=(SB3, {}))


ROWS = {
    "norm": Row("PPO, MLPs with LayerNorm", "Acrobot-v1", {"algorithm": "ppo", "network": networks.make_normalized}),
    "elu": Row("PPO, 256, 128, 64 with ELU", "HalfCheetah-v5", {"algorithm": "ppo", "network": networks.make_legged}),
    "gru": Row(
        "PPO, a GRU",
        "Acrobot-v1",
        {"algorithm": "ppo", "network": networks.Recurrent},
        ("an LSTM", {"network": networks.WithLstm}),
    ),
    "padded": Row(
        "A3C, padded convolutions with ELU, an LSTM",
        PONG,
        {"algorithm": "a3c", "workers": 8, "algo": {"replays": 0}, "network": networks.Padded},
        ("eager torch", {"compile": False, "kernels": False}),
    ),
    "loss": Row("PPO with a copied loss", "Pendulum-v1", {"algorithm": COPY}),
    "attention": Row("PPO, attention", "Acrobot-v1", {"algorithm": "ppo", "network": networks.Entities}, EAGER),
    "sac": Row(
        "SAC, an actor and critics",
        "Pendulum-v1",
        {"algorithm": "sac", "network": {"actor": networks.Actor, "critic": networks.Critic}},
        EAGER,
    ),
    "xqc": Row("XQC", "Pendulum-v1", {"algorithm": "xqc"}, EAGER),
}


def train_for(row: Row, changes: dict[str, Any], seconds: float, place: Path) -> tuple[float, Any]:
    """Return the steps/s of these seconds, and the result."""
    import slipstream as ss
    from slipstream.algos import ppo

    options = row.options | changes
    if options["algorithm"] == COPY:
        options["algorithm"] = shutil.copy(ppo.__file__, f"{place}/copied_ppo.py")
    marks: list[tuple[float, int]] = []

    def mark(progress: Any) -> None:
        if progress.updates >= WARM_UPDATES and (not marks or progress.steps > marks[-1][1]):
            marks.append((time.perf_counter(), progress.steps))
        if len(marks) > 3 and time.perf_counter() > marks[0][0] + seconds:
            progress.stop()

    endless = {"total_steps": 10**9, "target_return": None, "verdict": False, "show": "none"}
    result = ss.train(row.env, run=place / "run", on_update=mark, **endless, **options)
    return compute_rate(marks, seconds), result


def measure_sb3(row: Row, seconds: float, place: Path) -> float:
    """Train Stable-Baselines3's PPO in the configuration of a short run of ours."""
    import torch
    from stable_baselines3 import PPO
    from stable_baselines3.common.env_util import make_vec_env

    from slipstream.config.files import load_config

    result = train_for(row, {"compile": False}, 0.5, place)[1]
    run = load_config(result.directory / "config.yaml")
    envs = make_vec_env(run.env, run.worker_count * run.copies)
    batch = envs.num_envs * run.algo.rollout_steps
    size = -(-batch // run.algo.minibatches)
    own = row.options["network"]() if "network" in row.options else None
    widths = list(run.net.hidden) if own is None else [own.pi[-1].in_features]
    layers = {"net_arch": widths, "activation_fn": {"relu": torch.nn.ReLU}.get(run.net.activation, torch.nn.Tanh)}
    model = PPO(
        "MlpPolicy",
        envs,
        n_steps=run.algo.rollout_steps,
        batch_size=size,
        n_epochs=run.algo.epochs,
        policy_kwargs=layers,
    )
    if own is not None:
        model.policy.mlp_extractor.policy_net = own.pi[:-1]
        model.policy.mlp_extractor.value_net = own.v[:-1]
        model.policy.optimizer = torch.optim.Adam(model.policy.parameters(), 3e-4)
    model.learn(batch)
    rates = []
    for threads in (1, 2):
        torch.set_num_threads(threads)
        begun, steps = time.perf_counter(), 0
        while time.perf_counter() < begun + seconds / 2:
            steps += model.learn(batch).num_timesteps
        rates.append(steps / (time.perf_counter() - begun))
    return max(rates)


def measure_here(name: str, is_ours: bool, seconds: float) -> dict[str, Any]:
    """Return a side's `rate`, and for ours the `route` that its log names."""
    row = ROWS[name]
    with tempfile.TemporaryDirectory() as place:
        if not is_ours and row.beside[0] == SB3:
            return {"rate": measure_sb3(row, seconds, Path(place))}
        rate, result = train_for(row, {} if is_ours else row.beside[1], seconds, Path(place))
        log = (result.directory / "log.jsonl").read_text(encoding="utf-8")
    route = "kernels" if "by compiled kernels" in log else "graph" if "the loss is compiled" in log else "eager"
    return {"rate": rate, "route": route}


def measure(name: str, is_ours: bool, seconds: float) -> dict[str, Any]:
    """Call `measure_here` in a new interpreter."""
    call = f"print(json.dumps(own.measure_here({name!r}, {is_ours}, {seconds})))"
    command = [sys.executable, "-c", f"import json, benchmarks.versus.any_network as own; {call}"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(done.stderr)
    return json.loads(done.stdout.splitlines()[-1])  # type: ignore[no-any-return]


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", nargs="+", choices=list(ROWS), default=list(ROWS))
    parser.add_argument("--turns", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=6)
    arguments = parser.parse_args()
    print(about()["machine"])
    print("\n| work | route | steps/s | beside | steps/s | ratio |\n| --- | --- | --- | --- | --- | --- |")
    for name in arguments.rows:
        turns = [[measure(name, side, arguments.seconds) for side in (True, False)] for _ in range(arguments.turns)]
        ours, theirs = ([turn[side]["rate"] for turn in turns] for side in range(2))
        row = ROWS[name]
        cells = [f"{row.title}, on {row.env}", turns[0][0]["route"], median_and_range(ours, ",.0f"), row.beside[0]]
        cells += [median_and_range(theirs, ",.0f"), f"{statistics.median(ours) / statistics.median(theirs):.2f}"]
        print(f"| {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
