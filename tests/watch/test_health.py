"""Alarms on made-up streams of metrics, on both sides of each threshold."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import numpy as np
import pytest

from slipstream.config.files import run_from_dict
from slipstream.planning.completion import complete_run
from slipstream.watch import health
from slipstream.watch.health import Health

DISCRETE, GAUSSIAN = {"kind": "categorical", "sizes": [2]}, {"kind": "gaussian", "sizes": [1, 1]}
LINE: dict[str, Any] = {
    "steps_per_second": 10_000.0,
    "updates_per_second": 80.0,
    "memory_mib": 300.0,
    "memory_workers_mib": 200.0,
    "memory_parent_mib": 100.0,
    "entropy": 0.6,
    "return": 100.0,
    "gradient_norm": 1.0,
    "staleness_mean": 1.0,
    "cores_busy": 2.0,
    "environment_share": 0.4,
    "worker_losses": [1.0, 1.0],
    "worker_returns": [100.0, 100.0],
}
Change = Callable[[int], dict[str, Any]]


def said(change: Change, seconds: int = 400, actions: Any = DISCRETE, **options: Any) -> list[tuple[int, str, str]]:
    """(second, name, sentence) of the alarms of a run with a line a second, which `change` makes of an ordinary one."""
    run = complete_run(run_from_dict({"workers": 2, **options}))
    ill = Health(run, actions)
    return [(t, *alarm) for t in range(seconds) for alarm in ill.poll({"wall": float(t), **LINE, **change(t)})]


def noise(t: int, size: float = 1.0) -> float:
    """The same number each time for second t: mean 0, deviation `size`."""
    return float(np.random.default_rng(t).normal(0, size))


def test_an_ordinary_run_has_no_alarm() -> None:
    """It learns, its gradients vary by a thousand times, its speed by a third, and it begins slowly."""

    def line(t: int) -> dict[str, Any]:
        at = t / 400
        return {
            "steps_per_second": 0.0 if not t else 10_000 * (1 + noise(t, 0.15)),
            "memory_mib": 250 + min(t, 100),
            "entropy": 0.69 * (1 - 0.9 * at),
            "return": 20 + 450 * at,
            "gradient_norm": 10 ** noise(t, 0.8),
            "worker_losses": [noise(t), noise(t + 1000)],
            "return_interval": None,
            "worker_returns": [20 + 450 * at * (1 + noise(t + i, 0.3)) for i in (2000, 3000)],
        }

    assert said(line) == []


# name, what a run does that is ill, what one does that is just well, and what the sentence must say
CASES: list[tuple[str, Change, Change, str]] = [
    ("memory grows", lambda t: {"memory_mib": 300 + 2 * t}, lambda t: {"memory_mib": 300 + 0.45 * t}, "from 4"),
    (
        "slower",
        lambda t: {"steps_per_second": 10_000.0 if t < 200 else 4_900.0},
        lambda t: {"steps_per_second": 10_000.0 if t < 200 else 5_100.0},
        "4,900 steps/s, where it was 10,000",
    ),
    (
        "entropy collapsed",
        lambda t: {"entropy": 0.6 if t < 50 else 0.013, "return": 100.0 if t < 50 else 20.0},
        lambda t: {"entropy": 0.6 if t < 50 else 0.015, "return": 100.0 if t < 50 else 20.0},
        "is 0.013 nats, where 0.69 is a uniform policy",
    ),
    (
        "gradients explode",
        lambda t: {"gradient_norm": 1.0 if t < 300 else 101.0},
        lambda t: {"gradient_norm": 1.0 if t < 300 else 99.0},
        "a norm of 101, where the greatest was 1",
    ),
    ("stale gradients", lambda t: {"staleness_mean": 8.1}, lambda t: {"staleness_mean": 7.9}, "8.1 updates old"),
    ("slow environment", lambda t: {"environment_share": 0.81}, lambda t: {"environment_share": 0.79}, "takes 81 %"),
    (
        "losses differ",
        lambda t: {"worker_losses": [1 + noise(t, 0.1), 1.6 + noise(-t - 1 & 0xFFFF, 0.1)]},
        lambda t: {"worker_losses": [1 + noise(t, 0.1), 1.4 + noise(-t - 1 & 0xFFFF, 0.1)]},
        "a mean loss of",
    ),
    (
        "returns differ",
        lambda t: {"worker_returns": [100.0, 45.0]},
        lambda t: {"worker_returns": [100.0, 70.0]},
        "worker 0 has a mean return of 100, the others 45",
    ),
]


@pytest.mark.heavy
@pytest.mark.parametrize(("name", "ill", "well", "text"), CASES, ids=[c[0] for c in CASES])
def test_an_alarm_is_raised_once(name: str, ill: Change, well: Change, text: str) -> None:
    alarms = said(ill)
    assert [a[1] for a in alarms] == [name]
    assert text in alarms[0][2]
    assert said(well) == []


def test_an_alarm_comes_again_after_recovery() -> None:
    def line(t: int) -> dict[str, Any]:
        return {"staleness_mean": 20.0 if t % 200 < 60 else 1.0}

    times = [t for t, *_ in said(line)]
    assert len(times) == 2
    assert times[1] >= 200  # the second spell

    def flutter(t: int) -> dict[str, Any]:
        return {"staleness_mean": 20.0 if t % 60 < 40 else 1.0}

    assert len(said(flutter)) == 1  # it has not recovered in between


def test_normal_behaviour_raises_no_alarm() -> None:
    filling = lambda t: {"memory_mib": 300 + 2.0 * t, "replay_size": 250 * t}  # noqa: E731
    assert said(filling, algorithm="dqn") == []
    shared = lambda t: {"memory_mib": 300 + 2.0 * t, "mapped_files_mib": 90 + 2.0 * t}  # noqa: E731
    assert said(shared) == []  # other programs that had the same files open end, one after another
    once = lambda t: {"memory_mib": 300.0 if t < 100 else 700.0}  # noqa: E731
    assert said(once) == []
    assert said(lambda t: {"entropy": max(0.001, 0.6 - t / 100), "return": 20.0 + t}) == []  # it has learned
    exploring = lambda t: {"worker_returns": [100.0, 10.0]}  # noqa: E731
    assert said(exploring, algorithm="nstep_q") == []  # each worker to its own degree
    busy = lambda t: {"environment_share": 0.95, "learner_busy_share": 0.9}  # noqa: E731
    assert said(busy, algorithm="impala") == []
    idle = lambda t: {"environment_share": 0.95, "learner_busy_share": 0.2}  # noqa: E731
    assert [a[1] for a in said(idle, algorithm="impala")] == ["slow environment"]


def test_entropy_of_gaussian_actions_may_be_negative() -> None:
    """Two actions with a standard deviation of 0.5 and of 0.01 half ranges."""
    fallen = lambda low: lambda t: {"entropy": 2.8 if t < 50 else low, "return": 9.0 if t < 50 else 1.0}  # noqa: E731
    wide, narrow = (2 * (1.4189 + np.log(s)) for s in (0.5, 0.01))
    assert said(fallen(wide), actions=GAUSSIAN) == []
    assert [a[1] for a in said(fallen(narrow), actions=GAUSSIAN)] == ["entropy collapsed"]


def test_the_bound_on_staleness_is_an_option() -> None:
    line = lambda t: {"staleness_mean": 3.0}  # noqa: E731
    assert said(line) == []
    assert "(the bound is 2)" in said(line, watch={"max_staleness": 2.0})[0][2]


def test_a_learning_rate_that_ends_before_the_run() -> None:
    line = lambda t: {"steps": 1000 * t, "learning_rate": max(0.0, 1e-3 * (1 - t / 200))}  # noqa: E731
    options: dict[str, Any] = {"algo": {"schedule_steps": 200_000}}
    assert said(line, total_steps=200_000, **options) == []
    [(second, name, text)] = said(line, total_steps=900_000, **options)
    assert (name, 200 <= second <= 205) == ("learning is over", True)
    assert "0 from step 200,000 on" in text
    assert said(line, total_steps=900_000) == []  # asked for as it is


def test_long_runs_keep_few_lines() -> None:
    ill = Health(complete_run(run_from_dict({"workers": 2})), DISCRETE)
    ill.alarms.clear()
    for t in range(20_000):
        ill.poll({"wall": float(t), **LINE})
    assert health.MAX_PAST_LINES / 2 <= len(ill.past) <= health.MAX_PAST_LINES
    assert ill.past[0]["wall"] == 0
    assert len(ill.recent) <= health.WINDOW_SECONDS + 1


def test_a_broken_worker_is_named_although_its_episodes_outlast_a_line() -> None:
    def end_episodes(broken: float) -> Change:
        def change(t: int) -> dict[str, Any]:
            returns = [-3 + noise(t), -3 + noise(t), broken + noise(t)]
            return {"worker_returns": [each if t % 30 == 7 * i else None for i, each in enumerate(returns)]}

        return change

    assert "worker 2 " in said(end_episodes(-25), workers=3)[0][2]
    assert said(end_episodes(-3), workers=3) == []


def test_an_episode_that_several_lines_repeat_counts_once() -> None:
    health = Health(complete_run(run_from_dict({"workers": 2})), DISCRETE)
    line = LINE | {"worker_returns": [100.0, 10.0]}
    assert not any(health.poll(line | {"wall": float(t)}, ends_interval=t == 0) for t in range(60))
