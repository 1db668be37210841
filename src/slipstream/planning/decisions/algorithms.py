"""The choice of the algorithm: the first whose condition holds, and which accepts the user's options."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

from slipstream.config.facts import Facts
from slipstream.config.registry import find_algorithm
from slipstream.config.request import find_foreign_options
from slipstream.planning.decisions.conditions import (
    BOUNDED,
    FEW_STEPS,
    GOALS,
    IMAGES,
    ONLY_CONTINUOUS,
    REFERENCE_WORKERS,
    VERY_FEW_STEPS,
    get_step_budget,
    when_few_steps,
    when_set,
)
from slipstream.planning.decisions.network import needs_recurrence
from slipstream.planning.decisions.record import Case, Decision, Options, When
from slipstream.planning.learner_kind import MIN_SIMULATORS
from slipstream.planning.plan import OptionSource, Origin
from slipstream.planning.time_limits import parse_duration

MAX_RELABELLED_STEP_RATE = 100  # steps/s of all environments, up to which XQC makes enough updates for HER
MAX_BUDGET_STEP_RATE = 1_000  # beyond it XQC makes less than one update in ten steps, so time is scarcer than steps


@dataclass(frozen=True)
class Choice(Decision):
    """Its note, if it has one, is a more precise reason."""

    find_objection: Callable[[Case], str | None] = lambda case: None


class RankedAlgorithm(NamedTuple):
    """A suitable algorithm, and what rules it out, if anything does."""

    name: str
    origin: Origin
    objection: str | None = None


def _object_to_stated_network(case: Case) -> str | None:
    """Q-networks for continuous actions are feed-forward and separate."""
    for name, values in (("net.critic", ("shared", "central")), ("net.core", ("lstm", "attention"))):
        if case.asked.get(name) in values:
            return f"{name} is {case.asked[name]}"
    return None


def _object_to_recurrence(case: Case) -> str | None:
    return "the environment needs an LSTM" if needs_recurrence(case) else _object_to_stated_network(case)


def _needs_fast_updates(facts: Facts, asked: Options) -> bool:
    """Tell whether goals are to be learned from steps that come much faster than XQC's updates."""
    if not (facts.goals and facts.step_seconds):
        return False
    environments = MIN_SIMULATORS if asked.get("waits", facts.waits) else REFERENCE_WORKERS
    if asked.get("exclusive"):
        environments = 1
    return environments / facts.step_seconds > MAX_RELABELLED_STEP_RATE


def _has_many_steps_for_its_time(case: Case) -> bool:
    seconds = parse_duration(case.asked.get("time_budget") or 0)
    return 0 < MAX_BUDGET_STEP_RATE * seconds < get_step_budget(case.asked)


def _list_replay_options(case: Case) -> list[str]:
    return [name for name in case.asked if name.startswith("replay.")]


def _name_replay_option(case: Case) -> str:
    return f"since {_list_replay_options(case)[0]} is given"


ONE_CHOICE = When("one discrete action", lambda case: case.facts.actions == "categorical")
DISCRETE = When("discrete actions", lambda case: case.facts.discrete)
REPLAY_OPTION = When("an option of `replay`", _list_replay_options)
FAST_GOALS = When(
    f"goals at more than {MAX_RELABELLED_STEP_RATE} steps/s", lambda case: _needs_fast_updates(case.facts, case.asked)
)
FAST_BUDGET = When(f"time budget of more than {MAX_BUDGET_STEP_RATE:,} steps/s", _has_many_steps_for_its_time)

CHOICES = (
    Choice(
        "XQC for few steps",
        when=(ONLY_CONTINUOUS, BOUNDED, when_few_steps(FEW_STEPS), ~FAST_GOALS, ~FAST_BUDGET),
        sets={"algorithm": "xqc"},
        reason=f"as steps are expensive and the budget is at most {FEW_STEPS:,}",
        benchmark="learning.few_steps",
        find_objection=_object_to_recurrence,
    ),
    Choice(
        "DQN for few steps",
        when=(ONE_CHOICE, when_few_steps(VERY_FEW_STEPS)),
        sets={"algorithm": "dqn"},
        reason=f"as steps are expensive and the budget is at most {VERY_FEW_STEPS:,}",
        benchmark="learning.few_steps",
        find_objection=_object_to_recurrence,
    ),
    Choice(
        "SAC for goals",
        when=(GOALS, ONLY_CONTINUOUS, BOUNDED, ~IMAGES),
        sets={"algorithm": "sac"},
        reason="with HER, for a goal-conditioned environment with continuous actions",
        benchmark="learning.suite",
        find_objection=_object_to_stated_network,
    ),
    Choice(
        "DQN for goals",
        when=(GOALS, ONE_CHOICE, ~IMAGES),
        sets={"algorithm": "dqn"},
        reason="with HER, for a goal-conditioned environment with discrete actions",
    ),
    Choice(
        "APPO",
        when=(when_set("exclusive"),),
        sets={"algorithm": "appo"},
        reason="so that the only environment is not blocked by learning",
    ),
    Choice(
        "PPO",
        when=(),
        sets={"algorithm": "ppo"},
        reason="the default",
        benchmark="learning.suite",
    ),
    Choice(
        "A3C for an option",
        when=(When("a hyperparameter that PPO lacks", lambda case: find_foreign_options("ppo", case.asked)),),
        sets={"algorithm": "a3c"},
        reason="it may have that option",
        note=lambda case: f"since {find_foreign_options('ppo', case.asked)[0]} is given",
    ),
    Choice(
        "DQN for an option",
        when=(REPLAY_OPTION, DISCRETE),
        sets={"algorithm": "dqn"},
        reason="it has a replay buffer",
        note=_name_replay_option,
    ),
    Choice(
        "SAC for an option",
        when=(REPLAY_OPTION, ONLY_CONTINUOUS, BOUNDED),
        sets={"algorithm": "sac"},
        reason="it has a replay buffer",
        note=_name_replay_option,
        find_objection=_object_to_stated_network,
    ),
)


def rank_algorithms(facts: Facts, asked: Options) -> list[RankedAlgorithm]:
    """List the suitable algorithms, the best first."""
    if asked.get("algorithm"):
        return [RankedAlgorithm(asked["algorithm"], Origin(OptionSource.ARGUMENT, "as given"))]
    case = Case(facts, asked, find_algorithm("ppo"))
    return [_rank_choice(choice, case) for choice in CHOICES if choice.applies_to(case)]


def _rank_choice(choice: Choice, case: Case) -> RankedAlgorithm:
    options, notes = choice.decide(case)
    name = options["algorithm"]
    objection = choice.find_objection(case)
    if objection is None and (foreign := find_foreign_options(name, case.asked)):
        objection = f"it lacks {foreign[0]}"
    reason = notes[0] if notes else choice.reason
    return RankedAlgorithm(name, Origin(OptionSource.DERIVED, reason, choice.name), objection)
