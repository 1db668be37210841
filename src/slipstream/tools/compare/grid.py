"""`slipstream compare ENV`: the same task under a grid of algorithms and update rules, one run after another.

Each run is a fresh `slipstream train` process. Runs are ordered by seed, so a slow period of the machine
affects all cells. A finished run writes `compare.json`; an interrupted comparison continues with the runs that lack
one. report.py presents the results.
"""

from __future__ import annotations

import dataclasses
import hashlib
import json
import os
import re
import shlex
import shutil
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import get_args, get_type_hints

from slipstream.config.argument_types import OptionalEnvName
from slipstream.config.presets import find_preset
from slipstream.config.registry import find_algorithm, find_rule, list_built_in_names, parse_compression
from slipstream.config.run import Run
from slipstream.config.values import Json
from slipstream.envs import registry
from slipstream.errors import ConfigError, Interrupted, unknown
from slipstream.planning.completion import complete_run
from slipstream.store.checkpoint import write_file
from slipstream.system.desktop import join_command
from slipstream.system.files import open_descriptor
from slipstream.system.locks import lock_file
from slipstream.tools.compare import report
from slipstream.tools.compare.one_run import collect, describe_machine
from slipstream.tools.compare.statistics import GridResult, Measured
from slipstream.tools.compare.target import choose_common_target
from slipstream.training.session.lasting_directory import make_lasting
from slipstream.training.trials.runner import TrialRunner
from slipstream.watch.reader import read_json

SYNCHRONOUS = ("a2c", "ppo")
EXPLORING = "as the environment's preset has them, with each of --explore"
WAYS = get_args(get_type_hints(Run)["explore"])
Resolve = Callable[[list[str]], Run]


@dataclass(frozen=True)
class CompareOptions:
    """Train a grid of algorithms and update rules on one environment, one run at a time, and tabulate the results.

    Options after `--` go to every `slipstream train`. The same command, or `--out DIR` alone, resumes a stopped
    comparison.
    """

    env: OptionalEnvName = ""
    """Gymnasium id, or `module:Id`; may be left out where --out holds a comparison."""
    algos: str = "a2c,ppo,a3c"
    """Algorithms. a2c (a3c under the rule sync) and ppo run under sync alone, others under each of --updates."""
    updates: str = "lock,hogwild,server"
    """Update rules; options are joined by +, as in server:quorum=2+max_staleness=4."""
    compress: str = "none"
    """Gradient compressions for the rule server, such as none,topk:0.01,topk:0.01+qsgd:8 (two entries with topk)."""
    explore: str = ""
    """Exploration methods, such as none,counts,rnd; the algorithm and update rule then default to the preset's."""
    seeds: int = 5
    """Seeds of each cell: 0, 1, 2 ..."""
    target: float | None = None
    """Mean return to reach; default: the preset's, or 90 % of the way to the best return of any run."""
    total_steps: int | None = None
    """The step budget of each run; default: the preset's."""
    workers: int | None = None
    """Worker processes of each run; default: one for each usable core."""
    train: str = ""
    """Further options of `slipstream train` for every run, in one string; or put them after `--`."""
    out: str | None = None
    """Directory of the comparison; default: runs/compare-<env>-<hash of the options>."""
    json: bool = False
    """Print one JSON object on standard output; progress goes to standard error."""


# -- the grid --------------------------------------------------------------------------------------


@dataclass(frozen=True)
class Cell:
    """One configuration: algorithm, update rule with options, compression and exploration (empty: the preset's)."""

    algo: str
    update: str
    rule: tuple[tuple[str, str], ...] = ()
    compress: str = "none"
    explore: str = ""

    @property
    def algorithm(self) -> str:
        """The name of the algorithm for `slipstream train`."""
        return "a3c" if self.algo == "a2c" else self.algo

    @property
    def label(self) -> str:
        """The label in tables, such as `a3c server quorum=2 topk:0.01`; an algorithm's only rule is omitted."""
        words = [self.algo, "" if get_fixed_rule(self.algo) else self.update, *(f"{k}={v}" for k, v in self.rule)]
        words += ["" if self.compress == "none" else self.compress, self.explore and f"explore={self.explore}"]
        return " ".join(w for w in words if w)

    @property
    def slug(self) -> str:
        """The label as part of a file name."""
        return re.sub(r"[^\w.=,+]+", "-", self.label.replace(":", "="))

    def build_arguments(self) -> list[str]:
        """Build the cell's arguments for `slipstream train`."""
        out = ["--algorithm", self.algorithm, "--update", self.update]
        for name, value in self.rule:
            out += [f"--rule.{name.replace('_', '-')}", value]
        out += [] if self.compress == "none" else ["--compress", self.compress]
        return out + (["--explore", self.explore] if self.explore else [])


