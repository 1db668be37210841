"""The functions that `derive_defaults` calls in users' copies of released algorithms."""

from __future__ import annotations

from slipstream.config.facts import Facts
from slipstream.config.registry import find_algorithm
from slipstream.planning.decisions.conditions import VERY_FEW_STEPS, get_step_budget, uses_tables
from slipstream.planning.decisions.long_runs import (
    CRITIC_FRACTION,
    HORIZON_FRACTION,
    MAX_EPISODE_STEPS,
    MAX_EPOCHS,
    MIN_EPOCHS,
    MIN_HORIZON_BATCHES,
    OWN_LAYOUT,
    USUAL_SAMPLES,
)
from slipstream.planning.decisions.record import Case, Derived, Options, apply_decisions
from slipstream.planning.learner_kind import find_learner


def derive_defaults(algorithm: str, facts: Facts, asked: Options, usual_rule: str = "") -> Derived:
    """Apply those of today's decisions that are a built-in algorithm's own."""
    name = {"lock": "appo", "sync": "ppo"}.get(usual_rule, algorithm)
    case = Case(facts, asked, find_algorithm(name), tuned_as=name)
    own = [decision for decision in find_learner(name).decisions if decision.algorithms]
    derivation = apply_decisions(own, case)
    return derivation.options, derivation.notes


def derive_short_rollouts(facts: Facts, trace: Options) -> Derived:
    """Derive the options of a policy gradient with one update for each rollout; `trace` sets its lambda."""
    options: Options = {"net.activation": "tanh"}  # ReLU is unreliable with few updates
    if facts.game:
        options["algo.learning_rate"] = 1e-3
        options["algo.entropy"] = 0.1 if facts.discrete else 0.01
    elif not facts.images:
        options["algo.learning_rate"] = 2e-3
        options |= trace
    return options, []


def derive_relabelling(facts: Facts, asked: Options) -> Options:
    """Turn HER on where it can relabel: single steps of a feed-forward policy in a goal-conditioned environment."""
    if not facts.goals or asked.get("replay.hindsight") == "none":
        return {}
    if asked.get("net.core", "none") != "none" or asked.get("algo.n_step", 1) != 1:
        return {}
    return {"replay.hindsight": "auto"}


def derive_off_policy(facts: Facts, asked: Options) -> Derived:
    """Derive what the off-policy algorithms have in common."""
    options = derive_relabelling(facts, asked)
    if not (facts.images or facts.two_players):
        options["algo.learning_rate"] = 1e-3
        options["replay.batch"] = 128
    return options, []


def adapt_to_few_steps(facts: Facts, asked: Options, options: Options) -> Derived:
    """Let learning start early in a very small budget, and never hold up expensive steps."""
    options = dict(options)
    lines = []
    budget = get_step_budget(asked)
    if budget <= VERY_FEW_STEPS:
        options["replay.start"] = max(1, budget // 20)
        lines.append(f"small networks and an early start, for a budget of at most {VERY_FEW_STEPS:,}")
    if facts.expensive:
        options["replay.throttle"] = False
        options["workers"] = 0
        if not asked.get("replay.throttle"):
            lines.append("the learner makes as many updates as the time allows, and never holds up an environment")
    return options, lines


def derive_long_run(facts: Facts, asked: Options, batch: int) -> Derived:
    """Derive the options that replace those of a shorter run."""
    budget = get_step_budget(asked)
    options: Options = {"net.activation": "relu"}  # tanh saturates as the gains of a precise controller grow
    if not uses_tables(asked):
        options["algo.epochs"] = min(MAX_EPOCHS, max(MIN_EPOCHS, round(USUAL_SAMPLES / budget)))
    if facts.dimensions:
        options["correlated_noise"] = 0.0  # it biases the gradient where the last action is part of the state
        if facts.bounded:
            options["algo.bound_penalty"] = 1.0
    if facts.actions != "gaussian":
        options["algo.barrier"] = 0.005
        options["algo.entropy_schedule"] = "linear"
    if asked.get("teacher"):
        options["critic_steps"] = int(CRITIC_FRACTION * budget)
        options["stagger"] = MAX_EPISODE_STEPS  # `init` rules out the random play that would tell
        if "net.log_std" not in asked:
            options["relative_noise"] = 0.5
    if any(name in asked for name in OWN_LAYOUT):
        return options, []
    horizon = max(MIN_HORIZON_BATCHES * batch, int(HORIZON_FRACTION * budget))
    options["normalize_horizon"] = horizon
    if "normalize_horizon" in asked:
        return options, []
    note = (
        f"the normalization follows the last {horizon:,} steps, as observations and rewards "
        "may shrink while the policy improves (normalize_horizon)"
    )
    return options, [note]
