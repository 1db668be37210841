"""`slipstream search`: finds what is good, goes on, says what is wrong, and leaves a preset."""

from __future__ import annotations

import os
import re
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import optuna
import pytest
from harness import command, finish, start

from slipstream.config.files import load_config, run_from_dict
from slipstream.planning.search_ranges import Choice, SearchRange, get_search_space, parse_range
from slipstream.tools.search.metrics import Metric, parse_metric
from slipstream.tools.search.study import Study, open_study

QUICK = ["--total-steps", 1500, "--check", 1, "--check-seeds", 1, "--jobs", 2]


def trials(directory: Path) -> list[Any]:
    backend = optuna.storages.journal.JournalFileBackend(str(directory / "search.journal"))
    return optuna.load_study(study_name="slipstream", storage=optuna.storages.JournalStorage(backend)).trials


@pytest.mark.trains
def test_a_search_finds_what_is_good_and_continues(tmp_path: Path) -> None:
    """Of learning rates of which only large ones learn anything in so short a time."""
    ranges = "{learning_rate: [1e-9, 0.003]}"
    asked = ["search", "CartPole-v1", "--algo", "a3c", "--ranges", ranges, "--out", "s", "--json", *QUICK[2:]]
    asked += ["--total-steps", 8000]
    first = command(*asked, "--trials", 2, cwd=tmp_path)
    assert first.code == 0, first
    assert len(trials(tmp_path / "s")) == 2
    assert trials(tmp_path / "s")[0].params == {"algo.learning_rate": "0.003"}, "what the preset has comes first"
    more = command(*asked, "--trials", 3, cwd=tmp_path)
    assert more.json["trials"] == 3, more
    best = more.json["candidates"][0]
    assert best["chosen"] == {"algo.learning_rate": 0.003}
    assert len(best["again"]) == 1
    assert (tmp_path / "s" / "options.png").read_bytes().startswith(b"\x89PNG")
    done = command("train", "CartPole-v1", "--config", "best.yaml", "--total-steps", 500, "--run", "r", cwd=tmp_path)
    assert done.code == 0, done
    run = load_config(tmp_path / "r" / "config.yaml")
    assert (run.algo.learning_rate, run.record, run.target_return) == (0.003, True, 475.0)
    other = command(*asked[:5], "{learning_rate: [1e-3]}", *asked[6:], cwd=tmp_path)
    assert other.code == 2
    assert "of another search, whose ranges" in other.err


def test_trials_are_pruned_in_their_second_half_and_the_preset_never(tmp_path: Path) -> None:
    """So that what comes out is at least the preset, also where others begin better."""
    others, said = threading.Event(), {}

    def trained(work: Study, name: str, should_stop: Any) -> None:
        if name == "0000":
            others.wait(30)
        said[name] = [should_stop(steps, 0.0 if name in ("0000", "0005") else 100.0) for steps in (10, 40, 60)]
        if name == "0005":
            others.set()

    instant(tmp_path, trained).carry_out(6, 2, 0)
    assert said["0000"] == said["0001"] == ["", "", ""]
    assert ["pruned" in text for text in said["0005"]] == [False, False, True]


def instant(directory: Path, trained: Any = None) -> Study:
    """A search as a new process opens it, whose trials take no time."""
    base, metric = run_from_dict({"total_steps": 100}), Metric()
    work = Study(
        open_study(directory, {}, metric), base, get_search_space(base, {}), metric, directory, lambda line: None
    )
    result = SimpleNamespace(mean_return=1.0, seconds=1.0, steps=100)
    work.runner.train = lambda t, *_: (trained and trained(work, t.directory.name, t.should_stop), result)[1]
    return work


@pytest.mark.guarantee
def test_a_resumed_search_repeats_no_trial(tmp_path: Path) -> None:
    for total in (4, 8):
        instant(tmp_path).carry_out(total, 1, 0)
    assert len({str(t.params) for t in trials(tmp_path)}) == len(trials(tmp_path)) == 8


def test_two_searches_at_once_share_the_trials(tmp_path: Path) -> None:
    both = [instant(tmp_path, lambda *_: time.sleep(0.05)) for _ in range(2)]
    with ThreadPoolExecutor(2) as pool:
        list(pool.map(lambda work: work.carry_out(8, 2, 0), both))
    found = trials(tmp_path)
    assert len({str(t.params) for t in found}) == len(found) == 8
    assert sum("known" in t.user_attrs for t in found) == 1


@pytest.mark.guarantee
def test_the_trial_of_the_preset_is_run_again_after_a_kill(tmp_path: Path) -> None:
    killed = instant(tmp_path)
    started = killed._start(4)
    assert started is not None
    other = killed._start(4)
    assert other is not None
    with other[2]:
        killed._try(*other[:2], float("inf"))
    started[2].close()  # as the kernel does
    instant(tmp_path).carry_out(3, 1, 0)
    assert ["known" in t.user_attrs for t in trials(tmp_path) if "value" in t.user_attrs] == [False, True, False]


@pytest.mark.trains
def test_a_search_that_is_stopped(tmp_path: Path) -> None:
    """What ran is no trial; the same command goes on."""
    asked = ["search", "CartPole-v1", "--algo", "a3c", "--out", "s", "--trials", 2, "--check", 0]
    process = start(*asked, "--total-steps", 10**8, cwd=tmp_path)
    end = time.monotonic() + 60
    while not list(tmp_path.glob("s/trials/*/metrics.jsonl")) and time.monotonic() < end:
        time.sleep(0.05)
    time.sleep(0.5)
    os.kill(process.pid, signal.SIGTERM)
    done = finish(process)
    assert done.code == 143, done
    assert "resumes the search" in done.err
    assert not [t for t in trials(tmp_path / "s") if t.state == optuna.trial.TrialState.COMPLETE]


