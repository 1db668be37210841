"""The parts: which sides run, and what is printed of them."""

from __future__ import annotations

import math
import re
import statistics
from argparse import Namespace
from collections import defaultdict
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

import yaml

from benchmarks.common.figures import median_and_range
from benchmarks.system.gpu.records import Record
from benchmarks.system.gpu.sides import Json, Outcome, Runner, list_cores

PONG = "PongNoFrameskip-v4"
GAMES = ("SpaceInvadersNoFrameskip-v4", "QbertNoFrameskip-v4")
MAX_ERROR = 0.05  # a GPU's convolutions round to TF32, and Adam magnifies the rounding of tiny gradients
CONFIRMATION_SECONDS = 120  # for the fresh episodes that confirm a target
COMPILE_SECONDS = 60  # for which the CPU's workers wait for the graphs of a user's network
PEERS = {"graphs": "graph_loop.measure", "sb3": "sb3.measure", "factory": "factory.measure"}
WORKERS = {"a2c": "a2c", "ppo": "ppo", "a3c": "a3c-replay"}  # their names in learning.atari
SCALED = {"pong": (PONG, "a3c"), "halfcheetah": ("HalfCheetah-v5", "ppo")}
SIDES = ["slipstream", "emulator", *PEERS, "cpu", "textbook", *WORKERS, *SCALED]
Speed = Callable[[str], float | None]  # measures a side, and prints it under the given title


def train(
    runner: Runner, a: Namespace, title: str, env: str, seconds: float, options: Json, **more: Any
) -> tuple[Outcome, Record]:
    """Run Slipstream, by default on the device."""
    options = {"device": a.device} | a.options | options
    duration = seconds
    if "target_return" in options:
        duration += CONFIRMATION_SECONDS
    if more.get("own_network"):
        duration += COMPILE_SECONDS
    outcome = runner.run(title, "ours.train", duration, env=env, seconds=seconds, options=options, **more)
    return outcome, Record(outcome.folder)


def train_to(
    runner: Runner, a: Namespace, title: str, target: float, seconds: float, options: Json
) -> tuple[Outcome, Record]:
    """Run Slipstream on Pong until a mean return."""
    if a.unconfirmed:
        return train(runner, a, title, PONG, seconds, options, stop_at=target)
    return train(runner, a, title, PONG, seconds, options | {"target_return": target})


def print_run(title: str, headline: str, outcome: Outcome, record: Record, *details: str) -> None:
    """Print a run of Slipstream at once, as other threads may print too."""
    facts = [record.describe_sizes(), *record.describe_usage(), f"{outcome.seconds:.0f} s in all"]
    lines = [f"- {title}: {headline}", "; ".join(facts), *details]
    print("\n    ".join(lines + [f"warning: {text}" for text in record.list_warnings()]))


def time_ours(runner: Runner, a: Namespace, env: str, seconds: float, options: Json, title: str, **more: Any) -> Any:
    """Print and return Slipstream's steps/s."""
    outcome, record = train(runner, a, title, env, seconds, options, **more)
    if speed := record.compute_speed():
        print_run(title, f"{speed:,.0f} steps/s", outcome, record)
    elif outcome.result:
        runner.report_failure(title, f"--seconds is too short: {record.describe_end()}")
    return speed


def time_peer(runner: Runner, function: str, seconds: float, title: str, **arguments: Any) -> Any:
    """Print and return a peer's steps/s."""
    outcome = runner.run(title, function, seconds, seconds=seconds, **arguments)
    if not (result := outcome.result):
        return None
    print(f"- {title}: {result['speed']:,.0f} steps/s; {result['note']}; {outcome.seconds:.0f} s in all")
    return result["speed"]


def format_values(values: list[float], form: str) -> str:
    """Format one value, or the median and the range of several."""
    if len(values) > 1:
        return median_and_range(values, form)
    return format(values[0], form) if values else "-"


def take_turns(sides: dict[str, Speed], turns: int) -> dict[str, float]:
    """Measure the sides in turns, and return the median speeds of those that have any."""
    speeds = defaultdict(list)
    for _ in range(turns):
        for title, measure in sides.items():
            if speed := measure(title):
                speeds[title].append(speed)
    if turns > 1:
        print_table(["side", "steps/s"], ([title, format_values(own, ",.0f")] for title, own in speeds.items()))
    return {title: statistics.median(own) for title, own in speeds.items()}


def print_table(head: list[str], rows: Iterable[list[str]]) -> None:
    """Print Markdown."""
    print("", *(f"| {' | '.join(row)} |" for row in [head, ["---"] * len(head), *rows]), sep="\n")


