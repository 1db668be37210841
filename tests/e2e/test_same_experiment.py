"""A later command continues the same experiment, or refuses."""

from __future__ import annotations

import importlib
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest

import slipstream as ss
from slipstream.envs.core.sync_vector import Copies
from slipstream.envs.identity import module_state
from slipstream.envs.identity.edited_modules import is_edited
from slipstream.store import checkpoint

QUICK: dict[str, Any] = {"workers": 1, "copies": 2, "backend": "thread", "verdict": False, "show": "none"}


class Robot(gym.Env):
    """A seed repeats its episodes, which never end, so that only the options tell it from a simulator."""

    observation_space = action_space = gym.spaces.Box(-1, 1, (1,))
    sent: list[float] = []  # noqa: RUF012

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        return np.float32([0]), {}

    def step(self, action: Any) -> Any:
        self.sent.append(float(action[0]))
        return np.float32(action), -abs(float(action[0])), False, False, {}


class NumberedRobot(Robot):
    def __init__(self, env_index: int = 0) -> None:
        pass


class NoisyRobot(Robot):
    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        return np.float32([np.random.default_rng().random()]), {}


@pytest.mark.trains
@pytest.mark.parametrize(("robot", "options"), [(Robot, {"copies": 1}), (NumberedRobot, {})])
def test_a_resume_sends_no_action_to_a_robot_again(robot: type, options: dict[str, Any], tmp_path: Path) -> None:
    run = ss.train(robot, algorithm="a3c", total_steps=100, run=tmp_path / "run", **QUICK | options)
    before = {action for action in Robot.sent[-50:] if abs(action) < 1}
    Robot.sent.clear()
    ss.resume(run, total_steps=run.steps + 100, show="none")
    assert before
    assert before.isdisjoint(Robot.sent)
    assert ss.replay(run).identical


def test_no_action_is_sent_again_after_another_first_observation() -> None:
    first, second = (Copies(NoisyRobot, 2, np.random.SeedSequence(0), 0) for _ in range(2))
    first.reset()
    first.step(np.float32([[0.5], [0.5]]))
    Robot.sent.clear()
    with pytest.raises(ValueError, match="not deterministic"):
        second.restore(*first.save())
    assert not Robot.sent


MARKET = """
import os
import gymnasium as gym

PRICE, FEES, HOURS, _tax = 1, {"fixed": 0}, int("0"), 0
PID, tip, made, SEEN = os.getpid(), 0, 0, []

def set_tip(value):
    global tip
    tip = value

def pay(action, rebate=0):
    return PRICE + FEES["fixed"] + HOURS + _tax + tip + rebate + int(os.environ.get("MARKET_TOLL", 0))

class Market(gym.Env):
    observation_space = action_space = gym.spaces.Discrete(2)
    bonus = 0

    def __init__(self, extra=0):
        global made
        made += 1
        self.extra = extra

    @property
    def margin(self):
        return self.bonus + self.extra

    def reset(self, *, seed=None, options=None):
        SEEN.append(seed)
        return 0, {}

    def step(self, action):
        return 0, pay(action) + self.margin, True, False, {}
"""
Importer = Callable[..., Any]


@pytest.fixture
def import_market(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Importer:
    """Return what imports the simulator afresh, as another program does."""
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)

    def import_afresh(source: str = MARKET) -> Any:
        monkeypatch.setattr(module_state, "PROCESS", f"{module_state.PROCESS}+")
        Path("own_market.py").write_text(source)
        monkeypatch.setitem(sys.modules, "own_market", None)
        del sys.modules["own_market"]
        importlib.invalidate_caches()
        return importlib.import_module("own_market")

    return import_afresh


def test_the_settings_of_the_program_are_told_from_the_state_of_the_simulator(import_market: Importer) -> None:
    market = import_market()
    market.Market().reset()
    market.HOURS = 2
    market._tax = 3
    market.set_tip(4)
    state = module_state.capture(market.Market)
    assert {name for _, _, name in state.chosen} == {"HOURS", "_tax", "tip"}
    assert {name for _, _, name in state.working} == {"SEEN"}
    assert {name for _, _, name in state.values}.isdisjoint({"PID", "made"})


@pytest.mark.parametrize(
    ("old", "new"),
    [("rebate=0", "rebate=9"), ("self.bonus +", "self.bonus -"), ("    bonus = 0", "    def close(self): ...")],
)
def test_an_edit_after_the_import_is_found(old: str, new: str, import_market: Importer) -> None:
    market = import_market()
    assert not is_edited(market)
    Path("own_market.py").write_text(MARKET.replace(old, new))
    assert is_edited(market)


@pytest.mark.slow
@pytest.mark.trains
@pytest.mark.parametrize("backend", ["process", "thread"])
def test_later_commands_have_the_settings_of_the_script(backend: str, import_market: Importer) -> None:
    market = import_market()
    market.PRICE, market.FEES["fixed"], market.Market.bonus, market.HOURS = 5, 10, 100, 1_000
    options = QUICK | {"backend": backend, "algorithm": "a3c", "total_steps": 50}
    assert ss.train(market.Market, run="run", **options).mean_return == 1_115
    market = import_market()
    with pytest.raises(ss.ConfigError, match=r"set own_market\.PRICE = 5 before"):
        ss.evaluate("run", 1)
    ss.train(market.Market, run="plain", **options | {"backend": "thread"})
    market.PRICE, market.FEES["fixed"], market.Market.bonus, market.HOURS = 6, 10, 100, 1_000
    assert ss.evaluate("run", 1).mean == 1_116
    with pytest.raises(ss.ConfigError, match=r"other values of own_market\.PRICE than"):
        ss.judge("run", show="none")
    del sys.modules["own_market"]
    assert [ss.evaluate(run, 1).mean for run in ("run", "plain", "run")] == [1_115, 1, 1_115]
    assert ss.resume("run", total_steps=400, show="none").mean_return == 1_115
    assert "has changed" not in Path("run/log.jsonl").read_text()
    assert ss.replay("run").identical


