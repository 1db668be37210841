"""What the rules for derived defaults have in common; each algorithm's file has its own rule, `derive_defaults`.

Options have their dotted names here. `asked` are those that the user has given.
"""

from __future__ import annotations

import math
from typing import Any

from slipstream.config.facts import Facts
from slipstream.config.run import Run

Options = dict[str, Any]
Derived = tuple[Options, list[str]]  # and the reasons, as lines for the user

REFERENCE_WORKERS = 2  # workers of a configuration that names no number
FEW_STEPS = 100_000  # the largest budget for which many updates for each expensive step pay
VERY_FEW_STEPS = 20_000  # up to which there are so few updates that networks must be small and steps large


def get_step_budget(asked: Options) -> int:
    """Return the steps that the run will make."""
    return max(1, int(asked.get("total_steps", Run.total_steps)))


def has_few_steps(facts: Facts, asked: Options, most: int) -> bool:
    """Tell whether a single agent without images has a small budget of expensive steps."""
    if facts.agents > 1 or facts.game or facts.images:
        return False
    return facts.expensive and get_step_budget(asked) <= most


def starts_from_weights(asked: Options) -> bool:
    """Tell whether `init` names a trained policy, rather than something that is cloned first."""
    return bool(asked.get("init")) and not asked.get("teacher")


def count_reference_workers(asked: Options) -> int:
    """Count the workers to derive a configuration for: the user's, if the rollout shape is given too."""
    workers = asked.get("workers")
    if isinstance(workers, int) and workers > 0 and {"copies", "algo.rollout_steps"} & set(asked):
        return workers
    return REFERENCE_WORKERS


def round_to_power_of_two(value: float, low: int, high: int) -> int:
    """Round a number, and clip the result."""
    return int(min(high, max(low, 2 ** round(math.log2(max(value, 1))))))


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
