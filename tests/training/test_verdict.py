"""A run's verdict is true of environments whose returns are known."""

from __future__ import annotations

import json
import warnings
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from plants import Alternate, Idle, Logged, Match

import slipstream as ss
from slipstream.commands import cli
from slipstream.store import checkpoint
from slipstream.training.evaluation.intervals import estimate_margin
from slipstream.training.evaluation.trend import find_trend
from slipstream.training.session import conclusion

UNTRAINED = {"total_steps": 1_000, "algo": {"learning_rate": 1e-12}, "net": {"core": "none"}, "explore": "none"}


@pytest.fixture(autouse=True)
def ample_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """The verdict then ends by its count of episodes, on a machine of any speed."""
    monkeypatch.setattr(conclusion, "TIME_FRACTION", 1_000)


def train(env: type, place: Path, **options: Any) -> ss.Result:
    return ss.train(env, **{"run": place / "run", "show": "none", "workers": 1, **options})


def test_a_good_policy_beats_the_baselines_everywhere(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    result = train(Match, tmp_path, total_steps=8_000, show="plain")
    verdict, said = result.verdict, capsys.readouterr().out
    assert verdict.fresh
    assert verdict.mean == pytest.approx(ss.evaluate(result).mean, abs=0.5)
    assert [other.outcome for other in verdict.comparisons] == ["better", "better"]
    assert [other.mean for other in verdict.comparisons] == pytest.approx([5, 5], abs=1)
    assert str(verdict) in said
    assert cli.run(["report", str(result.directory)]) == 0
    assert str(verdict).splitlines()[1] in (result.directory / "report.html").read_text()


def test_a_policy_below_a_constant_action_is_named(tmp_path: Path) -> None:
    verdict = train(Idle, tmp_path, **UNTRAINED).verdict
    assert "worse than the constant action 0 (10.0)" in str(verdict)
    assert verdict.advice.startswith("Do not use")


def test_a_policy_samples_where_deterministic_actions_fail(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    result = train(Alternate, tmp_path, **UNTRAINED)
    assert "samples its actions" in str(result.verdict)
    ss.load(result).save(file := tmp_path / "policy.safetensors")
    for policy in (ss.load(result), ss.load(file)):
        assert set(policy.act(np.zeros((50, 2)))) == {0, 1}
        assert len(set(policy.act(np.zeros((50, 2)), deterministic=True))) == 1
    assert ss.evaluate(result).mean == pytest.approx(4.5, abs=0.6)
    ss.export(result, "numpy", out=tmp_path / "policy.npz")
    assert "samples its actions" in capsys.readouterr().err


def test_the_verdict_changes_no_weight(tmp_path: Path) -> None:
    on, off = (train(Match, tmp_path / str(on), total_steps=2_000, verdict=on) for on in (True, False))
    assert (on.verdict.fresh, off.verdict.fresh) == (True, False)
    assert np.array_equal(*(checkpoint.load_newest(run.directory).arrays["weights"] for run in (on, off)))


def test_endless_episodes_are_cut(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("slipstream.training.evaluation.judge.MAX_EPISODE_STEPS", 50)
    assert "cut at 50 steps" in str(train(Match, tmp_path, env_kwargs={"length": -1}, **UNTRAINED).verdict)


def test_an_exclusive_environment_gets_no_further_step(tmp_path: Path) -> None:
    sizes = []
    options = {"env_kwargs": {"folder": str(tmp_path)}, "exclusive": True, "total_steps": 600}
    result = train(
        Logged, tmp_path, on_checkpoint=lambda *_: sizes.append((tmp_path / "steps-0").stat().st_size), **options
    )
    assert "training episodes" in str(result.verdict)
    assert [file.stat().st_size for file in tmp_path.glob("steps-*")] == sizes[-1:]


def test_a_loop_without_reset_is_warned(tmp_path: Path) -> None:
    policy = ss.load(train(Match, tmp_path, total_steps=500, net={"core": "lstm"}, verdict=False))
    with warnings.catch_warnings(action="error"):
        for step in range(100):
            if step % 10 == 0:
                policy.reset(0)
            policy.act(np.zeros(2))
    with pytest.warns(UserWarning, match=r"policy\.reset\(\)"):
        list(map(policy.act, np.zeros((300, 2))))


@pytest.mark.parametrize("episodes", [2, 5, 8, 50])
def test_the_interval_covers_the_mean_in_95_of_100_cases(episodes: int) -> None:
    samples = np.random.default_rng(0).normal(size=(4_000, episodes))
    assert np.mean([abs(s.mean()) < estimate_margin(s.tolist()) for s in samples]) == pytest.approx(0.95, abs=0.012)


@pytest.mark.parametrize(
    ("returns", "deviation", "trend"),
    [
        (range(8), 1, "improving"),
        (range(8), 50, "level"),
        ([0, 5, 9, 9, 9, 9, 9, 9], 0, "level"),
        ([0, 5, 9, 9, 9, 9, 6, 5], 1, "falling"),
        ([1], 1, "unknown"),
    ],
)
def test_the_trend_must_exceed_the_noise(tmp_path: Path, returns: Any, deviation: float, trend: str) -> None:
    lines = [{"steps": 100 * i, "episodes": 10 * i, "return_interval": r} for i, r in enumerate(returns, 1)]
    (tmp_path / "metrics.jsonl").write_text("\n".join(map(json.dumps, lines)))
    assert find_trend(tmp_path, deviation) == trend
