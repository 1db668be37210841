"""What a program does while a run goes on: hooks, evaluations, videos, runs in the background, notes of the end."""

from __future__ import annotations

import json
import threading
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import gymnasium as gym
import numpy as np
import pytest
from harness import command

import slipstream as ss
from slipstream.store import checkpoint

QUICK: dict[str, Any] = {"target_return": None, "show": "none", "workers": 2, "copies": 2}


class Calm(gym.Wrapper[Any, Any, Any, Any]):
    """Leaves the processor to what looks at the run: evaluations have a low priority."""

    def step(self, action: Any) -> Any:
        time.sleep(0.0005)
        return super().step(action)


def cartpole(**kwargs: Any) -> Any:
    """CartPole with pauses."""
    return Calm(gym.make("CartPole-v1", **kwargs))


def lines(run: Path) -> list[dict[str, Any]]:
    return [json.loads(line) for line in (run / "metrics.jsonl").read_text().splitlines()]


@pytest.mark.trains
@pytest.mark.smoke
def test_callbacks_receive_every_event(tmp_path: Path) -> None:
    versions, episodes, saved = [], [], []

    class Object:
        def on_episode(self, run: ss.Progress, episode: ss.Episode) -> None:
            episodes.append(episode)

    def on_update(run: ss.Progress) -> None:
        versions.append((run.updates, run.steps))
        if run.steps > 1000 and not saved:
            run.save()
        if len(versions) > 5 and saved and run.steps > 6000:  # a fast machine makes many steps between two calls
            run.stop()

    result = ss.train(
        "CartPole-v1",
        run=tmp_path / "r",
        total_steps=10**8,
        hooks=Object(),
        on_update=on_update,
        on_checkpoint=lambda run, path: saved.append((path, run.steps)),
        **QUICK,
    )
    assert len(versions) > 5
    assert versions == sorted(versions)  # one that came while a hook was called may be seen by it and by the next
    assert len(episodes) == result.episodes > 20
    assert {e.worker for e in episodes} == {0, 1}
    assert np.mean([e.total_reward for e in episodes[-100:]]) == pytest.approx(result.mean_return)
    assert len(saved) >= 2, "the one asked for, and the last"
    assert saved[-1] == (checkpoint.list_checkpoints(tmp_path / "r")[-1], result.steps)


@pytest.mark.trains
def test_a_callback_that_raises_ends_the_run_with_a_checkpoint(tmp_path: Path) -> None:
    def on_update(run: ss.Progress) -> None:
        if run.steps > 1000:
            raise KeyError("mine")

    with pytest.raises(KeyError, match="mine") as caught:
        ss.train("CartPole-v1", run=tmp_path / "r", total_steps=10**8, on_update=on_update, **QUICK)
    assert "resume" in caught.value.__notes__[0]
    steps = checkpoint.load_newest(tmp_path / "r").state["steps"]
    assert ss.resume(tmp_path / "r", total_steps=steps + 500, show="none").steps >= steps + 500


@pytest.mark.trains
def test_a_callback_changes_options_and_stops(tmp_path: Path) -> None:
    """The change is a new stretch of the same run, which is replayed with it."""
    seen: list[float] = []

    def on_update(run: ss.Progress) -> None:
        if not seen and run.steps > 1500:
            seen.append(run.steps)
            with pytest.raises(ss.ConfigError, match="net"):
                run.change(net={"hidden": [8]})
            with pytest.raises(ss.ConfigError, match="learning_rate"):
                run.change(algo={"learnin_rate": 1})
            run.change(algo={"learning_rate": 1e-5})
        elif run.steps > 4000 and run.metrics.get("learning_rate", 1) < 1e-4:
            run.stop("seen enough")

    result = ss.train("CartPole-v1", run=tmp_path / "r", total_steps=10**8, on_update=on_update, **QUICK)
    assert result.summary["ended"] == "seen enough"
    assert 4000 < result.steps < 10**6
    assert result.steps_per_second == pytest.approx(result.steps / result.seconds)
    rates = [line["learning_rate"] for line in lines(tmp_path / "r")]
    assert rates[0] > 1e-4
    assert rates[-1] == pytest.approx(1e-5, rel=0.1)
    assert ss.replay(tmp_path / "r").identical


@pytest.mark.trains
def test_a_stop_after_a_change_is_the_reason_of_the_end(tmp_path: Path) -> None:
    callbacks = {
        "on_update": lambda run: run.change(algo={"learning_rate": 1e-5}),
        "on_checkpoint": lambda run, _: run.stop("seen enough"),
    }
    result = ss.train("CartPole-v1", run=tmp_path / "r", total_steps=10**8, verdict=False, **callbacks, **QUICK)
    assert result.summary["ended"] == "seen enough"