@pytest.mark.trains
def test_a_setting_that_cannot_be_set_again_is_asked_for(
    import_market: Importer, monkeypatch: pytest.MonkeyPatch
) -> None:
    market = import_market()
    market.pay = lambda action: 7
    monkeypatch.setenv("MARKET_TOLL", "2")
    ss.train(market.Market, run="run", algorithm="a3c", total_steps=50, **QUICK)
    del sys.modules["own_market"]
    with pytest.raises(ss.ConfigError, match=r"had set own_market\.pay"):
        ss.evaluate("run", 1)
    monkeypatch.delenv("MARKET_TOLL")
    with pytest.raises(ss.ConfigError, match="environment variable MARKET_TOLL"):
        ss.evaluate("run", 1)


def list_stored_rewards() -> set[float]:
    loaded = checkpoint.load_newest(Path("run"))
    return set(checkpoint.read_part(loaded.workers[1])[1]["memory.reward"].ravel().tolist()) - {0}


@pytest.mark.trains
def test_the_replay_buffer_holds_no_reward_of_another_environment(import_market: Importer) -> None:
    def resume(**options: Any) -> set[float]:
        steps = checkpoint.load_newest(Path("run")).state["steps"]
        ss.resume("run", total_steps=steps + 100, show="none", **options)
        return list_stored_rewards()

    replay = {"start": 20, "batch": 8, "capacity": 10_000}
    ss.train(import_market().Market, run="run", algorithm="dqn", total_steps=100, replay=replay, **QUICK)
    resume(time_limit=5)
    assert "starts empty" not in Path("run/log.jsonl").read_text()
    assert resume(env_kwargs={"extra": 1}) == {2}
    assert ss.replay("run").identical
    market = import_market(MARKET.replace("return PRICE", "return 2 + PRICE"))
    assert resume() == {4}
    market.FEES["fixed"] = 1
    assert resume() == {5}
    assert resume(env=lambda extra: gym.wrappers.TransformReward(market.Market(extra), lambda r: 2 * r)) == {10}
    assert resume(env=lambda extra: gym.wrappers.TransformReward(market.Market(extra), lambda r: 3 * r)) == {15}


@pytest.mark.trains
@pytest.mark.filterwarnings("ignore:scenarios")
def test_the_arguments_of_a_later_call_are_played_or_refused(import_market: Importer) -> None:
    market = import_market()
    options = QUICK | {"run": "run", "resume": True, "algorithm": "a3c", "total_steps": 50}
    first = ss.train(partial(market.Market, extra=1), **options)
    assert ss.train(partial(market.Market, extra=1), **options).steps == first.steps
    with pytest.raises(ss.ConfigError, match="without these changes: the code or the settings of env"):
        ss.train(partial(market.Market, extra=2), **options)
    with pytest.raises(ss.ConfigError, match="the partial has another extra"):
        ss.judge("run", env=partial(market.Market, extra=2))
    options |= {"run": "other", "scenarios": [{"env_kwargs": {"extra": 5}}, {}], "env_kwargs": {"extra": 1}}
    ss.train(market.Market, **options)
    for command in (ss.evaluate, partial(ss.resume, total_steps=500)):
        with pytest.raises(ss.ConfigError, match="extra=3 would not be played in 1 of the 2 scenarios"):
            command("other", env_kwargs={"extra": 3})
    ss.resume("run", env=market.Market, env_kwargs={"extra": 3}, total_steps=150, show="none")
    assert ss.resume("run", env=partial(market.Market, extra=4), total_steps=300, show="none").mean_return == 5
    market.PRICE = 2
    with pytest.raises(ss.ConfigError, match=r"without these changes: own_market\.PRICE"):
        ss.train(market.Market, **options)


@pytest.mark.trains
@pytest.mark.parametrize("env", [pytest.param("own_market:Market", marks=pytest.mark.slow), "./own_market.py:Market"])
def test_an_edit_during_a_run_does_not_reach_its_next_workers(env: str, import_market: Importer) -> None:
    def edit(run: Any, episode: Any) -> None:
        if not returns:
            Path("own_market.py").write_text(MARKET.replace("return PRICE", "return 50 + PRICE"))
            run.change(total_steps=run.steps + 1_000)
        returns.append(episode.total_reward)

    import_market()
    returns: list[float] = []
    options = QUICK | {"backend": "process", "algorithm": "a3c", "total_steps": 10**6, "verdict": True}
    run = ss.train(env, run="run", on_episode=edit, **options)
    assert set(returns) == {run.verdict.mean} == {1}


@pytest.mark.trains
def test_no_test_of_an_edited_simulator_replaces_a_verdict(import_market: Importer) -> None:
    run = ss.train(import_market().Market, total_steps=64, run="run", **QUICK)
    import_market(MARKET.replace("+ rebate", "- rebate"))
    assert ss.judge(run.directory, 12, show="none").mean == 1  # the run had no test yet
    import_market(MARKET + "\ndef rule(obs):\n    return 0\n")
    assert ss.judge(run.directory, 12, show="none").mean == 1
    for old, new in [("_tax = 1,", "_tax = 5,"), ("return PRICE", "return -PRICE"), ("bonus = 0", "bonus = 2")]:
        import_market(MARKET.replace(old, new))
        with pytest.raises(ss.ConfigError, match=r"own_market\.py:Market has been edited"):
            ss.judge(run.directory, 12, show="none")
    assert ss.evaluate(run.directory, episodes=2).mean == 3
