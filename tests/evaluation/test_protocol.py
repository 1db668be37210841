"""A verdict is a fair test, or it makes no claim. The oracle is a plain loop; its whole matrix is a benchmark."""

from __future__ import annotations

import ast
import random
import runpy
import threading
from dataclasses import replace
from functools import cache, partial
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest
from plants import Calendar, Match, name_sign

import slipstream as ss
from benchmarks.learning.fair_test import cells, controllers
from benchmarks.learning.fair_test.environments import ENVIRONMENTS, Plain, Ruinous, Shift, Weeks
from slipstream.evaluation.play.scheduler import Scheduler
from slipstream.evaluation.protocol.scenarios import Scenarios
from slipstream.verdict.episode import PlayedEpisode
from slipstream.verdict.staging import Staging
from slipstream.verdict.statistics import claims
from slipstream.verdict.statistics.catastrophes import find_catastrophe
from slipstream.verdict.statistics.claims import Checks, Evidence, decide_comparison
from slipstream.verdict.statistics.estimate import Estimate, estimate_player

FAIR = Checks(Staging(), horizon=100)
REMEDIES = {
    "Weeks": "each player has a new environment",
    "HiddenWeeks": "each player has a new environment",
    "WeeksThatEnd": "each player has a new environment",
    "SeededWeeks": "each player has a new environment",
    "OwnGenerator": "each player has a new environment",
    "Wearing": "each player has a new environment",
    "Months": "each player has a new environment",
    "TwoModels": "constructor draws",
    "HiddenMass": "constructor draws",
    "GlobalMass": "constructor draws",
    "NoisyWeeks": "noise remains",
    "Unseeded": "noise remains",
    "UnseededMass": "noise remains",
}
PUCK = """
import pybullet
from plants import Match

class Puck(Match):
    def __init__(self):
        super().__init__()
        self.client = pybullet.connect(pybullet.DIRECT)

    def close(self):
        pybullet.disconnect(self.client)
"""
SHARING = ("GlobalNoise", "SharedWorld", "OneInAProcess", "ScratchFile")


def estimate(returns: Any, **fields: Any) -> Estimate:
    episodes = [PlayedEpisode((k, 0), (k, 0), float(total), 10, k, checksum=k) for k, total in enumerate(returns)]
    return estimate_player([replace(episode, **fields) for episode in episodes])


LOW = np.arange(8.0)
HIGH = LOW + np.linspace(5, 6, 8)


@pytest.mark.parametrize(
    ("checks", "ours", "theirs", "reason"),
    [
        (FAIR, estimate(HIGH), estimate(LOW), ""),
        (Checks(), estimate(HIGH), estimate(LOW), claims.NO_TEST),
        (replace(FAIR, objection="it reads the clock"), estimate(HIGH), estimate(LOW), "it reads the clock"),
        (replace(FAIR, is_unfinished=True), estimate(HIGH), estimate(LOW), claims.UNFINISHED),
        (FAIR, estimate(HIGH), estimate(LOW, cut=True), claims.CUT),
        (FAIR, estimate(HIGH, cut=True), estimate(LOW), claims.CUT),
        (FAIR, estimate(HIGH), estimate(LOW - 10, cut=True), claims.CUT),
        (FAIR, estimate(HIGH, cut=True, length=100), estimate(LOW, cut=True, length=100), ""),
        (FAIR, estimate([5.0, 6.01]), estimate([0.0, 1.0]), claims.TOO_FEW),
    ],
)
def test_a_claim_needs_its_evidence(checks: Checks, ours: Estimate, theirs: Estimate, reason: str) -> None:
    comparison = decide_comparison(Evidence(ours, theirs, "the rule", checks))
    assert (comparison.withheld, comparison.is_won) == (reason, not reason)


