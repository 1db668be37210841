"""The speed of networks and losses that people bring, beside Stable-Baselines3, eager torch or compiled peers.

    python -m benchmarks.versus.any_network [--rows NAME ...] [--turns 3] [--seconds 6]
    python -m benchmarks.versus.any_network --rows norm-compiled elu-compiled --sbx-python PYTHON [--peer-seconds 120]

The sides take turns, each in a new interpreter. A figure is the steps/s of a run without an end and with otherwise
default options, after its start and its compilation. Stable-Baselines3 gets the same layers, batch and number of
updates, and the better of one and two threads.

The rows `*-compiled` are beside SBX and a loop under torch.compile, which get the layers, hyperparameters and
normalization of our run. There a figure is the steps/s of `--peer-seconds` from the call that starts training, with
the start and the compilation, and with empty caches. A peer runs with one thread and with all cores in the first turn,
and keeps the faster. These rows are among the default ones if `--sbx-python` names the Python of an environment with
SBX. Give it the versions of Gymnasium and MuJoCo that ours has:

    python -m venv ../sbx
    ../sbx/bin/pip install torch --index-url https://download.pytorch.org/whl/cpu
    ../sbx/bin/pip install sbx-rl==0.28.0 $(python -m pip freeze | grep -E '^(gymnasium|mujoco)==') 'gymnasium[mujoco]'
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field, fields
from itertools import chain
from pathlib import Path
from typing import Any

from benchmarks.common.figures import about, median_and_range
from benchmarks.versus import common_networks as networks
from benchmarks.versus.own_network import PONG, compute_rate
from benchmarks.versus.peers.timed_ppo import Setting, Tally

SB3, COPY = "Stable-Baselines3", "a copy of "
EAGER = "eager torch", {"compile": False}
WITHOUT_KERNELS = "eager torch", {"compile": False, "kernels": False}
WARM_UPDATES = 32
ENDLESS = {"total_steps": 10**9, "target_return": None, "verdict": False, "show": "none"}
CACHES = "XDG_CACHE_HOME", "TORCHINDUCTOR_CACHE_DIR", "TMPDIR"  # Inductor's precompiled headers are in the last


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
        WITHOUT_KERNELS,
    ),
    "loss": Row("PPO with a copied loss", "Pendulum-v1", {"algorithm": f"{COPY}ppo"}),
    "built-in": Row("PPO with the built-in loss", "Pendulum-v1", {"algorithm": "ppo"}),
    "attention": Row("PPO, attention", "Acrobot-v1", {"algorithm": "ppo", "network": networks.Entities}, EAGER),
    "sac": Row(
        "SAC, an actor and critics",
        "Pendulum-v1",
        {"algorithm": "sac", "network": {"actor": networks.Actor, "critic": networks.Critic}},
        EAGER,
    ),
    "xqc": Row("XQC", "Pendulum-v1", {"algorithm": "xqc"}, EAGER),
    # Nothing was tuned on the following rows.
    "residual": Row("PPO, residual blocks", "Acrobot-v1", {"algorithm": "ppo", "network": networks.Residual}, EAGER),
    "wide": Row(
        "PPO, residual blocks of 1,024",
        "HalfCheetah-v5",
        {"algorithm": "ppo", "network": networks.make_wide_residual},
        EAGER,
    ),
    "gelu": Row(
        "PPO, 512, 512 with GELU",
        "HalfCheetah-v5",
        {"algorithm": "ppo", "network": networks.make_gelu},
        WITHOUT_KERNELS,
    ),
    "dueling": Row("DQN, dueling with Mish", "Acrobot-v1", {"algorithm": "dqn", "network": networks.Dueling}, EAGER),
    "board": Row(
        "DQN, residual convolutions", "openspiel:connect_four", {"algorithm": "dqn", "network": networks.Board}, EAGER
    ),
    "a3c-loss": Row("A3C with a copied loss", "CartPole-v1", {"algorithm": f"{COPY}a3c"}, EAGER),
    "td3-loss": Row("TD3 with a copied loss", "Pendulum-v1", {"algorithm": f"{COPY}td3"}, EAGER),
}
COMPILED_ROWS = {f"{name}-compiled": ROWS[name] for name in ("norm", "elu")}


def train_for(row: Row, changes: dict[str, Any], seconds: float, place: Path) -> tuple[float, Any]:
    """Return the steps/s of these seconds, and the result."""
    import slipstream as ss

    options = row.options | changes
    if options["algorithm"].startswith(COPY):
        original = Path(ss.__file__).with_name("algos") / f"{options['algorithm'].removeprefix(COPY)}.py"
        options["algorithm"] = shutil.copy(original, f"{place}/copied.py")
    marks: list[tuple[float, int]] = []

    def mark(progress: Any) -> None:
        if progress.updates >= WARM_UPDATES and (not marks or progress.steps > marks[-1][1]):
            marks.append((time.perf_counter(), progress.steps))
        if len(marks) > 3 and time.perf_counter() > marks[0][0] + seconds:
            progress.stop()

    result = ss.train(row.env, run=place / "run", on_update=mark, **ENDLESS, **options)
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
        return {"rate": rate, "route": read_route(result.directory)}


def read_route(directory: Path) -> str:
    """Return how a run has computed its gradients."""
    log = (directory / "log.jsonl").read_text(encoding="utf-8")
    return "kernels" if "by compiled kernels" in log else "graph" if "the loss is compiled" in log else "eager"


def measure_from_start(name: str, seconds: float) -> dict[str, object]:
    """Return our `rate` with the start and the compilation, the `return`, the `route`, and the peers' `setting`."""
    import slipstream as ss
    from slipstream.config.files import load_config

    def mark(progress: ss.Progress) -> None:
        if not tally.note_update(progress.steps, progress.mean_return):
            progress.stop()

    row = COMPILED_ROWS[name]
    with tempfile.TemporaryDirectory() as place:
        tally = Tally(seconds)
        result = ss.train(row.env, run=Path(place, "run"), on_update=mark, **ENDLESS, **row.options)
        run = load_config(result.directory / "config.yaml")
        route = read_route(result.directory)
    options = vars(run) | vars(run.algo) | {"envs": run.worker_count * run.copies}
    setting = Setting(**{each.name: options[each.name] for each in fields(Setting)})
    return tally.describe_figures() | {"route": route, "setting": asdict(setting)}


