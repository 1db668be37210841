"""The decisions of the algorithms that make one update of each rollout."""

from __future__ import annotations

from slipstream.config.run import Run
from slipstream.errors import ConfigError
from slipstream.planning.decisions.conditions import (
    BOARD_GAME,
    GAME,
    HAS_MLP,
    IMAGES,
    ONLY_CONTINUOUS,
    get_step_budget,
    when_set,
)
from slipstream.planning.decisions.record import Decision, Formula, Options, restrict_decisions

SAMPLER_OPTIONS = ("replay.kind", "replay.alpha", "replay.beta")


def imply_replays(run: Run, stated: Options) -> Options:
    """Turn on the replays of a run that has none, if the user has said how to sample them, even as the default does.

    Raises:
        ConfigError: the user has also turned them off.
    """
    given = [name for name in SAMPLER_OPTIONS if name in stated]
    is_copy = all(f"replay.{name}" in stated for name in vars(run.replay))  # of a configuration: it asks for nothing
    if not given or is_copy or vars(run.algo).get("replays") != 0:
        return {}
    if "algo.replays" in stated:
        raise ConfigError(f"{given[0]}: {stated[given[0]]} has nothing to sample with algo.replays 0; give 1 or more")
    return {"algo.replays": 1}


SHORT_ROLLOUT_DECISIONS = restrict_decisions(
    ("a3c", "impala"),
    Decision(
        "tanh for few updates",
        when=(HAS_MLP,),
        sets={"net.activation": "tanh"},
        reason="ReLU is unreliable with few updates",
    ),
    Decision(
        "short rollouts of a game",
        when=(GAME,),
        sets={
            "algo.learning_rate": 1e-3,
            "algo.entropy": Formula(
                "0.1, or 0.01 with continuous actions", lambda case: 0.1 if case.facts.discrete else 0.01
            ),
        },
        reason="the games stay varied",
    ),
    Decision(
        "step size of short rollouts",
        when=(~GAME, ~IMAGES),
        sets={"algo.learning_rate": 2e-3},
        reason="each sample is used once",
    ),
    Decision(
        "short rollouts with constraints",
        when=(when_set("constraints"), ONLY_CONTINUOUS, ~IMAGES),
        sets={"algo.entropy": 0.0, "algo.learning_rate": 7e-4},
        reason="exploration noise uses up the limit, and with larger steps a penalty saturates the actions",
        benchmark="learning.yardstick.optimum",
    ),
    Decision(
        "traces of A3C",
        when=(~GAME, ~IMAGES),
        sets={"algo.gae_lambda": 0.9},
        reason="n-step returns vary more",
        algorithms=("a3c",),
    ),
    Decision(
        "traces of IMPALA",
        when=(~GAME, ~IMAGES),
        sets={"algo.trace_lambda": 0.9},
        reason="n-step returns vary more",
        algorithms=("impala",),
    ),
    Decision(
        "n-step Q-learning",
        when=(~IMAGES, ~BOARD_GAME),
        sets={
            "algo.learning_rate": 2e-3,
            "algo.explore_steps": Formula(
                "min(20,000, steps / 5)", lambda case: min(20_000, get_step_budget(case.asked) // 5)
            ),
        },
        reason="epsilon must decay within the budget",
        algorithms=("nstep_q",),
    ),
)
