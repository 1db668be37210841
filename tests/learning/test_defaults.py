"""The derived configuration learns, in any units, and lies under what the user gives."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import pytest
from export_formats import TORCH_FORMAT
from own_envs import Corridor, Target
from plans import plan_for

import slipstream as ss
from slipstream.cli.train_options import train_options
from slipstream.config.facts import Facts
from slipstream.config.files import list_differences
from slipstream.config.run import Run
from slipstream.planning.completion import complete_run

CONTINUOUS = ["", "a3c", "appo", "impala", "sac", "td3", "tqc"]
DISCRETE = ["", "dqn", "nstep_q"]
STEPS = {"sac": 1_800, "td3": 1_800, "tqc": 1_800, "dqn": 4_000, "": 4_000, "appo": 4_000}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("algorithm", "discrete"), [*((a, False) for a in CONTINUOUS), *((a, True) for a in DISCRETE)], ids=str
)
def test_learning_does_not_depend_on_units(algorithm: str, discrete: bool, tmp_path: Path) -> None:
    """Random play returns about 0.2, the best policy 3.5, or 2.7 with three actions."""
    units = [
        {"scale": (1e-3, 1e6, 1e3), "shift": (1e6, -1e6, 0.1), "reward": 1e-4, "bounds": (2e3, 5e3)},
        {"scale": (1e6, 1e-3, 1e-3), "shift": (0, 1e3, 1e6), "reward": 1e4, "bounds": (-1e-3, 0)},
    ]
    returns = []
    for i, kwargs in enumerate(units):
        run = ss.train(
            Target,
            env_kwargs={"discrete": discrete, **kwargs},
            total_steps=STEPS.get(algorithm, 16_000),
            workers=1,
            run=tmp_path / str(i),
            show="none",
            **({"algorithm": algorithm} if algorithm else {}),
        )
        returns.append(ss.evaluate(run, 100).mean / kwargs["reward"])
    assert min(returns) > 2, returns
    if algorithm in ("", "a3c", "nstep_q"):  # with a separate learner, returns also depend on the timing
        assert returns[0] == pytest.approx(returns[1], abs=0.1)
    if not algorithm:  # float64 observations reach the exported policy as they are
        assert [ss.export(run, kind).inputs[0]["dtype"] for kind in ("numpy", TORCH_FORMAT)] == ["float64"] * 2


def derived(facts: Facts, **settings: Any) -> Run:
    return complete_run(plan_for("mine", settings, facts).run)


@pytest.mark.parametrize(
    ("facts", "settings", "algorithm"),
    [
        (Facts("gaussian"), {}, "ppo"),
        (Facts("gaussian"), {"update": "hogwild"}, "ppo"),
        (Facts("gaussian"), {"algo": {"entropy": 0.1}}, "ppo"),
        (Facts("gaussian"), {"algo": {"entropy": 0.1, "epochs": 2}, "update": "sync"}, "ppo"),
        (Facts("gaussian"), {"workers": 1, "copies": 1}, "appo"),
        (Facts("gaussian", goals=True), {}, "sac"),
        (Facts("gaussian", goals=True), {"device": "cuda"}, "sac"),
        (Facts("gaussian", goals=True), {"algo": {"hindsight": 1}}, "a3c"),
        (Facts("gaussian", goals=True), {"algo": {"learning_rate": 0.01}}, "sac"),
        (Facts("gaussian", goals=True), {"algo": {"epochs": 3}}, "ppo"),
        (Facts("gaussian", expensive=True), {"total_steps": 100_000}, "xqc"),
        (Facts("gaussian", expensive=True), {"total_steps": 200_000}, "ppo"),
        (Facts("gaussian", expensive=True, bounded=False), {"total_steps": 5_000}, "ppo"),
        (Facts("gaussian", expensive=True), {"total_steps": 5_000, "net": {"core": "lstm"}}, "ppo"),
        (Facts("gaussian", expensive=True), {"total_steps": 5_000, "update": "sync"}, "ppo"),
        (Facts("categorical", expensive=True), {"total_steps": 5_000}, "dqn"),
        (Facts("multi", expensive=True), {"total_steps": 5_000}, "ppo"),
        (Facts("categorical", goals=True), {}, "dqn"),
        (Facts("categorical", bytes=True, images=True), {"net": {"core": "lstm"}}, "ppo"),
    ],
)
def test_the_algorithm_fits_environment_and_options(facts: Facts, settings: dict[str, Any], algorithm: str) -> None:
    run = derived(facts, **settings)
    assert (run.algorithm, run.normalize_observations) == (algorithm, not facts.bytes)
    assert all(getattr(run.algo, name) == value for name, value in settings.get("algo", {}).items())


@pytest.mark.parametrize("name", ["learning_rate", "gamma", "entropy", "clip_range"])
def test_one_changed_hyperparameter_changes_nothing_else(name: str) -> None:
    before, after = derived(Facts("gaussian"), workers=1), derived(Facts("gaussian"), workers=1, algo={name: 0.125})
    assert [line.partition(":")[0] for line in list_differences(before, after)] == [f"algo.{name}"]


@pytest.mark.parametrize("mixed_strategies", [False, True])
def test_a_game_with_continuous_actions_has_no_entropy_bonus(mixed_strategies: bool) -> None:
    assert derived(Facts("gaussian", turns=True, mixed_strategies=mixed_strategies, length=9)).algo.entropy == 0


def test_the_batch_follows_the_budget_and_not_the_workers() -> None:
    def batch(**settings: Any) -> int:
        run = derived(Facts("gaussian"), **settings)
        return int(run.worker_count * run.copies * run.algo.rollout_steps)

    assert {batch(total_steps=100_000, workers=n) for n in (1, 2, 8)} == {960}
    assert batch(total_steps=20_000, workers=1) < 960 < batch(total_steps=1_000_000, workers=1)


def test_a_derived_preset_keeps_algorithm_and_budget() -> None:
    run = train_options(["Pendulum-v1", "--algo.learning-rate", "0.01"])[0]
    assert (run.algorithm, run.total_steps, run.unit_invariant) == ("ppo", 200_000, True)


def test_options_in_raw_units_turn_reward_normalization_off() -> None:
    assert not derived(Facts("gaussian"), reward_scale=0.01).normalize_rewards


@pytest.mark.heavy
def test_presets_can_be_ignored_and_are_for_ids_only() -> None:
    assert train_options(["CartPole-v1"])[0].algorithm == "a3c"
    run = train_options(["CartPole-v1", "--no-preset", "--seed", "3"])[0]
    assert (run.algorithm, run.target_return, run.seed, run.algo.gamma) == ("ppo", None, 3, 0.99)
    fetcher = type("FetchParcels", (Corridor,), {})
    assert ss.check_env(fetcher, seed=np.int64(1)).config["algorithm"] == "ppo"


@pytest.mark.trains
@pytest.mark.exhaustive(keep=1)
@pytest.mark.parametrize("level", [None, 1])
def test_a_run_that_stays_at_random_play_says_so(level: int | None, capsys: pytest.CaptureFixture[str]) -> None:
    ss.train(Corridor, env_kwargs={"level": level}, total_steps=8_000, workers=1, show="plain")
    said = "".join(capsys.readouterr())
    assert "configuration derived from the environment: ppo" in said
    assert ("the reward does not depend on the actions" in said) == (level is None)


@pytest.fixture(autouse=True)
def desk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