def run_side(command: list[str], variables: dict[str, str] | None = None) -> dict[str, Any]:
    """Return the figures that a command prints last."""
    done = subprocess.run(command, env=variables, capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(done.stderr)
    return json.loads(done.stdout.splitlines()[-1])  # type: ignore[no-any-return]


def make_command(call: str) -> list[str]:
    """Return the command that calls a function of this file in a new interpreter."""
    return [sys.executable, "-c", f"import json, benchmarks.versus.any_network as own; print(json.dumps(own.{call}))"]


@contextmanager
def empty_caches() -> Iterator[dict[str, str]]:
    """Yield the environment variables of a side that finds nothing compiled."""
    with tempfile.TemporaryDirectory() as place:
        yield os.environ | dict.fromkeys(CACHES, place) | {"JAX_ENABLE_COMPILATION_CACHE": "false"}


def measure_peer(
    python: str, module: str, setting: dict[str, object], threads: int, seconds: float
) -> dict[str, float]:
    """Return a peer's `rate`, `return` and `threads`."""
    command = [python, "-m", f"benchmarks.versus.peers.{module}", json.dumps(setting), str(threads), str(seconds)]
    with empty_caches() as variables:
        return run_side(command, variables | {"OMP_NUM_THREADS": str(threads)}) | {"threads": threads}


def compare_steady(name: str, turn_count: int, seconds: float) -> list[str]:
    """Return the cells of one of `ROWS`."""
    commands = [make_command(f"measure_here({name!r}, {is_ours}, {seconds})") for is_ours in (True, False)]
    turns = [[run_side(command) for command in commands] for _ in range(turn_count)]
    ours, theirs = ([turn[side]["rate"] for turn in turns] for side in range(2))
    row = ROWS[name]
    cells = [f"{row.title}, on {row.env}", turns[0][0]["route"], median_and_range(ours, ",.0f"), row.beside[0]]
    return [*cells, median_and_range(theirs, ",.0f"), f"{statistics.median(ours) / statistics.median(theirs):.2f}"]


def compare_compiled(name: str, turn_count: int, seconds: float, sbx_python: str) -> list[str]:
    """Return the cells of one of `COMPILED_ROWS`."""
    peers = [(sbx_python, "sbx_side"), (sys.executable, "compiled_loop_side")]
    cores = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count()
    choices = {peer: {1, cores} for peer in peers}
    turns = []
    for _ in range(turn_count):
        with empty_caches() as variables:
            turn = [run_side(make_command(f"measure_from_start({name!r}, {seconds})"), variables)]
        for peer in peers:
            tried = [measure_peer(*peer, turn[0]["setting"], threads, seconds) for threads in choices[peer]]
            turn.append(max(tried, key=lambda figures: figures["rate"]))
            choices[peer] = {turn[-1]["threads"]}
        turns.append(turn)
    sides = list(zip(*turns, strict=True))
    rates = [[figures["rate"] for figures in side] for side in sides]
    returns = [statistics.median(figures["return"] for figures in side) for side in sides]
    ours, *theirs = map(statistics.median, rates)
    row = COMPILED_ROWS[name]
    cells = [f"{row.title}, on {row.env}", turns[0][0]["route"], *(median_and_range(each, ",.0f") for each in rates)]
    cells.append(f"{ours / max(theirs):.2f}" if max(theirs) else "no peer has finished a batch")
    cells.append("; ".join(str(figures["threads"]) for figures in turns[0][1:]))
    return [*cells, "; ".join(f"{each:,.0f}" for each in returns)]


def print_table(titles: list[str], rows: Iterable[list[str]]) -> None:
    """Print each row as soon as it is measured."""
    print()
    for cells in chain([titles, ["---"] * len(titles)], rows):
        print(f"| {' | '.join(cells)} |", flush=True)


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", nargs="+", choices=[*ROWS, *COMPILED_ROWS])
    parser.add_argument("--turns", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=6)
    parser.add_argument("--peer-seconds", type=float, default=120, help="of each side of the rows *-compiled")
    parser.add_argument("--sbx-python", help="the Python of an environment with SBX")
    arguments = parser.parse_args()
    turns, sbx_python = arguments.turns, arguments.sbx_python
    names = arguments.rows or [*ROWS, *(COMPILED_ROWS if sbx_python else ())]
    steady = [name for name in names if name in ROWS]
    compiled = [name for name in names if name in COMPILED_ROWS]
    if compiled and not (sbx_python and shutil.which(sbx_python)):
        parser.error(f"{compiled[0]} needs --sbx-python, the Python of an environment with SBX; see --help")
    print(about()["machine"])
    if steady:
        titles = ["work", "route", "steps/s", "beside", "steps/s", "ratio"]
        print_table(titles, (compare_steady(name, turns, arguments.seconds) for name in steady))
    if compiled:
        seconds = arguments.peer_seconds
        titles = [f"work, in its first {seconds:g} s", "route", "steps/s", "SBX", "torch.compile"]
        titles += ["ratio to the faster", "peers' threads", "last mean returns"]
        print_table(titles, (compare_compiled(name, turns, seconds, sbx_python) for name in compiled))


if __name__ == "__main__":
    main()
