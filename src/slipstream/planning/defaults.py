"""The configuration of an environment without a preset, derived from its spaces, random play and the step budget.

`benchmarks/learning/suite/` measures it. Options have their dotted names here.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass

from slipstream.config.contracts import Algorithm
from slipstream.config.facts import Facts
from slipstream.config.registry import find_algorithm, get_defaults_name
from slipstream.config.request import find_foreign_options
from slipstream.config.run import Run
from slipstream.planning.batch import MIN_SIMULATORS
from slipstream.planning.derivation import (
    FEW_STEPS,
    REFERENCE_WORKERS,
    VERY_FEW_STEPS,
    Derived,
    Options,
    get_step_budget,
    has_few_steps,
)
from slipstream.planning.search_defaults import derive_small_policy
from slipstream.planning.table_defaults import derive_tables, uses_tables

LONG_EPISODE = 120  # steps: two of the shortest rollouts
MAX_SMALL_FEATURES = 12  # up to which two layers of 64 units learn as well as wider ones
MAX_RELABELLED_STEP_RATE = 100  # steps/s of all environments, up to which XQC makes enough updates for HER


@dataclass(frozen=True)
class Derivation:
    """Derived options, the reason for each, and the choices that the user should read."""

    options: Options
    reasons: dict[str, str]
    notes: list[str]


def rank_algorithms(facts: Facts, asked: Options) -> list[tuple[str, str, str]]:
    """List the suitable algorithms, the best first: each with its reason, and what rules it out, if anything."""
    if asked.get("algorithm"):
        return [(asked["algorithm"], "as given", "")]
    recurrent = ""  # Q-networks for continuous actions are feed-forward and separate
    for name, values in (("net.core", ("lstm", "attention")), ("net.critic", ("shared", "central"))):
        if asked.get(name) in values:
            recurrent = f"{name} is {asked[name]}"
    memory = recurrent or ("the environment needs an LSTM" if _derive_recurrence(facts, asked, False)[0] else "")
    squashed = facts.actions == "gaussian" and facts.bounded and not facts.images
    ranked = []
    if squashed and has_few_steps(facts, asked, FEW_STEPS) and not _needs_fast_updates(facts, asked):
        ranked.append(("xqc", f"as steps are expensive and the budget is at most {FEW_STEPS:,}", memory))
    if facts.actions == "categorical" and has_few_steps(facts, asked, VERY_FEW_STEPS):
        ranked.append(("dqn", f"as steps are expensive and the budget is at most {VERY_FEW_STEPS:,}", memory))
    if squashed and facts.goals:
        ranked.append(("sac", "with HER, for a goal-conditioned environment with continuous actions", recurrent))
    if facts.goals and not facts.images and facts.actions == "categorical":
        ranked.append(("dqn", "with HER, for a goal-conditioned environment with discrete actions", ""))
    if asked.get("exclusive"):
        ranked.append(("appo", "so that the only environment is not blocked by learning", ""))
    ranked.append(("ppo", "the default", ""))
    if foreign := find_foreign_options("ppo", asked):
        ranked.append(("a3c", f"since {foreign[0]} is given", ""))
    if of_replay := [name for name in asked if name.startswith("replay.")]:
        if facts.actions == "categorical":
            ranked.append(("dqn", f"since {of_replay[0]} is given", ""))
        elif facts.actions == "gaussian" and facts.bounded:
            ranked.append(("sac", f"since {of_replay[0]} is given", recurrent))
    return [
        (name, reason, objection or "".join(f"it lacks {option}" for option in find_foreign_options(name, asked)[:1]))
        for name, reason, objection in ranked
    ]


def _needs_fast_updates(facts: Facts, asked: Options) -> bool:
    """Tell whether goals are to be learned from steps that come much faster than XQC's updates."""
    if not (facts.goals and facts.step_seconds):
        return False
    environments = MIN_SIMULATORS if asked.get("waits", facts.waits) else REFERENCE_WORKERS
    if asked.get("exclusive"):
        environments = 1
    return environments / facts.step_seconds > MAX_RELABELLED_STEP_RATE