BRAKE = """
import pathlib, time
from gymnasium.envs.classic_control import CartPoleEnv

class Braked(CartPoleEnv):
    def step(self, action):
        if pathlib.Path(__file__).with_name("braking").exists():
            time.sleep(0.005)
        return super().step(action)
"""


@pytest.mark.slow
@pytest.mark.quiet
def test_trials_that_were_cut_off_are_made_again(tmp_path: Path) -> None:
    (tmp_path / "brake.py").write_text(BRAKE)
    (tmp_path / "braking").touch()  # so that no CPU finishes a trial in time
    asked = ["search", "brake.py:Braked", "--algo", "a3c", "--trials", 2, "--out", "s", "--json", *QUICK]
    cut = command(*asked, "--max-seconds", 0.2, cwd=tmp_path)
    assert cut.code == 2, cut
    assert "no trial came to its end" in cut.err
    assert trials(tmp_path / "s")
    (tmp_path / "braking").unlink()
    again = command(*asked, cwd=tmp_path)
    assert again.json["trials"] == 2, again
    assert any({"known", "value"} <= set(t.user_attrs) for t in trials(tmp_path / "s")), "the default options"


@pytest.mark.trains
def test_failures_are_kept_and_end_a_hopeless_search(tmp_path: Path) -> None:
    asked = ["search", "CartPole-v1", "--algo", "a3c", "--out", "s", "--trials", 20, *QUICK]
    done = command(*asked, "--", "--env-kwargs", "{nonsense: 1}", cwd=tmp_path)
    assert done.code == 2, done
    assert re.search(r"all of the first [56] trials failed", done.err)
    assert "nonsense" in done.err
    assert "nonsense" in trials(tmp_path / "s")[0].user_attrs["error"]
    assert not (tmp_path / "best.yaml").exists()


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("given", "said"),
    [
        (["--metric", "retrun"], "no such value 'retrun'. Did you mean 'return'?"),
        (["--metric", "wall-time-to"], "needs a score"),
        (["--metric", "wall-time-to", "soon"], "'soon' is not a number"),
        (["--ranges", "{gamma: 0.99..0.9}"], "nothing lies between 0.99 and 0.9"),
        (["--ranges", "{gamma: []}"], "gamma: [] is not a range"),
        (["--ranges", "{gama: [0.9]}"], "Did you mean 'algo.gamma'"),
        (["--ranges", "{gamma: [often]}"], "'often' is not float"),
        (["--trials", "0"], "trials: 0 is too small"),
        (["--save", "mine.yaml"], "mine.yaml is no earlier output of this kind"),
        (["--out", "own"], "options.png exists, so it is not overwritten"),
        (["--save", "there/best.yaml"], "there is no directory there"),
        (["--out", "damaged"], "search.journal: cannot be read"),
        (["--algo", "a3"], "Did you mean 'a3c'"),
    ],
)
def test_an_invalid_request_is_one_line(tmp_path: Path, given: list[str], said: str) -> None:
    (tmp_path / "mine.yaml").write_text("env: CartPole-v1\n")
    (tmp_path / "own").mkdir()
    (tmp_path / "own" / "options.png").write_text("a picture")
    (tmp_path / "damaged").mkdir()
    (tmp_path / "damaged" / "search.journal").write_bytes(b"\x00\x01 no journal\n\n")
    done = command("search", "CartPole-v1", "--trials", 1, *given, cwd=tmp_path)
    assert done.code == 2, done
    assert said in done.err.replace("\n", " ")
    assert len(done.err.strip().splitlines()) == 1
    assert not (tmp_path / "runs").exists()


def test_metrics() -> None:
    result = SimpleNamespace(mean_return=300.0, seconds=10.0, summary={"seconds_to_solved": 7.0})
    late = SimpleNamespace(mean_return=300.0, seconds=10.0, summary={"seconds_to_solved": None})
    worse = SimpleNamespace(mean_return=20.0, seconds=10.0, summary={"seconds_to_solved": None})
    score = parse_metric("wall-time-to 475")
    assert parse_metric("return").score_run(result) == 300.0
    assert score.score_run(result) == 7.0 < score.score_run(late) < score.score_run(worse)


def test_ranges() -> None:
    """As algorithms state them they hold what the preset has; what users give is taken as it is."""
    assert parse_range("x", "1e-5 .. 1e-2") == SearchRange(1e-5, 1e-2)
    assert parse_range("x", "2..8").whole
    run = run_from_dict({"algorithm": "a3c", "algo": {"entropy": 0.0, "rollout_steps": 7, "learning_rate": 0.5}})
    found = get_search_space(run, {})
    assert found["algo.entropy"] == SearchRange(1e-5, 0.03), "0 has no size"
    assert found["algo.learning_rate"].high == 0.5
    assert 7 in found["algo.rollout_steps"].values
    whole = get_search_space(run, {"value_coefficient": "0..1", "rollout_steps": "4..1e2", "gamma": ["9e-1"]})
    assert not whole["algo.value_coefficient"].whole
    assert whole["algo.rollout_steps"].whole
    assert whole["algo.gamma"] == Choice((0.9,))
    assert get_search_space(run, {"copies": [4, 8]}) == {"copies": Choice((4, 8))}


def test_every_algorithm_states_ranges_that_fit() -> None:
    from slipstream.config.registry import list_built_in_names

    for name in list_built_in_names("algorithm"):
        assert len(get_search_space(run_from_dict({"algorithm": name}), {})) >= 4, name