def print_ratios(speeds: dict[str, float], pairs: Iterable[tuple[str, str]]) -> None:
    """Print the ratio of each pair of different sides that were both measured."""
    for first, second in pairs:
        if first != second and first in speeds and second in speeds:
            print(f"{first} / {second}: {speeds[first] / speeds[second]:.2f}")


def check_results(runner: Runner, a: Namespace) -> None:
    """Compare the first updates of each algorithm that has a learner with the CPU's."""
    early = {"replay.start": 256, "algo.epsilon": 1e-5}
    cases = [
        ("ALE/Pong-v5", {"algorithm": "ppo", "algo.epochs": 2, "algo.minibatches": 1}),
        ("CartPole-v1", {"algorithm": "appo", "algo.minibatches": 1}),
        ("CartPole-v1", {"algorithm": "impala", "net.core": "lstm"}),
        ("CartPole-v1", {"algorithm": "dqn", **early}),
        *(("Pendulum-v1", {"algorithm": name, **early}) for name in ("sac", "td3", "tqc", "xqc")),
    ]
    result = runner.run("results", "ours.compare", 60, cases=cases, device=a.device, max_error=MAX_ERROR).result
    if result and result["wrong"]:
        runner.report_failure("results", f"no error below {MAX_ERROR} for {', '.join(result['wrong'])}")


def compare_speeds(runner: Runner, a: Namespace) -> None:
    """Time PPO on Pong beside the peers and the emulator."""
    seconds = a.seconds or 10
    same_work = {"algorithm": "ppo", "net.torso": "nature", "algo.epochs": 4}
    sides: dict[str, Speed] = {
        "slipstream": partial(time_ours, runner, a, PONG, seconds, same_work),
        "emulator": partial(time_peer, runner, "emulator.measure", seconds / 2),
    }
    for name, function in PEERS.items():
        sides[name] = partial(time_peer, runner, function, seconds, device=a.device, batch=a.batch)
    speeds = take_turns({name: side for name, side in sides.items() if name in a.sides}, a.turns)
    print_ratios(speeds, (("slipstream", name) for name in sides))


def time_pong(runner: Runner, a: Namespace) -> None:
    """Train Pong to 20. The seconds are the run's own, so they include the start of its workers."""
    reached: dict[int, list[Json | None]] = {18: [], 20: []}
    for seed in a.seeds or (1, 2, 3):
        outcome, record = train_to(runner, a, f"seed {seed}", 20, a.seconds or 90, {"seed": seed})
        texts = []
        for target, lines in reached.items():
            lines.append(line := record.find_first(target) or find_solution(outcome, target == 20))
            texts.append(f"{target} after {line['wall']:.1f} s and {line['steps']:,} steps" if line else f"no {target}")
        if outcome.result and outcome.result["solved_at"]:
            texts.append("confirmed in fresh episodes")
        if record.lines:
            print_run(f"seed {seed}", "; ".join(texts), outcome, record, record.describe_end(), record.describe_curve())
    rows = (
        [str(target), format_reached(lines, "wall", ".1f"), format_reached(lines, "steps", ",.0f")]
        for target, lines in reached.items()
    )
    print_table(["mean of 100 episodes", "seconds of training", "steps"], rows)


def find_solution(outcome: Outcome, is_target: bool = True) -> Json | None:
    """Return when a run has met its target by its summary, as the mean may have done so only between two lines."""
    if is_target and outcome.result and outcome.result["solved_at"]:
        return {"wall": outcome.result["seconds_to_solved"], "steps": outcome.result["solved_at"]}
    return None


def format_reached(lines: list[Json | None], name: str, form: str) -> str:
    """Format a figure of several seeds. One that has not reached the target counts as infinite."""
    return format_values([line[name] if line else math.inf for line in lines], form).replace("inf", "never")


def compare_networks(runner: Runner, a: Namespace) -> None:
    """Time the user's network under A3C."""
    seconds = a.seconds or 10
    ours = partial(time_ours, runner, a, PONG, seconds, own_network=True)
    sides: dict[str, Speed] = {
        "slipstream": partial(ours, {"algorithm": "a3c"}),
        "cpu": partial(ours, {"algorithm": "a3c", "device": "cpu"}),
        "textbook": partial(time_peer, runner, "ours.run_textbook", seconds, device=a.device),
    }
    speeds = take_turns({name: side for name, side in sides.items() if name in a.sides}, a.turns)
    print_ratios(speeds, (("slipstream", name) for name in sides))


