"""Each option of the group `replay` acts on A3C's replays, or is refused."""

from __future__ import annotations

from dataclasses import fields
from typing import Any

import pytest
from plans import plan_for

from slipstream.config.facts import Facts
from slipstream.config.options import Replay
from slipstream.errors import ConfigError
from slipstream.planning.completion import complete_run

SAMPLING = {"kind": "uniform", "alpha": 0.9, "beta": 0.1}
WORDS = {"place": "buffers", "hindsight": "future", "demonstrations": "steps.npz"}


@pytest.mark.parametrize("facts", [None, Facts("categorical")], ids=["preset", "derived"])
@pytest.mark.parametrize(("name", "value"), [("kind", "prioritized"), ("alpha", 0.6), *SAMPLING.items()])
def test_an_option_of_the_sampler_turns_replays_on(name: str, value: Any, facts: Facts | None) -> None:
    env, options = "mine" if facts else "CartPole-v1", {"algorithm": "a3c", f"replay.{name}": value}
    run = complete_run(plan_for(env, options, facts).run)
    assert (run.algo.replays, vars(run.replay)[name]) == (1, value)
    assert plan_for(env, options | {"algo.replays": 3}, facts).run.algo.replays == 3
    with pytest.raises(ConfigError, match=f"replay.{name}: {value} has nothing to sample with algo.replays 0"):
        plan_for(env, options | {"algo.replays": 0}, facts)


def test_a_preset_keeps_its_number_of_replays() -> None:
    pytest.importorskip("ale_py")
    assert plan_for("ALE/Pong-v5", {"algorithm": "a3c", "replay.kind": "prioritized"}).run.algo.replays == 2


@pytest.mark.parametrize("name", [each.name for each in fields(Replay) if each.name not in SAMPLING])
def test_every_other_option_is_refused(name: str) -> None:
    default = vars(Replay())[name]
    value = WORDS.get(name) or (not default if isinstance(default, bool) else default / 2 or 1.0)
    value = int(value) if type(default) is int else value
    with pytest.raises(ConfigError, match=rf"replay\.{name}: .* see algo\.replays"):
        complete_run(plan_for("CartPole-v1", {"algorithm": "a3c", "algo.replays": 1, f"replay.{name}": value}).run)


@pytest.mark.parametrize("algorithm", ["ppo", "impala"])
def test_an_algorithm_without_replays_refuses_a_sampler(algorithm: str) -> None:
    with pytest.raises(ConfigError, match=r"replay\.kind: uniform is an option of a3c and of algorithms with a replay"):
        complete_run(plan_for("CartPole-v1", {"algorithm": algorithm, "replay.kind": "uniform"}).run)
