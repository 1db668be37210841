"""The decisions of the algorithms with a replay buffer."""

from __future__ import annotations

from slipstream.planning.decisions.board_games import BOARD_GAME_DECISIONS
from slipstream.planning.decisions.conditions import (
    BOARD_GAME,
    EXPENSIVE,
    GOALS,
    HAS_MLP,
    IMAGES,
    VERY_FEW_STEPS,
    get_step_budget,
    has_few_steps,
    when_few_steps,
    when_set,
    when_unstated,
)
from slipstream.planning.decisions.record import Case, Decision, Formula, When, restrict_decisions


def _can_relabel(case: Case) -> bool:
    asked = case.asked
    has_single_steps = asked.get("net.core", "none") == "none" and asked.get("algo.n_step", 1) == 1
    return bool(has_single_steps and asked.get("replay.hindsight") != "none")


def _choose_n_step(case: Case) -> int:
    return 1 if case.get("replay.hindsight", "none") != "none" or case.facts.two_players else 3


def _describe_throttle(case: Case) -> str:
    if case.get("replay.throttle"):
        return ""
    return "the learner makes as many updates as the time allows, and never holds up an environment"


VERY_FEW = When(
    f"at most {VERY_FEW_STEPS:,} steps",
    lambda case: get_step_budget(case.asked) <= VERY_FEW_STEPS,
    f"more than {VERY_FEW_STEPS:,} steps",
)
MANY_UPDATES = When(
    "XQC, or DQN with many updates",
    lambda case: case.tuned_as == "xqc" or has_few_steps(case.facts, case.asked, VERY_FEW_STEPS),
)

COMMON = (
    Decision(
        "HER",
        when=(GOALS, When("single steps of a feed-forward policy", _can_relabel)),
        sets={"replay.hindsight": "auto"},
        reason="random play seldom reaches a desired goal",
        benchmark="learning.suite",
        algorithms=("dqn", "sac", "td3", "tqc", "xqc"),
    ),
    Decision(
        "off-policy step size",
        when=(~IMAGES, ~BOARD_GAME),
        sets={"algo.learning_rate": 1e-3, "replay.batch": 128},
        reason="the networks are small",
        benchmark="learning.suite",
        algorithms=("dqn", "sac", "td3", "tqc"),
    ),
    Decision(
        "temperature",
        when=(
            When("normalized rewards", lambda case: case.asked.get("normalize_rewards", True)),
            when_unstated("reward_scale"),
        ),
        sets={"algo.initial_temperature": 0.05},
        reason="normalized rewards are about 0.1",
        benchmark="learning.suite",
        algorithms=("sac", "tqc"),
    ),
    Decision(
        "TD3 with constraints",
        when=(when_set("constraints"),),
        sets={"algo.learning_rate_schedule": "linear"},
        reason="the multipliers hold the mean of recent policies at the limit, so the last one must be near that mean",
        benchmark="learning.yardstick.optimum",
        algorithms=("td3",),
    ),
    Decision(
        "returns of DQN",
        when=(),
        sets={
            "algo.n_step": Formula("3, or 1 with HER or in a board game", _choose_n_step),
            "algo.explore_steps": Formula(
                "min(100,000, steps / 5)", lambda case: min(100_000, get_step_budget(case.asked) // 5)
            ),
        },
        reason="rewards propagate faster, and epsilon decays within the budget",
        benchmark="learning.few_steps",
        algorithms=("dqn",),
    ),
)
OF_DQN = restrict_decisions(
    ("dqn",),
    Decision(
        "DQN with an MLP",
        when=(),
        sets={
            "workers": 1,
            "replay.samples_per_insert": 16.0,
            "algo.huber": False,
            "algo.learning_rate_schedule": "linear",
            "algo.explore_end": 0.02,
        },
        reason="the algorithm's own defaults are for images",
        benchmark="learning.few_steps",
    ),
    Decision(
        "soft target",
        when=(when_unstated("algo.target_every", "algo.tau"),),
        sets={"algo.target_every": 1, "algo.tau": 0.02},
        reason="a short run would have few hard updates",
        benchmark="learning.few_steps",
    ),
    Decision(
        "uniform replay",
        when=(when_unstated("replay.alpha", "replay.beta"),),
        sets={"replay.kind": "uniform"},
        reason="priorities take time beside so small a network",
        benchmark="learning.few_steps",
    ),
    Decision(
        "many updates",
        when=(when_few_steps(VERY_FEW_STEPS),),
        sets={"replay.samples_per_insert": 256.0, "algo.dueling": True},
        reason="two updates cost less than a step",
        benchmark="learning.few_steps",
    ),
    when=(~IMAGES, ~BOARD_GAME),
)
OF_FEW_STEPS = restrict_decisions(
    ("xqc", "dqn"),
    Decision(
        "wide XQC",
        when=(~VERY_FEW, HAS_MLP),
        sets={"net.hidden": (256, 256)},
        reason="there are updates enough for it",
        benchmark="learning.few_steps",
        algorithms=("xqc",),
    ),
    Decision(
        "small XQC",
        when=(VERY_FEW,),
        sets={
            "algo.n_step": Formula("3, or 1 with HER", lambda case: 1 if "replay.hindsight" in case.chosen else 3),
            "algo.critic_hidden": (128, 128),
            "algo.learning_rate": 3e-3,
            "algo.tau": 0.03,
            "algo.policy_delay": 2,
            "algo.random_steps": Formula("steps / 20", lambda case: get_step_budget(case.asked) // 20),
        },
        reason="there are few updates, so the networks are smaller and the steps larger",
        benchmark="learning.few_steps",
        algorithms=("xqc",),
    ),
    Decision(
        "early start",
        when=(MANY_UPDATES, VERY_FEW),
        sets={"replay.start": Formula("steps / 20", lambda case: max(1, get_step_budget(case.asked) // 20))},
        reason="the usual start would take much of the budget",
        benchmark="learning.few_steps",
        note=f"small networks and an early start, for a budget of at most {VERY_FEW_STEPS:,}",
    ),
    Decision(
        "no throttle",
        when=(MANY_UPDATES, EXPENSIVE),
        sets={"replay.throttle": False, "workers": 0},
        reason="an expensive step must not wait for the learner",
        benchmark="learning.few_steps",
        note=_describe_throttle,
    ),
)
OFF_POLICY_DECISIONS = (*COMMON, *OF_DQN, *OF_FEW_STEPS, *BOARD_GAME_DECISIONS)
