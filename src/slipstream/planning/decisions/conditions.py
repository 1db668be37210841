"""The conditions and the quantities that several decisions share. `asked` are the options that the user has given."""

from __future__ import annotations

import math

from slipstream.config.facts import Facts
from slipstream.config.run import Run
from slipstream.planning.decisions.record import Case, Options, When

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


def choose_batch_size(asked: Options, images: bool = False) -> int:
    """PPO's batch grows with the budget. 15/16 of a power of two also divides among 3, 5, 6, 10 and 12 workers."""
    size = 1024 if images else round_to_power_of_two(3 * math.sqrt(get_step_budget(asked)), 512, 8192)
    return size // 16 * 15


def uses_tables(options: Options) -> bool:
    """Tell whether options select the network for tables."""
    return options.get("net.torso") == "table" or bool(options.get("net.tables"))


def when_unstated(*options: str) -> When:
    """Make the condition that the user has given none of these options."""
    names = " or ".join(f"`{option}`" for option in options)
    return When(f"without {names}", lambda case: not case.asked.keys() & set(options), f"with {names}")


def when_set(option: str) -> When:
    """Make the condition that the user has turned an option on."""
    return When(f"`{option}`", lambda case: case.asked.get(option))


def when_few_steps(most: int) -> When:
    """Make the condition of `has_few_steps`."""
    text = f"at most {most:,} expensive steps of one agent without images"
    return When(text, lambda case: has_few_steps(case.facts, case.asked, most), f"unless there are {text}")


def has_opponents(case: Case) -> bool:
    """Tell whether several agents form teams that compete."""
    return case.facts.agents > 1 and case.asked.get("teams", case.facts.teams) not in ("", "one")


def _has_simultaneous_moves(case: Case) -> bool:
    return has_opponents(case) and not case.facts.game


def _has_mlp(case: Case) -> bool:
    if case.facts.images or case.own_torso or uses_tables(case.asked):
        return False
    return case.asked.get("net.torso", "mlp") in ("auto", "mlp")


IMAGES = When("images", lambda case: case.facts.images)
GAME = When("game", lambda case: case.facts.game)
BOARD_GAME = When("board game", lambda case: case.facts.two_players)
HIDDEN_INFORMATION = When("hidden information", lambda case: case.facts.mixed_strategies)
SIMULTANEOUS_MOVES = When("opponents that act at the same time", _has_simultaneous_moves)
GOALS = When("goals", lambda case: case.facts.goals)
SPARSE = When("sparse rewards", lambda case: case.facts.sparse is not None, "dense rewards")
PARTIALLY_OBSERVABLE = When("partially observable", lambda case: case.facts.hidden)
CONTINUOUS = When("continuous actions", lambda case: case.facts.dimensions)
ONLY_CONTINUOUS = When("only continuous actions", lambda case: case.facts.actions == "gaussian", "discrete actions")
ONLY_DISCRETE = When("only discrete actions", lambda case: case.facts.discrete)
BOUNDED = When("bounded actions", lambda case: case.facts.bounded)
SCALED_ACTIONS = When("unbounded actions whose measured scale is not 1", lambda case: case.facts.action_scale != 1)
ROW_ACTIONS = When("actions for each row", lambda case: case.facts.tables.has_row_actions)
EXPENSIVE = When("expensive steps", lambda case: case.facts.expensive)
TABLES = When("tables", lambda case: uses_tables(case.asked))
HAS_MLP = When("MLP", _has_mlp)
OWN_TORSO = When("custom torso", lambda case: case.own_torso)
FINE_TUNING = When("weights from `init`", lambda case: starts_from_weights(case.asked))
