"""The command with no options on more cores, on more simulators, and with more workers.

    python -m benchmarks.system.asynchrony [--parts cores simulators ...] [--seeds N] [--only NAME ...]

cores: steps/s on two cores against one, in turns (Linux), beside the rule sync.
simulators: the whole call on simulators that wait off the CPU, as a fraction of the speed that they have if none is
ever idle, beside Stable-Baselines3's PPO with SubprocVecEnv (extra bench).
off_policy: the same under XQC. Both parts leave out the verdict, whose episodes are not counted as steps.
workers: scores with 1, 2, 8 and 32 workers; 0 is random play and 1 the environment's controller.
waits: the same on simulators that wait, with 20,000 steps.
objectives: the decoupled objective beside the default one.
race: return against wall time on 16 uneven simulators, beside Stable-Baselines3, as docs/images/simulators.png.
"""

from __future__ import annotations

import argparse
import random
import statistics
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import gymnasium as gym
import numpy as np

import slipstream as ss
from benchmarks.common.figures import about, median_and_range
from benchmarks.common.processes import on_cores
from benchmarks.learning.defaults import industry, workaday
from benchmarks.learning.defaults.measure import by_policy, ends, score, trained
from slipstream.config.files import load_config

USUAL, SLOW, RESET = 0.010, 0.100, 0.5  # seconds; a tenth of the steps are slow
MEAN = 0.9 * USUAL + 0.1 * SLOW
FAILED = 0.8  # a lower score is a failed seed
WORKERS = (1, 2, 8, 32)
PICTURE = Path(__file__).parents[2] / "docs" / "images" / "simulators.png"


class Waiting(gym.Wrapper):
    """An environment behind the waits of a solver on a server. They have their own generator, so the task is the same.

    `straggler`: the first environment is ten times as slow. `uneven`: episodes are cut after 20 to 96 steps.
    """

    def __init__(
        self, kind: type, env_index: int = 0, straggler: bool = False, uneven: bool = False, scale: float = 1.0
    ) -> None:
        super().__init__(kind())
        self.luck, self.uneven, self.left = random.Random(), uneven, 0
        self.scale = scale * (10 if straggler and env_index == 0 else 1)

    def reset(self, **arguments: Any) -> Any:
        time.sleep(self.scale * RESET)
        found = super().reset(**arguments)
        self.left = int(self.np_random.integers(20, 97)) if self.uneven else -1
        return found

    def step(self, action: Any) -> Any:
        time.sleep(self.scale * (SLOW if self.luck.random() < 0.1 else USUAL))
        obs, reward, terminated, truncated, info = super().step(action)
        self.left -= 1
        return obs, reward, terminated, truncated or not self.left, info


@dataclass(frozen=True)
class Simulators:
    """A row of the table: how many simulators (0: no option), and of which kind."""

    count: int
    steps: int = 20_000
    kind: dict[str, bool] = field(default_factory=dict)

    def worth(self, count: int) -> float:
        """The number of usual simulators that are as fast as `count` of these."""
        return count - 0.9 * bool(self.kind.get("straggler"))

    def __str__(self) -> str:
        return f"{self.count or 'no option'}, {self.steps:,} steps{''.join(f', {name}' for name in self.kind)}"


SIMULATORS = [
    Simulators(count, steps, kind)
    for kind in ({}, {"uneven": True}, {"straggler": True})
    for count, steps in ((0, 20_000), (16, 20_000), (64, 100_000))
]
Curve = list[tuple[float, float]]  # the seconds since the call and the return, of each episode


def cores(seeds: int, only: list[str]) -> None:
    """Steps/s of the default command on one core and on two."""
    file = Path(workaday.__file__)
    envs = {
        "Pendulum-v1": 200_000,
        **{f"{file}:{kind.__name__}": 200_000 for kind in workaday.ALL},
        "Hopper-v5": 60_000,
    }

    def speed(count: int, env: str, seed: int, *options: str) -> float:
        with tempfile.TemporaryDirectory() as place:
            arguments = [env, "--total-steps", str(envs[env]), "--seed", str(seed), "--run", f"{place}/run", *options]
            return on_cores(count, [sys.executable, "-m", "slipstream", "train", *arguments, "--json"])[
                "steps_per_second"
            ]

    print(
        "\n| environment | one core, steps/s | two cores, times that | two cores under `sync` |\n" + "| --- " * 4 + "|"
    )
    for env in (env for env in envs if not only or env.rpartition(":")[2] in only):
        sync = "--algo", "ppo", "--update", "sync"
        one, two, synchronous = np.array(
            [(speed(1, env, seed), speed(2, env, seed), speed(2, env, seed, *sync)) for seed in range(seeds)]
        ).T
        ratios = (median_and_range((other / one).tolist(), ".2f") for other in (two, synchronous))
        print(
            f"| {env.rpartition(':')[2]} | {median_and_range(one.tolist(), ',.0f')} | {' | '.join(ratios)} |",
            flush=True,
        )


