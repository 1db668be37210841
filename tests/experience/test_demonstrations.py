"""Learning from demonstrations: files of `eval --save`, data sets of Minari, and what is refused."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest
from goal_envs import Reach

import slipstream as ss
from slipstream.envs.core.spaces import make_action_decoder, make_observation_encoder
from slipstream.experience.replay_buffer.demonstrations import (
    DemonstrationEpisodes,
    Demonstrations,
    from_minari,
    keep,
    load,
)
from slipstream.rollout import Batch
from slipstream.tools.replay.execute import replay

BOX = gym.spaces.Box(np.array([0, -1], np.float32), np.array([4, 1], np.float32))


def written(file: Path, lengths: tuple[int, ...] = (3, 2), terminated: tuple[bool, ...] = (True, False)) -> Path:
    """Episodes whose observations and rewards count the steps."""
    made, t = DemonstrationEpisodes(), 0
    for length, end in zip(lengths, terminated, strict=True):
        seen = np.arange(t, t + length + 1, dtype=np.float32)[:, None]
        made.end(seen, np.tile([1.0, 0.5], (length, 1)), seen[:-1, 0] + 1, end)
        t += 100
    made.save(file)
    return file


def test_returns_of_several_steps_end_with_the_episode(tmp_path: Path) -> None:
    shown = Demonstrations(written(tmp_path / "d.npz"), make_action_decoder(BOX), 1.0, steps=2, gamma=0.5, scale=1.0)
    np.testing.assert_allclose(shown.reward, [1 + 0.5 * 2, 2 + 0.5 * 3, 3, 101 + 0.5 * 102, 102])
    np.testing.assert_allclose(shown.discount, [0.25, 0, 0, 0.25, 0.5])  # a time limit is no end
    np.testing.assert_allclose(shown.obs[shown.at, 0], [0, 1, 2, 100, 101])
    np.testing.assert_allclose(shown.obs[shown.next_obs, 0], [2, 3, 3, 102, 102])
    np.testing.assert_allclose(shown.action[0], [-0.5, 0.5])


def test_a_fraction_of_each_batch_is_demonstrations(tmp_path: Path) -> None:
    shown = Demonstrations(written(tmp_path / "d.npz"), make_action_decoder(BOX), 0.25, steps=1, gamma=0.5, scale=1.0)
    n, share = 4000, 0.25
    zeros = np.zeros(n, np.float32)
    batch = Batch(
        np.full((n, 1), -1, np.float32),
        np.zeros((n, 2), np.float32),
        zeros.copy(),
        zeros.copy(),
        np.full((n, 1), -1, np.float32),
        np.ones((n, 0), bool),
        zeros.copy(),
        zeros.copy(),
    )
    rows = shown.mix(batch, np.random.default_rng(0))
    assert len(rows) == pytest.approx(share * n, rel=0.1)
    assert (np.flatnonzero(batch.obs[:, 0] >= 0) == rows).all()
    assert (batch.reward[rows] == batch.obs[rows, 0] + 1).all()


@pytest.mark.parametrize("space", [BOX, gym.spaces.Discrete(3, start=5), gym.spaces.MultiDiscrete([2, 3])])
def test_actions_are_encoded_as_they_are_decoded(space: Any) -> None:
    space.seed(0)
    taken = np.stack([space.sample() for _ in range(20)])
    kind = make_action_decoder(space)
    np.testing.assert_allclose(kind.decode(kind.encode(taken)), taken, atol=1e-5)


@pytest.mark.guarantee
@pytest.mark.trains
def test_a_run_learns_from_another_and_is_replayed(tmp_path: Path) -> None:
    options: dict[str, Any] = {"workers": 1, "show": "none", "net": {"hidden": (32, 32)}}
    recall: dict[str, Any] = {"start": 100, "batch": 32, "updates_per_step": 0.5}
    first = ss.train(Reach, algo="sac", total_steps=200, run=tmp_path / "a", replay=recall, **options)
    file = tmp_path / "shown.npz"
    found = ss.evaluate(first, 10, save=file)
    saved = np.load(file)
    assert saved["length"].tolist() == [Reach.most] * 10
    assert not saved["terminated"].any()
    assert saved["reward"].sum() == pytest.approx(sum(found.returns))
    recall["demonstrations"] = str(file)
    second = ss.train(Reach, algo="td3", total_steps=300, run=tmp_path / "b", replay=recall, **options)
    file.unlink()  # the run has its own copy
    assert replay(tmp_path / "b", env=Reach).identical
    assert ss.resume(second, total_steps=400, show="none").steps >= 400


def test_data_sets_of_minari(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    minari = pytest.importorskip("minari")
    from minari.data_collector import EpisodeBuffer

    monkeypatch.setenv("MINARI_DATASETS_PATH", str(tmp_path))
    steps, episodes = 4, []
    for _ in range(2):
        seen = {name: np.zeros((steps + 1, 1), np.float32) for name in Reach.observation_space}
        no, last = np.zeros(steps, bool), np.arange(steps) == steps - 1
        ends = {"terminations": no.tolist(), "truncations": last.tolist()}
        taken = np.ones((steps, 1), np.float32)
        episodes.append(EpisodeBuffer(observations=seen, actions=taken, rewards=[-1.0] * steps, infos={}, **ends))
    minari.create_dataset_from_buffers(
        "slipstream/reach-v0", episodes, observation_space=Reach.observation_space, action_space=Reach.action_space
    )
    encoder = make_observation_encoder(Reach.observation_space)
    found = from_minari("slipstream/reach-v0", encoder)
    assert found["length"].tolist() == [steps] * 2
    assert found["obs"].shape == (2 * steps + 2, 3)
    keep(load("slipstream/reach-v0", encoder, make_action_decoder(Reach.action_space)), tmp_path)
    with pytest.raises(ss.ConfigError, match="minari download some/other-v0"):
        from_minari("some/other-v0", encoder)


def test_what_is_rejected(tmp_path: Path) -> None:
    seen, taken = make_observation_encoder(gym.spaces.Box(-1, 1, (3,), np.float32)), make_action_decoder(BOX)
    text = tmp_path / "t.npz"
    text.write_text("a,b\n")
    for source, words in (
        (tmp_path / "none.npz", "no file"),
        (tmp_path, "slipstream eval"),
        (text, "is not an .npz archive"),
        (written(tmp_path / "d.npz"), r"float32 \(1,\), those of the run float32 \(3,\)"),
    ):
        with pytest.raises(ss.ConfigError, match=words):
            load(str(source), seen, taken)


@pytest.mark.slow
def test_rewards_of_atari_demonstrations_are_clipped_as_the_actors_are(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    pytest.importorskip("ale_py")
    made = DemonstrationEpisodes()
    made.end(np.zeros((4, 4, 84, 84), np.uint8), np.zeros(3, np.int64), np.float32([200, -30, 0.5]), True)
    made.save(tmp_path / "d.npz")
    rewards, mix = [], Demonstrations.mix
    monkeypatch.setattr(Demonstrations, "mix", lambda self, *args: rewards.append(self.reward) or mix(self, *args))
    replay = {"demonstrations": str(tmp_path / "d.npz"), "start": 64, "capacity": 2_000, "batch": 8, "learners": 1}
    ss.train(
        "PongNoFrameskip-v4",
        algorithm="dqn",
        algo={"n_step": 1},
        replay=replay,
        total_steps=150,
        workers=1,
        copies=2,
        backend="thread",
        run=tmp_path / "run",
        show="none",
    )
    assert rewards[0].tolist() == [1, -1, 0.5]