@pytest.mark.parametrize("is_weak", [False, True])
def test_what_suffices_for_worse_suffices_for_better_than_a_weak_baseline(is_weak: bool) -> None:
    ours = estimate(-(10.0 ** np.arange(8)))
    theirs = estimate(-(10.0 ** np.arange(1, 9)))
    assert decide_comparison(Evidence(theirs, ours, "", FAIR)).outcome == "worse"
    comparison = decide_comparison(Evidence(estimate(-LOW), theirs, "", FAIR, is_weak))
    assert (comparison.low < 0, comparison.outcome) == (True, "better")
    overlapping = decide_comparison(
        Evidence(estimate(-LOW - 20), estimate([-21, *theirs.returns[1:]]), "", FAIR, is_weak)
    )
    assert overlapping.outcome == ("better" if is_weak else "not distinguishable")


@pytest.mark.parametrize(("count", "is_won"), [(5, False), (6, True)])
def test_the_episode_of_a_fixed_task_is_won_once_enough_seeds_have_given_it(count: int, is_won: bool) -> None:
    ours, theirs = (estimate([total] * count, checksum=0) for total in (2.0, 1.0))
    assert decide_comparison(Evidence(ours, theirs, "the rule", replace(FAIR, is_fixed_task=True))).is_won == is_won
    comparison = decide_comparison(Evidence(ours, theirs, "the rule", FAIR))
    assert (comparison.outcome, comparison.is_won) == ("not distinguishable", False)
    assert "in one episode" in str(comparison)
    assert "interval" not in str(comparison)


def test_one_module_gives_the_outcome_better() -> None:
    """`Comparison.from_interval` is a released constructor for the user's own figures, which nothing here calls."""
    giving = set()
    package = Path(ss.__file__).parent
    for file in package.rglob("*.py"):
        text = file.read_text(encoding="utf-8")
        assert file.name == "comparison.py" or "Comparison.from_" not in text, file
        for node in ast.walk(ast.parse(text)) if '"better"' in text else ():
            value = node.value if isinstance(node, ast.Assign | ast.AnnAssign | ast.Return | ast.keyword) else None
            if isinstance(value, ast.Constant) and value.value == "better":
                giving.add(file.name)
    assert giving == {"claims.py", "comparison.py"}


def test_only_the_scenarios_before_a_missing_one_count() -> None:
    scenarios = Scenarios(0, streams=2)
    episodes = [PlayedEpisode(key, key) for key in [(1, 0), (0, 1), (2, 0), (0, 0)]]
    assert [episode.key for episode in scenarios.keep_unbroken(episodes)] == [(0, 0), (0, 1), (1, 0)]


@pytest.mark.heavy
@pytest.mark.parametrize("env", ENVIRONMENTS)
@pytest.mark.exhaustive(keep=8)
def test_an_evaluation_has_the_oracles_mean_in_any_environment(env: str, tmp_path: Path) -> None:
    """An environment without a seed misses an interval by chance, but not by twice its width."""
    make = partial(ENVIRONMENTS[env], str(tmp_path), "test")
    found = ss.evaluate(controllers.PI, 39, env=make, copies=4, against=controllers.do_nothing)
    assert REMEDIES.get(env, "interfere" if env in SHARING else "") in found.remedy
    assert bool(found.remedy) == (env in REMEDIES or env in SHARING)
    truth = cells.Truth(env, tmp_path).play(cells.begin_controller("class"), found.counted)
    margin = 0.0 if found.low is None else found.high - found.low
    assert found.mean == pytest.approx(truth.mean(), abs=1.5 * margin + 1e-4)
    assert found.against.paired
    same = ss.evaluate(controllers.PI, 13, env=make, copies=4, against=controllers.PI).against
    assert "noise remains" in found.remedy or same.difference == 0


@pytest.mark.slow
@pytest.mark.parametrize(("env", "kind"), [("GlobalMass", "rare state"), ("Months", "global variable")])
def test_the_remedies_of_an_environment_and_of_a_controller_add_up(env: str, kind: str, tmp_path: Path) -> None:
    cell = cells.measure_evaluation(env, kind, tmp_path)
    assert (cell.means, cell.is_wrong) == (1, False), cell.said