class Measured(NamedTuple):
    """A run on simulators. Its speeds are fractions of the open simulators' own."""

    whole_call: float
    training: float  # from the start of the workers on, so without examining the environment
    score: float
    curve: Curve


def ours(row: Simulators, seed: int, **options: Any) -> Measured:
    """Train on a row's simulators."""
    curve: Curve = []
    with tempfile.TemporaryDirectory() as place:
        begun = time.perf_counter()
        run = ss.train(
            Waiting,
            env_kwargs={"kind": workaday.Thermostat, **row.kind},
            total_steps=row.steps,
            seed=seed,
            run=f"{place}/run",
            show="none",
            on_episode=lambda _, episode: curve.append((time.perf_counter() - begun, episode.total_reward)),
            **{"algorithm": "ppo", "verdict": False, **({"workers": row.count} if row.count else {}), **options},
        )
        seconds, alone = time.perf_counter() - begun, run.steps * MEAN + run.episodes * RESET
        config = load_config(run.directory / "config.yaml")
        ideal = alone / row.worth(config.worker_count * config.copies)
        return Measured(ideal / seconds, ideal / run.seconds, _score(workaday.Thermostat, run), curve)


def theirs(row: Simulators, seed: int, seconds: float) -> tuple[float, Curve]:
    """The same fraction and curve of Stable-Baselines3 for `seconds` of training; its start is not counted.

    It gets normalization, rescaled actions, and about the batch and the decaying learning rate that Slipstream derives.
    """
    import torch
    from stable_baselines3 import PPO
    from stable_baselines3.common.monitor import Monitor
    from stable_baselines3.common.vec_env import SubprocVecEnv, VecNormalize

    def make(index: int) -> gym.Env:
        env = Waiting(workaday.Thermostat, index, **row.kind)
        return Monitor(gym.wrappers.RescaleAction(env, np.float32(-1), np.float32(1)))

    torch.set_num_threads(1)
    count, curve = row.count or 8, []
    batch = 512 if row.steps < 60_000 else 1024
    envs = VecNormalize(SubprocVecEnv([partial(make, i) for i in range(count)], start_method="fork"))
    network = {"log_std_init": -0.7, "activation_fn": torch.nn.ReLU}
    shape = batch // count, batch // 4
    model = PPO("MlpPolicy", envs, lambda left: 3e-3 * left, *shape, gae_lambda=0.9, policy_kwargs=network, seed=seed)
    begun = time.perf_counter()

    def watch(variables: dict[str, Any], _: object) -> bool:
        now = time.perf_counter() - begun
        curve.extend((now, info["episode"]["r"]) for info in variables["infos"] if "episode" in info)
        return now < seconds

    model.learn(row.steps, watch)
    elapsed = time.perf_counter() - begun
    envs.close()
    return (model.num_timesteps * MEAN + len(curve) * RESET) / elapsed / row.worth(count), curve


def simulators(seeds: int, only: list[str]) -> None:
    """The fraction of the simulators' own speed."""
    print("\n| simulators | whole call | training | score of each seed | `SubprocVecEnv` |\n" + "| --- " * 5 + "|")
    counts = {int(name) for name in only if name.isdigit()}
    kinds = {name for name in only if not name.isdigit()}
    for row in SIMULATORS:
        if (counts and row.count not in counts) or (kinds and not kinds & set(row.kind)):
            continue
        cells = _format_runs([ours(row, seed) for seed in range(seeds)], 1, ".0%")
        print(f"| {row} | {cells} | {theirs(row, 0, 30)[0]:.0%} |", flush=True)


def off_policy(seeds: int, only: list[str]) -> None:
    """The speed of the default algorithm for 12,000 steps, in simulators that are never idle."""
    print("\n| options | simulators | whole call | training | score of each seed |\n" + "| --- " * 5 + "|")
    for count, options in ((8, {}), (16, {"workers": 2, "copies": 8})):
        runs = [ours(Simulators(0, 12_000), seed, algorithm=None, **options) for seed in range(seeds)]
        print(f"| {options or 'none'} | {count} | {_format_runs(runs, count, '.1f')} |", flush=True)


def _format_runs(runs: list[Measured], unit: int, form: str) -> str:
    *speeds, scores, _ = zip(*runs, strict=True)
    cells = [median_and_range([unit * fraction for fraction in speed], form) for speed in speeds]
    return " | ".join([*cells, " · ".join(f"{value:.2f}" for value in scores)])


def _table(kinds: list[type], seeds: int, train: Any, together: int = 1) -> None:
    print(
        "\n| environment | "
        + " | ".join(f"{n} workers" for n in WORKERS)
        + " |\n"
        + "| --- " * (len(WORKERS) + 1)
        + "|"
    )
    failed = dict.fromkeys(WORKERS, 0)
    for kind in kinds:
        cells = []
        for workers in WORKERS:
            with ThreadPoolExecutor(together) as pool:
                scores = list(pool.map(partial(train, kind, workers), range(seeds)))
            failed[workers] += sum(value < FAILED for value in scores)
            cells.append(f"**{statistics.median(scores):.2f}** ({' '.join(f'{value:.2f}' for value in scores)})")
        print(f"| {kind.__name__} | {' | '.join(cells)} |", flush=True)
    print(f"| seeds below {FAILED} | {' | '.join(map(str, failed.values()))} |")