def get_fixed_rule(algo: str) -> str:
    """The one rule an algorithm is compared with: `sync`, or `lock` where a learner makes the updates; else none."""
    if algo in SYNCHRONOUS:
        return "sync"
    algorithm = find_algorithm(algo)
    return "lock" if algorithm.SPLIT or not algorithm.has_loss else ""


def split_entries(option: str, text: str) -> list[str]:
    """Split a list at its commas, each entry once; `+` joins the parts of an entry, and stands there for a comma.

    No entry is `name=value`: such a piece belongs to the entry before it, as in `server:quorum=2,pipeline=2,lock`.

    Raises:
        ConfigError: the list is empty.
    """
    items: list[str] = []
    for piece in (p.strip() for p in text.split(",")):
        if items and re.match(r"\w+=", piece):
            items[-1] += ("," if ":" in items[-1] else ":") + piece
        elif piece:
            items.append(piece.replace("+", ","))
    if not items:
        raise ConfigError(f"{option}: the list is empty")
    return list(dict.fromkeys(items))


def _parse_update_rule(entry: str) -> tuple[str, tuple[tuple[str, str], ...]]:
    """Parse an update rule such as `server:quorum=2` into its name and its sorted options."""
    name, _, rest = entry.partition(":")
    if name not in list_built_in_names("update"):
        raise unknown("updates", name, list_built_in_names("update"))
    options = {}
    for piece in rest.split(",") if rest else []:
        key, _, value = piece.partition("=")
        if not (key and value):
            raise ConfigError(f"updates: {piece!r} of {entry!r} is not an option; write {name}:name=value")
        options[key.strip().replace("-", "_")] = value.strip()
    return name, tuple(sorted(options.items()))


def build_grid(algos: str, updates: str, compressions: str, explore: str = "", baselines: bool = True) -> list[Cell]:
    """The cells of a grid in the order asked for, each once.

    Without `baselines` every algorithm runs under each of the rules.

    Raises:
        ConfigError: an empty list, an unknown name (with the nearest valid ones), or an entry that no cell has.
    """
    chosen, rules = split_entries("algos", algos), [_parse_update_rule(e) for e in split_entries("updates", updates)]
    ways = split_entries("compress", compressions)
    exploring = split_entries("explore", explore) if explore else [""]
    for name in chosen:
        if name not in ("a2c", *list_built_in_names("algorithm")):
            raise unknown("algos", name, ["a2c", *list_built_in_names("algorithm")])
    for way in exploring:
        if way and way not in WAYS:
            raise unknown("explore", way, list(WAYS))
    for way in ways:
        parse_compression(way)
    cells: dict[Cell, None] = {}
    for algo in chosen:
        only = get_fixed_rule(algo) if baselines else ""
        for update, rule in [(only, ())] if only else rules:
            name = "a2c" if algo == "a3c" and update == "sync" else algo
            for way in ways if find_rule(update).served else ["none"]:
                cells |= {Cell(name, update, rule, way, explore): None for explore in exploring}
    for way in ways:
        if way != "none" and not any(c.compress == way for c in cells):
            raise ConfigError(
                f"compress: no cell of the grid would use {way!r}: it needs a3c among --algos "
                "and server among --updates"
            )
    return list(cells)


def describe_grid(cells: list[Cell]) -> str:
    """Describe in words which algorithms run under which update rules."""
    under: dict[tuple[str, ...], list[str]] = {}
    for algo in dict.fromkeys(c.algo for c in cells):
        under.setdefault(tuple(dict.fromkeys(c.update for c in cells if c.algo == algo)), []).append(algo)
    return "; ".join(f"{_join_with_and(algos)} under {_join_with_and(rules)}" for rules, algos in under.items())


def _join_with_and(words: Sequence[str]) -> str:
    *first, last = words
    return f"{', '.join(first)} and {last}" if first else last


@dataclass(frozen=True)
class GridRun:
    """One run of the plan; `arguments` are those of `slipstream` without `--run`."""

    cell: Cell
    seed: int
    directory: Path
    arguments: list[str]


def plan_jobs(options: CompareOptions, out: Path) -> list[GridRun]:
    """List every run of the comparison, ordered by seed and then by cell.

    Raises:
        ConfigError: an option is invalid.
    """
    if options.seeds < 1:
        raise ConfigError(f"seeds: {options.seeds} is too small; the minimum is 1")
    common = []
    for name, value in (
        ("target-return", options.target),
        ("total-steps", options.total_steps),
        ("workers", options.workers),
    ):
        common += [] if value is None else [f"--{name}", str(value)]
    common += _split(options.train)
    algos, updates, own = options.algos, options.updates, as_preset(options)
    if own or (options.explore and algos == CompareOptions.algos):
        preset = find_preset(options.env)
        algos = preset.get("algorithm", Run.algorithm)
        updates = preset.get("update", Run.update) if own else updates
    cells = build_grid(algos, updates, options.compress, options.explore, not own)
    return [
        GridRun(
            cell,
            seed,
            out / f"{cell.slug}-seed{seed}",
            ["train", options.env, "--json", "--seed", str(seed), *cell.build_arguments(), *common],
        )
        for seed in range(options.seeds)
        for cell in cells
    ]


