"""Comparisons: the grid, the statistics, what is read from a run, and the reports."""

from __future__ import annotations

import csv
import dataclasses
import io
import json
import re
import shutil
import sys
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from slipstream.cli import main as cli
from slipstream.cli.compare import parse, parse_training
from slipstream.errors import ConfigError
from slipstream.tools.compare import answer, figure, report, sheets, tables
from slipstream.tools.compare import statistics as compare_statistics
from slipstream.tools.compare.command import plan_cell
from slipstream.tools.compare.curves import list_learning_charts
from slipstream.tools.compare.final_test import FinalTest
from slipstream.tools.compare.grid import build_grid, describe_grid, plan_jobs, split_entries
from slipstream.tools.compare.one_run import collect
from slipstream.tools.compare.options import CompareOptions, choose_directory, format_command, read_stored_options
from slipstream.tools.compare.result import publish_result
from slipstream.tools.compare.statistics import (
    GridResult,
    Measured,
    bootstrap_interval,
    compute_iqm,
    summarize_cell,
    summarize_runs,
)
from slipstream.tools.compare.storage import read_finished_run
from slipstream.tools.compare.target import choose_common_target
from slipstream.tools.report.charts import PHASES

# -- the grid --------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("lock", ["lock"]),
        (" lock , hogwild,,lock", ["lock", "hogwild"]),
        ("none,topk:0.01,qsgd:8", ["none", "topk:0.01", "qsgd:8"]),
        ("none,topk:0.01+qsgd:8", ["none", "topk:0.01,qsgd:8"]),
        ("topk:0.01+qsgd:8+feedback=no,int8", ["topk:0.01,qsgd:8,feedback=no", "int8"]),
        ("topk:0.01,feedback=no,momentum=0.9,int8", ["topk:0.01,feedback=no,momentum=0.9", "int8"]),
        ("server:quorum=2,max_staleness=4,lock", ["server:quorum=2,max_staleness=4", "lock"]),
        ("server:quorum=2+max_staleness=4,lock", ["server:quorum=2,max_staleness=4", "lock"]),
        ("server,quorum=2,lock", ["server:quorum=2", "lock"]),
        ("server,server:quorum=2", ["server", "server:quorum=2"]),
    ],
)
def test_lists(text: str, found: list[str]) -> None:
    assert split_entries("updates", text) == found


def labels(algos: str, updates: str, compressions: str = "none") -> list[str]:
    return [c.label for c in build_grid(algos, updates, compressions)]


def test_the_grid_of_the_manual() -> None:
    assert labels("a2c,ppo,a3c", "lock,hogwild,server") == ["a2c", "ppo", "a3c lock", "a3c hogwild", "a3c server"]
    cells = build_grid("a2c,ppo,a3c", "lock,hogwild,server,server:quorum=2,sync", "none,topk:0.01")
    assert [c.label for c in cells] == [
        "a2c",
        "ppo",
        "a3c lock",
        "a3c hogwild",
        "a3c server",
        "a3c server topk:0.01",
        "a3c server quorum=2",
        "a3c server quorum=2 topk:0.01",
    ]
    assert cells[0].build_arguments() == ["--algorithm", "a3c", "--update", "sync"]  # a3c under sync is a2c: made once
    assert cells[1].build_arguments() == ["--algorithm", "ppo", "--update", "sync"]
    assert cells[-1].build_arguments() == [
        "--algorithm",
        "a3c",
        "--update",
        "server",
        "--rule.quorum",
        "2",
        "--compress",
        "topk:0.01",
    ]
    assert len({c.slug for c in cells}) == len(cells)
    split = build_grid("impala,appo,a3c", "hogwild", "none")  # one learner makes all updates
    assert [c.label for c in split] == ["impala", "appo", "a3c hogwild"]
    assert split[0].build_arguments() == ["--algorithm", "impala", "--update", "lock"]
    assert all(re.fullmatch(r"[\w.=,+-]+", c.slug) for c in cells)


@pytest.mark.parametrize(
    ("algos", "updates", "said"),
    [
        ("a2c,ppo,a3c", "lock,hogwild,server", "a2c and ppo under sync; a3c under lock, hogwild and server"),
        ("sac,td3,tqc", "lock,hogwild", "sac, td3 and tqc under lock"),
        ("dqn", "lock", "dqn under lock"),
    ],
)
def test_the_grid_in_words(algos: str, updates: str, said: str) -> None:
    assert describe_grid(build_grid(algos, updates, "none")) == said


def test_a_search_is_compared_under_its_only_rule() -> None:
    assert [cell.update for cell in build_grid("lqr,cmaes", "lock,hogwild,server", "none")] == ["lock", "lock"]


def test_exploration_methods_multiply_the_configurations() -> None:
    cells = build_grid("ppo,dqn", "lock", "none", "none,rnd")
    assert [c.label for c in cells] == ["ppo explore=none", "ppo explore=rnd", "dqn explore=none", "dqn explore=rnd"]
    assert cells[1].build_arguments() == ["--algorithm", "ppo", "--update", "sync", "--explore", "rnd"]
    with pytest.raises(ConfigError, match=r"explore: .*'rdn'.*Did you mean 'rnd'"):
        build_grid("ppo", "lock", "none", "rdn")