def derive(algorithm: str, facts: Facts, asked: Options, own_torso: bool = False) -> Derivation:
    """Derive the options that lie under `asked`. An algorithm without `DEFAULTS_OF` keeps its own hyperparameters."""
    rules: dict[str, Derived] = {"": ({}, ["a hierarchical agent has the algorithm's own defaults"])}
    if not asked.get("hierarchy.every"):  # its subgoals are in raw units, and a trained low level must fit
        rules = _apply_rules(algorithm, facts, asked, own_torso)
    rules["assumed" if "step_seconds" in facts.unmeasured else "timed in random play"] = _classify_cost(facts, asked)
    rules["the environment is slow to open"] = _derive_reuse(facts, asked)
    if needs_global_seeds(facts, asked):
        note = "it draws from the global random generators, so each episode seeds them (seed_globals)"
        rules["seen in random play"] = {"seed_globals": True}, [note]
    if not asked.get("hierarchy.every"):
        rules["measured on the plant"] = _derive_plant_scales(algorithm, facts, asked, rules)
    options = {name: value for part, _ in rules.values() for name, value in part.items()}
    reasons = {name: reason for reason, (part, _) in rules.items() for name in part}
    if facts.most_copies is not None and options.get("copies", Run.copies) > facts.most_copies:
        options["copies"], reasons["copies"] = facts.most_copies, "a process can hold no more of this environment"
    notes = [note for _, lines in rules.values() for note in lines]
    if find_algorithm(algorithm).has_loss:
        notes += _list_open_questions(facts, asked, options)
    return Derivation(options, reasons, notes)


def find_defaults_rule(algorithm: str) -> Callable[[Facts, Options], Derived] | None:
    """Return an algorithm's own `derive_defaults`, or else that of the built-in one whose defaults it takes."""
    own = find_algorithm(algorithm)
    original = get_defaults_name(algorithm)
    if own.DEFAULTS_OF and original != own.DEFAULTS_OF:  # it lacks some of that algorithm's hyperparameters
        return None
    return own.derive_defaults or find_algorithm(original).derive_defaults


def _apply_rules(name: str, facts: Facts, asked: Options, own_torso: bool) -> dict[str, Derived]:
    """Return the options that each rule derives, keyed by the rule's reason."""
    algorithm = find_algorithm(get_defaults_name(name))
    own_rule = find_defaults_rule(name)
    rules = {"by the agents' spaces": _derive_policy_sharing(facts, asked)}
    of_tables = derive_tables(algorithm, facts, asked, own_torso)
    rules["the observation has a table"] = of_tables
    if uses_tables(of_tables[0] | asked):  # the other rules take that as given
        asked = {"net.torso": "table"} | asked | {"net.tables": facts.tables.names}
    if algorithm.is_search:
        rules["for a small policy"] = derive_small_policy(facts, asked, algorithm.design_feedback is not None)
        if own_rule is not None:
            rules[f"for {algorithm.name}"] = own_rule(facts, asked)
        return rules
    if own_rule is not None and algorithm.explore is None:  # a policy gradient
        rules["the environment is partially observable"] = _derive_recurrence(facts, asked, own_torso)
        rules["long episodes would run in lockstep"] = _stagger(facts, asked)
        rules["random play found no goal"] = _derive_exploration(facts, asked, bonus=1.0)
    elif algorithm.FRUGAL and has_few_steps(facts, asked, FEW_STEPS):
        rules["random play found no goal"] = _derive_exploration(facts, asked, bonus=0.1)  # it counts at every visit

    chosen = {option: value for part, _ in rules.values() for option, value in part.items()} | asked
    units, notes = _derive_normalization(facts, chosen, own_torso or "." in asked.get("net.torso", ""))
    rules = {"so that units do not matter": (units, notes)} | rules
    if "observation_offset" in units and chosen.get("explore_ranges") == facts.ranges != ():
        shifted = tuple(value - offset for value, offset in zip(facts.ranges, 2 * facts.offset, strict=True))
        rules["the ranges of random play, after observation_offset"] = {"explore_ranges": shifted}, []
    if own_rule is None:
        return rules

    rules["the usual horizon; random play cannot reveal the right one"] = _derive_discount(facts, asked)
    rules["for these spaces"] = _derive_network(algorithm, facts, asked, own_torso)
    options, lines = own_rule(facts, asked)
    if not _has_mlp(facts, asked, own_torso):
        options = {option: value for option, value in options.items() if option not in ("net.hidden", "net.activation")}
    rules[f"for {algorithm.name} with these spaces and {get_step_budget(asked):,} steps"] = options, lines
    return rules


def needs_global_seeds(facts: Facts, asked: Options) -> bool:
    """Tell whether `seed_globals` is derived. Threads share those generators, so it would not help them."""
    return facts.uses_global_generators and "seed_globals" not in asked and asked.get("backend") != "thread"


