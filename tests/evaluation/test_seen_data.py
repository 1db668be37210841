"""A test of what a policy may have learned by heart is refused or gives no win, unless that is the whole task."""

from __future__ import annotations

import shutil
from dataclasses import replace
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest
from records import FAIR, add_stresses, change_play, make_record
from weeks import Plant, list_weeks

import slipstream as ss
from benchmarks.learning.false_wins import PID
from slipstream.config.files import run_from_dict
from slipstream.config.scenarios.lists import Scenario
from slipstream.config.scenarios.marks import mark_scenarios
from slipstream.config.scenarios.repeats import find_repeated_scenario
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.evaluation.seen_data import is_test_seen
from slipstream.verdict.decide import decide
from slipstream.verdict.perturbations import UNCHANGED, Stress
from slipstream.verdict.record import FINAL, TestRecord
from slipstream.verdict.staging import Staging
from slipstream.verdict.statistics.claims import SEEN

WEEKS = list_weeks(0, 4)
QUICK: dict[str, Any] = {"workers": 1, "backend": "thread", "show": "none"}


def add_seed(scenarios: list[dict[str, Any]], seed: int) -> list[dict[str, Any]]:
    return [each | {"seed": seed} for each in scenarios]


def stand_still(obs: Any) -> Any:
    return np.float32([0])


@pytest.mark.parametrize(
    ("options", "is_seen"),
    [
        ({"scenarios": {"train": WEEKS}}, True),
        ({"scenarios": {"train": WEEKS[:1]}}, False),
        ({"scenarios": {"train": [{"name": "a"}, {"name": "b"}]}}, False),
        ({"scenarios": {"train": [{"seed": 1}, {"seed": 2}]}}, True),
        ({"scenarios": {"train": [{"seed": 1}], "test": [{"seed": 2}, {"seed": 3}]}}, False),
        ({"scenarios": {"train": WEEKS, "validation": list_weeks(3, 9)}}, True),
        ({"scenarios": {"train": WEEKS, "validation": list_weeks(4, 9)}}, False),
        ({"scenarios": {"train": add_seed(WEEKS, 1), "test": add_seed(WEEKS, 2)}}, True),
        ({"scenarios": {"train": WEEKS, "test": WEEKS}, "evaluate_env_kwargs": {"size": 2}}, False),
        ({"scenarios": {"train": WEEKS}, "env_kwargs": {"size": 2}, "evaluate_env_kwargs": {"size": 2}}, True),
    ],
)
def test_which_lists_repeat_training(options: dict[str, Any], is_seen: bool) -> None:
    assert is_test_seen(run_from_dict(options), UserObjects()) == is_seen


@pytest.mark.heavy
@pytest.mark.parametrize("other", ["train", "validation"])
def test_a_test_list_that_shares_a_scenario_is_refused(other: str, tmp_path: Path) -> None:
    lists = {"train": list_weeks(20, 24), other: WEEKS, "test": list_weeks(3, 9)}
    with pytest.raises(ss.ConfigError, match=r"scenarios.test: 'week 3' .*fixed_task=True"):
        ss.train(Plant, scenarios=lists, run=tmp_path / "run", show="none")
    assert not (tmp_path / "run").exists()


@pytest.mark.trains
def test_a_single_list_is_won_once_judge_is_told_that_it_is_the_task(tmp_path: Path) -> None:
    options = {"total_steps": 3_000, "workers": 1, "backend": "thread", "stress": False, "show": "none"}
    run = ss.train(Plant, base=stand_still, scenarios=list_weeks(0, 12), run=tmp_path, **options)
    assert (run.verdict.outcome, run.verdict.delivery) == ("undecided", "controller")
    assert "--fixed-task" in run.verdict.next_step
    assert not ss.evaluate(ss.load(run, "last"), against=stand_still).against.is_won
    assert ss.judge(run, fixed_task=True, show="none").outcome == "won"
    assert not ss.load(run).usage.follows_base
    assert ss.judge(run, show="none").outcome == "won"
    assert ss.judge(run, fixed_task=False, show="none").delivery == "controller"


