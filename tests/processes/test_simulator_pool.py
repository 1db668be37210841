"""A simulator that is slow to open is constructed once for each copy, and no more copies open than can exist."""

from __future__ import annotations

import fcntl
import os
import time
from pathlib import Path
from typing import Any

import pytest
from plants import Match, Valve, name_sign, open_valve

import slipstream as ss
from slipstream.training.race import budget

pytestmark = pytest.mark.trains


class SlowToOpen(Match):
    """Writes a line when it opens, and one when it closes. The first to make `crash_step` steps kills its process."""

    def __init__(self, crash_step: int = 0) -> None:
        super().__init__()
        self.steps_left = crash_step
        time.sleep(0.3)
        self.write("open")

    def write(self, event: str) -> None:
        with open("events", "a", encoding="utf-8") as file:
            print(event, file=file)

    def step(self, action: Any) -> Any:
        self.steps_left -= 1
        if not self.steps_left and not Path("crashed").exists():
            Path("crashed").touch()
            os._exit(3)
        return super().step(action)

    def close(self) -> None:
        self.write("close")


class Wearing(SlowToOpen):
    """A used copy pays less than a new one."""

    def pay(self, action: Any) -> float:
        return super().pay(action) + 1e-4 * self.steps_left


class Licensed(Match):
    """At most six can be open at once."""

    def __init__(self) -> None:
        super().__init__()
        for number in range(6):
            self.licence = open(f"licence-{number}", "w")  # noqa: SIM115
            try:
                fcntl.flock(self.licence, fcntl.LOCK_EX | fcntl.LOCK_NB)
                return
            except BlockingIOError:
                self.licence.close()
        raise RuntimeError("all licences are in use")

    def close(self) -> None:
        self.licence.close()


@pytest.fixture(autouse=True)
def shorten_races(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("slipstream.training.race.validation_set.BRACKET_FRACTION", 0.0)


def read_events() -> list[str]:
    return Path("events").read_text(encoding="utf-8").split()


@pytest.fixture(autouse=True)
def work_in_temporary_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def test_examination_training_and_verdict_share_their_copies() -> None:
    run = ss.train(SlowToOpen, total_steps=4_000, workers=2, copies=2, against=name_sign, run="run", show="none")
    assert run.verdict.fresh
    assert read_events() == ["open"] * 4 + ["close"] * 4
    assert ss.replay(run).identical


@pytest.mark.slow
def test_the_trials_of_a_race_share_their_copies(monkeypatch: pytest.MonkeyPatch) -> None:
    candidates = {"default": {}, "short": {"algo.gamma": 0.9}, "shorter": {"algo.gamma": 0.5}}
    monkeypatch.setattr(budget, "list_candidates", lambda *_: candidates)
    run = ss.train(SlowToOpen, time_budget="10m", total_steps=2_000, copies=2, run="run", show="none")
    assert len(run.summary["attempts"]) == 3
    events = read_events()
    last_opening = len(events) - events[::-1].index("open")
    assert events[:last_opening].count("close") <= 2  # for the control experiments of validation and of the verdict
    assert events.count("open") == events.count("close") <= 2 * (os.cpu_count() or 1) + 2
    assert all(ss.replay(trial).identical for trial in Path("run/attempts").glob("[0-9]"))


@pytest.mark.slow
def test_a_worker_that_dies_with_its_copies_is_replaced() -> None:
    options = {"workers": 2, "copies": 2, "keep_open": True, "run": "run", "show": "none"}
    run = ss.train(SlowToOpen, env_kwargs={"crash_step": 12_000}, total_steps=60_000, **options)
    assert Path("crashed").exists()
    assert run.verdict.mean > 9
    assert read_events().count("open") == 4 + 2 + 1  # the last is the new one of the control experiment


def test_a_copy_that_remembers_its_use_is_not_lent_again() -> None:
    run = ss.train(Wearing, total_steps=1_000, workers=1, copies=2, run="run", show="none")
    assert not ss.load(run).run.keep_open
    assert ss.load(run).run.uses_pool  # its imports are kept
    assert ss.replay(run).identical


@pytest.mark.slow
@pytest.mark.parametrize("options", [{}, {"time_budget": "10m", "algo": {"gamma": 0.9}, "algorithm": "ppo"}])
def test_a_run_goes_on_with_the_copies_that_can_be_opened(options: dict[str, Any]) -> None:
    with pytest.warns(UserWarning, match=r"goes on with at most \d+ environments \(max_envs\).*licences"):
        run = ss.train(Licensed, total_steps=2_000, run="run", show="none", **options)
    assert run.steps >= 2_000
    assert ss.evaluate(run, 20).episodes == 20


class SlowValve(Valve):
    def __init__(self) -> None:
        super().__init__()
        time.sleep(0.3)


def test_the_rounding_of_a_controllers_actions_is_not_taken_for_a_used_copy() -> None:
    run = ss.train(SlowValve, base=open_valve, total_steps=200, copies=2, verdict=False, run="run", show="none")
    assert ss.load(run).run.keep_open
