"""The speed that a person is shown while a run goes on."""

from __future__ import annotations

import io
import re
from collections.abc import Callable
from functools import partial
from typing import Any

import pytest

from slipstream.watch.terminal import MATCH_SCORES, Live, Plain


def poll(steps: Callable[[int], int], second: int) -> dict[str, Any]:
    """The metrics after so many seconds, of a run that is looked at once in each."""
    return {
        "wall": float(second),
        "steps": steps(second),
        "steps_per_second": steps(second) - steps(second - 1),
        "updates": 0,
        "updates_per_second": 0,
        "return_episodes": 0,
        "staleness_mean": 0,
        "staleness_p99": 0,
        "wait_share": 0,
    }


def speeds(steps: Callable[[int], int]) -> list[int]:
    """What the plain lines say in a minute."""
    stream = io.StringIO()
    view = Plain(stream, 10**6, every=0)
    for second in range(60):
        view.show(poll(steps, second))
    return [int(n.replace(",", "")) for n in re.findall(r"([\d,]+)/s", stream.getvalue())]


@pytest.mark.parametrize("seconds", [1, 3, 20])
def test_rollouts_of_any_length_show_a_steady_speed(seconds: int) -> None:
    """Steps from before a resume do not count."""
    assert set(speeds(lambda t: 50_000 + 100 * (t - t % seconds))[seconds:]) == {100}


@pytest.mark.parametrize("later", [0, 300])
def test_a_change_of_speed_shows_within_seconds(later: int) -> None:
    """Also that to a standstill."""
    shown = speeds(lambda t: 100 * min(t, 30) + later * max(0, t - 30))
    assert (set(shown[:31]), set(shown[36:])) == ({100}, {later})


@pytest.mark.parametrize(("speed", "left"), [(0, "not known"), (100, "at most 1:00")])
def test_the_time_left_is_reported_once_there_is_a_speed(speed: int, left: str) -> None:
    """Before the first rollout it would be millions of years."""
    stream = io.StringIO()
    view = Live(stream, "", 6_100)
    view.show(poll(lambda t: speed * t, 1))
    view.close()
    assert left in stream.getvalue()


@pytest.mark.parametrize("make_view", [partial(Plain, total_steps=100), partial(Live, title="", total_steps=100)])
@pytest.mark.parametrize("scores", [None, {}, {"[bot]": 0.354, "random": 0.9}])
def test_a_game_shows_its_scores_in_place_of_the_return(make_view: Any, scores: dict[str, float] | None) -> None:
    stream = io.StringIO()
    view = make_view(stream)
    metrics = poll(lambda t: t, 1) | {"return": -0.26, "return_episodes": 50}
    view.show(metrics if scores is None else metrics | {MATCH_SCORES: scores}, last=True)
    view.close()
    assert ("-0.26" in stream.getvalue()) == (scores is None)
    assert ("35 % against [bot], 90 % against random" in stream.getvalue()) == bool(scores)


@pytest.mark.parametrize("make_view", [partial(Plain, total_steps=100), partial(Live, title="", total_steps=100)])
def test_the_age_of_a_replay_buffers_samples_is_not_called_a_lag(make_view: Any) -> None:
    stream = io.StringIO()
    view = make_view(stream)
    view.show(poll(int, 1) | {"replay_size": 5000, "policy_lag_mean": 1855.0, "policy_lag_max": 4000}, last=True)
    view.close()
    assert re.search(r"replay buffer +5,000", stream.getvalue())
    assert "lag" not in stream.getvalue()