def _classify_cost(facts: Facts, asked: Options) -> Derived:
    cost = "expensive" if facts.expensive else "cheap"
    note = f"steps are {cost}: {1000 * facts.step_seconds:.2g} ms each (step_cost)"
    if why := facts.unmeasured.get("step_seconds"):
        note = f"the cost of a step was not measured, as {why}; it is taken to be {cost} (step_cost)"
    return {"step_cost": cost, "waits": facts.waits}, [] if asked.get("step_cost") else [note]


def _derive_reuse(facts: Facts, asked: Options) -> Derived:
    has_local_processes = asked.get("backend", Run.backend) == "process" and not asked.get("cluster")
    if not (facts.is_slow_to_open and has_local_processes) or asked.get("keep_open") is not None:
        return {}, []
    if not facts.is_reusable:
        note = f"the workers' processes are kept, as the first environment takes {facts.open_seconds:.1f} s to open"
        return {"keep_workers": True}, [note]
    return {"keep_open": True}, [f"environments stay open, as the first takes {facts.open_seconds:.1f} s (keep_open)"]


def _derive_plant_scales(algorithm: str, facts: Facts, asked: Options, rules: dict[str, Derived]) -> Derived:
    """Cut the episodes of a plant that diverges, and give unbounded actions the noise that it responds to."""
    options: Options = {}
    lines = []
    if facts.divergence_limit and "divergence_limit" not in asked and find_algorithm(algorithm).Search is None:
        options["divergence_limit"] = facts.divergence_limit
        lines.append(
            f"the plant diverges under random actions, so training cuts an episode once an observation exceeds "
            f"{facts.divergence_limit:g} (divergence_limit)"
        )
    noises = [part["net.log_std"] for part, _ in rules.values() if "net.log_std" in part]
    if facts.action_scale != 1 and noises and "net.log_std" not in asked:
        options["net.log_std"] = round(noises[-1] + math.log(facts.action_scale), 2)
        lines.append(f"actions have no bounds, and begin with a size of about {facts.action_scale:g} (net.log_std)")
    return options, lines


def _list_open_questions(facts: Facts, asked: Options, derived: Options) -> list[str]:
    """List the tests that were skipped and the findings that were not acted on, unless the user has decided."""
    notes = []
    for fact, option, subject, found in (
        ("hidden", "net.core", "an LSTM", bool(facts.hidden)),
        ("sparse", "explore", "an exploration bonus", facts.sparse is not None and not facts.goals),
    ):
        if option not in asked and (why := facts.unmeasured.get(fact)):
            notes.append(f"the need for {subject} ({option}) was not tested, as {why}")
        elif found and option not in asked | derived:
            notes.append(f"random play suggests {subject} ({option}), which this configuration does not have")
    if why := facts.unmeasured.get("conflict"):
        notes.append(f"the independence of the environment's copies was not tested, as {why}")
    return notes


def _derive_normalization(facts: Facts, asked: Options, own_torso: bool) -> Derived:
    """Normalize by running statistics, so that units do not matter, unless the user's options are in raw units."""
    if facts.game:
        return _derive_game_units(facts, asked, own_torso)
    in_raw_units = {"reward_scale", "algo.lowest_reward", "algo.highest_reward"} & set(asked)
    observations = asked.get("normalize_observations", not (facts.bytes or own_torso))
    rewards = asked.get("normalize_rewards", not (in_raw_units or asked.get("algo.hindsight")))
    options: Options = {"normalize_observations": observations, "normalize_rewards": rewards, "unit_invariant": True}
    both = " and ".join(name for name, on in (("observations", observations), ("rewards", rewards)) if on)
    lines = [f"{both} are normalized, so their units do not matter"] if both else []
    if own_torso and not observations and not facts.bytes:
        lines.append("your torso gets observations as they are; normalize_observations standardizes them")
    # These read observations in the units of their space. The derived bonus has the ranges of random play instead.
    raw = (
        (asked.get("explore", "none") != "none" and "explore_ranges" not in asked)
        or asked.get("replay.demonstrations")
        or own_torso
        or uses_tables(asked)
    )
    if facts.offset and not raw and (facts.scale or observations):
        options |= {"observation_offset": facts.offset, "observation_scale": facts.scale}
        what = (
            "scaled by their ranges in random play" if facts.scale else "centred in float64 where float32 would round"
        )
        lines.append(f"features are {what}")
    return options, lines