class House(gym.Env):
    """The heater has to cancel a weather that it does not see. There are so many `weathers`; 0: no end of them."""

    observation_space = gym.spaces.Box(-9, 9, (1,))
    action_space = gym.spaces.Box(-2, 2, (1,))

    def __init__(self, weathers: int = 0) -> None:
        self.weathers = weathers

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        super().reset(seed=seed)
        self.weather = 1 + (self.np_random.integers(self.weathers) if self.weathers else self.np_random.random()) / 9
        self.time = 0
        return np.float32([0]), {}

    def step(self, action: Any) -> Any:
        self.time += 1
        return np.float32([self.time]), -(float(action[0] - self.weather) ** 2), self.time == 4, False, {}


def heat(obs: Any, power: float = 0.5) -> Any:
    return np.float32([power])


def repeat_episodes(record: TestRecord, numbers: Any) -> TestRecord:
    for player, play in record.plays.items():
        pairs = zip(play.episodes, numbers, strict=True)
        record = change_play(record, player, episodes=[replace(each, checksum=int(n)) for each, n in pairs])
    return record


DRAWS = np.random.default_rng(0).integers(2**30, size=100)


@pytest.mark.parametrize(
    ("numbers", "changes", "outcome"),
    [
        (DRAWS % 4, {}, "undecided"),
        (DRAWS % 52, {}, "undecided"),
        (np.arange(100) % 70, {"staging": Staging("in order")}, "undecided"),
        (np.arange(100) % 5, {"staging": Staging("in order"), "is_tabular": True}, "undecided"),
        (DRAWS % 4, {"is_fixed_task": True}, "won"),
        (DRAWS % 4, {"is_training_data": False}, "won"),
        (DRAWS % 4, {"is_tabular": True}, "won"),
        (DRAWS % 1_000, {}, "won"),
        (DRAWS * (DRAWS % 3 == 0), {}, "won"),  # nothing happens in most episodes
    ],
)
def test_few_episodes_give_no_win(numbers: Any, changes: dict[str, Any], outcome: str) -> None:
    checks = replace(FAIR, **{"is_training_data": True} | changes)
    decision = decide(repeat_episodes(make_record({FINAL: 5, PID: 0}, 100, checks=checks), numbers))
    assert decision.outcome.word == outcome
    assert decision.findings.comparisons[PID].is_won == (outcome == "won")


@pytest.mark.parametrize(("lead", "outcome"), [(5, "undecided"), (-9, "lost")])
def test_perturbations_do_not_hide_that_the_plant_has_one_episode(lead: float, outcome: str) -> None:
    checks = replace(FAIR, is_training_data=True)
    record = make_record({FINAL: 5, PID: 0}, 24, checks=checks, robust={"delay": [0, 1]})
    stressed = {UNCHANGED: repeat_episodes(record, [0] * 24), Stress("delay", 1): make_record({FINAL: lead, PID: 0})}
    assert decide(add_stresses(record, stressed)).outcome.word == outcome


@pytest.mark.slow
@pytest.mark.trains
@pytest.mark.parametrize(
    ("weathers", "robust", "outcome"),
    [(3, {}, "undecided"), (1, {"gain": 1.1}, "undecided"), (0, {"gain": 1.1}, "won")],
)
def test_a_run_on_few_episodes_keeps_the_controller(weathers: int, robust: Any, outcome: str, tmp_path: Path) -> None:
    options = QUICK | {"env_kwargs": {"weathers": weathers}, "robust": robust, "total_steps": 1_000}
    run = ss.train(House, base=heat, tune="power", run=tmp_path, **options)
    assert run.verdict.outcome == outcome
    assert ss.evaluate(ss.load(run, "last"), 24, against=heat).against.is_won == (outcome == "won")
    assert ss.judge(run, fixed_task=True, show="none").outcome == "won"


@pytest.mark.trains
def test_a_target_is_not_reached_by_heart_under_robust(tmp_path: Path) -> None:
    options = QUICK | {"env_kwargs": {"weathers": 1}, "robust": {"gain": 1.1}, "total_steps": 1_000}
    run = ss.train(House, target_return=-30, run=tmp_path, **options)
    assert "by heart" in ss.judge(run, episodes=12, show="none").outcome_reason
    assert ss.judge(run, episodes=12, fixed_task=True, show="none").outcome == "won"