def as_preset(options: CompareOptions) -> bool:
    """Whether only exploration methods are compared; everything else is then as in `slipstream train`."""
    return bool(options.explore) and (options.algos, options.updates) == (CompareOptions.algos, CompareOptions.updates)


def _split(train: str) -> list[str]:
    try:
        return shlex.split(train)
    except ValueError as e:
        raise ConfigError(f"train: {train!r} cannot be split into options ({e})") from None


def check(job: GridRun, resolve: Resolve) -> Run:
    """The configuration of a job, validated as by `slipstream train` before anything starts.

    Raises:
        ConfigError: names the cell, and the option as `slipstream train` names it.
    """
    cell = job.cell
    try:
        run = complete_run(resolve(job.arguments[1:]))
    except ConfigError as e:
        raise ConfigError(f"{cell.label}: {e}") from None
    for name, ours in (
        ("algorithm", cell.algorithm),
        ("update", cell.update),
        ("compress", cell.compress),
        ("explore", cell.explore or run.explore),
        ("seed", job.seed),
    ):
        if getattr(run, name) != ours:
            raise ConfigError(f"train: {name} is an option of the grid; leave it to slipstream compare")
    return run


# -- the comparison --------------------------------------------------------------------------------


def read_stored_options(options: CompareOptions) -> CompareOptions:
    """Read the options of the comparison in `--out DIR`, if no environment is given.

    Raises:
        ConfigError: there is none, or other options are given too.
    """
    if options.env:
        return options
    saved = read_json(Path(options.out) / "plan.json") if options.out else {}
    if not saved:
        raise ConfigError(
            f"out: {options.out} holds no comparison to resume"
            if options.out
            else "compare: which environment? For example: slipstream compare CartPole-v1"
        )
    if dataclasses.replace(options, out=None, json=False) != CompareOptions():
        raise ConfigError("compare: options of a comparison that exists are changed with its ENV given too")
    return CompareOptions(**{**saved["options"], "out": options.out, "json": options.json})


def choose_directory(options: CompareOptions) -> Path:
    """Choose a comparison's directory. Equal options give the same directory, whatever the number of seeds."""
    if options.out:
        return Path(options.out)
    told = dataclasses.asdict(dataclasses.replace(options, seeds=0, json=False))
    if not options.explore:  # keeps the directory names of older comparisons
        del told["explore"]
    mark = hashlib.sha256(json.dumps(told, sort_keys=True).encode()).hexdigest()[:8]
    return Path("runs") / f"compare-{re.sub(r'[^A-Za-z0-9._-]+', '-', options.env.split(':')[-1])}-{mark}"


def format_command(options: CompareOptions) -> str:
    """The command line of a comparison."""
    words = ["slipstream", "compare", options.env]
    for f in dataclasses.fields(CompareOptions):
        value = getattr(options, f.name)
        if f.name not in ("env", "train", "json") and value != f.default:
            words += [f"--{f.name.replace('_', '-')}", str(value)]
    return join_command([*words, *(["--", *_split(options.train)] if options.train else [])])


@contextmanager
def claim(directory: Path, patience: float = 0.0) -> Iterator[None]:
    """Lock a directory for this process, waiting up to the given seconds.

    Raises:
        ConfigError: another process holds it.
    """
    fd = open_descriptor(directory / ".lock")
    try:
        deadline = time.monotonic() + patience
        while True:
            try:
                lock_file(fd, wait=False)
                break
            except BlockingIOError:
                if time.monotonic() >= deadline:
                    raise ConfigError(f"out: another process works in {directory}; stop that first") from None
                time.sleep(0.1)
        yield
    finally:
        os.close(fd)


def read_finished_run(job: GridRun) -> Json | None:
    """The record of a run that has ended, well or not, or None.

    Raises:
        ConfigError: the run there was made with other options.
    """
    record = read_json(job.directory / "compare.json")
    if record and record["arguments"] != job.arguments:
        raise ConfigError(
            f"out: {job.directory} was run with other options ({shlex.join(record['arguments'])}); choose another --out"
        )
    return record or None


