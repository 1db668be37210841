"""What Slipstream chooses by itself is named, can be undone, and is not held against the user."""

from __future__ import annotations

import json
import shlex
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from policy_kinds import CHOICE, ROW_VALVES, TABLE, VALVES, VECTOR, OwnTorso, Plant

import slipstream as ss
from slipstream.assembly.builder import make_policy_kind
from slipstream.assembly.remedies import list_causes_of_no_progress
from slipstream.cli import main as cli
from slipstream.cli.train_options import parse_train_arguments
from slipstream.config.facts import Facts
from slipstream.config.files import run_from_dict
from slipstream.config.registry import find_algorithm, list_built_in_names
from slipstream.config.values import nest_options
from slipstream.examination.planning import make_plan, make_request
from slipstream.planning.completion import complete_run
from slipstream.planning.portfolio import list_candidates
from slipstream.planning.resolver import resolve_again
from slipstream.tools.report.write import report
from slipstream.training.race import budget
from slipstream.training.race.scheduling import standings

HIDDEN_STATE = Facts("gaussian", features=3, dimensions=2, hidden="the history predicts the reward")


def make_run(options: dict[str, Any]) -> ss.Run:
    return run_from_dict(nest_options({"algorithm": "ppo"} | options))


@pytest.mark.parametrize("algorithm", list_built_in_names("algorithm"))
@pytest.mark.heavy
def test_the_run_accepts_what_no_progress_advises(algorithm: str) -> None:
    env = partial(Plant, TABLE, CHOICE if find_algorithm(algorithm).by_value else ROW_VALVES)
    facts = Facts("categorical" if find_algorithm(algorithm).by_value else "gaussian", features=11)
    plan = make_plan(*make_request(env, None, {"algorithm": algorithm}), examine=lambda *_: facts)
    causes = list_causes_of_no_progress(plan.run, None, is_sparse=True)
    advised = [cause.partition("(try ")[2].rstrip(")").partition(" or ")[0] for cause in causes]
    flags = [shlex.split(text) for text in advised if text.startswith("--")]
    assert flags
    for words in flags:
        asked = parse_train_arguments(["CartPole-v1", "--algo", algorithm, *words], "train").settings
        complete_run(resolve_again(plan, make_request(env, None, asked)[0].stated).run)


@pytest.mark.parametrize(
    ("options", "advice"),
    [
        ({"net.torso": "table"}, ["--net.torso mlp", "--net.padding None"]),
        ({"net.core": "lstm", "explore": "counts"}, ["--net.core none", "--explore none"]),
        ({"algorithm": "cmaes", "net.ordered": True}, ["--net.ordered false", "--net.averages 0.5", "another --algo"]),
    ],
)
def test_no_progress_names_the_choices_that_may_cause_it(options: dict[str, Any], advice: list[str]) -> None:
    causes = "; ".join(list_causes_of_no_progress(make_run(options), None, is_sparse=False))
    assert all(f"(try {each}" in causes for each in advice), causes


@pytest.mark.heavy
def test_without_a_core_no_candidate_has_a_memory() -> None:
    def list_memories(**options: Any) -> list[str]:
        request = make_request(partial(Plant, VECTOR, VALVES), None, options)
        plan = make_plan(*request, examine=lambda *_: HIDDEN_STATE)
        candidates = list_candidates(plan, "gaussian")
        assert "evolution strategy" in candidates
        return [name for name, each in candidates.items() if resolve_again(plan, each).run.net.has_state]

    assert "evolution strategy" in list_memories()
    assert list_memories(net={"core": "none"}) == []


@pytest.mark.parametrize(
    ("options", "burdens", "kind"),
    [
        ({}, [], "PPO, MLP 64 x 64"),
        ({"algorithm": "cmaes", "net.units": 0}, [], "CMA-ES, linear policy"),
        ({"net.core": "lstm"}, ["state"], "PPO, MLP 64 x 64 + LSTM 64"),
        ({"algorithm": "sac", "net.hidden": [128, 128]}, ["size"], "SAC, MLP 128 x 128"),
        ({"net.tables": ["jobs"]}, ["rows"], "PPO, Deep Sets over the rows of jobs"),
        ({"algorithm": "cmaes", "net.base": True}, ["correction"], "PPO, MLP 64 x 64, fine-tuned by CMA-ES"),
        (
            {"algorithm": "cmaes", "net.averages": [0.5]},
            ["state"],
            "CMA-ES, linear policy with up to 8 tanh units, with moving averages",
        ),
    ],
)
def test_a_policy_has_a_name_and_its_burdens(options: dict[str, Any], burdens: list[str], kind: str) -> None:
    policy = make_policy_kind(make_run(options))
    assert policy.list_burdens(make_run({}).net) == burdens
    assert policy.describe(None, parent=make_policy_kind(make_run({}))) == kind.replace(" x ", " \u00d7 ")


