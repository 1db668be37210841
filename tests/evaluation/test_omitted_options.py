"""A scenario that writes out a default of `reset`, or spells a path otherwise, is no other scenario."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from weeks import Plant, list_weeks

import slipstream as ss
from slipstream.config.files import run_from_dict
from slipstream.config.scenarios.lists import Scenario
from slipstream.config.scenarios.marks import mark_scenarios
from slipstream.config.scenarios.omissions import Candidates, list_candidates
from slipstream.config.scenarios.repeats import find_repeated_scenario
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.evaluation.seen_data import is_test_seen, number_listed_units
from slipstream.verdict.statistics.claims import SEEN

QUICK: dict[str, Any] = {"total_steps": 500, "workers": 1, "show": "none"}
WEEKS = list_weeks(0, 4)
NOMINAL = {"name": "nominal"}
RESONANCE = 0.25  # the only bad action, so that a policy wins whatever it has learned


class LoadedPlant(Plant):
    """The load acts only from step 20 on, and the noise is from NumPy's global generator."""

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        settings = {"week": 0, "load": 1.0} | (options or {})
        settings.setdefault("last_week", settings["week"] + 1)
        self.load = settings["load"] * (settings["last_week"] - settings["week"])
        return super().reset(seed=seed, options=settings)

    def step(self, action: Any) -> Any:
        obs, *_ = super().step(action)
        reward = self.week + (action[0] != RESONANCE)
        noise = np.random.random() / 100  # noqa: NPY002
        return obs, reward * (self.load if self.time >= 20 else 1) + noise, False, self.time == 25, {}


class UnseededPlant(LoadedPlant):
    def step(self, action: Any) -> Any:
        obs, reward, *rest = super().step(action)
        return obs, reward + np.random.default_rng().random(), *rest


def add_options(scenarios: list[dict[str, Any]], **options: float) -> list[dict[str, Any]]:
    return [each | {"options": each["options"] | options} for each in scenarios]


def resonate(obs: Any) -> Any:
    return np.float32([RESONANCE])


@pytest.mark.parametrize(
    ("trained", "tested", "groups"),
    [
        ([{"week": 1}, {"week": 2}], [{"week": 5, "load": 1}, {"week": 2.0, "load": 1}], [([1], 1)]),
        ([{"week": 1, "load": 1}, {"week": 1, "load": 2}], [{"week": 1}], [([0], 2)]),
        ([{"week": 1, "load": 1}], [{"week": 1, "days": 7}], [([0], 1)]),
        ([{"week": 1}, {"week": 2}], [{"week": 1, "load": 2}, {"week": 2, "load": 2}], [([0], 1), ([1], 1)]),
        ([{"week": 1}, {"week": 2}], [{"storm": "a"}, {"storm": "b"}], [([0, 1], 2)]),
        ([{"week": 1, "load": 1}], [{"week": 1, "load": 2}], []),
        ([{}], [{"week": 1}], []),
        ([{}, {"week": 2}], [{"week": 1}], [([0], 1)]),
    ],
)
def test_which_scenarios_are_worth_playing(trained: list[Any], tested: list[Any], groups: list[Any]) -> None:
    own, seen = ([Scenario("", options=each) for each in listed] for listed in (tested, trained))
    assert [(each.positions, len(each.others)) for each in list_candidates(own, seen, {})] == groups


def test_a_scenario_without_options_is_one_like_any_other_of_its_list() -> None:
    lists = {"train": [NOMINAL, *list_weeks(1, 3)], "test": [NOMINAL, *list_weeks(7, 9)]}
    assert is_test_seen(run_from_dict({"scenarios": lists}), UserObjects())
    assert not is_test_seen(run_from_dict({"scenarios": lists | {"train": [NOMINAL]}}), UserObjects())