def _derive_game_units(facts: Facts, asked: Options, own_torso: bool) -> Derived:
    """Prefer fixed scales in games: statistics would amplify rare features, and drift under a pool's opponents."""
    options: Options = {}
    lines = []
    if facts.largest > 2 and not (facts.bytes or own_torso):
        options["normalize_observations"] = True
        lines.append(f"observations are normalized, as they reach {facts.largest:g}")
    size = math.sqrt(sum(r * r for r in facts.returns) / len(facts.returns)) if facts.returns else 0.0
    if size and not 0.25 < size < 2 and not {"reward_scale", "normalize_rewards"} & set(asked):
        options["reward_scale"] = 2.0 ** -round(math.log2(size))
        lines.append(
            f"rewards are scaled by {options['reward_scale']:g}, as returns of random play are about {size:.2g}"
        )
    return options, lines


def _derive_policy_sharing(facts: Facts, asked: Options) -> Derived:
    if facts.agents == 1 or "policies" in asked:
        return {}, []
    how = "share one network" if facts.policies == "shared" else f"differ in their spaces: policies {facts.policies}"
    return {"policies": facts.policies}, [f"{facts.agents} agents {how}"]


def _derive_discount(facts: Facts, asked: Options) -> Derived:
    """Choose the discount without the episode lengths of random play, which say nothing about the horizon."""
    gamma, why = 0.99, "rewards count for about 100 steps; raise it where consequences come later"
    if facts.mixed_strategies:
        gamma, why = 1.0, "a discount would change the game's equilibria"
    return {"algo.gamma": gamma}, [] if "algo.gamma" in asked else [f"gamma {gamma}: {why}"]


def _derive_recurrence(facts: Facts, asked: Options, own_torso: bool) -> Derived:
    """Choose an LSTM for a partially observable environment, unless the user has chosen the kind of network."""
    if not facts.hidden or own_torso or {"net.core", "net.critic", "algo.hindsight"} & set(asked):
        return {}, []
    if uses_tables(asked) and facts.tables.has_row_actions:
        return {}, []
    return {"net.core": "lstm"}, [f"an LSTM, as {facts.hidden} in random play; policy.reset() starts an episode"]


def _derive_exploration(facts: Facts, asked: Options, bonus: float) -> Derived:
    """Choose an exploration bonus if the rewards of random play are sparse."""
    if facts.sparse is None or facts.goals or "explore" in asked:
        return {}, []
    until = facts.sparse + 1e-4 * abs(facts.sparse)  # sums of the same rewards differ by their rounding
    line = f"an exploration bonus (explore counts) until returns exceed {until:.3g}, as random play found no goal"
    return {"explore": "counts", "explore_bonus": bonus, "explore_until": until, "explore_ranges": facts.ranges}, [line]


def _stagger(facts: Facts, asked: Options) -> Derived:
    """Stagger long episodes: in lockstep, each batch has one phase of them, and the policy forgets the others."""
    length = min(facts.lockstep, asked.get("time_limit") or facts.lockstep)
    if length < LONG_EPISODE or asked.get("exclusive") or "stagger" in asked:
        return {}, []
    few = {0: "none ended sooner in random play", 1: "the only one that ended in random play was that long"}
    why = few.get(len(facts.returns), "those of random play were long and of equal length")
    return {"stagger": length}, [f"episodes are staggered over {length:,} steps, as {why}"]


def _has_mlp(facts: Facts, asked: Options, own_torso: bool) -> bool:
    return not (facts.images or own_torso or uses_tables(asked)) and asked.get("net.torso", "mlp") in ("auto", "mlp")


def _derive_network(algorithm: Algorithm, facts: Facts, asked: Options, own_torso: bool) -> Derived:
    options: Options = {}
    lines = []
    if _has_mlp(facts, asked, own_torso):
        large = algorithm.REPLAY or facts.features > MAX_SMALL_FEATURES
        options["net.hidden"] = (128, 128) if large or facts.game else (64, 64)
        options["net.activation"] = "relu"
        if facts.actions == "gaussian" and not large:  # with few features, ReLU drives such actions to their limits
            options["net.activation"] = "tanh"
    if facts.actions in ("gaussian", "mixed") and not algorithm.critics:
        options["net.log_std"] = -0.7
    if facts.codes and not (own_torso or facts.game or "net.torso" in asked):
        options["net.torso"] = "codes"
        lines.append("the grid's bytes are categories (net.torso codes), as few distinct values occur")
    return options, lines