def carry_out(job: GridRun, runner: TrialRunner) -> Json:
    """Start a run from scratch and record its result.

    Raises:
        ConfigError: the options were rejected.
        Interrupted: the run was stopped; it is not counted and restarts next time.
    """
    if job.directory.exists():  # half done
        with claim(job.directory, 10.0):  # its processes die with the comparison that was killed, but not at once
            shutil.rmtree(job.directory)
    record = {
        "cell": job.cell.label,
        "seed": job.seed,
        "arguments": job.arguments,
        "machine": describe_machine(),
        "date": time.strftime("%Y-%m-%d %H:%M:%S"),
    }
    record |= runner.train_in_fresh_process([*job.arguments, "--no-verdict", "--run", str(job.directory)])
    if record["code"] == ConfigError.exit_code and not (job.directory / "metrics.jsonl").exists():
        shutil.rmtree(job.directory, ignore_errors=True)
        raise ConfigError(f"{job.cell.label}: {str(record['error']).removeprefix('slipstream: ')}")
    if record["code"] in (130, 143):
        raise Interrupted.by("SIGINT" if record["code"] == 130 else "SIGTERM", f" in {job.directory}")
    job.directory.mkdir(parents=True, exist_ok=True)
    write_file(job.directory / "compare.json", json.dumps(record, indent=1).encode())
    return record


def compare(options: CompareOptions, say: Callable[[str], None], resolve: Resolve) -> GridResult:
    """Train the missing runs, then write comparison.csv, .md, .html and .json into the comparison's directory.

    Args:
        options: the grid and what is common to its runs.
        say: takes one line of text: each run as it ends, then the table.
        resolve: the run that `slipstream train` would make of its arguments.

    Raises:
        ConfigError: an option is invalid, or a run was rejected.
        Interrupted: Ctrl-C or SIGTERM; finished runs are kept.
    """
    options = read_stored_options(options)
    registry.find(options.env)
    out = make_lasting(choose_directory(options))
    jobs = plan_jobs(options, out)
    runs = [check(job, resolve) for job in jobs if job.seed == 0]
    try:
        out.mkdir(parents=True, exist_ok=True)
    except OSError as e:
        raise ConfigError(f"out: cannot make {out}: {e.strerror}") from None
    if not (out / "plan.json").exists() and any(not p.name.startswith(".") for p in out.iterdir()):
        raise ConfigError(f"out: {out} is not empty and holds no comparison")
    with claim(out):
        for job in jobs:
            read_finished_run(job)
        write_file(out / "plan.json", json.dumps({"options": dataclasses.asdict(options)}, indent=1).encode())
        said = EXPLORING if as_preset(options) else describe_grid([job.cell for job in jobs])
        size = f"{report.format_count(len(runs), 'configuration')} x {report.format_count(options.seeds, 'seed')}"
        say(f"{size} = {report.format_count(len(jobs), 'run')} in {out}\n({said})")
        try:
            aim = runs[0].target_return is not None
            with TrialRunner() as runner:  # one at a time, as their speed is compared
                measured = runner.map(
                    lambda n: _measure(jobs[n], runner, f"[{n + 1}/{len(jobs)}]", aim, say), range(len(jobs))
                )
        except (KeyboardInterrupt, Interrupted) as e:
            raise Interrupted.by(e, f"; `slipstream compare --out {out}` resumes the comparison") from None
        target = runs[0].target_return
        if not aim:
            target, measured = choose_common_target(measured)
        result = GridResult(
            env=options.env,
            target=target,
            command=format_command(options),
            directory=str(out),
            grid=said,
            cells=[job.cell.label for job in jobs if job.seed == 0],
            runs=measured,
            machines=_list_machines([read_json(job.directory / "compare.json") for job in jobs]),
            target_given=aim,
        )
        report.write(result, out)
    for line in report.format_text(result):
        say(line)
    return result


def _measure(job: GridRun, runner: TrialRunner, mark: str, aim: bool, say: Callable[[str], None]) -> Measured:
    before = read_finished_run(job)
    m = collect(job.directory, before or carry_out(job, runner))
    if m.failure is not None:
        how = f"FAILED: {m.failure.splitlines()[-1]}"
    else:
        how = f"{'reached the target' if m.reached else 'did not reach the target'}: " if aim else ""
        how += f"{m.steps:,.0f} steps, "
        how += f"{m.seconds:.1f} s, {m.figures['steps_per_second'] or 0:,.0f} steps/s"
    say(f"{mark} seed {m.seed}  {m.cell}  {how}{' (finished before)' if before else ''}")
    return m


def _list_machines(records: list[Json]) -> list[Json]:
    """The machines and versions the runs were made with, each with the first and last date."""
    distinct: dict[str, Json] = {}
    for r in sorted(records, key=lambda r: r["date"]):
        entry = distinct.setdefault(json.dumps(r["machine"], sort_keys=True), {**r["machine"], "first": r["date"]})
        entry["last"] = r["date"]
    return list(distinct.values())
