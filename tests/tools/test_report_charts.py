"""Every chart of every page draws the quantity that its title and its axes name.

Each metric of the runs here has values that no other one has, so a curve shows which metric it was made of.
"""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from slipstream.assembly.builder import Findings
from slipstream.tools.compare.curves import list_cost_charts, list_learning_charts
from slipstream.tools.compare.final_test import FinalTest
from slipstream.tools.compare.one_run import collect
from slipstream.tools.compare.report import render_page
from slipstream.tools.compare.statistics import GridResult
from slipstream.tools.report import charts
from slipstream.tools.report.learned_model import make_model_charts
from slipstream.tools.report.listing import draw_sparkline
from slipstream.tools.report.page import render_content
from slipstream.tools.report.race import make_race_chart
from slipstream.tools.report.run_files import RunFiles, read_run
from slipstream.tools.report.stress import make_margin_charts
from slipstream.tools.stress.margins import Margins
from slipstream.verdict.decision import StressResult
from slipstream.verdict.perturbations import UNCHANGED, Stress
from slipstream.watch.episode_metrics import PREFIX

DATA = Path(__file__).parents[1] / "data"
STEPS = [100, 200, 300]
SECONDS = [2, 5, 9]
BY_STEPS = {  # the title: the unit, and the metric of each curve
    "Return": ("reward an episode", "return", "return_interval"),
    "Return in evaluations": ("reward an episode", "evaluation_return"),
    "Success": ("share of episodes", "success_rate"),
    "Length of episodes": ("steps", "length"),
    "Entropy": ("nats", "entropy"),
    "spill": ("in an episode", f"{PREFIX}spill"),
    "Mean water level": ("", "info_water_level"),
    "Policy loss": ("", "policy_loss"),
    "Value loss": ("", "value_loss"),
    "Explained variance": ("", "explained_variance"),
    "Value of the actions taken": ("", "q_value"),
    "Gradient norm": ("", "gradient_norm", "gradient_norm_clipped"),
    "Change of the policy in an update": ("nats", "approx_kl"),
    "Clipped ratios": ("share", "clip_fraction"),
    "Learning rate": ("", "learning_rate"),
    "own term": ("", "own_term"),
    "Staleness": ("updates", "staleness_mean", "staleness_p99"),
    "Waiting": ("share of time", "wait_share"),
    "Policy lag": ("updates", "policy_lag_mean"),
    "Learner": ("share of time", "learner_busy_share"),
    "Server": ("share of time", "server_busy_share"),
    "Inference server": ("share of time", "inference_busy_share"),
    "Observations in a forward pass": ("", "inference_batch_mean"),
}
BY_TIME = {
    "Return over time": ("reward an episode", "return", "return_interval"),
    "Speed": ("environment steps a second", "steps_per_second"),
    "CPU": ("cores kept busy", "cores_busy"),
    "GPU": ("share of time", "gpu_busy_share"),
    "Memory": ("MiB", "memory_mib"),
    "GPU memory": ("MiB", "gpu_memory_mib", "gpu0_memory_mib", "gpu1_memory_mib"),
}
OF_GAMES = {
    "Score in matches": ("share of points", "match_score_mcts:20", "match_score_random"),
    "Lead in matches": ("reward a game", "match_lead"),
    "Rating": ("Elo", "rating"),
    "Score against the pool": ("share of points", "pool_score"),
    "Score against programs": ("share of points", "pool_score_mcts_5"),
    "Return in self-play": ("reward a game", "return"),
}
OTHERS = ["Where the workers' time goes", "Staleness of gradients", "Steps of each worker"]
SHARES = {"collect_share": 0.4, "gradient_share": 0.2, "pull_share": 0.05, "apply_share": 0.1}
METRICS = sorted({name for table in (BY_STEPS, BY_TIME, OF_GAMES) for _, *names in table.values() for name in names})
METRICS += ["real_return", "imagined_return"]