@pytest.mark.slow
@pytest.mark.heavy
@pytest.mark.parametrize("kind", [kind for kind in controllers.CONTROLLERS if "generator" not in kind])
def test_an_evaluation_has_the_oracles_returns_for_any_controller(kind: str) -> None:
    controllers.forget_state()
    if kind == "wall clock":
        with pytest.raises(ss.ConfigError, match=r"WallClock reads the wall clock.*dt="):
            ss.evaluate(controllers.CONTROLLERS[kind](), 13, env=Weeks, against=controllers.do_nothing)
        return
    found = ss.evaluate(controllers.CONTROLLERS[kind](), 13, env=Weeks, against=controllers.do_nothing)
    assert not found.warning
    assert found.returns == pytest.approx(cells.play_plainly(Weeks, cells.begin_controller(kind), 13), rel=1e-4)
    assert ("a process of its own" in found.remedy) == (kind in ("nested function", "global variable", "rare state"))


@pytest.mark.slow
@pytest.mark.heavy
def test_state_that_only_later_episodes_change_is_found_after_the_test() -> None:
    controllers.forget_state()
    found = ss.evaluate(controllers.PI, 16, env=Plain, against=controllers.Tripping)
    assert "Tripping keeps state" in found.remedy
    assert found.against.difference == 0


NOISE = np.random.default_rng(0)
calls = 0


def dither_and_drift(obs: np.ndarray) -> np.ndarray:
    global calls
    calls += 1
    return np.float32([-0.01 * calls + NOISE.normal(0, 0.1)])


@pytest.mark.heavy
def test_a_controller_in_new_processes_does_not_repeat_its_random_numbers() -> None:
    found = ss.evaluate(dither_and_drift, 4, env=ENVIRONMENTS["OneStorm"])
    assert "a process of its own" in found.remedy
    assert found.distinct == 4


def test_a_controller_that_plans_once_with_the_global_generator_stays_paired() -> None:
    plan = cache(lambda: np.random.random(10).mean())  # noqa: NPY002
    found = ss.evaluate(
        lambda obs: 0 * plan() - obs[:1] / 9, 6, env=ENVIRONMENTS["GlobalNoise"], against=controllers.PI
    )
    assert found.against.paired


class Finite(Weeks):
    def draw_start(self) -> tuple[float, float]:
        if self.week == 7:
            raise IndexError("the data have ended")
        return super().draw_start()


def test_a_walk_through_data_ends_where_the_environment_raises() -> None:
    found = ss.evaluate(controllers.PI, 12, env=Finite)
    assert found.returns == pytest.approx(cells.play_plainly(Finite, cells.begin_controller("class"), 8), rel=1e-4)
    assert "the data have ended" in found.warning


