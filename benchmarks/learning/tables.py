"""The network for tables beside an MLP on the flattened observation.

    python -m benchmarks.learning.tables [--parts recognition scores larger rows job-shop]
        [--seeds 0 1 2] [--seconds 120]

scores    one run with the default options for a fixed time; 0 is the naive rule, and 1 the classical method
larger    the policies of Deliveries, which has 20 to 40 stops, on 80 stops
rows      the time and memory of a gradient with 40 and with 400 rows
recognition  the runs in which the default options take a 2-D Box for a table; it needs JSSEnv too
job-shop  JSSEnv (Tassel, Gebser and Schekotihin 2021) on Taillard's instances; it needs `pip install JSSEnv`
"""

from __future__ import annotations

import argparse
import tempfile
import time
import tracemalloc
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
from gymnasium import spaces

import slipstream as ss
from benchmarks.common.figures import about
from benchmarks.learning.demanding import scoring
from benchmarks.learning.demanding.development_operations import Deliveries
from benchmarks.learning.demanding.task import make_box
from benchmarks.learning.matrices import NO_TABLES, recognize_tables
from slipstream.config.options import Net
from slipstream.envs.core.spaces import make_action_decoder
from slipstream.envs.tables.layout import lay_out_tables
from slipstream.nets.kernels.library import get_library
from slipstream.nets.kernels.policy import CompiledPolicy

NETWORKS: dict[str, dict[str, Any]] = {"table": {}, "mlp": {"net": {"torso": "mlp"}}}


class LargeDeliveries(Deliveries):
    """Always 80 stops."""

    STEPS = 200
    observation_space = spaces.Dict(stops=make_box(0, 100, (81, 5)), van=make_box(0, 100, (3,)))
    action_space = spaces.Discrete(81)

    def count_places(self, rng: np.random.Generator) -> int:
        return 81


class JobShop(gym.Env):
    """JSSEnv with Gymnasium's `reset`. Its observation has a row for each job, and its last action waits."""

    def __init__(self, instance: str = "ta01") -> None:
        from JSSEnv import envs

        self.shop = envs.JssEnv({"instance_path": Path(envs.__file__).parent / "instances" / instance})
        self.observation_space = self.shop.observation_space
        self.action_space = self.shop.action_space

    def reset(self, *, seed: int | None = None, options: Any = None) -> tuple[Any, dict[str, Any]]:
        return self.shop.reset(), {}

    def step(self, action: int) -> Any:
        return self.shop.step(int(action))


def train_for(env: Any, seconds: float, seed: int, options: dict[str, Any]) -> tuple[ss.Policy, float]:
    """Train one run whose steps fill the time, by the speed of a pilot run. Return its policy and its steps/s."""
    with tempfile.TemporaryDirectory() as place:
        settings = {"seed": seed, "show": "none", "verdict": False, **options}
        pilot = ss.train(env, total_steps=10**6, run=f"{place}/pilot", limits={"max_seconds": 6}, **settings)
        steps = int(0.92 * seconds * pilot.steps / pilot.seconds)
        run = ss.train(env, total_steps=steps, run=f"{place}/run", limits={"max_seconds": seconds}, **settings)
        return ss.load(run), run.steps / run.seconds


def measure_score(name: str, policy: ss.Policy, episodes: int = 0) -> float:
    """Measure (return - naive) / (reference - naive)."""
    naive, reference = (scoring.play_rule(name, rule, episodes).mean() for rule in ("naive", "reference"))
    return float((scoring.play_policy(name, policy, episodes).mean() - naive) / (reference - naive))


def print_scores(arguments: argparse.Namespace) -> None:
    """Print each seed's score and the median speed."""
    scoring.TASKS["LargeDeliveries"] = LargeDeliveries
    print(f"\n| task | network | score after {arguments.seconds:g} s | steps/s |\n" + "| --- " * 4 + "|")
    for name in arguments.tasks:
        for network in arguments.networks:
            runs = [train_for(scoring.TASKS[name], arguments.seconds, s, NETWORKS[network]) for s in arguments.seeds]
            scores = " · ".join(f"{measure_score(name, policy):.2f}" for policy, _ in runs)
            print(f"| {name} | {network} | {scores} | {np.median([speed for _, speed in runs]):,.0f} |", flush=True)
            if "larger" in arguments.parts and (name, network) == ("Deliveries", "table"):
                scores = " · ".join(f"{measure_score('LargeDeliveries', policy, 40):.2f}" for policy, _ in runs)
                print(f"| the same policies on 80 stops | table | {scores} | |", flush=True)


