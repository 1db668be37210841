"""Searches, comparisons, populations and opponent pools go on, from the first release that had them."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest
from harness import command
from stored_data import DATA, copy_stored, hash_files, require_environment

import slipstream as ss
from slipstream.tools.report.write import report

pytestmark = pytest.mark.guarantee
QUICK = {"backend": "thread", "verdict": False, "show": "none"}
SEARCHES = {  # the arguments that began each
    "runs-format-2": ["--total-steps", 400, "--", "--net.hidden", 8, "--copies", 2],
    "runs-0.10": ["--total-steps", 2000],
    "runs-0.11": ["--total-steps", 400, "--", "--net.hidden", 8, "--watch.no-tensorboard", "--copies", 2],
}
COMPARISONS = {
    "runs-format-1": "--algos a2c,a3c --updates lock --target 20 --total-steps 400 --workers 1"
    " -- --net.hidden 8 --copies 2 --watch.no-tensorboard",
    "runs-0.10": "--algos a2c,ppo --total-steps 2000",
    "runs-0.11": "--algos a2c,ppo --total-steps 400 --workers 1 -- --net.hidden 8 --watch.no-tensorboard",
}


def read_json(file: Path) -> dict:
    return json.loads(file.read_text())


def read_trials(search: Path) -> list[tuple]:
    optuna = pytest.importorskip("optuna")
    storage = optuna.storages.JournalStorage(optuna.storages.journal.JournalFileBackend(str(search / "search.journal")))
    trials = optuna.load_study(study_name="slipstream", storage=storage).trials
    return [(trial.state, trial.params, trial.values) for trial in trials]


@pytest.mark.trains
@pytest.mark.parametrize("release", SEARCHES)
def test_a_search_continues_with_its_trials(release: str, tmp_path: Path) -> None:
    search = copy_stored(f"{release}/tools/search", tmp_path)
    shutil.copy(DATA / release / "tools" / "best.yaml", tmp_path)
    trials = read_trials(search)
    files = hash_files(search / "trials")
    asked = ["--algo", "a3c", "--trials", len(trials) + 1, "--jobs", 1, "--check", 1, "--check-seeds", 1]
    done = command("search", "CartPole-v1", *asked, "--out", "search", "--json", *SEARCHES[release], cwd=tmp_path)
    assert done.code == 0, done
    assert done.json["trials"] == len(trials) + 1
    assert read_trials(search)[:-1] == trials
    assert hash_files(search / "trials").items() > files.items()


@pytest.mark.trains
@pytest.mark.parametrize(("release", "learning_rate"), [("runs-format-2", 0.003), ("runs-0.10", 0.008839874534247043)])
def test_the_best_configuration_of_a_search_trains(release: str, learning_rate: float, tmp_path: Path) -> None:
    run = ss.train(config=DATA / release / "tools" / "best.yaml", total_steps=100, run=tmp_path / "run", **QUICK)
    options = ss.load(run).run
    assert (options.algorithm, options.algo.learning_rate, options.reward_scale) == ("a3c", learning_rate, 0.2)


@pytest.mark.trains
@pytest.mark.parametrize("release", COMPARISONS)
def test_a_comparison_keeps_its_runs_and_their_figures(release: str, tmp_path: Path) -> None:
    folder = copy_stored(f"{release}/tools/comparison", tmp_path)
    then = read_json(folder / "comparison.json")
    runs = [tmp_path / run["directory"] for run in then["runs"]]
    weights = [hash_files(run / "checkpoints") for run in runs]
    asked = ["--seeds", 2, "--out", "comparison", *COMPARISONS[release].split()]
    done = command("compare", "CartPole-v1", *asked, cwd=tmp_path)
    assert done.code == 0, done
    now = read_json(folder / "comparison.json")
    assert [hash_files(run / "checkpoints") for run in runs] == weights
    for new, old in zip(now["runs"], then["runs"], strict=True):
        for key in ("cell", "seed", "reached", "steps", "seconds", "updates"):
            assert new[key] == old[key], key
    if "answer" in then:
        assert (now["answer"], now["ranking"][0]["mean"]) == (then["answer"], then["ranking"][0]["mean"])


@pytest.mark.trains
@pytest.mark.parametrize("release", ["runs-format-2", "runs-0.10", "runs-0.11"])
def test_a_population_reports_and_resumes_with_its_lineage(release: str, tmp_path: Path) -> None:
    run = copy_stored(f"{release}/tools/population", tmp_path)
    then = read_json(run / "population.json")
    files = hash_files(run)
    assert "Lineage of the population" in report([run], tmp_path / "report.html").read_text()
    assert ss.evaluate(run, episodes=2).episodes == 2
    assert hash_files(run) == files
    steps = then["steps"] + 400
    assert ss.resume(run, total_steps=steps, verdict=False, show="none").steps >= steps
    lives = read_json(run / "population.json")["lives"]
    assert len(lives) >= len(then["lives"])
    for new, old in zip(lives, then["lives"], strict=False):
        assert (new["member"], new["parent"], new["options"]) == (old["member"], old["parent"], old["options"])
        assert new["scores"][: len(old["scores"])] == old["scores"]


@pytest.mark.trains
@pytest.mark.parametrize("release", ["runs-format-1", "runs-0.10"])
def test_a_pool_keeps_its_opponents_and_gains_others(release: str, tmp_path: Path) -> None:
    name = f"{release}/tictactoe-pool"
    require_environment(name)
    run = copy_stored(name, tmp_path)
    members = {file: ss.load(file).weights.tobytes() for file in (run / "pool").glob("*.safetensors")}
    assert len(members) == 4
    ss.resume(run, total_steps=1100, **QUICK)
    assert {file: ss.load(file).weights.tobytes() for file in members} == members
    assert len(list((run / "pool").glob("*.safetensors"))) > len(members)
    done = command("arena", run, min(members), "random", "--games", 2, cwd=tmp_path)
    assert done.code == 0, done