def _score(kind: type, run: ss.Result) -> float:
    return score(kind, by_policy(ss.load(run)))


def workers(seeds: int, only: list[str]) -> None:
    """Scores after 100,000 steps."""
    kinds = [kind for kind in (*workaday.ALL, *industry.ALL) if not only or kind.__name__ in only]
    _table(kinds, seeds, lambda kind, n, seed: trained(kind, 100_000, seed, partial(_score, kind), workers=n))


def waits(seeds: int, only: list[str]) -> None:
    """Scores after 20,000 steps. With few workers the waits are shorter, so that no run takes more than a minute."""

    def train(kind: type, count: int, seed: int) -> float:
        arguments = {"kind": kind, "scale": min(1.0, count / 16)}
        return trained(
            Waiting, 20_000, seed, partial(_score, kind), env_kwargs=arguments, algorithm="ppo", workers=count
        )

    kinds = [workaday.Thermostat, workaday.Inventory, workaday.LoadBalancer]
    _table([kind for kind in kinds if not only or kind.__name__ in only], seeds, train, together=3)


def objectives(seeds: int, only: list[str]) -> None:
    """Clipping against the behaviour policy, and the decoupled objective, with a learner and under the rule lock."""
    print("\n| | clipped against the behaviour policy | decoupled |\n| --- | --- | --- |")

    def line(name: str, form: str, *arguments: Any, **options: Any) -> None:
        env, steps, measure = arguments
        found = (
            [trained(env, steps, seed, measure, **options, **{"algo.decoupled": on}) for seed in range(seeds)]
            for on in (False, True)
        )
        print(f"| {name} | {' | '.join(' · '.join(f'{v:{form}}' for v in values) for values in found)} |", flush=True)

    for kind in (workaday.Inventory, industry.Cruise):
        line(f"{kind.__name__}, two actors in rounds", ".2f", kind, 100_000, partial(_score, kind), workers=2)
    raw = {"normalize_observations": False, "normalize_rewards": False, "algorithm": "ppo", "update": "lock"}
    large = {"workers": 3, "copies": 8, "algo.rollout_steps": 256, "algo.minibatches": 32, "algo.learning_rate": 3e-3}
    line("Pendulum, `lock`", ".0f", "Pendulum-v1", 120_000, lambda run: ss.evaluate(run, 20).mean, **raw, **large)


def race(seeds: int, only: list[str]) -> None:
    """Plot the training return against wall time on 16 simulators."""
    import matplotlib.pyplot as plt

    row, (low, high) = Simulators(16), ends(workaday.Thermostat)
    figure, axes = plt.subplots(figsize=(7, 4.1), layout="constrained")
    sides = {
        "Slipstream": [ours(row, seed).curve for seed in range(seeds)],
        "Stable-Baselines3, SubprocVecEnv": [theirs(row, seed, 200)[1] for seed in range(seeds)],
    }
    for colour, (name, curves) in enumerate(sides.items()):
        for seed, curve in enumerate(curves):
            seconds, returns = np.array(curve).T
            mean = np.convolve(returns, np.ones(row.count) / row.count, "valid")
            axes.plot(seconds[row.count - 1 :], mean, f"C{colour}", linewidth=1.2, label=None if seed else name)
        print(f"{name}: {median_and_range([curve[-1][0] for curve in curves], '.0f')} s")
    axes.axhline(high, color="grey", linestyle="--", linewidth=1, label="a hand-written controller")
    axes.axhline(low, color="grey", linestyle=":", linewidth=1, label="random play")
    axes.set(xlabel="wall time, s", ylabel=f"mean return of {row.count} episodes", xlim=0)
    axes.set_title(f"{row.steps:,} steps of a thermostat on {row.count} uneven simulators, {seeds} seeds", size=11)
    figure.legend(loc="outside lower center", ncols=2, frameon=False)
    figure.savefig(PICTURE, dpi=110)


PARTS = {part.__name__: part for part in (cores, simulators, off_policy, workers, waits, objectives, race)}


def main() -> None:
    """Measure and print the tables."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--parts", nargs="+", default=list(PARTS), choices=list(PARTS))
    parser.add_argument("--seeds", type=int, help="default: 5, and 3 for simulators and race")
    parser.add_argument(
        "--only", nargs="+", default=[], metavar="NAME", help="environments, or numbers or kinds of simulators"
    )
    a = parser.parse_args()
    print(about()["machine"])
    for name in a.parts:
        PARTS[name](a.seeds or (3 if name in ("simulators", "race") else 5), a.only)


if __name__ == "__main__":
    main()