@pytest.mark.trains
def test_episodes_that_never_end_are_cut_at_the_time_limit_everywhere(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("slipstream.evaluation.protocol.control.MAX_EPISODE_STEPS", 2_000)
    monkeypatch.setattr("slipstream.evaluation.finished.layout.MAX_EPISODE_STEPS", 2_000)
    options = {"env_kwargs": {"length": -1}, "time_limit": 20, "total_steps": 1_000, "workers": 1, "show": "none"}
    run = ss.train(Match, against=name_sign, run=tmp_path, **options)
    rule = run.verdict.comparisons[0]
    assert (run.verdict.cut_at, rule.mean, rule.withheld) == (20, 20, "")
    assert "in the first 20 steps of each episode" in str(run.verdict).splitlines()[0]
    assert ss.evaluate(run, 4).length == 20


@pytest.mark.heavy
def test_controllers_that_share_their_state_play_one_at_a_time() -> None:
    found = ss.evaluate(controllers.WithClassState, 16, env=Plain, copies=8)
    assert "Copies of the controller share state" in found.remedy
    assert found.returns == ss.evaluate(controllers.PI, 16, env=Plain, copies=8).returns


@pytest.mark.parametrize("controller", [controllers.Dithering, controllers.Shooting])
def test_a_controller_that_samples_needs_no_remedy_and_leaves_the_users_generators(controller: type) -> None:
    state = random.getstate(), np.random.get_state()[1].tolist()  # noqa: NPY002
    found = ss.evaluate(controller, 13, env=ENVIRONMENTS["OneStorm"])
    assert (found.remedy, len(set(found.returns))) == ("", 13)
    assert state == (random.getstate(), np.random.get_state()[1].tolist())  # noqa: NPY002


@pytest.mark.heavy
def test_state_that_no_process_can_clear_is_refused_before_training(tmp_path: Path) -> None:
    class Drifting:
        def __init__(self) -> None:
            self.lock = threading.Lock()
            self.calls = 0

        def __call__(self, obs: np.ndarray) -> np.ndarray:
            self.calls += 1
            return np.float32([np.sin(self.calls)])

    with pytest.raises(ss.ConfigError, match=r"Drifting keeps state .* give a class"):
        ss.train(Plain, against=Drifting(), run=tmp_path / "run", show="none")
    assert not (tmp_path / "run").exists()


@pytest.mark.heavy
@pytest.mark.parametrize(
    "options", [{"against": controllers.WallClock}, {"base": controllers.WallClock, "time_budget": 60}]
)
@pytest.mark.exhaustive(keep=1)
def test_a_controller_that_reads_the_clock_is_refused_before_training(options: dict[str, Any], tmp_path: Path) -> None:
    with pytest.raises(ss.ConfigError, match=r"WallClock reads the wall clock.*dt="):
        ss.train(Plain, run=tmp_path / "run", show="none", **options)
    assert not (tmp_path / "run").exists()


def test_a_good_controller_is_better_than_ruinous_baselines() -> None:
    found = ss.evaluate(controllers.PI, 12, env=Ruinous, baselines=True)
    assert {other.outcome for other in found.baseline_comparisons if "action 0" not in other.name} == {"better"}


@pytest.mark.trains
@pytest.mark.exhaustive(keep=1)
@pytest.mark.parametrize(
    ("env", "controller", "door"),
    [
        ("Shift", "constant", "base"),
        ("HiddenWeeks", "list of objects", "base"),
        ("OneInAProcess", "class", "base"),
        ("HiddenMass", "global variable", "against"),
    ],
)
def test_a_verdict_agrees_with_the_oracle(env: str, controller: str, door: str, tmp_path: Path) -> None:
    cell = cells.measure_training(env, controller, door, tmp_path)
    assert cell.claim not in ("refused", "untested"), cell.said
    assert (cell.is_false_better, cell.delivers_worse) == (False, False), cell.said
    assert "cut at" not in cell.said
    assert env == "HiddenMass" or not cell.misses, cell.said  # its masses have no seed


class LongShift(Shift):
    STEPS = 3_000


@pytest.mark.slow
def test_a_controller_with_longer_episodes_than_training_plays_them_to_the_end(tmp_path: Path) -> None:
    options = {"total_steps": 2_000, "workers": 1, "copies": 2, "net": {"log_std": 2.0}, "show": "none"}
    verdict = ss.train(LongShift, against=controllers.do_nothing, run=tmp_path, **options).verdict
    expected = ss.evaluate(controllers.do_nothing, verdict.episodes, env=LongShift)
    assert expected.length == LongShift.STEPS
    assert verdict.comparisons[0].mean == pytest.approx(expected.mean)


class Market(Match):
    """The sign pays in the training data only."""

    def __init__(self, part: str = "train") -> None:
        super().__init__()
        self.part = part

    def pay(self, action: Any) -> float:
        return super().pay(action) if self.part == "train" else float(self.obs[1] > 0)


@pytest.mark.slow
def test_every_figure_names_its_data(tmp_path: Path) -> None:
    data = {"evaluate_env_kwargs": {"part": "test"}}
    run = ss.train(Market, total_steps=12_000, workers=1, run=tmp_path / "run", show="none", **data)
    assert "(part='test')" in str(run.verdict)
    assert "overfitting" in str(run.verdict)
    assert "resume" not in run.verdict.advice
    found = ss.evaluate(run, run.verdict.episodes)
    assert (found.data, found.mean) == ("test", pytest.approx(run.verdict.mean))
    training = ss.evaluate(run, 20, training_data=True)
    assert (training.data, training.mean > 8) == ("training", True)


@pytest.mark.slow
@pytest.mark.parametrize("walks", [False, True])
def test_a_race_is_validated_on_other_scenarios_than_its_verdict_and_eval(
    walks: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    candidates = {"other seed": {"seed": 77}, "third seed": {"seed": 78}}
    monkeypatch.setattr("slipstream.training.race.budget.list_candidates", lambda *_: candidates)
    monkeypatch.setattr("slipstream.training.race.validation_set.BRACKET_FRACTION", 0.0)
    met: dict[bool, set[int]] = {False: set(), True: set()}

    def note_starts(self: Any, *arguments: Any, play: Any = Scheduler.play) -> Any:
        played = play(self, *arguments)
        met[bool(self.scenarios.validation_width)] |= {e.start for own in played.episodes.values() for e in own}
        return played

    monkeypatch.setattr(Scheduler, "play", note_starts)
    env = partial(Calendar, 10_000) if walks else Match
    run = ss.train(env, seed=5, time_budget="10m", total_steps=1_000, against=name_sign, run=tmp_path, show="none")
    assert min(map(len, met.values())) > 20
    assert not met[False] & met[True]
    assert len({trial["episodes"] for trial in run.summary["attempts"]}) == 1
    assert (ss.load(run).run.seed != 5, run.verdict.seed) == (True, 5)
    assert ss.evaluate(run, run.verdict.episodes).mean == pytest.approx(run.verdict.mean)


class Ageing(Match):
    """It pays more after many steps, as with a curriculum."""

    def __init__(self) -> None:
        super().__init__()
        self.steps = 0

    def pay(self, action: Any) -> float:
        self.steps += 1
        return super().pay(action) + (self.steps > 8_000)


@pytest.mark.slow
def test_lent_copies_that_training_has_changed_are_replaced_for_the_verdict(tmp_path: Path) -> None:
    options = {"workers": 1, "copies": 2, "keep_open": True, "total_steps": 20_000, "show": "none"}
    run = ss.train(Ageing, against=name_sign, run=tmp_path, **options)
    assert run.mean_return > 14
    assert run.verdict.comparisons[0].mean == 10


@pytest.mark.heavy
def test_an_object_whose_world_is_in_pybullet_is_used_itself(tmp_path: Path) -> None:
    pybullet = pytest.importorskip("pybullet")
    (tmp_path / "puck.py").write_text(PUCK)
    puck = runpy.run_path(str(tmp_path / "puck.py"))["Puck"]()
    assert ss.evaluate(name_sign, 4, env=puck, copies=4).mean == 10
    assert pybullet.isConnected(puck.client)
    puck.close()


def test_a_vectorized_environment_serves_both_players() -> None:
    def make() -> gym.vector.VectorEnv:
        return gym.vector.SyncVectorEnv([ENVIRONMENTS["HiddenMass"]] * 4)

    same = ss.evaluate(controllers.PI, 16, env=make, against=controllers.PI).against
    assert (same.paired, same.difference) == (True, 0)


def test_the_first_of_few_training_episodes_are_no_catastrophes() -> None:
    later = [0.1, 0.3, 0.2, 0.0, 0.4, 0.3]
    assert find_catastrophe([0.5] * 3, [[-30.0, -20.0, *later]]) is None
    assert find_catastrophe([0.5] * 3, [[*later, -30.0]]) == -30