@pytest.mark.slow
@pytest.mark.trains
@pytest.mark.quiet
def test_a_change_of_options_gives_a_run_no_more_time(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("slipstream.training.segments.START_SECONDS", 60)  # a slow start would shorten the training
    changed: list[float] = []

    def on_update(run: ss.Progress) -> None:
        if not changed and run.seconds > 2:
            changed.append(run.seconds)
            run.change(algo={"learning_rate": 1e-5})

    result = ss.train(
        "CartPole-v1", run=tmp_path / "r", total_steps=10**8, limits={"max_seconds": 3}, on_update=on_update, **QUICK
    )
    assert changed
    assert 3 <= result.seconds < 4.5


@pytest.mark.parametrize(
    ("given", "said"),
    [
        ({"on_update": 3}, "on_update: 3 is not callable"),
        ({"hooks": SimpleNamespace(on_updat=print)}, "'on_updat' meant to be 'on_update'"),
        ({"evaluate_patience": 2}, "evaluate_every"),
        ({"evaluate_every": -1}, "evaluate_every: -1"),
        ({"evaluate_every": 10, "evaluate_episodes": 0}, "evaluate_episodes: 0"),
    ],
)
def test_an_invalid_request_is_rejected(tmp_path: Path, given: dict[str, Any], said: str) -> None:
    with pytest.raises(ss.ConfigError, match=said):
        ss.train("CartPole-v1", run=tmp_path / "r", total_steps=10, **QUICK, **given)


@pytest.mark.slow
def test_the_best_policy_is_kept(tmp_path: Path) -> None:
    """As evaluations find it: its figures are those of `ss.evaluate`, in which the last policy takes part, too."""
    found: list[dict[str, Any]] = []
    result = ss.train(
        "CartPole-v1",
        run=tmp_path / "r",
        total_steps=9_000,
        evaluate_every=3000,
        evaluate_episodes=4,
        on_evaluation=lambda run, one: found.append(one),
        **QUICK,
    )
    steps = [one["steps"] for one in found]
    assert len(steps) >= 2
    assert steps[-1] == result.steps
    best = max(found, key=lambda one: one["mean"])
    assert result.summary["best_evaluation"]["mean"] == best["mean"]
    policy = ss.load(result, "best")
    assert policy.steps == best["steps"]
    assert ss.evaluate(tmp_path / "r" / "checkpoints" / "best", 4).returns == best["returns"]
    assert [line["evaluation_steps"] for line in lines(tmp_path / "r") if "evaluation_return" in line] == steps
    done = command("eval", tmp_path / "r" / "checkpoints" / "best", "--episodes", 4, "--json")
    assert done.json["mean"] == best["mean"], done
    again = ss.resume(result, total_steps=result.steps + 500, show="none", evaluate_every=10**6)
    assert again.summary["best_evaluation"]["mean"] >= best["mean"]
    with pytest.raises(ss.ConfigError, match="no such value 'bset'"):
        ss.load(result, "bset")


@pytest.mark.slow
@pytest.mark.parametrize(
    "way", [{"evaluate_target": 5.0}, pytest.param({"evaluate_patience": 1}, marks=pytest.mark.slow)]
)
def test_evaluations_end_a_run(tmp_path: Path, way: dict[str, Any]) -> None:
    result = ss.train(
        lambda: Calm(gym.make("Acrobot-v1")),
        run=tmp_path / "r",
        total_steps=10**8,
        evaluate_every=1000,
        evaluate_episodes=1,
        **{**QUICK, **({"evaluate_target": -501.0} if "evaluate_target" in way else way)},
    )
    assert result.steps < 10**7
    assert result.summary["ended"]


class OnlyTwo(gym.Wrapper[Any, Any, Any, Any]):
    """An environment that a worker can have, and nobody else."""

    def __init__(self, place: str) -> None:
        super().__init__(gym.make("CartPole-v1"))
        taken = len(list(Path(place).iterdir()))
        (Path(place) / str(taken)).touch()
        if taken >= 2:
            raise OSError("the device is in use")


@pytest.mark.trains
def test_a_failed_evaluation_costs_nothing_else(tmp_path: Path) -> None:
    (tmp_path / "place").mkdir()
    result = ss.train(
        lambda: OnlyTwo(str(tmp_path / "place")),
        run=tmp_path / "r",
        total_steps=3000,
        evaluate_every=1000,
        **{**QUICK, "workers": 1, "copies": 1, "exclusive": False},
        options=ss.Run(),
    )
    assert result.steps >= 3000
    assert "the device is in use" in (tmp_path / "r" / "log.jsonl").read_text()


@pytest.mark.slow
def test_a_run_in_the_background(tmp_path: Path) -> None:
    run = ss.start(cartpole, run=tmp_path / "r", total_steps=10**8, **QUICK)
    assert run.running
    with pytest.raises(TimeoutError):
        run.wait(0.1)
    while len(run.metrics()) < 3:
        assert run.running, run
        time.sleep(0.05)
    assert run.metrics()["steps"].is_monotonic_increasing
    assert len(run.plot("steps_per_second").lines[0].get_xdata()) >= 3
    assert len(run.plot(["steps_per_second", "return"]).lines) == 2
    with pytest.raises(ss.ConfigError, match="'return'"):
        run.plot("retrun")
    assert run.policy().act([0.0, 0.0, 0.0, 0.0]) in (0, 1)
    result = run.stop()
    assert not run.running
    assert checkpoint.load_newest(tmp_path / "r").state["steps"] == result.steps
    assert "ended" in repr(run)
    both = ss.start(cartpole, run=tmp_path / "b", total_steps=10**8, **QUICK)
    while not both.metrics().size:
        assert both.running, both
        time.sleep(0.05)
    both.change(algo={"learning_rate": 1e-5})
    assert both.stop().summary["ended"], "a stop that comes while options are changed holds"
    second = ss.start("CartPole-v1", run=tmp_path / "s", total_steps=500, **QUICK)
    assert second.wait(100).steps >= 500


@pytest.mark.trains
def test_the_end_of_a_background_run_is_reported(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    def on_update(run: ss.Progress) -> None:
        raise KeyError("mine")

    run = ss.start("CartPole-v1", run=tmp_path / "r", total_steps=10**8, on_update=on_update, **QUICK)
    with pytest.raises(KeyError, match="mine"):
        run.wait(100)
    assert "mine" in capfd.readouterr().err


@pytest.mark.trains
def test_the_end_is_sent_to_a_url_or_a_command(tmp_path: Path) -> None:
    got: list[dict[str, Any]] = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            got.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
            self.send_response(204)
            self.end_headers()

        def log_message(self, *_: Any) -> None:
            pass

    server = HTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    address = f"http://127.0.0.1:{server.server_port}/"
    result = ss.train("CartPole-v1", run=tmp_path / "r", total_steps=500, notify=address, **QUICK)
    assert got[0]["steps"] == result.steps
    assert str(tmp_path / "r") in got[0]["text"]
    with pytest.raises(KeyError):
        ss.train(
            "CartPole-v1",
            run=tmp_path / "s",
            total_steps=10**8,
            notify=f"cat > '{tmp_path / 'said'}'",
            on_update=lambda run: {}["mine"],
            **QUICK,
        )
    assert "mine" in json.loads((tmp_path / "said").read_text())["error"]
    server.shutdown()
    ss.train("CartPole-v1", run=tmp_path / "t", total_steps=500, notify="exit 3", **QUICK)


@pytest.mark.slow
def test_videos_on_the_way(tmp_path: Path) -> None:
    result = ss.train(cartpole, run=tmp_path / "r", total_steps=2000, watch={"video_every": 1500}, **QUICK)
    videos = sorted((tmp_path / "r" / "videos").glob("*.mp4"))
    assert videos, (tmp_path / "r" / "log.jsonl").read_text()[-500:]
    assert videos[0].stat().st_size > 1000
    assert result.steps >= 2000


@pytest.mark.slow
def test_the_notebook_among_the_examples(tmp_path: Path) -> None:
    nbformat = pytest.importorskip("nbformat")
    client = pytest.importorskip("nbclient")
    notebook = nbformat.read(Path(__file__).parents[2] / "examples" / "notebook.ipynb", 4)
    client.NotebookClient(notebook, timeout=200, resources={"metadata": {"path": str(tmp_path)}}).execute()
    said = "".join(o.get("text", "") for cell in notebook.cells for o in cell.get("outputs", []))
    assert "over 20 episodes" in said


@pytest.mark.parametrize("several", [{"population": 4}, {"time_budget": "1m"}])
def test_a_background_run_of_several_trials_is_refused_before_it_is_opened(tmp_path: Path, several: dict) -> None:
    with pytest.raises(ss.ConfigError, match="a background run"):
        ss.start("CartPole-v1", run=tmp_path / "run", **several)
    assert not (tmp_path / "run").exists()
