"""PPO's decisions for a million cheap steps or more.

So many steps allow fresh data instead of many epochs, and a precision that the scales of random play would prevent.
"""

from __future__ import annotations

from slipstream.config.facts import Facts
from slipstream.config.request import find_foreign_options
from slipstream.planning.decisions.conditions import (
    BOUNDED,
    CONTINUOUS,
    HAS_MLP,
    ONLY_CONTINUOUS,
    TABLES,
    choose_batch_size,
    get_step_budget,
    starts_from_weights,
    when_unstated,
)
from slipstream.planning.decisions.record import Case, Decision, Formula, Options, When, restrict_decisions

MIN_STEPS = 1_000_000
MIN_EPOCHS, MAX_EPOCHS = 2, 4
USUAL_SAMPLES = 6_000_000  # that the learner takes in a run, over all epochs
HORIZON_FRACTION, MIN_HORIZON_BATCHES = 0.01, 3  # of the steps, for `normalize_horizon`
CRITIC_FRACTION = 0.03  # of the steps, in which only the critic of a clone learns
MAX_EPISODE_STEPS = 500
# The statistics cannot forget with these, or might not.
OWN_LAYOUT = ("update", "device", "cluster", "explore", "split.inference", "algo.magnet", "algo.hindsight")


def is_long_run(facts: Facts, asked: Options) -> bool:
    """Tell whether one agent that observes numbers has cheap steps and copies, short episodes and dense rewards."""
    if get_step_budget(asked) < MIN_STEPS or facts.expensive or facts.waits or asked.get("waits"):
        return False
    if facts.most_copies is not None or facts.costly_copies:
        return False
    # With many environments and white noise, the policy would settle before any episode has got far.
    if max(facts.length, facts.lockstep) > MAX_EPISODE_STEPS:
        return False
    if facts.agents > 1 or facts.game or facts.images or facts.bytes or facts.goals or facts.sparse is not None:
        return False
    if starts_from_weights(asked) or asked.get("exclusive") or facts.vector_size or facts.conflict:
        return False
    return not find_foreign_options(asked.get("algorithm") or "ppo", {"algo.barrier": 0})


def _count_epochs(case: Case) -> int:
    return min(MAX_EPOCHS, max(MIN_EPOCHS, round(USUAL_SAMPLES / get_step_budget(case.asked))))


def _choose_horizon(case: Case) -> int:
    return max(MIN_HORIZON_BATCHES * choose_batch_size(case.asked), int(HORIZON_FRACTION * get_step_budget(case.asked)))


LONG_RUN = When("long run", lambda case: is_long_run(case.facts, case.asked))
CLONE = When("a clone", lambda case: case.asked.get("teacher"))

LONG_RUN_DECISIONS = restrict_decisions(
    ("ppo", "appo"),
    Decision(
        "ReLU",
        when=(HAS_MLP,),
        sets={"net.activation": "relu"},
        reason="tanh saturates as the gains of a precise controller grow",
        benchmark="learning.remedies",
    ),
    Decision(
        "few epochs",
        when=(~TABLES,),
        sets={"algo.epochs": Formula(f"{USUAL_SAMPLES:,} / steps, from {MIN_EPOCHS} to {MAX_EPOCHS}", _count_epochs)},
        reason="fresh data costs less than further epochs",
        benchmark="learning.remedies",
    ),
    Decision(
        "white noise",
        when=(CONTINUOUS,),
        sets={"correlated_noise": 0.0},
        reason="correlation biases the gradient where the last action is part of the state",
        benchmark="learning.remedies",
    ),
    Decision(
        "bound penalty",
        when=(CONTINUOUS, BOUNDED),
        sets={"algo.bound_penalty": 1.0},
        reason="a mean beyond its bound escapes the cost of the noise, and then has no gradient",
        benchmark="learning.remedies",
    ),
    Decision(
        "log barrier",
        when=(~ONLY_CONTINUOUS,),
        sets={"algo.barrier": 0.005, "algo.entropy_schedule": "linear"},
        reason="an action that is rarely useful would vanish before the critic knows when it pays",
        benchmark="learning.remedies",
    ),
    Decision(
        "critic of a clone",
        when=(CLONE,),
        sets={
            "critic_steps": Formula(
                f"{CRITIC_FRACTION} of the steps", lambda case: int(CRITIC_FRACTION * get_step_budget(case.asked))
            ),
            "stagger": MAX_EPISODE_STEPS,
        },
        reason="an untrained critic would spoil the clone, and no random play has shown the episodes' length",
        benchmark="learning.remedies",
    ),
    Decision(
        "noise of a clone",
        when=(CLONE, when_unstated("net.log_std")),
        sets={"relative_noise": 0.5},
        reason="the noise follows the size of the controller's actions",
        benchmark="learning.remedies",
    ),
    Decision(
        "forgetting",
        when=(
            When("the default layout", lambda case: not case.asked.keys() & set(OWN_LAYOUT)),
            when_unstated("normalize_horizon"),
        ),
        sets={
            "normalize_horizon": Formula(
                f"{HORIZON_FRACTION} of the steps, and at least {MIN_HORIZON_BATCHES} batches", _choose_horizon
            )
        },
        reason="a good policy's errors and costs may be a ten-thousandth of random play's",
        benchmark="learning.remedies",
        note=lambda case: (
            f"the normalization follows the last {case.get('normalize_horizon'):,} steps, as observations and rewards "
            "may shrink while the policy improves (normalize_horizon)"
        ),
    ),
    when=(LONG_RUN,),
)