@pytest.mark.parametrize(("gain", "wins"), [(0.0, False), (0.2, False), (1.0, True)])
def test_a_burden_needs_a_significant_gain_whichever_policy_comes_first(gain: float, wins: bool) -> None:
    plain = [float(episode) for episode in range(40)]
    heavy = [value + gain + (-1) ** index for index, value in enumerate(plain)]
    assert standings.beats_best_checkpoint(heavy, plain, True, standings.compare_burdens(["state"], [])) == wins
    assert standings.beats_best_checkpoint(plain, heavy, False, standings.compare_burdens([], ["state"])) != wins


@pytest.mark.parametrize(
    "options", [{"torso": OwnTorso}, {"net.torso": "policy_kinds.OwnTorso"}, {"net.relative_goals": True}]
)
@pytest.mark.heavy
def test_a_search_refuses_a_network_that_it_would_ignore(options: dict[str, Any], tmp_path: Path) -> None:
    with pytest.raises(ss.ConfigError, match=f"^{next(iter(options))}: "):
        ss.train("Pendulum-v1", algorithm="cmaes", backend="thread", run=tmp_path, **options)


@pytest.mark.slow
def test_only_an_option_of_the_user_is_said_to_change_nothing(tmp_path: Path) -> None:
    options = {"init": lambda obs: 1, "net": {"window": 3}, "total_steps": 200, "show": "none", "verdict": False}
    run = ss.train(partial(Plant, VECTOR, CHOICE), run=tmp_path, **options)
    ss.resume(run, total_steps=run.steps + 100, show="none")
    lines = [json.loads(line)["message"] for line in (tmp_path / "log.jsonl").read_text().splitlines()]
    assert [line.partition(":")[0] for line in lines if "changes nothing" in line] == ["net.window"]


@pytest.mark.trains
def test_a_run_whose_weights_never_changed_says_so(tmp_path: Path) -> None:
    options = {"total_steps": 2_000, "workers": 1, "copies": 2, "show": "none"}
    search = ss.train("Pendulum-v1", algorithm="cmaes", run=tmp_path / "search", **options | {"total_steps": 8_000})
    assert not ss.load(search).weights.any()
    assert "Nothing was learned" in str(search.verdict)
    assert not ss.train("CartPole-v1", run=tmp_path / "gradients", **options).verdict.is_unchanged


@pytest.mark.slow
def test_a_budget_is_described_as_a_whole_also_after_a_move(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(budget, "list_candidates", lambda *_: {"default": {}, "other": {"net.log_std": -1.0}})
    monkeypatch.chdir(tmp_path)
    command = ["train", "table_envs:Offers", "--time-budget", "10m", "--total-steps", "1000", "--resume", "--run"]
    assert cli.run([*command, "first"]) == 0
    printed = capsys.readouterr().out
    assert "one network for all rows of offers" in printed
    assert "steps of 2 trials in" in printed
    assert "policy: PPO, Deep Sets over the rows of offers" in printed
    assert "over the budget" not in printed
    assert "changes nothing" not in printed

    Path("first").rename("moved")
    assert cli.run([*command, "moved", "--json"]) == 0
    summary = json.loads(capsys.readouterr().out)
    assert summary["steps"] == sum(trial["steps"] for trial in summary["attempts"]) > summary["policy_steps"]
    assert summary["seconds"] > max(trial["seconds"] for trial in summary["attempts"])
    assert cli.run([*shlex.split(summary["command"])[1:], "--run", "again"]) == 0
    page = report([Path("moved")]).read_text(encoding="utf-8")
    assert page.index('id="attempts"') < page.index('id="learning"')
    assert f"<b>{summary['steps']:,}</b><span>of all trials" in page


@pytest.mark.trains
def test_the_configuration_of_a_run_trains_it_again_without_its_source(tmp_path: Path) -> None:
    options = {"total_steps": 200, "workers": 1, "show": "none"}
    source = ss.train("CartPole-v1", run=tmp_path / "source", **options)
    ss.train("CartPole-v1", init=source, run=tmp_path / "tuned", **options)
    source.directory.rename(tmp_path / "elsewhere")
    again = ss.load(ss.train(config=tmp_path / "tuned/config.yaml", run=tmp_path / "again", show="none"))
    assert replace(again.run, init="") == replace(ss.load(tmp_path / "tuned").run, init="")


def test_a_burden_does_not_lose_to_a_policy_that_diverges() -> None:
    diverged = [-1e25, -1e9, -1e12, -1e4]
    stable = [-1.0, -2.0, -1.5, -1.2]
    assert standings.beats_best_checkpoint(stable, diverged, False, burden=1)
    assert not standings.beats_best_checkpoint(diverged, stable, True, burden=-1)
