"""The derived options, and the checks, of a run that searches for a small policy without gradients."""

from __future__ import annotations

from dataclasses import replace

from slipstream.config.facts import Facts
from slipstream.config.run import EXTERNAL, Run
from slipstream.errors import ConfigError
from slipstream.planning.derivation import Derived, Options, starts_from_weights
from slipstream.planning.plan import list_values

AVERAGES = (0.5, 0.85, 0.97)  # about 2, 7 and 30 steps
COPIES = 48  # over which one call of the policy is spread
MAX_FEATURES, MAX_ACTIONS = 128, 8  # of lqr, whose cost has a term for each pair
MIN_SIMULATORS = 8  # as for gradients
ONLY_FOR_GRADIENTS = (
    "split.",
    "rule.",
    "explore",
    "correlated_noise",
    "stagger",
    "autoreset",
    "normalize_rewards",
    "normalize_horizon",
    "critic_steps",
    "reward_scale",
    "population",
    "self_play",
    "compile",
    "precision",
)
ONLY_FOR_A_BASE = ("net.log_std", "net.row_hidden", "net.critic", "net.orthogonal", "net.relative_goals")
NEED_GRADIENTS = (*ONLY_FOR_GRADIENTS, "replay.", "update", "compress", "net.log_std", "net.critic")


def derive_small_policy(facts: Facts, asked: Options, has_model: bool = False) -> Derived:
    """Choose the form of the policy. A start keeps its own normalization, and a clone gets one."""
    options: Options = {"copies": COPIES}
    lines: list[str] = []
    if asked.get("init") and not starts_from_weights(asked):
        options |= {"normalize_observations": not facts.bytes, "unit_invariant": True}
    if facts.offset and not (facts.tables.names or facts.scale):
        options["observation_offset"] = facts.offset
    if has_model:
        return options, lines
    if facts.ordered and not facts.tables.has_row_actions:
        options["net.ordered"] = True
        lines.append("a discrete action is a quantity, as neighbouring ones have similar effects (net.ordered)")
    if facts.hidden and not asked.get("init") and "net.averages" not in asked:
        options["net.averages"] = AVERAGES
        lines.append(f"moving averages, as {facts.hidden} in random play; policy.reset() starts an episode")
    if facts.expensive or facts.waits:
        lines.append(
            f"a search needs thousands of episodes, and a step takes {1000 * facts.step_seconds:.2g} ms; without "
            "--algo, a slow simulator gets an algorithm that needs far fewer"
        )
    return options, lines


def lay_out_search(run: Run, given: frozenset[str], cores: int) -> tuple[Run, list[str]]:
    """Give each core a worker, or each waiting environment. A generation has a candidate for every worker."""
    workers = run.workers
    if not isinstance(workers, int) or "workers" not in given or not workers:
        workers = 1 if run.exclusive else max(cores, MIN_SIMULATORS * bool(run.waits))
    copies = run.copies
    if run.has_slow_steps and "copies" not in given:
        copies = 1
    if run.traits.design_feedback is not None:
        return replace(run, workers=workers, copies=copies), [f"{workers} x {copies} environments identify the plant"]
    algo = run.algo
    if "algo.population" not in given:
        algo = replace(algo, population=max(algo.population, workers))
    line = f"{workers} x {copies} environments play generations of {algo.population} candidates"
    return replace(run, workers=workers, copies=copies, algo=algo), [line]


def list_gradient_options(asked: Options, prefixes: tuple[str, ...] = NEED_GRADIENTS) -> list[str]:
    """List the options with these prefixes that differ from their defaults."""
    defaults = list_values(Run())
    return [name for name, value in asked.items() if name.startswith(prefixes) and value != defaults.get(name, value)]


def check_search(run: Run, changed: dict[str, object]) -> None:
    """Raise ConfigError for the first of the `changed` options that a search cannot follow."""
    lacks = f"is for algorithms with gradients, not for {run.algorithm!r}"
    for name, value in changed.items():
        if name.startswith(ONLY_FOR_GRADIENTS) or (name == "device" and value != "auto"):
            raise ConfigError(f"{name}: {value} {lacks}")
        if name in ("normalize_observations", "net.core") and not run.net.base:
            raise ConfigError(f"{name}: {value} {lacks}, which standardizes its inputs itself, and has net.averages")
        if name in ONLY_FOR_A_BASE and not run.net.base:
            raise ConfigError(f"{name}: {value} {lacks}, whose policy has only net.units")
        if name == "net.torso" and value not in ("mlp", "table") and not run.net.base:
            raise ConfigError(f"{name}: {value} {lacks}, whose policy has only net.units")
    if run.traits.design_feedback is not None and (run.net.averages or (run.net.has_tables and not run.net.base)):
        raise ConfigError(f"net: {run.algorithm!r} has feedback on a window (net.lags), and no averages or tables")
    if run.env == EXTERNAL:
        raise ConfigError(f"algorithm: {run.algorithm!r} seeds its episodes, which an external environment cannot do")
