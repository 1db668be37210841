"""Comparisons: the grid, the statistics, what is read from a run, and the reports."""

from __future__ import annotations

import csv
import dataclasses
import io
import json
import re
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from slipstream.cli import main as cli
from slipstream.cli.compare import parse
from slipstream.cli.train_options import train_options
from slipstream.errors import ConfigError
from slipstream.tools.compare import grid as compare
from slipstream.tools.compare import report
from slipstream.tools.compare import statistics as compare_statistics
from slipstream.tools.compare.grid import (
    CompareOptions,
    build_grid,
    choose_directory,
    plan_jobs,
    read_finished_run,
    read_stored_options,
    split_entries,
)
from slipstream.tools.compare.one_run import collect
from slipstream.tools.compare.statistics import (
    GridResult,
    Measured,
    bootstrap_interval,
    compute_iqm,
    summarize_cell,
    summarize_runs,
)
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
    assert compare.describe_grid(build_grid(algos, updates, "none")) == said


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
        (["CartPole-v1", "--out", "full/file"], "cannot make full/file"),
    ],
)
def test_invalid_requests_before_anything_starts(
    arguments: list[str], said: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("full").mkdir()
    Path("full/file").touch()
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
    run = compare.check(jobs[1], lambda a: train_options(a)[0])
    assert (run.algorithm, run.update, run.workers, run.target_return, run.algo.gamma) == ("a3c", "lock", 2, -5.0, 0.9)
    assert compare.format_command(options).endswith("--seeds 2 --target -5.0 --workers 2 -- --algo.gamma 0.9")


def test_the_same_options_lead_to_the_same_place(tmp_path: Path) -> None:
    a = parse(["CartPole-v1", "--seeds", "3"])
    assert choose_directory(a) == choose_directory(parse(["CartPole-v1", "--seeds", "5", "--json"]))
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
    found = dict(report.build_tables(comparison))
    head, a2c, hogwild = found["Environment steps to target"]
    assert head == ["", "reached", "failed", "median", "IQM", "95 % interval", "seeds 0, 1, 2"]
    assert a2c == ["a2c", "3/3", "0", "2,000", "2,000", "1,000 to 3,000", "1,000 · 2,000 · 3,000"]
    assert hogwild[:3] == ["a3c hogwild", "1/3", "1"]
    assert hogwild[3] == "> 4,000"
    assert hogwild[-1] == "3,000 · > 4,000 · > 4,000 (failed)"
    assert "Wall seconds to target" in found
    assert "Updates to target" in found
    assert found["Return and speed"][1] == [
        "a2c",
        "91.0; 91.0 (90.0 to 92.0)",
        "75; 75 (75 to 75)",
        "500; 500 (500 to 500)",
    ]
    (moved,) = [rows for title, rows in found.items() if title.startswith("Bytes moved")]
    assert moved[1] == ["a2c", "1.5", "1.0", "0.5", "0.0", "0.03", "0.02", "0.01", "0.00"]
    head, a2c, hogwild = found["Machine and consistency"]
    assert dict(zip(head, a2c, strict=True))["CPU %"] == "75"
    assert dict(zip(head, a2c, strict=True))["torn reads at most %"] == "-"
    assert dict(zip(head, hogwild, strict=True))["torn reads at most %"] == "3.00 [2 of 3 runs]"
    assert found["Failures"][1:] == [["a3c hogwild, seed 2", "slipstream: worker 0 | <ended>"]]
    assert any("written: " in t for t in report.format_text(comparison))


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
    assert not any("to target" in title for title, _ in report.build_tables(c))
    assert summarize_cell(c, "a2c")["steps_to_target"] is None
    assert csv_rows(c)[0]["steps_to_target_median"] == ""


def csv_rows(c: GridResult) -> list[dict[str, str]]:
    return list(csv.DictReader(io.StringIO(report.format_csv(c))))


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
    for figure in compare_statistics.FIGURES:
        assert {f"{figure}_{f}" for f in ("median", "iqm", "low", "high", "n", "seeds")} <= set(a2c)


@pytest.mark.heavy
def test_the_files(comparison: GridResult, tmp_path: Path) -> None:
    report.write(comparison, tmp_path)
    markdown, page = ((tmp_path / f"comparison.{e}").read_text() for e in ("md", "html"))
    assert markdown.startswith("# CartPole-v1, to a mean return of 95: 2 configurations, 3 seeds each\n")
    found = dataclasses.replace(comparison, target=0.81, target_given=False)
    assert "from the start of training." in report.list_caveats(found)[-1]
    assert "start of its workers included." in report.list_caveats(comparison)[-1]
    assert (
        report.format_title(found)
        == "CartPole-v1, to a mean return of 0.81 (90 % of the way to the best): 2 configurations, 3 seeds each"
    )
    assert "| a3c hogwild | 1/3 | 1 | > 4,000 |" in markdown
    assert r"worker 0 \| <ended>" in markdown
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
    assert not any("NOT" in n for n in report.list_caveats(comparison))
    two = dataclasses.replace(comparison, machines=[MACHINE, {**MACHINE, "cores": 4}])
    assert any("NOT all made with the same machine" in n for n in report.list_caveats(two))


def test_curves_are_interquartile_means_with_a_band(comparison: GridResult) -> None:
    curve, _, target = report.list_charts(comparison)[0]["series"]
    grid, middle = np.array(curve["x"]), curve["y"]
    assert (grid[0], grid[-1]) == (1000, 4000)
    assert (middle[0], middle[-1]) == (400, 80)
    at = int(np.argmin(abs(grid - 2000)))
    assert curve["low"][at] < middle[at] < curve["high"][at]
    assert target["y"] == [95, 95]
    one = comparison.select_runs("a2c")[:1]
    alone = dataclasses.replace(comparison, cells=["a2c"], runs=one)
    assert "low" not in report.list_charts(alone)[1]["series"][0]
    empty = [dataclasses.replace(one[0], curve={"steps": [], "wall": [], "return": []})]
    assert "lines" not in [chart["kind"] for chart in report.list_charts(dataclasses.replace(alone, runs=empty))]
