"""A kind of learner and a kind of policy that are written outside the package work with the rest of it."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from exported import open_export
from gymnasium.envs.classic_control import CartPoleEnv
from plans import plan_for

import slipstream as ss
from slipstream.config.facts import Facts
from slipstream.config.process_layout import ProcessLayout, Topology
from slipstream.config.registry import find_algorithm
from slipstream.planning.completion import complete_run
from slipstream.store import recording
from slipstream.store.layout import compute_checksum
from slipstream.training.race.ledger_file import read_ledger

EXAMPLE = Path(__file__).parents[2] / "examples" / "own_learner.py"
OPTIONS: dict[str, Any] = {"algorithm": str(EXAMPLE), "show": "none"}


@pytest.mark.guarantee
@pytest.mark.trains
def test_it_trains_resumes_replays_and_exports(tmp_path: Path) -> None:
    first = ss.train("CartPole-v1", total_steps=4_000, workers=2, run=tmp_path / "run", **OPTIONS)
    assert first.summary["policy"] == "random search, linear policy"
    result = ss.resume(first, total_steps=8_000, algo={"noise": 0.3}, show="none")
    assert result.updates > first.updates > 0
    policy = ss.load(result)
    replayed = ss.replay(result)
    assert (replayed.updates, replayed.final_checksum) == (result.updates, compute_checksum(policy.weights))

    observations = np.random.default_rng(0).normal(size=(20, 4)).astype(np.float32)
    expected = (observations @ policy.weights[:8].reshape(2, 4).T).argmax(1).tolist()
    assert set(expected) == {0, 1}
    assert policy.act(observations).tolist() == expected
    for format in ("numpy", "c") if shutil.which("cc") else ("numpy",):
        act = open_export(Path(ss.export(result, format, out=tmp_path / format / "policy").file), format, policy)()
        assert [int(np.ravel(act(obs, None))[0]) for obs in observations] == expected
    assert policy.as_module()(observations).tolist() == expected
    with pytest.raises(ss.ConfigError, match="only own_learner can build this policy"):
        policy.save(tmp_path / "policy.safetensors")


@pytest.mark.slow
def test_it_races(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("slipstream.training.race.validation_set.BRACKET_FRACTION", 0.0)
    options = OPTIONS | {"env_kwargs": {"max_episode_steps": 50}, "total_steps": 2_000}
    result = ss.train("CartPole-v1", time_budget="10m", run=tmp_path / "run", **options)
    trials = read_ledger(result.directory).trials
    assert len([trial for trial in trials if trial.score is not None]) >= 3
    assert {trial.learner for trial in trials} == {"random search"}
    assert result.summary["policy"] == "random search, linear policy"
    assert result.verdict.fresh


@pytest.mark.parametrize("option", [{"net.hidden": [8]}, {"explore": "rnd"}, {"update": "sync"}, {"net.lags": 2}])
def test_an_option_that_it_would_ignore_is_refused(option: dict[str, Any]) -> None:
    with pytest.raises(ss.ConfigError, match=f"^{min(option)}: "):
        complete_run(plan_for("mine", {"algorithm": str(EXAMPLE)} | option, Facts("categorical")).run)


@pytest.mark.parametrize(
    ("value", "message"), [("'serch'", "search"), ("LearnerKind", "make_builder"), ("3", "subclass of `LearnerKind`")]
)
def test_a_wrong_learner_is_named(value: str, message: str, tmp_path: Path) -> None:
    (tmp_path / "mine.py").write_text(EXAMPLE.read_text().replace("LEARNER = RandomSearch", f"LEARNER = {value}"))
    with pytest.raises(ss.ConfigError, match=f"LEARNER.*{message}"):
        find_algorithm(str(tmp_path / "mine.py"))


class Flaky(CartPoleEnv):
    def step(self, action: Any) -> Any:
        if self.np_random.random() < 0.005:
            raise RuntimeError("the solver has failed")
        return super().step(action)


def train_variant(old: str, new: str, place: Path) -> ss.Result:
    assert old in EXAMPLE.read_text()
    (place / "mine.py").write_text(EXAMPLE.read_text().replace(old, new))
    options = OPTIONS | {"algorithm": str(place / "mine.py"), "workers": 1, "verdict": False, "backend": "thread"}
    return ss.train(Flaky, total_steps=500, run=place / "run", **options)


@pytest.mark.trains
def test_a_workers_state_and_its_failures_are_kept(tmp_path: Path) -> None:
    first = train_variant("return {}, {}", "return {'mine': 1}, {}", tmp_path)
    assert first.summary["environment_failures"] > 0
    result = ss.resume(first, total_steps=first.steps + 1, show="none")
    assert recording.read(result.directory / "schedule.bin")["rollout"].tolist() == list(range(result.updates))
    assert ss.replay(result).identical


@pytest.mark.trains
def test_weights_with_a_nan_are_not_published(tmp_path: Path) -> None:
    with pytest.raises(ss.RunFailed, match="update 1 has made weights NaN"):
        train_variant("slot.weights += change", "slot.weights += np.nan", tmp_path)


def test_a_layout_of_actors_needs_its_learner() -> None:
    with pytest.raises(ss.ConfigError, match="hub_kinds"):
        ProcessLayout(Topology.QUEUE)