def test_another_plant_is_not_played_and_marks_show_an_added_option() -> None:
    seen = [Scenario("", options={"week": week}) for week in (1, 2)]
    options = {"week": 2, "load": 1}
    assert not list_candidates([Scenario("", None, options, {"size": 2})], seen, {"size": 1})
    for known in (seen, mark_scenarios(seen)):
        assert list_candidates([Scenario("", None, options, {"size": 1})], known, {"size": 1}) == [
            Candidates([0], [{"week": 2}], True)
        ]


@pytest.mark.parametrize(
    "other",
    [
        {"options": {"file": "./data//1.csv"}},
        {"options": {"file": "data/1.csv"}, "env_kwargs": {"size": 1}},
        {"options": {"file": "data/1.csv"}, "env_kwargs": {"log": "power.txt"}},
    ],
)
def test_two_spellings_in_one_list_are_one_unit(other: dict[str, Any]) -> None:
    listed = [{"options": {"file": "data/1.csv"}}, {"options": {"file": "data/2.csv"}}, other]
    named = [each | {"name": name} for name, each in zip("abc", listed, strict=True)]
    run = run_from_dict({"env": "weeks:Plant", "scenarios": {"test": named}, "env_kwargs": {"log": "power.txt"}})
    assert number_listed_units(run, UserObjects(), "test") == {"a": 0, "b": 1, "c": 0}


@pytest.mark.parametrize(
    ("listed", "units"),
    [
        ([{"week": 1}, {"week": 2}, {"week": 1, "load": 1}, {"week": 3, "load": 1}], [0, 1, 0, 3]),
        ([{"week": 1, "load": 1}, {"week": 1, "days": 7}, {"week": 1}, {"week": 2}], [0, 0, 0, 3]),
        ([{"site": 1}, {"site": 1, "week": 1}, {"site": 1, "week": 2}], [0, 0, 2]),
        pytest.param([{}, {"week": 1}, {"load": 2}], [0, 1, 2], marks=pytest.mark.slow),
        pytest.param([{}, {"week": 20}, {"week": 0}], [0, 1, 0], marks=pytest.mark.slow),
        pytest.param([{"week": 0}, {"load": 1}, {"last_week": 1}], [0, 0, 0], marks=pytest.mark.slow),
    ],
)
def test_a_week_with_and_without_an_option_is_one_unit(listed: list[Any], units: list[int]) -> None:
    named = [{"name": str(position), "options": each} for position, each in enumerate(listed)]
    run = run_from_dict({"env": f"{__file__}:LoadedPlant", "workers": 1, "scenarios": {"test": named}})
    assert list(number_listed_units(run, UserObjects(), "test").values()) == units


@pytest.mark.parametrize(
    ("options", "env_kwargs", "is_repeated"),
    [
        ({"week": 1}, {}, True),
        ({"week": 2, "start": 14}, {"size": 1}, True),
        ({"week": 3}, {}, True),
        ({"week": 4}, {}, False),
        ({"week": 1, "load": 2}, {}, False),
        ({"week": 1, "load": "a text"}, {}, False),
        ({"week": 1}, {"size": 2}, False),
        ({"week": 5}, {}, False),
    ],
)
def test_marks_know_a_week_that_omits_options_of_training(options: Any, env_kwargs: Any, is_repeated: bool) -> None:
    trained = [Scenario("", None, {"week": week, "load": 1, "start": 7 * week}, {"size": 1}) for week in (1, 2)]
    trained += [Scenario("", options={"week": 3}), Scenario("", None, {"week": 5}, {"size": 2})]
    tested = [Scenario("own", None, options, env_kwargs)]
    assert bool(find_repeated_scenario(tested, {}, mark_scenarios(trained), {"size": 1})) == is_repeated


