"""`ss.compare`: what it refuses before any training, and real comparisons of the user's own objects and of a game."""

from __future__ import annotations

import csv
import json
import shutil
from collections.abc import Iterator
from contextlib import redirect_stdout
from dataclasses import replace
from functools import partial
from io import StringIO
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from games import Race, add_one
from own_networks import Separate
from plants import Calendar, Match
from torch import nn

import slipstream as ss
from slipstream.cli import main as cli
from slipstream.store.checkpoint import list_checkpoints
from slipstream.tools.compare.checks import plan_configuration
from slipstream.tools.compare.configurations import describe_value, list_configurations
from slipstream.tools.compare.curves import list_learning_charts
from slipstream.tools.compare.final_test import (
    CHANGED,
    OTHER_SCENARIOS,
    SEEN_LIST,
    FinalTest,
    measure_direct_lead,
    take_final_test,
)
from slipstream.tools.notebook.figures import plot_run
from slipstream.tools.report.page import render_content
from slipstream.tools.report.run_files import read_run

STORED = Path(__file__).parents[1] / "data/runs-0.9/cartpole-muon"


@pytest.fixture
def no_training(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("slipstream.tools.compare.call.train", lambda *_, **__: pytest.fail("a run was started"))
    yield
    assert not list(tmp_path.iterdir())


@pytest.mark.usefixtures("no_training")
@pytest.mark.parametrize(
    ("keywords", "said"),
    [
        ({}, "give algos"),
        ({"algos": []}, r"algos: \[\] is not a list of algorithms"),
        ({"algos": ["pop"]}, "'pop'.*Did you mean 'ppo'"),
        ({"algos": ["ppo", "ppo"]}, "'ppo' is given twice"),
        ({"algos": ["a2c", "a3c"], "update": "sync"}, "'a2c' and 'a3c' would train the same"),
        ({"algos": ["a2c"], "update": "lock"}, "a2c: update: 'lock' is incompatible with a2c"),
        ({"algos": ["ppo"], "algo": "dqn"}, "contradicts algos"),
        ({"algos": ["ppo"], "configurations": {"x": {"algorithm": "dqn"}}}, "x has one, which contradicts algos"),
        ({"algos": ["ppo"], "configurations": {"dqn": {}}}, "'dqn' names the algorithm dqn"),
        ({"configurations": {"dqn": {}}, "algorithm": "ppo"}, "'dqn' names the algorithm dqn, but would train ppo"),
        (
            {"configurations": {"DQN, small": {"algo": "a2c"}}},
            "names the algorithm dqn, but would train a3c under sync",
        ),
        ({"configurations": {"a2c": {"algorithm": "a3c"}}}, "would train a3c under lock"),
        ({"configurations": {"x": {"algo": "ppo", "algorithm": "dqn"}}}, "x: algorithm: 'dqn' is given beside"),
        ({"configurations": {"x": {}, "y": {"copies": 8}}}, "'x' and 'y' would train the same"),
        ({"configurations": ["ppo"]}, "is not a dictionary such as"),
        ({"configurations": {"x": "ppo"}}, "x: 'ppo' is not a dictionary"),
        ({"configurations": {"": {}}}, "is not a name"),
        ({"configurations": {"x": {"env": "Acrobot-v1"}}}, "x: env is the same for all"),
        ({"configurations": {"x": {"seed": 1}}}, "x: seed: is not for a comparison; give seeds"),
        ({"algos": "ppo", "run": "here"}, "give out"),
        ({"algos": "ppo", "totl_steps": 1}, "ppo: .*total_steps"),
        ({"algos": "ppo", "seeds": 0}, "seeds: 0 is too small"),
        ({"algos": "ppo", "seeds": 2.5}, "seeds: 2.5 is neither"),
        ({"algos": "ppo", "seeds": [1, 1]}, "has a seed twice"),
        ({"algos": "ppo", "episodes": 1.5}, "episodes: 1.5 is not a whole number"),
        ({"algos": "ppo", "episodes": 9, "scenarios": [{"seed": 1}, {"seed": 2}]}, "9 does not fit 2 scenarios"),
        ({"algos": "ppo", "show": "nome"}, "Did you mean 'none'"),
        (
            {"configurations": {"x": {}, "y": {"env_kwargs": {"sutton_barto_rewrd": True}}}},
            "y: env_kwargs: .*'sutton_barto_rewrd'.*Did you mean 'sutton_barto_reward'",
        ),
        ({"algos": "ppo", "evaluate_env_kwargs": {"nonsense": 1}}, "'nonsense'"),
        (
            {"configurations": {"x": {}, "y": {"env_kwargs": {"sutton_barto_reward": True}}}},
            "env_kwargs.sutton_barto_reward: not given in 'x' and True in 'y'.*evaluate_env_kwargs",
        ),
        ({"configurations": {"x": {}, "y": {"evaluate_time_limit": 9}}}, "evaluate_time_limit: 0 in 'x' and 9 in 'y'"),
    ],
)
def test_invalid_requests_before_any_training(keywords: dict[str, Any], said: str) -> None:
    with pytest.raises(ss.ConfigError, match=said):
        ss.compare("CartPole-v1", **keywords)


def test_a_name_chooses_its_algorithm() -> None:
    named = list_configurations(None, {"dqn": {}, "PPO (wide)": {}, "appo": {}, "opposite": {}}, {"copies": 2})
    assert [each.keywords.get("algorithm") for each in named] == ["dqn", "ppo", "appo", None]
    assert {each.keywords["copies"] for each in named} == {2}


def test_each_algorithm_is_trained_with_each_configuration() -> None:
    variants = {"slow": {"algo": {"learning_rate": 0.1}, "env_kwargs": {"b": 2}}, "usual": {}}
    listed = list_configurations("a2c, ppo", variants, {"algo.gamma": 0.9, "env_kwargs": {"a": 1}})
    assert [each.name for each in listed] == ["a2c slow", "a2c usual", "ppo slow", "ppo usual"]
    assert listed[2].keywords == {
        "algorithm": "ppo",
        "algo.gamma": 0.9,
        "algo.learning_rate": 0.1,
        "env_kwargs": {"a": 1, "b": 2},
    }


def test_objects_are_told_apart_by_their_contents() -> None:
    network = nn.Linear(2, 2)
    same = [Match(5), Match(5)], [partial(Match, 5), partial(Match, 5)], [network, network], [np.ones(99), np.ones(99)]
    for first, second in same:
        assert describe_value(first) == describe_value(second)
    others = Match(5), Match(6), partial(Match, 5), partial(Match, 6), network, nn.Linear(2, 2), lambda: 1, lambda: 2
    assert len(set(map(describe_value, others))) == len(others)


# -- the final test ----------------------------------------------------------------------------------


def test_equal_returns_are_not_one_episode(tmp_path: Path) -> None:
    """No pole falls within five steps, whatever its start."""
    policy = ss.load(STORED)
    policy.run = replace(policy.run, evaluate_time_limit=5)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("slipstream.tools.compare.final_test.load", lambda _: policy)
        test = take_final_test(tmp_path, plan_configuration("x", "CartPole-v1", {}), 20)
    assert set(test.values.values()) == {5.0}
    assert (len(test.values), test.cut, test.is_one_episode) == (20, 20, False)


@pytest.mark.trains
def test_a_quiet_comparison_shows_no_progress(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("slipstream.evaluation.asked_episodes.FIRST_PROGRESS_SECONDS", 0)
    ss.compare("CartPole-v1", algos=["a3c", "ppo"], seeds=1, total_steps=200, workers=1, out=tmp_path, show="none")
    assert capsys.readouterr() == ("", "")


def test_a_run_without_a_policy_has_a_reason_and_no_test(tmp_path: Path) -> None:
    assert take_final_test(tmp_path, plan_configuration("x", "CartPole-v1", {}), 5).startswith("ConfigError: ")
    assert not list(tmp_path.iterdir())


# -- real comparisons --------------------------------------------------------------------------------


class Hilly(Match):
    """Each episode has a bonus that no action changes, far larger than what a policy can gain."""

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        result = super().reset(seed=seed)
        self.bonus = 100.0 * int(self.np_random.integers(1000))
        return result

    def step(self, action: Any) -> Any:
        obs, reward, terminated, truncated, info = super().step(action)
        return obs, reward + self.bonus * truncated, terminated, truncated, info


class Blind(Separate):
    def forward(self, x: Any) -> Any:
        return super().forward(0 * x)


def compare_own_objects(out: Path, **changes: Any) -> ss.ComparisonResult:
    keywords = {
        "configurations": {"learns": {"network": Separate}, "Blind/1": {"network": Blind, "algo.entropy": 0.5}},
        "seeds": 3,
        "episodes": 30,
        "algorithm": "a3c",
        "algo.learning_rate": 0.02,
        "total_steps": 4000,
        "workers": 1,
        "backend": "thread",
        "out": out,
    }
    return ss.compare(Match(), **keywords | changes)


@pytest.fixture(scope="module")
def own(tmp_path_factory: pytest.TempPathFactory) -> tuple[ss.ComparisonResult, str]:
    with redirect_stdout(StringIO()) as said:
        result = compare_own_objects(tmp_path_factory.mktemp("own"))
    return result, said.getvalue()


@pytest.mark.trains
def test_an_own_network_in_an_own_environment_wins(own: tuple[ss.ComparisonResult, str]) -> None:
    result, said = own
    assert result.answer == "learns is better than Blind/1."
    assert said.endswith(f"\n\n{result}\n")
    assert str(result).startswith(result.answer)
    assert result.ranking[0].mean > 9
    assert result.warnings == []
    frame = result.to_frame()
    assert list(zip(frame.configuration, frame.seed, strict=True)) == [
        (name, seed) for seed in range(3) for name in ("learns", "Blind/1")
    ]
    assert frame.groupby("configuration").final_return.mean()["learns"] == pytest.approx(result.ranking[0].mean)
    assert (frame.peak_memory_mib > 20).all()
    with result.files["runs.csv"].open() as file:
        assert [float(row["final_return"]) for row in csv.DictReader(file)] == list(frame.final_return)
    assert [axes.get_title("left") for axes in result.plot().axes] == [
        "Return by steps",
        "Return by time",
        "Final return",
    ]
    assert all(result.files[f"comparison.{kind}"].stat().st_size > 5000 for kind in ("svg", "pdf", "png"))
    differing = result.files["comparison.md"].read_text().split("## Options that differ")[1].split("## ")[0]
    assert "| network |" in differing
    assert "| algo.entropy |" in differing
    assert "| seed |" not in differing


@pytest.mark.trains
def test_the_same_call_resumes_and_another_is_refused(
    own: tuple[ss.ComparisonResult, str], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    result = own[0]
    monkeypatch.setattr("slipstream.tools.compare.call.train", lambda *_, **__: pytest.fail("a run was started"))
    monkeypatch.setattr("slipstream.tools.compare.result.render_figure_files", lambda _: {})
    assert compare_own_objects(result.directory, show="none").table == result.table
    assert capsys.readouterr().out == ""
    with pytest.raises(ss.ConfigError, match=r"with other options \(total_steps=4000; now total_steps=5000\)"):
        compare_own_objects(result.directory, total_steps=5000)
    assert cli.run(["compare", "--out", str(result.directory)]) == 2
    assert "ss.compare" in capsys.readouterr().err


def retest(own: tuple[ss.ComparisonResult, str], row: int, env: object, place: Path, **options: Any) -> FinalTest:
    """Test a run of the fixture in another environment."""
    policy = ss.load(own[0].table[row]["directory"], env=env)
    policy.run = replace(policy.run, **options)
    place.mkdir(exist_ok=True)
    planned = replace(plan_configuration("x", "CartPole-v1", {}), run=policy.run, objects=policy.objects)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("slipstream.tools.compare.final_test.load", lambda _: policy)
        return take_final_test(place, planned, None)


@pytest.mark.trains
def test_all_runs_play_the_same_episodes(own: tuple[ss.ComparisonResult, str], tmp_path: Path) -> None:
    first, second = (retest(own, row, Hilly, tmp_path / str(row)) for row in (1, 3))
    bonuses = [{key: value // 100 for key, value in test.values.items()} for test in (first, second)]
    assert bonuses[0] == bonuses[1]
    assert len(set(bonuses[0].values())) > 80


@pytest.mark.trains
def test_an_environment_that_has_changed_since_the_first_test_withholds_any_claim(
    own: tuple[ss.ComparisonResult, str], tmp_path: Path
) -> None:
    objections = [retest(own, 1, env, tmp_path).objection for env in (Match, Match, Hilly, Hilly, Match)]
    assert objections == ["", "", CHANGED, CHANGED, ""]


def test_a_run_with_other_test_scenarios_is_not_ranked(tmp_path: Path) -> None:
    planned = plan_configuration("x", "CartPole-v1", {"scenarios": [{"seed": 1}, {"seed": 2}]})
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("slipstream.tools.compare.final_test.load", lambda _: ss.load(STORED))
        assert take_final_test(tmp_path, planned, None) == OTHER_SCENARIOS


@pytest.mark.trains
def test_an_earlier_checkpoint_does_not_stand_for_a_damaged_one(
    own: tuple[ss.ComparisonResult, str], tmp_path: Path
) -> None:
    run = shutil.copytree(own[0].table[1]["directory"], tmp_path / "run")
    last = list_checkpoints(run)[-1]
    damaged = shutil.copytree(last, last.with_name(f"9{last.name[1:]}"))
    (damaged / "store.safetensors").write_bytes(b"")
    assert "last checkpoint is damaged" in take_final_test(run, plan_configuration("x", "CartPole-v1", {}), None)


@pytest.mark.trains
def test_only_independent_episodes_count(own: tuple[ss.ComparisonResult, str], tmp_path: Path) -> None:
    class Fixed(Match):
        def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
            return super().reset(seed=7)

    weeks = [
        {"name": f"{week}.{seed}", "seed": seed, "options": {"week": week}} for week in (1, 2) for seed in range(9)
    ]
    listed = retest(own, 1, Match, tmp_path / "list", scenarios={"train": weeks[:1], "test": weeks})
    assert (listed.played, len(listed.values), listed.objection) == (18, 2, SEEN_LIST)
    assert len(retest(own, 1, partial(Calendar, 3), tmp_path / "calendar").values) == 3
    assert retest(own, 1, Fixed, tmp_path / "fixed").is_one_episode


@pytest.mark.trains
def test_a_failed_run_is_kept_and_a_stopped_one_is_not(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    errors = [ss.RunFailed("the simulator has crashed"), KeyboardInterrupt(), ss.RunFailed("again")]

    def train(*_: object, **__: object) -> None:
        raise errors.pop(0)

    monkeypatch.setattr("slipstream.tools.compare.call.train", train)
    call = partial(ss.compare, "CartPole-v1", algos="ppo", seeds=[4, 2], out=tmp_path, show="none")
    with pytest.raises(ss.Interrupted, match="the same call with out="):
        call()
    result = call()
    assert result.answer == "No run has a final test, so there is no answer."
    assert [(row["seed"], row["failure"]) for row in result.table] == [(4, "the simulator has crashed"), (2, "again")]
    assert "ppo, seed 4: the run has failed: the simulator has crashed" in result.warnings


@pytest.fixture(scope="module")
def game(tmp_path_factory: pytest.TempPathFactory, judged_trials: None) -> ss.ComparisonResult:
    keywords = {"total_steps": 1000, "workers": 1, "backend": "thread", "against": add_one, "show": "none"}
    return ss.compare(Race, algos="a3c,ppo", seeds=1, episodes=12, out=tmp_path_factory.mktemp("game"), **keywords)


@pytest.mark.trains
def test_a_game_is_compared_by_matches(game: ss.ComparisonResult) -> None:
    assert "12 games against each of add_one and random" in str(game)
    row = game.table[0]
    assert "final_return" not in row
    assert row["peak_return"] is None
    scores = row["score_against_add_one"], row["score_against_random"]
    assert row["lead"] == pytest.approx(4 * np.mean(scores) - 2)  # a win leads by 2
    by_steps, by_time = list_learning_charts(game._measured)
    assert (by_steps["title"], by_time["title"]) == ("Score in matches by steps", "Score in matches by time")
    assert by_steps["series"][0]["y"][-1] == pytest.approx(np.mean(scores), 1e-4)
    assert "to target" not in str(game)


@pytest.mark.trains
def test_two_runs_of_a_game_play_each_other(game: ss.ComparisonResult) -> None:
    planned = plan_configuration("x", Race, {})
    first, second = ((Path(row["directory"]), planned) for row in game.table)
    assert measure_direct_lead(first, first, 12) == 0
    assert measure_direct_lead(first, second, 12) == -measure_direct_lead(second, first, 12)


@pytest.mark.trains
def test_the_report_of_a_game_shows_scores_and_no_opponent_beside_self_play(game: ss.ComparisonResult) -> None:
    runs = [read_run(Path(row["directory"])) for row in game.table]
    score = json.loads((runs[0].directory / "summary.json").read_text())["verdict"]["matches"][0]["score"]
    for shown in (runs[:1], runs):
        page = render_content(shown)
        assert f"{100 * score:.0f} %" in page.html
        assert "score in matches" in page.html.lower()
        assert "Return in training" not in page.html
        of_returns = [chart for chart in page.charts.values() if "return" in chart["title"].lower()]
        assert [chart["title"] for chart in of_returns] == ["Return in self-play"]
        assert len(of_returns[0]["series"]) == len(shown)
    assert [line.get_label() for line in plot_run(runs[0].directory, ["return"]).axes[0].lines] == ["in training"]
