"""The grid of `slipstream compare`: algorithms, update rules, compressions and exploration methods, and its runs.

Runs are ordered by seed, so a slow period of the machine affects all cells.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path

from slipstream.config.exploration import check_method
from slipstream.config.presets import find_preset
from slipstream.config.registry import find_algorithm, find_rule, list_built_in_names, parse_compression
from slipstream.config.run import Run
from slipstream.errors import ConfigError, unknown
from slipstream.tools.compare.options import CompareOptions, split_train_options
from slipstream.tools.compare.storage import Job
from slipstream.tools.compare.tables import join_with_and

SYNCHRONOUS = ("a2c", "ppo")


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
        check_method(way or "none")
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
    return "; ".join(f"{join_with_and(algos)} under {join_with_and(rules)}" for rules, algos in under.items())


@dataclass(frozen=True)
class GridRun(Job):
    """A run of a cell; `arguments` are those of `slipstream` without `--run`."""

    cell: Cell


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
    common += split_train_options(options.train)
    algos, updates, own = options.algos, options.updates, as_preset(options)
    if own or (options.explore and algos == CompareOptions.algos):
        preset = find_preset(options.env)
        algos = preset.get("algorithm", Run.algorithm)
        updates = preset.get("update", Run.update) if own else updates
    cells = build_grid(algos, updates, options.compress, options.explore, not own)
    return [
        GridRun(
            cell.label,
            seed,
            out / f"{cell.slug}-seed{seed}",
            ["train", options.env, "--json", "--seed", str(seed), *cell.build_arguments(), *common],
            cell,
        )
        for seed in range(options.seeds)
        for cell in cells
    ]


def as_preset(options: CompareOptions) -> bool:
    """Whether only exploration methods are compared; everything else is then as in `slipstream train`."""
    return bool(options.explore) and (options.algos, options.updates) == (CompareOptions.algos, CompareOptions.updates)