def list_values(metric: str, shift: float = 0.0) -> list[float]:
    if metric == "wait_share":  # it is also a phase
        return [0.15] * 3
    return [1000 + 10 * METRICS.index(metric) + shift + index for index in range(3)]


def write_run(directory: Path, shift: float = 0.0, is_game: bool = False, algorithm: str = "a3c") -> RunFiles:
    of_games = {name for _, *names in OF_GAMES.values() for name in names} - {"return"}
    lines = []
    for index, (steps, wall) in enumerate(zip(STEPS, SECONDS, strict=True)):
        line = {name: list_values(name, shift)[index] for name in METRICS if is_game or name not in of_games}
        line |= {"steps": steps, "wall": wall, "updates": steps // 10, "return_episodes": 100, "terms": ["own_term"]}
        lines.append(line | SHARES | {"staleness_histogram": [6, 3, 1], "worker_steps_per_second": [10, 20]})
    directory.mkdir(parents=True)
    (directory / "config.yaml").write_text(f"env: CartPole-v1\nalgorithm: {algorithm}\nseed: {int(shift)}\n")
    (directory / "metrics.jsonl").write_text("".join(json.dumps(line) + "\n" for line in lines))
    return read_run(directory)


def draw_page(*runs: RunFiles) -> dict[str, Any]:
    page = render_content(list(runs))
    for name, chart in page.charts.items():
        assert page.html.count(f'data-chart="{name}"') == 1
        assert f"<h3>{chart['title']}</h3>".replace("'", "&#x27;") in page.html
    return {chart["title"]: chart for chart in page.charts.values()}


def assert_curves(drawn: dict[str, Any], wanted: dict[str, tuple[str, ...]], x: str) -> None:
    for title, (unit, *metrics) in wanted.items():
        chart = drawn.pop(title)
        assert (chart["unit"], chart["x"]) == (unit, x), title
        assert [series["y"] for series in chart["series"]] == list(map(list_values, metrics)), title
        assert all(series["x"] == (SECONDS if x == "seconds" else STEPS) for series in chart["series"]), title


def read_series(chart: dict[str, Any]) -> dict[str, list[float]]:
    return {series["name"]: series["y"] for series in chart["series"]}


# -- the page of a run -------------------------------------------------------------------------------


def test_the_curves_of_a_run(tmp_path: Path) -> None:
    drawn = draw_page(write_run(tmp_path / "run"))
    assert_curves(drawn, BY_STEPS, "environment steps")
    assert_curves(drawn, BY_TIME, "seconds")
    assert list(drawn) == OTHERS  # a new chart needs its line above


def test_the_curves_of_a_game(tmp_path: Path) -> None:
    drawn = draw_page(write_run(tmp_path / "run", is_game=True))
    assert list(read_series(drawn["Score in matches"])) == ["mcts:20", "random"]
    assert_curves(drawn, OF_GAMES, "environment steps")
    assert not [title for title in drawn if "return" in title.lower()]


def test_the_bars_of_a_run(tmp_path: Path) -> None:
    run = write_run(tmp_path / "run")
    drawn = draw_page(replace(run, evaluation={"returns": [1.0, 1.0, 1.0, 3.0]}))
    assert read_series(drawn["Where the workers' time goes"]) == {
        "stepping and acting": [40],
        "gradients": [20],
        "reading weights": [5],
        "waiting": [15],
        "applying updates": [10],
        "other": [10],
    }
    for title, unit, labels, values in (
        ("Staleness of gradients", "% of gradients", ["0", "1", "2"], [60, 30, 10]),
        ("Steps of each worker", "environment steps", ["0", "1"], [90, 180]),
        ("Returns in evaluation", "episodes", ["1 to 2", "2 to 3"], [3, 1]),
    ):
        chart = drawn[title]
        assert (chart["unit"], chart["labels"], chart["series"][0]["y"]) == (unit, labels, values)


def test_the_phases_of_each_worker_of_a_finished_run() -> None:
    run = read_run(DATA / "runs-0.9/cartpole-muon")
    chart = draw_page(run)["Where the workers' time goes"]
    workers = charts.budget(run.directory, charts.read_options_without_imports(run))["workers"]
    assert chart["labels"] == [worker["name"] for worker in workers]
    for name, percents in read_series(chart).items():
        assert percents == pytest.approx([100 * worker["shares"][name] for worker in workers], 1e-3)


def test_the_charts_of_an_episode(tmp_path: Path) -> None:
    run = write_run(tmp_path / "run")
    episode = {"policy": {"obs_0": [1, 2], "reward": [5, 6]}, "PI": {"obs_0": [3, 4], "reward": [7, 8]}}
    (run.directory / "episode.json").write_text(json.dumps(episode))
    drawn = draw_page(run)
    for column in ("obs_0", "reward"):
        assert drawn[column]["x"] == "steps of the episode"
        assert read_series(drawn[column]) == {player: curves[column] for player, curves in episode.items()}


def test_a_controller_is_drawn_at_its_own_mean_and_an_opponent_is_not() -> None:
    run = read_run(DATA / "runs-0.9/heater-robust")
    (controller,) = [each for each in run.verdict.comparisons if each.name in run.verdict.rules]
    assert read_series(draw_page(run)["Return"])[controller.name] == [controller.mean] * 2
    game = replace(run, options=run.options | {"teams": "per-agent"})
    assert list(read_series(draw_page(game)["Return in self-play"])) == ["mean of the last games"]


def test_the_chart_of_a_race() -> None:
    trial = {"number": 1, "name": "ppo", "history": [[2.0, 10.0], [4.0, 12.0]]}
    budget = {"trials": [trial], "best": 1, "rules": {"PI": 11.0}}
    chart = make_race_chart(budget)
    assert (chart["title"], chart["x"], chart["series"][0]["x"]) == (
        "Validation return",
        "seconds of the budget",
        [2, 4],
    )
    assert read_series(chart) == {"1: ppo": [10, 12], "PI": [11, 11]}
    assert make_race_chart(budget | {"rules": {}}, is_game=True)["title"] == "Lead in validation matches"


def test_the_charts_of_margins() -> None:
    results = [
        StressResult(stress, mean=mean, other_mean=other)
        for stress, mean, other in (
            (UNCHANGED, 9.0, 5.0),
            (Stress("delay", 2), 7.0, 4.0),
            (Stress("noise", 0.1), 8.0, 3.0),
        )
    ]
    margins = Margins(
        "policy", "PI", {"delay": (0, 2), "noise": (0, 0.1)}, tuple(results), neutral={"delay": 0, "noise": 0}
    )
    delay, noise = make_margin_charts(margins)
    assert (delay["title"], delay["x"], delay["series"][0]["x"]) == ("Return by delay", "steps of delay", [0, 2])
    assert read_series(delay) == {"policy": [9, 7], "PI": [5, 4]}
    assert (noise["title"], noise["x"][0], noise["series"][0]["x"]) == ("Return by noise", "%", [0, 10])
    assert read_series(noise) == {"policy": [9, 8], "PI": [5, 3]}


def test_the_charts_of_a_learned_model(tmp_path: Path) -> None:
    findings = Findings("", {"level": np.array([[1.0, 2.0], [3.0, 4.0]])})
    returns, level = make_model_charts(findings, {"": [write_run(tmp_path / "run")]})
    assert read_series(returns) == {"real": list_values("real_return"), "imagined": list_values("imagined_return")}
    assert (level["title"], read_series(level)) == ("level", {"real": [1, 2], "predicted": [3, 4]})


def test_the_step_response_of_a_regulator() -> None:
    run = read_run(DATA / "runs-0.8/ballbeam-base-lqr")
    model = run.read_linear_model()
    series = draw_page(run)["Step response"]["series"]
    response = model.simulate_step(0, len(series[0]["x"]))
    assert [each["y"] for each in series] == response.T.tolist()
    assert all(state.startswith(each["name"]) for each, state in zip(series, model.states, strict=False))


def test_the_sparkline_of_the_list_is_the_return() -> None:
    lines = [{"steps": 0, "return": 1.0, "length": 9}, {"steps": 5, "return": 3.0}, {"steps": 10, "return": 2.0}]
    assert 'points="2.0,38.0 72.0,2.0 142.0,20.0"' in draw_sparkline(lines)


# -- the pages of several runs -----------------------------------------------------------------------


@pytest.mark.parametrize("is_game", [False, True])
def test_the_curves_of_several_runs_are_means_of_their_own_metric(is_game: bool, tmp_path: Path) -> None:
    runs = [write_run(tmp_path / str(shift), shift, is_game) for shift in (0, 2)]
    drawn = draw_page(*runs, write_run(tmp_path / "other", 4, is_game, "ppo"))
    for title, (_, *metrics) in (OF_GAMES if is_game else BY_STEPS | BY_TIME).items():
        shown = [metric for metric in metrics if metric != "return_interval"]
        for group, shift in (("a3c", 1), ("ppo", 4)):
            ends = [series["y"][-1] for series in drawn[title]["series"] if series["name"].startswith(group)]
            assert sorted(ends) == sorted(list_values(metric, shift)[-1] for metric in shown), title


def test_a_curve_that_one_configuration_has_is_named(tmp_path: Path) -> None:
    drawn = draw_page(write_run(tmp_path / "a", is_game=True), write_run(tmp_path / "b", algorithm="ppo"))
    assert drawn["Rating"]["about"].endswith("Only a3c has it.")


def make_comparison(place: Path, is_game: bool) -> GridResult:
    runs = []
    record = {"code": 0, "wall": 1, "cpu_seconds": 1, "gpu": None, "peak_memory_mib": 1, "machine": {"cores": 1}}
    for cell, shift, staleness in (("a", 0, [1, 0]), ("a", 2, [1, 0]), ("b", 4, [1, 3])):
        directory = write_run(place / str(shift), shift, is_game).directory
        summary = {"steps": 400, "seconds": 12.0, "staleness_histogram": staleness}
        (directory / "summary.json").write_text(json.dumps(summary))
        test = FinalTest({"0": 1.0}, 2, scores={"random": 0.9, "mcts:20": 0.3} if is_game else {})
        runs.append(replace(collect(directory, record | {"cell": cell, "seed": shift}, is_game), test=test))
    return GridResult("CartPole-v1", None, "", str(place), "", ["a", "b"], runs, [], is_game=is_game)


def test_the_charts_of_a_comparison(tmp_path: Path) -> None:
    c = make_comparison(tmp_path, is_game=False)
    by_steps, by_time = list_learning_charts(c)
    for chart, title, unit, x in (
        (by_steps, "Return by steps", "environment steps", STEPS),
        (by_time, "Return by time", "seconds of training", SECONDS),
    ):
        assert (chart["title"], chart["unit"], chart["x"]) == (title, "mean return", unit)
        first, second = chart["series"]
        assert np.interp(x, first["x"], first["y"]) == pytest.approx(list_values("return", 1), abs=0.1)
        assert (second["name"], second["x"], second["y"]) == ("b", x, list_values("return", 4))
    staleness, phases = list_cost_charts(c)
    assert (staleness["title"], read_series(staleness)) == ("Staleness of gradients", {"a": [100, 0], "b": [25, 75]})
    assert read_series(phases)["gradients"] == pytest.approx([100 * 0.2 / 0.9] * 2, 1e-3)
    assert render_page(c).count("<figure data-chart") == 4


def test_the_curves_of_a_comparison_of_a_game(tmp_path: Path) -> None:
    by_steps, by_time = list_learning_charts(make_comparison(tmp_path, is_game=True))
    scores = np.mean([list_values(f"match_score_{name}", 4) for name in ("random", "mcts:20")], 0)
    for chart, x in ((by_steps, [*STEPS, 400]), (by_time, [*SECONDS, 12])):
        assert chart["title"].startswith("Score in matches")
        assert (chart["series"][1]["x"], chart["series"][1]["y"]) == (x, [*scores, 0.6])