@pytest.mark.trains
def test_the_scenarios_of_init_and_of_its_own_start_are_seen(tmp_path: Path) -> None:
    options = QUICK | {"total_steps": 500, "verdict": False}
    first = ss.train(Plant, scenarios=WEEKS, run=tmp_path / "first", **options)
    second = ss.train(Plant, init=first.directory, scenarios=list_weeks(20, 24), run=tmp_path / "second", **options)
    lists = {"train": list_weeks(30, 34), "test": list_weeks(3, 9)}
    for start in (second.directory, *(first.directory / "checkpoints").glob("*[0-9]")):
        with pytest.raises(ss.ConfigError, match=r"scenarios.test: 'week 3' .* init"):
            ss.train(Plant, init=start, scenarios=lists, run=tmp_path / "third", **options)
    outcomes = [ss.evaluate(second, scenarios=list_weeks(n, n + 9), against=stand_still).against for n in (3, 4)]
    assert [each.withheld for each in outcomes] == [SEEN, ""]
    file = ss.load(second).save(tmp_path / "file.safetensors")
    for run in (first, second):
        shutil.rmtree(run.directory)
    tests = [list_weeks(n, n + 9) for n in (3, 4, 15)]
    outcomes = [ss.evaluate(file, env=Plant, scenarios=each, against=stand_still).against for each in tests]
    assert [each.withheld for each in outcomes] == [SEEN, "", SEEN]
    third = ss.train(Plant, init=file, scenarios=list_weeks(30, 34), run=tmp_path / "third", **options)
    again = ss.load(file).save(tmp_path / "again.safetensors")
    file.unlink()
    for start in (again, third.directory, ss.load(third).save(tmp_path / "third.safetensors")):
        with pytest.raises(ss.ConfigError, match=r"scenarios.test: 'week 3' .* init"):
            ss.train(Plant, init=start, scenarios=lists, run=tmp_path / "fourth", **options)


@pytest.mark.parametrize("part", ["options", "env_kwargs"])
@pytest.mark.parametrize(
    "give",
    [
        lambda secret, week: {"password": secret, "week": week},
        lambda secret, week: {"password": f"{secret}{week}", "week": week},
        lambda secret, week: {"pw": f"{secret}{week}", "week": week},
        lambda secret, week: {"source": f"host=here password={secret} table={week}", "week": week},
        lambda secret, week: {"login": secret, "file": f"week{week}.csv"},
        lambda secret, week: {"site": {"login": secret, "file": f"week{week}.csv"}},
        lambda secret, week: {"source": f"https://me:{secret}@localhost/{week}", "week": week},
        lambda secret, week: {"file": f"week{week}.csv"} | ({"login": secret} if week % 2 else {}),
    ],
)
def test_the_marks_of_scenarios_tell_nothing_of_a_secret(part: str, give: Any) -> None:
    first, second, other = (
        mark_scenarios([Scenario(str(week), **{part: give(secret, week)}) for week in weeks])
        for secret, weeks in [("hunter-22", (1, 2)), ("horse-battery", (1, 2)), ("hunter-22", (3, 4))]
    )
    assert first == second != other


@pytest.mark.parametrize("part", ["options", "env_kwargs"])
@pytest.mark.parametrize(
    "give",
    [
        lambda week: {"file": f"week{week}.csv"},
        lambda week: {"file": Path(f"week{week}.csv"), "password": "hunter-22"},
        lambda week: {"start": f"2024-01-{week:02}", "city": "Hamburg" if week % 2 else "Lisbon"},
        lambda week: {"file": f"turkey/passengers{week}.csv"},
        lambda week: {"start": 1_709_251_217 + week},
        lambda week: {"site": {"login": "hunter-22", "files": ["prices.csv", f"week{week}.csv"]}},
    ],
)
@pytest.mark.parametrize(("weeks", "repeated"), [((7, 3), "1"), ((2, 9), "0"), ((5, 6, 7), "")])
def test_marks_recognize_a_scenario_by_its_texts_under_any_name(
    part: str, give: Any, weeks: tuple[int, ...], repeated: str
) -> None:
    trained = [Scenario(str(index), **{part: give(week)}) for index, week in enumerate((1, 2, 3, 4))]
    tested = [Scenario(str(index), **{part: give(week)}) for index, week in enumerate(weeks)]
    assert find_repeated_scenario(tested, {}, trained, {}) == repeated
    assert find_repeated_scenario(tested, {}, mark_scenarios(trained), {}) == repeated