def test_marks_show_several_added_options_beside_an_omitted_one() -> None:
    marked = mark_scenarios([Scenario("", options={"week": week, "start": 7 * week}) for week in (1, 2)])
    tested = [Scenario("", options={"week": week, "load": 1, "days": 7}) for week in (9, 2)]
    assert list_candidates(tested, marked, {}) == [Candidates([1], [{"week": 2}], True)]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("trained", "tested", "options", "name"),
    [
        (WEEKS, add_options(list_weeks(3, 9), load=1), {}, "week 3"),
        (add_options(WEEKS, load=1), list_weeks(3, 9), {"backend": "thread"}, "week 3"),
        (WEEKS, add_options(list_weeks(3, 9), last_week=4), {}, "week 3"),
        (WEEKS, add_options(list_weeks(0, 9), last_week=4), {}, "week 3"),
        (add_options(WEEKS, last_week=3), list_weeks(0, 9), {}, "week 2"),
        (WEEKS, add_options(list_weeks(3, 9), load=2), {"exclusive": True}, "week 3"),
        (WEEKS, add_options(list_weeks(3, 9), load=1), {"env": UnseededPlant}, "week 3"),
        (WEEKS, [*list_weeks(7, 9), NOMINAL], {}, "nominal"),
        ([NOMINAL, *list_weeks(1, 3)], list_weeks(0, 1), {}, "week 0"),
        ([{"options": {"load": 2}}, {"options": {"load": 1}}], list_weeks(0, 3), {}, "week 0"),
        (WEEKS, [{"options": {"week": 1, "load": load}} for load in range(50, 0, -1)], {}, "49"),
    ],
)
def test_a_written_default_is_refused(trained: Any, tested: Any, options: Any, name: str, tmp_path: Path) -> None:
    arguments = QUICK | {"env": LoadedPlant, "scenarios": {"train": trained, "test": tested}} | options
    with pytest.raises(ss.ConfigError, match=rf"scenarios.test: '{name}' is also .* give that option in both"):
        ss.train(run=tmp_path / "run", **arguments)


@pytest.mark.slow
@pytest.mark.trains
def test_only_an_option_that_changes_the_episodes_gives_a_win(tmp_path: Path) -> None:
    weeks = list_weeks(0, 12)
    lists = {"train": weeks, "test": add_options(weeks, load=2)}
    run = ss.train(LoadedPlant, scenarios=lists, against=resonate, run=tmp_path / "run", **QUICK)
    assert run.verdict.outcome == "won"

    def list_reasons(policy: Any) -> list[str]:
        tests = [add_options(weeks, load=load) for load in (1, 2)]
        found = [ss.evaluate(policy, env=LoadedPlant, scenarios=each, against=resonate) for each in tests]
        return [each.against.withheld for each in found]

    assert list_reasons(run) == [SEEN, ""]
    file = ss.load(run).save(tmp_path / "file.safetensors")
    shutil.rmtree(run.directory)
    assert list_reasons(file) == [SEEN, ""]


@pytest.mark.slow
@pytest.mark.trains
def test_no_spelling_of_a_list_gives_a_win(tmp_path: Path) -> None:
    weeks = [{"options": {"week": week, "last_week": week + 1}} for week in range(1, 13)]
    spellings = [{"options": each} for each in ({"week": 0}, {"load": 1}, {"last_week": 1})]
    lists = {"train": weeks, "test": spellings}
    with pytest.warns(UserWarning, match="a test of fewer than 3"):
        run = ss.train(LoadedPlant, scenarios=lists, against=resonate, run=tmp_path / "run", **QUICK)
    assert run.verdict.outcome == "undecided"
    file = ss.load(run).save(tmp_path / "file.safetensors")
    shutil.rmtree(run.directory)
    variants = [{"options": each} for each in ({"week": 20, "load": 2}, {"week": 21}, {"week": 22}, {"last_week": 30})]
    tests = [list_weeks(1, 13), list_weeks(20, 32), variants]
    found = [ss.evaluate(file, env=LoadedPlant, scenarios=each, against=resonate) for each in tests]
    assert [each.against.withheld for each in found] == [SEEN, "", ""]