def test_exploration_methods_alone_are_compared_with_the_preset() -> None:
    env = "PongNoFrameskip-v4"
    jobs = plan_jobs(CompareOptions(env, explore="none,rnd", seeds=1), Path("out"))
    assert [j.cell.label for j in jobs] == ["ppo explore=none", "ppo explore=rnd"]
    assert {j.cell.update for j in jobs} == {"lock"}
    assert {j.cell.update for j in plan_jobs(CompareOptions(env, algos="ppo", explore="none,rnd"), Path("out"))} == {
        "sync"
    }


def test_a_comparison_without_exploring_keeps_its_place() -> None:
    assert choose_directory(CompareOptions("CartPole-v1")) == Path("runs/compare-CartPole-v1-88cbaca2")


def test_options_of_a_rule_in_any_order_are_one_cell() -> None:
    assert len(build_grid("a3c", "server:quorum=2+max-staleness=4,server:max_staleness=4+quorum=2", "none")) == 1


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (("a2k", "lock"), r"algos: .*'a2k'.*Did you mean 'a2c'"),
        (("a3c", "lok"), r"updates: .*'lok'.*Did you mean 'lock'"),
        (("a3c", "server", "none,tpk:0.1"), r"compress: .*'tpk'.*Did you mean 'topk'"),
        (("a3c", "server", "topk:7"), r"topk ratio '7'"),
        (("a3c", "server:quorum"), r"'quorum' of 'server:quorum' is not an option"),
        ((" ,", "lock"), "algos: the list is empty"),
        (("a3c", "lock", "topk:0.1"), r"no cell of the grid would use 'topk:0.1'"),
        (("ppo", "server", "topk:0.1"), r"no cell of the grid would use"),
    ],
)
def test_invalid_requests_of_the_grid(arguments: tuple[str, ...], said: str) -> None:
    with pytest.raises(ConfigError, match=said):
        labels(*arguments)


