"""PPO's decisions for the form `choice`, in which it improves a rule with discrete actions.

The gain over a good rule is small beside the luck of an episode, so the episodes of a group share their seed.
"""

from __future__ import annotations

import math

from slipstream.planning.decisions.conditions import (
    HAS_MLP,
    IMAGES,
    ROW_ACTIONS,
    TABLES,
    count_reference_workers,
    get_step_budget,
    round_to_power_of_two,
    when_unstated,
)
from slipstream.planning.decisions.record import Case, Decision, Formula, When, restrict_decisions

GROUP_SIZE = 4
BATCHES = 64  # of a run, unless they would be larger than the following
MAX_BATCH = 1_920
ROLLOUT_STEPS = 60
MINIBATCH = 240


def _can_share_seeds(case: Case) -> bool:
    facts = case.facts
    if facts.vector_size or facts.is_resizable or facts.conflict or facts.costly_copies or facts.expensive:
        return False
    if facts.most_copies is not None or case.asked.get("exclusive") or case.asked.get("autoreset") == "same_step":
        return False
    return not case.asked.keys() & {"copies", "cluster"}


def _count_samples(case: Case) -> int:
    """Count those of one worker's rollout."""
    return (
        15
        * round_to_power_of_two(get_step_budget(case.asked) / BATCHES / 15, 32, MAX_BATCH // 15)
        // count_reference_workers(case.asked)
    )


def _choose_copies(case: Case) -> int:
    group = max(1, int(case.get("algo.group_size")))
    return group * max(1, round(_count_samples(case) / ROLLOUT_STEPS / group))


def _count_minibatches(case: Case) -> int:
    workers = count_reference_workers(case.asked) if case.get("update") == "sync" else 1
    return max(4, int(workers * case.get("copies") * case.get("algo.rollout_steps")) // MINIBATCH)


CHOICE_DECISIONS = restrict_decisions(
    ("ppo",),
    Decision(
        "shared seeds",
        when=(When("environments that take seeds", _can_share_seeds), when_unstated("algo.rollout_steps")),
        sets={
            "algo.group_size": GROUP_SIZE,
            "copies": Formula(f"one for {ROLLOUT_STEPS} samples, in whole groups", _choose_copies),
            "algo.rollout_steps": Formula(
                f"for up to {MAX_BATCH:,} samples", lambda case: math.ceil(_count_samples(case) / case.get("copies"))
            ),
            "algo.minibatches": Formula(f"of {MINIBATCH} samples", _count_minibatches),
        },
        reason="a deviation is compared with episodes that have the same luck",
        benchmark="learning.published.rules",
    ),
    Decision(
        "deviations from a rule",
        when=(),
        sets={
            "algo.epochs": 4,
            "algo.gae_lambda": 0.9,
            "algo.learning_rate": 2e-3,
            "algo.barrier": 0.0,
            "normalize_horizon": 0,
        },
        reason="the advantages are mostly noise, which further epochs would fit",
        benchmark="learning.published.rules",
    ),
    Decision(
        "ReLU beside a rule",
        when=(HAS_MLP,),
        sets={"net.activation": "relu"},
        reason="a deviation pays only in some states",
        benchmark="learning.published.rules",
    ),
    Decision(
        "compared rows",
        when=(TABLES, ROW_ACTIONS),
        sets={"net.row_hidden": (64,)},
        reason="a row also has its differences from the rule's",
        benchmark="learning.published.rules",
    ),
    when=(When("`residual.form` choice", lambda case: case.asked.get("residual.form") == "choice"), ~IMAGES),
)
