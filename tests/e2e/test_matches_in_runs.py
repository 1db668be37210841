"""Every choice of a run whose agents compete rests on matches."""

from __future__ import annotations

import json
import random
import re
from pathlib import Path
from typing import Any

import numpy as np
import pytest

pytest.importorskip("pettingzoo", reason="extra pettingzoo")

from games import DeclaredRace, Duel, Race, add_one, hit, shoot_left

import slipstream as ss
from slipstream.cli import main as cli
from slipstream.cli.train import print_result
from slipstream.tools.report.charts import read_axis
from slipstream.watch.reader import Metrics, read_metrics

pytestmark = pytest.mark.trains
QUICK = {"workers": 1, "backend": "thread", "show": "none"}
SURE_HITS = 6  # a duellist that never misses leads random play by 7.5, and self-play has a return of -0.2


def test_a_duel_from_its_opponent_to_the_export(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    run = ss.train(Duel, total_steps=6_000, against=shoot_left, evaluate_every=2_000, run=tmp_path / "r", show="plain")
    print_result(run, as_json=False)
    shown = capsys.readouterr().out
    assert "the agents compete (teams per-agent)" in shown
    assert re.search(r"/s  score \d+ % against shoot_left, \d+ % against random", shown)
    assert not re.search("/s  return|mean return", shown)
    assert (run.verdict.outcome, run.verdict.outcome_reason) == ("won", "the policy beats shoot_left")
    assert ss.judge(run, recorded=True, show="none") == run.verdict
    file = ss.load(run, "best").save(tmp_path / "best.safetensors")
    assert ss.evaluate(file, 40, env=Duel).lead > SURE_HITS
    assert ss.evaluate(file, 200, env=Duel, against=file, deterministic=False).matches[0].score > 0.35
    assert not run.verdict.deterministic
    assert not ss.load(file).deterministic
    assert "This policy samples its actions" in Path(ss.export(run, "c").file).read_text()
    level = ss.evaluate(run, 40, against=hit, deterministic=True)
    assert (level.matches[0].draws, level.against.outcome) == (40, "not distinguishable")
    assert cli.run(["report", str(run.directory)]) == 0
    page = (run.directory / "report.html").read_text()
    assert "Score in matches" in page
    assert "the policy is" in page


def test_eval_has_the_level_of_repeated_tests_with_and_without_against(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = ss.train(Duel, total_steps=2_000, verdict=False, run=tmp_path / "r", **QUICK)
    assert ss.evaluate(run, 20).matches[0].outcome == "better"
    monkeypatch.setattr("slipstream.evaluation.matches.evaluate.find_test_number", lambda *_: 10**7)
    for against in (None, "random"):
        assert ss.evaluate(run, 20, against=against).matches[0].outcome == "not distinguishable"


def test_a_weak_policy_loses_and_judge_plays_the_games_asked_for(tmp_path: Path) -> None:
    run = ss.train(Duel, total_steps=1_000, algo={"learning_rate": 0.0}, verdict=False, run=tmp_path / "r", **QUICK)
    assert run.verdict.mean is None
    assert ss.judge(run, 20, show="none").matches[0].played == 20
    assert ss.resume(run, total_steps=2_000, verdict=True, against=hit, show="none").verdict.outcome == "lost"
    with pytest.raises(ss.ConfigError, match="gives agent 'blue' none"):
        ss.resume(run, total_steps=3_000, teams="a=red,b=blu")


@pytest.mark.slow
@pytest.mark.parametrize("game", [Race, DeclaredRace])
def test_a_controller_and_a_run_are_anchors(game: type, tmp_path: Path) -> None:
    class Counting:
        moves = 0

        def __call__(self, obs: dict[str, Any], env: Race) -> int:
            assert self.moves <= env.moves, "an instance has played two games"
            self.moves += 1
            return 1 + random.choice(np.flatnonzero(obs["action_mask"]).tolist())

    first = ss.train(game, total_steps=1_000, run=tmp_path / "first", **QUICK)
    pool = {"anchors": [Counting, add_one, first], "every": 10_000}
    run = ss.train(game, total_steps=3_000, self_play="uniform", pool=pool, against=first, run=tmp_path / "r", **QUICK)
    last = read_metrics(run.directory)[-1]
    assert {"pool_score_Counting", "pool_score_add_one", f"pool_score_{first.directory}"} <= last.keys()
    with pytest.raises(ss.ConfigError, match=r"'Counting' is none of .* must be given again"):
        ss.resume(run.directory, total_steps=4_000, show="none")
    run = ss.resume(run.directory, total_steps=4_000, pool={"anchors": pool["anchors"]}, show="none")
    assert ss.replay(run).identical


@pytest.mark.parametrize(
    ("env", "options", "message"),
    [
        (Race, {"against": lambda obs: 0}, "returned 0, which is not in Discrete"),
        (Duel, {"against": "mcts:10"}, "mcts:10 searches"),
        (Duel, {"teams": "per-agnet"}, "per-agent"),
        (DeclaredRace, {"teams": "one"}, "zero-sum"),
        ("CartPole-v1", {"against": "random"}, "no competing agents"),
        ("CartPole-v1", {"teams": "per-agent"}, "is not a game"),
    ],
)
def test_an_impossible_match_is_refused_before_training(env: Any, options: dict, message: str, tmp_path: Path) -> None:
    with pytest.raises(ss.ConfigError, match=message):
        ss.train(env, run=tmp_path / "r", **QUICK, **options)
    assert not (tmp_path / "r").exists()


def test_an_assumed_team_is_named_in_the_verdict(tmp_path: Path) -> None:
    options = QUICK | {"env_kwargs": {"of_other": 0.0}, "total_steps": 1_000, "run": tmp_path / "r"}
    with pytest.raises(ss.ConfigError, match=r"against: .* no side to play.*--teams"):
        ss.train(Duel, against=hit, **options)
    run = ss.train(Duel, **options)
    verdict = ss.judge(run, show="none")
    assert not verdict.matches
    assert "--teams" in str(verdict)


def test_a_short_run_has_a_curve_of_matches_by_default(tmp_path: Path) -> None:
    run = ss.train(Duel, total_steps=24_000, workers=1, run=tmp_path / "r", show="none")
    first, *_, last = (line for line in read_metrics(run.directory) if "match_lead" in line)
    assert first["match_lead"] < 2 < SURE_HITS < last["match_lead"]
    assert (last["steps"], last["match_score_random"]) == (run.steps, 1)
    steps = read_axis(Metrics(run.directory / "metrics.jsonl"), "steps", "match_lead")
    assert first["match_steps"] in steps[: read_metrics(run.directory).index(first) + 1]
    assert first["match_steps"] < first["steps"] <= last["match_steps"] == run.steps


@pytest.mark.parametrize("options", [{"teams": "one"}, {"algorithm": "dqn"}])
def test_cooperating_agents_and_q_values_do_not_sample(options: dict[str, Any], tmp_path: Path) -> None:
    assert ss.load(ss.train(Duel, total_steps=0, verdict=False, run=tmp_path / "r", **QUICK, **options)).deterministic


def test_a_population_ranks_by_matches(tmp_path: Path) -> None:
    ss.train(Duel, total_steps=4_000, population=2, population_every=2_000, run=tmp_path / "r", **QUICK)
    lives = json.loads((tmp_path / "r/population.json").read_text())["lives"]
    assert max(score for life in lives for _, score in life["scores"]) > SURE_HITS


@pytest.mark.slow
def test_a_search_ranks_by_matches(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    pytest.importorskip("optuna")
    monkeypatch.chdir(tmp_path)
    command = "search games:Duel --trials 1 --total-steps 4000 --check 1 --check-seeds 1 --json"
    assert cli.run(command.split()) == 0
    (best,) = json.loads(capsys.readouterr().out)["candidates"]
    assert min(best["value"], *best["again"]) > SURE_HITS


@pytest.mark.slow
@pytest.mark.quiet
def test_a_race_delivers_a_duellist_that_hits(tmp_path: Path) -> None:
    run = ss.train(Duel, time_budget=40, against=shoot_left, run=tmp_path / "r", show="none")
    assert run.verdict.outcome == "won"
    assert max(trial["score"] or 0 for trial in run.summary["attempts"]) > SURE_HITS