@pytest.mark.exhaustive(keep=5)
@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (["CartPol-v1"], r"no environment 'CartPol-v1'.*CartPole-v1"),
        (["CartPole-v1", "--algos", "a2k"], "Did you mean 'a2c'"),
        (["CartPole-v1", "--seeds", "0"], "seeds: 0 is too small"),
        (["CartPole-v1", "--workers", "2", "--updates", "server:quorum=3"], r"a3c server quorum=3: rule.quorum: 3"),
        (["CartPole-v1", "--updates", "lock:quorum=2"], "a3c lock quorum=2: rule.quorum: 2 is an option"),
        (["CartPole-v1", "--updates", "server:quorm=2"], r"--rule\.quorum"),
        (["CartPole-v1", "--sedes", "2"], "--seeds"),
        (["CartPole-v1", "--", "--total-stps", "9"], "--total-steps"),
        (["CartPole-v1", "--", "--update", "lock"], "train: update is an option of the grid"),
        (["CartPole-v1", "--", "--seed", "3"], "train: seed is an option of the grid"),
        (["CartPole-v1", "--train", "'"], "cannot be split"),
        ([], "which environment"),
        (["--out", "nowhere"], "nowhere holds no comparison"),
        (["CartPole-v1", "--out", "full"], "full is not empty and holds no comparison"),
        (["CartPole-v1", "--episodes", "0"], "episodes: 0 is not a whole number of at least 1"),
        (["CartPole-v1", "--out", "full/file"], "cannot make full/file"),
    ],
)
def test_invalid_requests_before_anything_starts(
    arguments: list[str], said: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("full").mkdir()
    Path("full/file").touch()
    Path("full/plan.json").write_text('{"options": {"of": "the user"}}')
    monkeypatch.setattr(
        "slipstream.training.trials.fresh_process.execute", lambda *_: pytest.fail("something was started")
    )
    try:
        code = cli.run(["compare", *arguments])
    except SystemExit as e:
        code = int(e.code or 0)
    captured = capsys.readouterr()
    assert (code, captured.out) == (2, "")
    assert re.search(said, captured.err), captured.err
    assert [p.name for p in Path().iterdir()] == ["full"]


def test_the_plan_goes_seed_by_seed(tmp_path: Path) -> None:
    options = parse(
        [
            "CartPole-v1",
            "--algos",
            "ppo,a3c",
            "--updates",
            "lock",
            "--seeds",
            "2",
            "--target",
            "-5",
            "--workers",
            "2",
            "--",
            "--algo.gamma",
            "0.9",
        ]
    )
    jobs = plan_jobs(options, tmp_path)
    assert [(j.cell.label, j.seed) for j in jobs] == [("ppo", 0), ("a3c lock", 0), ("ppo", 1), ("a3c lock", 1)]
    assert jobs[1].directory == tmp_path / "a3c-lock-seed0"
    run = plan_cell(jobs[1], parse_training).run
    assert (run.algorithm, run.update, run.workers, run.target_return, run.algo.gamma) == ("a3c", "lock", 2, -5.0, 0.9)
    assert format_command(options).endswith("--seeds 2 --target -5.0 --workers 2 -- --algo.gamma 0.9")


def test_the_same_options_lead_to_the_same_place(tmp_path: Path) -> None:
    a = parse(["CartPole-v1", "--seeds", "3"])
    assert choose_directory(a) == choose_directory(parse(["CartPole-v1", "--seeds", "5", "--json"]))
    assert choose_directory(a) == choose_directory(parse(["CartPole-v1", "--episodes", "7"]))
    assert choose_directory(a) != choose_directory(parse(["CartPole-v1", "--seeds", "3", "--target", "9"]))
    assert choose_directory(parse(["my.package:A/B-v0"])).name.startswith("compare-A-B-v0-")
    saved = dataclasses.asdict(dataclasses.replace(a, out="elsewhere"))
    (tmp_path / "plan.json").write_text(json.dumps({"options": saved}))
    assert read_stored_options(CompareOptions(out=str(tmp_path))) == dataclasses.replace(a, out=str(tmp_path))
    with pytest.raises(ConfigError, match="changed with its ENV given too"):
        read_stored_options(CompareOptions(out=str(tmp_path), seeds=9))


# -- statistics ------------------------------------------------------------------------------------


def test_interquartile_means_by_hand() -> None:
    assert compute_iqm(np.array([1.0, 2, 3, 100])) == 2.5
    assert compute_iqm(np.array([1.0, 2, 3, 4, 100])) == 3.0
    assert compute_iqm(np.array([1.0, 2, 6])) == 3.0  # a quarter of three is none
    assert compute_iqm(np.arange(8.0).reshape(2, 4).T).tolist() == [1.5, 5.5]


def test_intervals_are_the_bootstrap_of_scipy() -> None:
    from scipy import stats  # takes seconds

    x = np.random.default_rng(3).normal(10, 2, 12)
    s = summarize_runs(list(x))
    assert s is not None
    expected = stats.bootstrap(
        (x,),
        lambda v, axis: stats.trim_mean(v, 0.25, axis=axis),
        method="percentile",
        n_resamples=20_000,
        rng=np.random.default_rng(7),
    ).confidence_interval
    assert s.median == np.median(x)
    assert s.iqm == pytest.approx(np.sort(x)[3:9].mean())
    assert (s.low, s.high) == pytest.approx((expected.low, expected.high), abs=0.1)
    assert (s.open_median, s.open_iqm, s.open_low, s.open_high) == (False,) * 4


def test_few_runs_have_what_can_be_known() -> None:
    assert summarize_runs([]) is None
    one = summarize_runs([4.0])
    assert one is not None
    assert (one.n, one.median, one.iqm, one.low, one.high) == (1, 4.0, 4.0, None, None)
    below = summarize_runs([-4.0, -2.0, -1.0])
    assert below is not None
    assert (below.open_median, below.open_iqm, below.open_low, below.open_high) == (False,) * 4
    same = summarize_runs([4.0, 4.0, 4.0])
    assert same is not None
    assert (same.low, same.high) == (4.0, 4.0)
    assert bootstrap_interval(np.array([1.0])) is None


@pytest.mark.parametrize(
    ("values", "censored", "median", "mean", "high"),
    [
        ([1, 2, 3], [False, False, False], False, False, False),
        ([1, 2, 30], [False, False, True], False, True, True),  # the median stays 2 however long the third took
        ([1, 20, 30], [False, True, True], True, True, True),
        ([1, 2, 3, 4, 5, 6, 7, 80], [False] * 7 + [True], False, False, True),  # the IQM leaves it out
        ([5, 6, 7, 1], [False, False, False, True], True, True, True),  # stopped early: it may well be the slowest
        ([0, 0], [True, True], True, True, True),  # failed before the first step
    ],
)
def test_lower_bounds_are_marked(
    values: list[float], censored: list[bool], median: bool, mean: bool, high: bool
) -> None:
    s = summarize_runs(values, censored)
    assert s is not None
    assert (s.open_median, s.open_iqm, s.open_high) == (median, mean, high)
    assert s.n == len(values)
    assert s.median == np.median(values)
    assert max(s.median, s.iqm, s.high or 0) < 1e6  # the mark is no figure


# -- what a run left -------------------------------------------------------------------------------


def line(steps: int, wall: float, value: float | None, episodes: int = 100, **more: Any) -> dict[str, Any]:
    shares = {f"{k}_share": s for k, s in zip(PHASES, (0.5, 0.3, 0.05, 0.1, 0.05), strict=True)}
    return {
        "steps": steps,
        "updates": steps // 100,
        "wall": wall,
        "return": value,
        "return_episodes": episodes,
        **shares,
        "worker_steps_per_second": [1.0, 1.0],
        "bytes_down": steps * 10,
        "bytes_up": steps * 5,
        **more,
    }


def plant(
    out: Path, cell: str, seed: int, solved: int | None = 3000, code: int = 0, error: str | None = None, **more: Any
) -> Measured:
    """A run of 4,000 steps in 8 s, as it leaves its directory, and what is read from it."""
    directory = out / f"{cell.replace(' ', '-')}-seed{seed}"
    directory.mkdir(parents=True)
    lines = [line(0, 0.0, None, 0), line(1000, 2.0, 400.0, 3, success_rate=1.0), line(4000, 8.0, 80.0)]
    lines.insert(2, line(2000, 4.0, 90.0 + seed, success_rate=0.75))
    (directory / "metrics.jsonl").write_text("".join(json.dumps(m) + "\n" for m in lines) + '{"steps": 99')
    if code == 0:
        summary = {
            "steps": 4000,
            "updates": 40,
            "seconds": 8.0,
            "solved_at": solved,
            "steps_per_second": 500.0,
            "seconds_to_solved": None if solved is None else 7.0,
            "wait_share": 0.25,
            "staleness_mean": 1.5,
            "staleness_p99": 4.0,
            "staleness_histogram": [6, 3, 1, 0],
            "bytes_down": 40_000,
            "bytes_up": 20_000,
            "bytes_trajectories": 0,
            "gradients_dropped_stale": 2,
            "phases": dict(zip(PHASES, (6.0, 4.0, 1.0, 4.0, 1.0), strict=True)),
            **more,
        }
        (directory / "summary.json").write_text(json.dumps(summary))
    record = {
        "cell": cell,
        "seed": seed,
        "code": code,
        "error": error,
        "wall": 10.0,
        "cpu_seconds": 15.0,
        "gpu": None,
        "peak_memory_mib": 250.0,
        "machine": {"cores": 2},
    }
    return collect(directory, record)


def test_figures_of_a_run_that_reached_the_target(tmp_path: Path) -> None:
    m = plant(tmp_path, "a3c hogwild", 0, reads_overlapped_share=0.02)
    assert (m.reached, m.failure) == (True, None)
    assert (m.steps, m.seconds, m.updates) == (3000, 7.0, 30)  # updates: halfway between two lines
    assert m.figures == {
        "peak_return": 90.0,  # not the 400 that is a mean of three episodes
        "success_rate": 0.75,
        "steps_per_second": 500.0,
        "bytes_per_update": 1500.0,
        "bytes_down_per_update": 1000.0,
        "bytes_up_per_update": 500.0,
        "bytes_trajectories_per_update": 0.0,
        "gb_per_hour": pytest.approx(60_000 / 8 * 3600 / 1e9),
        "gb_down_per_hour": pytest.approx(0.018),
        "gb_up_per_hour": pytest.approx(0.009),
        "gb_trajectories_per_hour": 0.0,
        "peak_memory_mib": 250.0,
        "cpu": 0.75,
        "gpu": None,
        "staleness_mean": 1.5,
        "staleness_p99": 4.0,
        "dropped_stale": 2,
        "wait_share": 0.25,
        "torn_share": 0.02,
    }
    assert tuple(sorted(m.figures)) == tuple(sorted(compare_statistics.FIGURES))
    assert m.curve == {
        "steps": [1000, 2000, 4000],
        "wall": [2, 4, 8],
        "updates": [10, 20, 40],
        "return": [400, 90, 80],
        "episodes": [3, 100, 100],
    }
    assert sum(m.phases.values()) == 16.0


def test_a_run_that_did_not_reach_it_counts_with_all_it_used(tmp_path: Path) -> None:
    m = plant(tmp_path, "ppo", 0, solved=None)
    assert (m.reached, m.failure) == (False, None)
    assert (m.steps, m.seconds, m.updates) == (4000, 8.0, 40)


@pytest.mark.parametrize(("code", "said"), [(-9, "killed by signal 9"), (1, "worker 0 ended"), (2, "exit code 2")])
def test_failures_are_reported_and_known_figures_are_kept(code: int, said: str, tmp_path: Path) -> None:
    m = plant(tmp_path, "ppo", 0, code=code, error="slipstream: worker 0 ended" if code == 1 else "")
    assert not m.reached
    assert said in str(m.failure)
    assert (m.steps, m.seconds, m.updates) == (4000, 8.0, 40)
    assert m.figures["bytes_per_update"] == 1500.0
    assert m.figures["steps_per_second"] == 500.0
    assert m.figures["staleness_mean"] is None
    assert m.phases["collect"] == pytest.approx(0.5 * 8 * 2)
    assert m.curve["return"]


def test_a_run_that_left_nothing(tmp_path: Path) -> None:
    record = {
        "cell": "ppo",
        "seed": 0,
        "code": 0,
        "error": None,
        "wall": 1.0,
        "cpu_seconds": 1.0,
        "gpu": 0.5,
        "peak_memory_mib": 0.0,
        "machine": {"cores": 2},
    }
    m = collect(tmp_path / "nothing", record)
    assert (m.reached, m.failure, m.steps, m.seconds) == (False, "it left no summary.json", 0, 0)
    assert m.figures["peak_return"] is None
    assert m.figures["gpu"] == 0.5


def test_a_run_of_other_options_is_not_taken_for_ours(tmp_path: Path) -> None:
    job = plan_jobs(CompareOptions(env="CartPole-v1"), tmp_path)[0]
    assert read_finished_run(job) is None
    job.directory.mkdir()
    assert read_finished_run(job) is None  # half done
    (job.directory / "compare.json").write_text(json.dumps({"arguments": job.arguments, "code": 0}))
    assert read_finished_run(job) == {"arguments": job.arguments, "code": 0}
    (job.directory / "compare.json").write_text(json.dumps({"arguments": ["other"]}))
    with pytest.raises(ConfigError, match="was run with other options"):
        read_finished_run(job)


# -- the reports -----------------------------------------------------------------------------------

MACHINE = {
    "cpu": "A <fast> CPU",
    "cores": 2,
    "system": "Linux",
    "versions": {"torch": "2.13"},
    "first": "1",
    "last": "2",
}


@pytest.fixture
def comparison(tmp_path: Path) -> GridResult:
    """Two cells of three seeds: in the second, one run did not reach the target and one failed."""
    runs = [plant(tmp_path, "a2c", s, solved=1000 * (s + 1)) for s in range(3)]
    runs += [
        plant(tmp_path, "a3c hogwild", 0, reads_overlapped_share=0.02),
        plant(tmp_path, "a3c hogwild", 1, solved=None, reads_overlapped_share=0.04),
        plant(tmp_path, "a3c hogwild", 2, code=1, error="slipstream: worker 0 | <ended>"),
    ]
    for index, mean in enumerate([100.0, 101.0, 102.0, 50.0, 60.0]):
        runs[index] = dataclasses.replace(runs[index], test=FinalTest({str(n): mean + n - 5 for n in range(11)}, 11))
    return GridResult(
        env="CartPole-v1",
        target=95.0,
        command="slipstream compare CartPole-v1",
        directory=str(tmp_path),
        grid="a2c under sync; a3c under hogwild",
        cells=["a2c", "a3c hogwild"],
        runs=runs,
        machines=[MACHINE],
    )


def test_the_table(comparison: GridResult) -> None:
    found = {table.title: table.rows for table in tables.build_training_tables(comparison)}
    head, a2c, hogwild = found["Environment steps to target"]
    assert head == ["", "reached", "failed", "median", "IQM", "95 % interval", "seeds 0, 1, 2"]
    assert a2c == ["a2c", "3/3", "0", "2,000", "2,000", "1,000 to 3,000", "1,000 · 2,000 · 3,000"]
    assert hogwild[:3] == ["a3c hogwild", "1/3", "1"]
    assert hogwild[3] == "> 4,000"
    assert hogwild[-1] == "3,000 · > 4,000 · > 4,000 (failed)"
    assert "Wall seconds to target" in found
    assert "Updates to target" in found
    assert found["Return and speed in training"][1] == [
        "a2c",
        "91.0; 91.0 (90.0 to 92.0)",
        "75; 75 (75 to 75)",
        "500; 500 (500 to 500)",
    ]
    assert found["Communication"][1] == ["a2c", "1.5", "1.0", "0.5", "0.0", "0.03", "0.02", "0.01", "0.00"]
    head, a2c, hogwild = found["Memory, machine and staleness"]
    assert dict(zip(head, a2c, strict=True))["CPU %"] == "75"
    assert dict(zip(head, a2c, strict=True))["torn reads at most %"] == "-"
    assert dict(zip(head, hogwild, strict=True))["torn reads at most %"] == "3.00 [2 of 3 runs]"
    assert found["Failures"][1:] == [["a3c hogwild, seed 2", "slipstream: worker 0 | <ended>"]]
    assert "GPU %" not in head


def learned(returns: list[float], episodes: int = 100, failure: str | None = None) -> Measured:
    """A run that has learned so well after 10, 20 ... steps; its first mean is of few episodes."""
    n = len(returns)
    steps = [10.0 * (i + 1) for i in range(n)]
    seen = {
        "steps": steps,
        "wall": steps,
        "updates": steps,
        "return": returns,
        "episodes": [3.0, *[episodes] * n][:n],
    }
    return Measured("ppo", 0, "r", False, failure, 99.0, 98.0, 97.0, {}, seen, {}, [])


def test_a_comparison_without_a_target_finds_one() -> None:
    runs = [learned([9.0, 0.0, 0.5, 0.88, 1.0]), learned([0.0, 0.0, 0.4]), learned([0.0, 0.0, 0.95], failure="killed")]
    target, found = choose_common_target([*runs, learned([5.0], 3)])
    assert target == 0.9  # of the way from 0 to 1; 9 is the luck of three episodes
    assert [(r.reached, r.steps, r.seconds, r.updates) for r in found] == [
        (True, 50.0, 50.0, 50.0),
        *((False, 99.0, 98.0, 97.0),) * 3,
    ]
    assert choose_common_target([learned([0, -1000.0, -150.0])])[0] == -235.0
    for nothing in ([learned([0.0, 0.0, 0.0])], [learned([])], []):
        assert choose_common_target(nothing) == (None, nothing)


def test_without_a_target_there_is_nothing_to_reach(comparison: GridResult) -> None:
    c = dataclasses.replace(comparison, target=None)
    assert not any("to target" in table.title for table in tables.build_training_tables(c))
    assert summarize_cell(c, "a2c")["steps_to_target"] is None
    assert csv_rows(c)[0]["steps_to_target_median"] == ""


def csv_rows(c: GridResult) -> list[dict[str, str]]:
    return list(csv.DictReader(io.StringIO(sheets.format_csv(sheets.list_summary_rows(c)))))


def test_the_csv_has_every_figure_of_every_seed(comparison: GridResult) -> None:
    a2c, hogwild = csv_rows(comparison)
    assert (a2c["cell"], a2c["runs"], a2c["reached"], a2c["failed"]) == ("a2c", "3", "3", "0")
    assert (hogwild["runs"], hogwild["reached"], hogwild["failed"]) == ("3", "1", "1")
    assert float(a2c["steps_to_target_median"]) == 2000
    assert a2c["steps_to_target_median_is_lower_bound"] == "False"
    assert hogwild["steps_to_target_median_is_lower_bound"] == "True"
    assert hogwild["steps_to_target_seeds"] == "3000 >4000 >4000"
    assert hogwild["torn_share_seeds"] == "0.02 0.04 -"
    assert hogwild["torn_share_n"] == "2"
    for name in compare_statistics.FIGURES:
        assert {f"{name}_{f}" for f in ("median", "iqm", "low", "high", "n", "seeds")} <= set(a2c)


@pytest.mark.heavy
def test_the_files(comparison: GridResult, tmp_path: Path) -> None:
    assert "written: " in str(publish_result(comparison))
    markdown, page = ((tmp_path / f"comparison.{e}").read_text() for e in ("md", "html"))
    assert markdown.startswith("# CartPole-v1: 2 configurations, 3 seeds each\n\n**No winner: a2c is")
    found = dataclasses.replace(comparison, target=0.81, target_given=False)
    assert "from the start of training." in answer.list_conditions(found)[-1]
    assert "start of its workers included." in answer.list_conditions(comparison)[-1]
    assert "a mean return of 95 in training." in markdown
    assert "a mean return of 0.81 in training (90 % of the way to the best)." in report.format_markdown(found)
    assert "| a3c hogwild | 1/3 | 1 | > 4,000 |" in markdown
    assert r"worker 0 \| \<ended>" in markdown
    assert page.count("<figure data-chart") == 4
    for text in (
        "a3c hogwild",
        "worker 0 | &lt;ended&gt;",
        "A &lt;fast&gt; CPU",
        "environment steps",
        "seconds of training",
        "stepping and acting",
        "Staleness of gradients",
    ):
        assert text in page
    assert "default-src 'none'" in page
    assert "connect-src 'none'" in page
    for outside in ("<script src", "<image", "<img", "@import"):
        assert outside not in page, f"the page refers to something: {outside}"
    stored = json.loads((tmp_path / "comparison.json").read_text())
    assert len(stored["runs"]) == 6
    assert stored["statistics"]["a3c hogwild"]["steps_to_target"]["open_median"] is True


def test_different_machines_are_reported(comparison: GridResult) -> None:
    assert not any("NOT" in n for n in answer.list_warnings(comparison))
    two = dataclasses.replace(comparison, machines=[MACHINE, {**MACHINE, "cores": 4}])
    assert any("NOT all made with the same machine" in n for n in answer.list_warnings(two))


def test_curves_are_interquartile_means_with_a_band(comparison: GridResult) -> None:
    curve, _, target = list_learning_charts(comparison)[0]["series"]
    grid, middle = np.array(curve["x"]), curve["y"]
    assert (grid[0], grid[-1]) == (1000, 4000)
    assert (middle[0], middle[-1]) == (400, 80)
    at = int(np.argmin(abs(grid - 2000)))
    assert curve["low"][at] < middle[at] < curve["high"][at]
    assert target["y"] == [95, 95]
    one = comparison.select_runs("a2c")[:1]
    alone = dataclasses.replace(comparison, cells=["a2c"], runs=one)
    assert "low" not in list_learning_charts(alone)[1]["series"][0]
    empty = [dataclasses.replace(one[0], curve={"steps": [], "wall": [], "return": []})]
    assert not list_learning_charts(dataclasses.replace(alone, runs=empty))


def test_a_target_that_no_run_has_reached_is_left_out(comparison: GridResult) -> None:
    c = dataclasses.replace(comparison, runs=[dataclasses.replace(run, reached=False) for run in comparison.runs])
    for text in ("\n".join(report.format_text(c)), report.format_markdown(c), report.render_page(c)):
        assert "to target" not in text
    assert [series["name"] for series in list_learning_charts(c)[0]["series"]] == c.cells
    assert "steps_to_target" not in sheets.list_run_rows(c)[0]


def test_the_answer_comes_first(comparison: GridResult) -> None:
    runs = [*comparison.runs[:5], dataclasses.replace(comparison.runs[4], seed=2)]
    c = dataclasses.replace(comparison, runs=runs)
    lines = report.format_text(c)
    assert lines[0] == "a2c is better than a3c hogwild."
    assert "the same 11 fresh episodes" in lines[1]
    assert re.fullmatch(r"a3c hogwild +3 +4,000 +56.7 \(.*\) +-44.3 \(-[\d.]+ to -[\d.]+\) +worse", lines[5])
    page = report.render_page(c)
    order = [lines[0], "Return by steps", "Return by time", "Communication", "Memory, machine", "steps to target"]
    assert sorted(order, key=page.index) == order


def test_the_table_has_one_row_for_each_run(comparison: GridResult) -> None:
    rows = list(csv.DictReader(io.StringIO(sheets.format_csv(sheets.list_run_rows(comparison)))))
    assert [(row["configuration"], row["seed"]) for row in rows] == [(r.cell, str(r.seed)) for r in comparison.runs]
    assert [row["final_return"] for row in rows] == ["100.0", "101.0", "102.0", "50.0", "60.0", ""]
    assert [row["steps_to_target"] for row in rows] == ["1000.0", "2000.0", "3000.0", "3000.0", "", ""]
    assert {row["steps"] for row in rows} == {"4000"}
    assert "<ended>" in rows[-1]["failure"]
    points = [row for row in sheets.list_curve_rows(comparison) if (row["configuration"], row["seed"]) == ("a2c", 1)]
    assert [(row["steps"], row["seconds"], row["value"]) for row in points] == [
        (1000, 2, 400),
        (2000, 4, 91),
        (4000, 8, 80),
    ]


def rename_first_cell(c: GridResult, name: str) -> GridResult:
    runs = [dataclasses.replace(run, cell=name) if run.cell == c.cells[0] else run for run in c.runs]
    return dataclasses.replace(c, cells=[name, *c.cells[1:]], runs=runs)


def test_a_name_stays_text(comparison: GridResult) -> None:
    c = rename_first_cell(comparison, "=1+1 <img src=x> *a*")
    for rows in (sheets.list_run_rows(c), sheets.list_curve_rows(c), sheets.list_summary_rows(c)):
        assert sheets.format_csv(rows).splitlines()[1].startswith("'=1+1 <img")
    assert sheets.list_run_rows(c)[0]["configuration"] == c.cells[0]
    assert "<img" not in report.render_page(c)
    assert r"=1+1 \<img src=x> \*a\*" in report.format_markdown(c)
    assert r"a \&amp; b & c" in report.format_markdown(rename_first_cell(comparison, "a &amp; b & c"))


@pytest.mark.parametrize("delimiter", ",;\t")
def test_no_delimiter_makes_a_formula_of_a_name(delimiter: str) -> None:
    name = f"x{delimiter}=2+2"
    text = sheets.format_csv([{"configuration": name, "failure": "x;=1\t@a", "metric_x;-1": -1.5, "seed": None}])
    cells = [cell for row in csv.reader(io.StringIO(text), delimiter=delimiter) for cell in row]
    assert not [cell for cell in cells if cell.startswith(sheets.FORMULA_MARKS) and cell != "-1.5"]
    assert list(csv.reader(io.StringIO(text)))[1] == [name, "x;'=1\t'@a", "-1.5", ""]


@pytest.mark.heavy
def test_the_figure_draws_the_curves_and_the_final_tests(comparison: GridResult) -> None:
    c = rename_first_cell(comparison, r"$\nonsense$")
    by_steps, by_time, final = figure.draw_figure(c).axes
    for axes, title, label, ends in (
        (by_steps, "Return by steps", "environment steps", (1000, 4000)),
        (by_time, "Return by time", "seconds of training", (2, 8)),
    ):
        assert (axes.get_title("left"), axes.get_xlabel(), axes.get_ylabel()) == (title, label, "mean return")
        assert axes.lines[0].get_xydata()[[0, -1]].tolist() == [[ends[0], 400], [ends[1], 80]]
    assert [label.get_text() for label in final.get_yticklabels()] == c.cells
    assert list(final.lines[0].get_xdata()) == [100, 101, 102]
    mean, ends, _ = final.containers[0]
    assert list(mean.get_xdata()) == [101]
    assert [end.get_xdata()[0] for end in ends] == pytest.approx([c.ranking[0].low, c.ranking[0].high])
    files = figure.render_figure_files(c)
    assert rb">$\nonsense$<" in files["svg"]
    assert (files["pdf"][:4], files["png"][1:4]) == (b"%PDF", b"PNG")


def test_without_its_extra_a_comparison_ends_whole(comparison: GridResult, monkeypatch: pytest.MonkeyPatch) -> None:
    for module in ("matplotlib", "pandas"):
        monkeypatch.setitem(sys.modules, module, None)
    result = publish_result(comparison)
    assert str(result).count("pip install") == 1
    assert str(result).endswith("the figure needs matplotlib: pip install 'slipstream-rl[compare]'")
    assert {path.suffix for path in result.files.values() if path.exists()} == {".html", ".md", ".csv", ".json"}
    for method in (result.plot, result.to_frame):
        with pytest.raises(ConfigError, match=r"pip install 'slipstream-rl\[compare\]'"):
            method()


def test_a_file_of_the_user_is_kept(comparison: GridResult, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "matplotlib", None)
    (tmp_path / "runs.csv").write_text("mine")
    for _ in range(2):
        result = publish_result(comparison)
        assert (tmp_path / "runs.csv").read_text() == "mine"
        assert "runs.csv is left as it is" in str(result)
        assert "curves.csv" in result.files


def test_options_that_differ(comparison: GridResult) -> None:
    def give_options(run: Measured) -> Measured:
        own = {"update": "sync", "algo.clip": "0.2"} if run.cell == "a2c" else {"update": "hogwild"}
        return dataclasses.replace(run, options={"seed": str(run.seed), "scale": str(run.seed), "copies": "8"} | own)

    c = dataclasses.replace(comparison, runs=list(map(give_options, comparison.runs)))
    assert tables.build_option_table(c).rows[1:] == [["update", "sync", "hogwild"], ["algo.clip", "0.2", "-"]]


def test_warnings_of_runs_are_shown_once_for_each_configuration(comparison: GridResult, tmp_path: Path) -> None:
    runs = []
    for seed in range(2):
        directory = Path(comparison.runs[seed].directory)
        entries = [("warning", f"the entropy has collapsed at step {seed}"), ("info", "fine"), ("note", "by the way")]
        (directory / "log.jsonl").write_text("".join(f'{{"level": "{a}", "message": "{b}"}}\n' for a, b in entries))
        record = {"cell": "a2c", "seed": seed, "code": 0, "wall": 1, "cpu_seconds": 1, "gpu": None}
        runs.append(collect(directory, record | {"peak_memory_mib": 1, "machine": {"cores": 1}}))
    c = dataclasses.replace(comparison, cells=["a2c"], runs=runs)
    wanted = "a2c, seeds 0, 1: the entropy has collapsed at step 0"
    assert answer.list_warnings(c) == [wanted]
    for text in ("\n".join(report.format_text(c)), report.format_markdown(c), report.render_page(c)):
        assert wanted in text


def test_unequal_conditions_are_warned_of(comparison: GridResult) -> None:
    def change_hogwild(**changes: Any) -> str:
        runs = [dataclasses.replace(run, options={"env_kwargs": "{}"}) for run in comparison.runs[:5]]
        runs[3:] = [dataclasses.replace(run, **changes) for run in runs[3:]]
        return " ".join(answer.list_warnings(dataclasses.replace(comparison, runs=runs, target_given=False)))

    assert change_hogwild() == ""
    assert "different numbers of steps: a2c 4,000, a3c hogwild 8,000" in change_hogwild(total_steps=8000)
    assert "training has differed in env_kwargs" in change_hogwild(options={"env_kwargs": '{"bonus": 1}'})
    assert "failed in 2 of 3 scenarios" in change_hogwild(test=FinalTest({"0": 1.0}, 3, failed=2))
    assert change_hogwild(test=FinalTest({"0": 1.0}, 3, is_one_episode=True)) == ""  # a stuck policy, not the task


# -- stored comparisons ----------------------------------------------------------------------------


@pytest.mark.heavy
def test_a_comparison_of_an_earlier_release_gets_its_answer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The plan and the record are as release 0.9 has written them."""
    options = {"env": "CartPole-v1", "algos": "impala", "updates": "lock,hogwild,server", "compress": "none"}
    options |= {"explore": "", "seeds": 2, "target": None, "total_steps": None, "workers": None, "train": ""}
    (tmp_path / "plan.json").write_text(json.dumps({"options": options | {"out": None, "json": False}}))
    (tmp_path / "comparison.csv").write_text("old")
    stored = Path(__file__).parents[1] / "data/runs-0.9/cartpole-muon"
    shutil.copytree(stored, tmp_path / "impala-seed0")
    arguments = ["train", "CartPole-v1", "--json", "--seed", "0", "--algorithm", "impala", "--update", "lock"]
    outcome = {"code": 0, "error": None, "wall": 3.0, "cpu_seconds": 4.0, "peak_memory_mib": 99.0, "gpu": None}
    record = {"cell": "impala", "seed": 0, "arguments": arguments, "machine": MACHINE, "date": "2026-12-01 12:00:00"}
    (tmp_path / "impala-seed0/compare.json").write_text(json.dumps(record | outcome))
    started = []

    def execute(arguments: list[str], should_stop: object) -> dict[str, Any]:
        started.append(arguments[4])
        return outcome | {"code": -9}

    monkeypatch.setattr("slipstream.training.trials.fresh_process.execute", execute)
    assert cli.run(["compare", "--out", str(tmp_path), "--episodes", "10", "--json"]) == 0
    result = json.loads(capsys.readouterr().out)
    assert started == ["1"]
    assert len(result["runs"][0]["test"]["values"]) == 10
    assert (result["ranking"][0]["name"], result["ranking"][0]["seeds"]) == ("impala", 1)
    assert (tmp_path / "comparison.csv").read_text().startswith("cell,runs,reached,failed,")


def test_a_run_that_train_rejects_leaves_no_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def execute(arguments: list[str], should_stop: object) -> dict[str, Any]:
        Path(arguments[-1]).mkdir()
        return {"code": 2, "error": "slipstream: net.torso: it does not fit"}

    monkeypatch.setattr("slipstream.training.trials.fresh_process.execute", execute)
    assert cli.run(["compare", "CartPole-v1", "--algos", "ppo", "--out", str(tmp_path)]) == 2
    assert capsys.readouterr().err == "slipstream: ppo: net.torso: it does not fit\n"
    assert not list(tmp_path.glob("*-seed*"))