def play_games(runner: Runner, a: Namespace) -> None:
    """Print the mean raw score of each side's last 100 whole games, or of all if there are fewer."""
    seconds = a.seconds or 60
    scores = defaultdict(list)
    for seed in a.seeds or (1,):
        for game in GAMES:
            if "slipstream" in a.sides:
                title = f"{game}, seed {seed}, slipstream"
                outcome, record = train(runner, a, title, game, seconds, {"seed": seed})
                if record.lines:
                    print_run(title, record.describe_end(), outcome, record, record.describe_curve())
                if outcome.result and outcome.result["mean_return"] is not None:
                    scores[game, "slipstream"].append(outcome.result["mean_return"])
            if "factory" in a.sides:
                title = f"{game}, seed {seed}, factory"
                outcome = runner.run(
                    title, "factory.play", seconds, env=game, seconds=seconds, device=a.device, seed=seed
                )
                if result := outcome.result:
                    own = [] if result["score"] is None else [result["score"]]
                    scores[game, "factory"] += own
                    text = f"{format_values(own, ',.1f')} of {result['games']} episodes after {result['steps']:,} steps"
                    print(f"- {title}: final mean {text}; {result['note']}; {outcome.seconds:.0f} s in all")
    sides = ["slipstream", "factory"]
    print_table(["game", *sides], ([game, *(format_values(scores[game, x], ",.1f") for x in sides)] for game in GAMES))


def read_options(command: str) -> Json:
    """Return the options that have a value in the arguments of `slipstream train`."""
    pairs = re.findall(r"--(\S+) (?!--)(\S+)", command)
    options = {name.replace("-", "_"): yaml.safe_load(value) for name, value in pairs}
    options["algorithm"] = options.pop("algo")
    return options


def count_steps(runner: Runner, a: Namespace) -> None:
    """Train Pong to 18 with eight workers. Only steps are compared, so runs may share the machine."""
    from benchmarks.learning.atari import EIGHT_WORKERS, TO_18_OR_LIMIT

    def train_one(name: str, seed: int) -> Json:
        options = read_options(f"{TO_18_OR_LIMIT} {EIGHT_WORKERS[WORKERS[name]]} --workers 8 --seed {seed}")
        target = options.pop("target_return")
        title = f"{name}, seed {seed}"
        outcome, record = train_to(runner, a, title, target, a.seconds or 200, options | a.options | {"seed": seed})
        if not record.lines:
            return {}
        line = find_solution(outcome) or record.find_first(target)
        last = record.lines[-1]
        moved = {kind: last.get(f"bytes_{kind}", 0) / max(1, last["steps"]) for kind in ("down", "up", "trajectories")}
        traffic = "bytes a step: " + ", ".join(f"{kind} {count:,.0f}" for kind, count in moved.items())
        headline = f"{target} after {line['steps']:,} steps" if line else f"no {target}"
        print_run(title, headline, outcome, record, record.describe_end(), traffic, record.describe_curve())
        return {"line": line, "bytes": sum(moved.values()), "memory": record.find_peak("gpu_memory_mib")}

    names = [name for name in WORKERS if name in a.sides]
    seeds = a.seeds or (1, 2, 3)
    pool = ThreadPoolExecutor(a.at_once or max(1, len(list_cores()) // 8))
    jobs = {(name, seed): pool.submit(train_one, name, seed) for seed in seeds for name in names}
    pool.shutdown(wait=False)
    rows = []
    for name in names:
        runs = [run for seed in seeds if (run := jobs[name, seed].result())]
        each = " · ".join(format_reached([run["line"]], "steps", ",.0f") for run in runs)
        costs = (format_values([run[x] for run in runs if run[x] is not None], ",.0f") for x in ("bytes", "memory"))
        rows.append([name, each, format_reached([run["line"] for run in runs], "steps", ",.0f"), *costs])
    print_table(["algorithm", "steps to 18", "median", "bytes a step between processes", "GPU memory, MiB"], rows)


def scale_cores(runner: Runner, a: Namespace) -> None:
    """Time the CPU's path on ever more cores, one run after the other."""
    counts = [count for count in sorted(a.cores) if count <= len(list_cores())]
    if len(counts) < len(a.cores):
        print(f"this machine has only {len(list_cores())} cores")
    for name, (env, algorithm) in SCALED.items():
        if name in a.sides and counts:
            ours = partial(time_ours, runner, a, env, a.seconds or 6, {"algorithm": algorithm, "device": "cpu"})
            sides: dict[str, Speed] = {f"{name} on {count} cores": partial(ours, cores=count) for count in counts}
            print_ratios(take_turns(sides, a.turns), ((title, next(iter(sides))) for title in sides))


PARTS = {
    "results": check_results,
    "speed": compare_speeds,
    "pong": time_pong,
    "network": compare_networks,
    "games": play_games,
    "workers": count_steps,
    "cores": scale_cores,
}