@pytest.fixture
def sites(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[Scenario]:
    """Four scenarios of training, and the files of eight."""
    monkeypatch.chdir(tmp_path)
    Path("data").mkdir()
    for site in range(8):
        Path(f"data/{site}.csv").write_text(f"load\n{site}\n")
    return [Scenario(str(site), options={"file": f"data/{site}.csv"}) for site in range(4)]


@pytest.mark.parametrize(
    "spell",
    [
        lambda site: {"options": {"file": f"./data/{site}.csv"}},
        lambda site: {"options": {"file": f"data/../data//{site}.csv"}},
        lambda site: {"options": {"file": Path(f"data/{site}.csv")}},
        lambda site: {"options": {"file": str(Path(f"data/{site}.csv").resolve())}},
        lambda site: {"env_kwargs": {"file": f"data/{site}.csv"}},
        lambda site: {"options": {"file": f"data/{site}.csv"}, "env_kwargs": {"size": 1}},
    ],
)
def test_another_spelling_is_no_other_scenario(spell: Any, sites: list[Scenario]) -> None:
    for seen in (sites, mark_scenarios(sites)):
        for numbers, repeated in [((5, 3), "3"), ((5, 6), "")]:
            tested = [Scenario(str(site), **spell(site)) for site in numbers]
            assert find_repeated_scenario(tested, {}, seen, {"size": 1.0}) == repeated
        assert not find_repeated_scenario(sites, {"size": 2}, seen, {"size": 1.0})


def test_marks_recognize_files_that_have_moved_and_a_missing_password(sites: list[Scenario]) -> None:
    marked = mark_scenarios([replace(each, env_kwargs={"password": "hunter-22"}) for each in sites])
    Path("data").rename("moved")
    for folder in ("data", "moved"):
        tested = [Scenario(str(site), options={"file": f"{folder}/{site}.csv"}) for site in (5, 3)]
        assert find_repeated_scenario(tested, {}, marked, {}) == "3"


def test_equal_files_in_other_folders_may_name_other_data(sites: list[Scenario]) -> None:
    for file in Path("data").iterdir():
        file.write_text("routes: beside this file")
    tested = [Scenario(str(site), options={"file": f"data/{site}.csv"}) for site in (5, 6)]
    assert not find_repeated_scenario(tested, {}, [*sites, *mark_scenarios(sites)], {})


@pytest.mark.heavy
@pytest.mark.parametrize("env", [Plant, "weeks:Plant"])
def test_a_default_that_the_test_writes_out_makes_no_new_scenario(env: Any, tmp_path: Path) -> None:
    lists = {"train": WEEKS, "test": [each | {"env_kwargs": {"size": 1}} for each in WEEKS]}
    with pytest.raises(ss.ConfigError, match=r"scenarios.test: 'week 0' is also"):
        ss.train(env, scenarios=lists, run=tmp_path / "run", show="none")


class PlantOfFiles(Plant):
    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        return super().reset(seed=seed, options={"week": int(Path(options["file"]).stem)})


@pytest.mark.trains
def test_a_policy_file_recognizes_the_data_files_of_its_training(tmp_path: Path) -> None:
    def list_files(first: int, end: int) -> list[dict[str, Any]]:
        return [{"options": {"file": f"{week}.csv"}} for week in range(first, end)]

    options = QUICK | {"total_steps": 500, "verdict": False}
    run = ss.train(PlantOfFiles, scenarios=list_files(0, 4), run=tmp_path / "run", **options)
    file = ss.load(run).save(tmp_path / "file.safetensors")
    shutil.rmtree(run.directory)
    assert b".csv" not in file.read_bytes()
    renamed = [each | {"name": f"test {index}"} for index, each in enumerate(list_files(3, 12))]
    tests = [renamed, list_files(4, 13)]
    outcomes = [ss.evaluate(file, env=PlantOfFiles, scenarios=each, against=stand_still).against for each in tests]
    assert [each.withheld for each in outcomes] == [SEEN, ""]