def print_recognition(seeds: list[int]) -> None:
    """Print how often each group of environments is taken for a table, in a short run and in a default one."""
    tables = {name: scoring.TASKS[name] for name in ("Deliveries", "CarPark", "PrintShop", "Freezers")}
    print("\n| environments | taken for a table, at 10,000 steps | at 1,000,000 |\n" + "| --- " * 3 + "|")
    for group in (tables | {"JSSEnv": JobShop}, NO_TABLES):
        cells = []
        for steps in (10_000, 1_000_000):
            taken = [name for name, env in group.items() for seed in seeds if recognize_tables(env, steps, seed)]
            wrong = f" ({', '.join(sorted(set(taken)))})" if taken and group is NO_TABLES else ""
            cells.append(f"{len(taken)} of {len(group) * len(seeds)} runs{wrong}")
        title = f"{len(group)} whose rows are not interchangeable" if group is NO_TABLES else ", ".join(group)
        print(f"| {title} | {' | '.join(cells)} |", flush=True)


def measure_gradient(rows: int) -> tuple[float, float]:
    """Measure the milliseconds and the peak MiB of a gradient of 240 observations without padding."""
    actions = spaces.Discrete(rows)
    head = make_action_decoder(actions).head
    net = Net(torso="table", hidden=(64,), activation="relu", critic="separate")
    tables = lay_out_tables(net, make_box(-9, 9, (rows, 5)), actions, head, 5 * rows)
    obs = np.random.default_rng(0).standard_normal((240, 5 * rows), np.float32)
    policy = CompiledPolicy(get_library(), (5 * rows,), head, net, tables=tables)
    policy.flat.initialize(0, 0.0)
    tracemalloc.start()
    policy.backward(*policy.evaluate(obs, len(obs)))
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    times = []
    for _ in range(21):
        begun = time.perf_counter()
        policy.backward(*policy.evaluate(obs, len(obs)))
        times.append(time.perf_counter() - begun)
    return 1000 * float(np.median(times)), peak / 2**20


def print_rows() -> None:
    """Print the cost of a gradient by the number of rows."""
    print("\n| rows | ms | MiB |\n" + "| --- " * 3 + "|")
    for rows in (40, 400):
        print("| {} | {:.1f} | {:.1f} |".format(rows, *measure_gradient(rows)), flush=True)


def measure_makespan(instance: str, act: Any) -> int:
    """Schedule an instance."""
    env = JobShop(instance)
    obs, _ = env.reset()
    ended = False
    while not ended:
        obs, _, ended, _, _ = env.step(act(env, obs))
    return int(env.shop.current_time_step)


def choose_most_work_remaining(env: JobShop, obs: dict[str, Any]) -> int:
    """The dispatching rule MWKR."""
    allowed = obs["action_mask"][:-1]
    if not allowed.any():
        return len(allowed)
    return int(np.argmax(np.where(allowed, env.shop.jobs_length - env.shop.total_perform_op_time_jobs, -1)))


def print_job_shop(arguments: argparse.Namespace) -> None:
    """Print the makespans on the instance of training, and their mean on nine others of its size."""
    others = [f"ta{number:02}" for number in range(2, 11)]
    print("\n| policy | ta01 | ta02 to ta10 |\n" + "| --- " * 3 + "|")
    policies = {"most work remaining": [choose_most_work_remaining]}
    for network in arguments.networks:
        runs = [train_for(JobShop, arguments.seconds, seed, NETWORKS[network]) for seed in arguments.seeds]
        policies[network] = [lambda _, obs, policy=policy: policy.act(obs) for policy, _ in runs]
    for name, acts in policies.items():
        own = " · ".join(str(measure_makespan("ta01", act)) for act in acts)
        unseen = " · ".join(f"{np.mean([measure_makespan(other, act) for other in others]):.0f}" for act in acts)
        print(f"| {name} | {own} | {unseen} |", flush=True)


def main() -> None:
    """Measure and print."""
    parts = ["recognition", "scores", "larger", "rows", "job-shop"]
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--parts", nargs="+", choices=parts, default=parts)
    parser.add_argument("--tasks", nargs="+", choices=list(scoring.TASKS), default=["Deliveries", "CarPark"])
    parser.add_argument("--networks", nargs="+", choices=list(NETWORKS), default=list(NETWORKS))
    parser.add_argument("--seconds", type=float, default=120)
    parser.add_argument("--seeds", type=int, nargs="+", default=[0, 1, 2])
    arguments = parser.parse_args()
    print(about()["machine"])
    if "recognition" in arguments.parts:
        print_recognition(arguments.seeds)
    if {"scores", "larger"} & set(arguments.parts):
        print_scores(arguments)
    if "rows" in arguments.parts:
        print_rows()
    if "job-shop" in arguments.parts:
        print_job_shop(arguments)


if __name__ == "__main__":
    main()
