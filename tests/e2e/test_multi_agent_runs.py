"""Runs with many agents: every kind of network and worker, recorded, resumed, measured and shown."""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest
from export_formats import TORCH_FORMAT

import slipstream as ss
from slipstream.cli import main as cli

pytestmark = pytest.mark.trains


class Band:
    """Three that differ in what they see and do, and leave one after the other; each is paid its own number."""

    metadata = {"render_modes": ["rgb_array"], "render_fps": 5}  # noqa: RUF012
    possible_agents = ["horn", "drum_0", "drum_1"]  # noqa: RUF012

    def __init__(self, render_mode: str | None = None) -> None:
        self.render_mode = render_mode

    def observation_space(self, agent: str) -> gym.Space[Any]:
        return gym.spaces.Box(-1, 1, (2 if agent == "horn" else 3,), np.float32)

    def action_space(self, agent: str) -> gym.Space[Any]:
        return gym.spaces.Discrete(4 if agent == "horn" else 2)

    def reset(self, seed: int | None = None, options: Any = None) -> Any:
        self.rng, self.time, self.agents = np.random.default_rng(seed), 0, list(self.possible_agents)
        return {a: self.see(a) for a in self.agents}, {a: {} for a in self.agents}

    def see(self, agent: str) -> Any:
        return self.rng.uniform(-1, 1, 2 if agent == "horn" else 3).astype(np.float32)

    def step(self, actions: Any) -> Any:
        assert all(self.action_space(a).contains(x) for a, x in actions.items())
        self.time += 1
        acted = self.agents
        ends = {a: self.time == 4 + self.possible_agents.index(a) for a in acted}
        self.agents = [a for a in acted if not ends[a]]
        reward = {a: 1.0 + self.possible_agents.index(a) for a in acted}
        return {a: self.see(a) for a in acted}, reward, ends, dict.fromkeys(acted, False), {a: {} for a in acted}

    def render(self) -> Any:
        return np.full((32, 32, 3), 40 * self.time, np.uint8)

    def close(self) -> None: ...


RETURNS = {"horn": 4.0, "drum_0": 10.0, "drum_1": 18.0}
SMALL: dict[str, Any] = {
    "workers": 2,
    "copies": 2,
    "total_steps": 600,
    "backend": "thread",
    "show": "none",
    "watch": {"tensorboard": False},
}


@pytest.mark.exhaustive(keep=2)
@pytest.mark.parametrize("algorithm", ["a3c", "ppo", "nstep_q", "impala", "appo", "dqn"])
def test_every_algorithm_with_networks_that_differ(algorithm: str, tmp_path: Path) -> None:
    more = {"replay": {"start": 100, "capacity": 4000}} if algorithm == "dqn" else {}
    run = ss.train(Band, algorithm=algorithm, policies="per-kind", run=tmp_path / "r", **SMALL, **more)
    assert run.updates > 3
    assert run.mean_return == 32
    assert run.summary["mean_return_of"] == RETURNS
    played = ss.evaluate(run, 3, env=Band)
    assert (played.mean, played.length, played.agents) == (32, 6, RETURNS)


@pytest.mark.guarantee
def test_a_multi_agent_run_is_replayed_resumed_and_shown(tmp_path: Path) -> None:
    """With a memory, statistics and a critic of everything, under the server."""
    settings = {
        "policies": "per-agent",
        "agent_id": True,
        "normalize_observations": True,
        "normalize_rewards": True,
        "net": {"core": "lstm", "core_size": 8, "hidden": (8,), "critic": "central"},
        "update": "server",
    }
    run = ss.train(Band, run=tmp_path / "r", **SMALL, **settings)
    parts = json.loads((tmp_path / "r" / "parts.json").read_text())[0]["parts"]
    assert parts["networks"] == {"horn": ["horn"], "drum_0": ["drum_0"], "drum_1": ["drum_1"]}
    assert ss.replay(run, env=Band).updates == run.updates
    more = ss.resume(run, env=Band, total_steps=1200, show="none")
    assert more.steps >= 1200
    assert "open episodes restart" not in (tmp_path / "r" / "log.jsonl").read_text()
    assert ss.replay(run, env=Band).updates == more.updates
    policy, env = ss.load(run, env=Band), Band()
    seen, _ = env.reset(0)
    policy.reset()
    for _ in range(6):  # agents leave one after the other, and the environment refuses actions of others
        chosen = policy.act(seen)
        assert list(chosen) == env.agents
        seen = {a: o for a, o in env.step(chosen)[0].items() if a in env.agents}
    assert not env.agents
    pytest.importorskip("imageio_ffmpeg")
    video = ss.record_video(run, 2, env=Band, out=tmp_path / "v.gif")
    assert (video.returns, video.lengths, video.frames) == ([32.0, 32.0], [6, 6], 14)
    assert len(ss.export(run, TORCH_FORMAT, env=Band).files) == len(ss.load(run).env.names)
    with pytest.raises(ss.ConfigError, match="policies: 'shared' differs from the run's 'per-agent'"):
        ss.resume(run, env=Band, policies="shared", total_steps=2000)


@pytest.mark.smoke
def test_pettingzoo_by_name(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    pytest.importorskip("mpe2")
    name = "pettingzoo:mpe/simple_speaker_listener_v4"
    common = ["--workers", "1", "--copies", "2", "--total-steps", "300", "--backend", "thread", "--json"]
    refused = {
        name: "observe the same, but for 'speaker_0' it is Box(-inf, inf, (3,), float32) and for 'listener_0' Box(",
        "pettingzoo:mpe/simple_spred_v4": "Did you mean pettingzoo:mpe/simple_spread_v4",
        "pettingzoo:mpe/simple_spread_v1": "Did you mean pettingzoo:mpe/simple_spread_v4",
        "pettingzoo:nosuchpackage/game_v0": "needs nosuchpackage. It is not installed",
        "pettingzoo:simple_spread_v4": "Did you mean pettingzoo:mpe/simple_spread_v4",
    }
    for env, said in refused.items():
        assert cli.run(["train", env, "--policies", "shared", "--run", str(tmp_path / "refused"), *common]) == 2
        assert said in capsys.readouterr().err
    assert cli.run(["train", name, "--run", str(tmp_path / "r"), *common]) == 0
    capsys.readouterr()
    assert cli.run(["eval", str(tmp_path / "r"), "--episodes", "2", "--json"]) == 0
    told = json.loads(capsys.readouterr().out)
    assert set(told["agents"]) == {"speaker_0", "listener_0"}
    assert told["mean"] == pytest.approx(sum(told["agents"].values()))
    assert cli.run(["envs", "simple_spread", "--json"]) == 0
    assert [e["preset"] for e in json.loads(capsys.readouterr().out)["environments"]] == [True]
    monkeypatch.setitem(sys.modules, "pettingzoo", None)
    monkeypatch.setattr("importlib.util.find_spec", lambda package: None)
    assert cli.run(["train", name, *common]) == 2
    assert "Install it with: pip install 'slipstream-rl[pettingzoo]'" in capsys.readouterr().err
