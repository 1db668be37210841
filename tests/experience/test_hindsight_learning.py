"""What a learner gets from on-policy HER: recurrent states for the new goals, and rewards in the normalized units."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import own_networks as own
import pytest
from goal_envs import Reach
from gymnasium import spaces
from harness import resume, train
from plans import plan_for

import slipstream as ss
from benchmarks.system.lockstep import Lockstep
from slipstream.config.facts import Facts
from slipstream.envs.core.goals import find_goals
from slipstream.rollout import Rollout, Source
from slipstream.training.features.hindsight import open_episodes
from slipstream.training.features.hindsight.open_episodes import OpenEpisodes

STEPS, COPIES = 4, 2
SMALL: dict[str, Any] = {"algorithm": "impala", "algo.hindsight": 2, "algo.rollout_steps": STEPS, "copies": COPIES}
LSTM = {"net.core": "lstm", "net.core_size": 8, "net.hidden": (8,)}


class Line(Reach):
    """Steps left and right, which never come near the goal that the environment sets. Another one earns `prize`."""

    action_space = spaces.Discrete(2)

    def __init__(self, prize: float = 1.0) -> None:
        self.prize = prize

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        super().reset(seed=seed)
        self.goal[:] = 0.1
        self.most = int(self.np_random.integers(6, 15))
        return self._seen(), {}

    def compute_reward(self, reached: Any, wanted: Any, info: Any) -> Any:
        return self.prize * (1 + super().compute_reward(reached, wanted, info))

    def step(self, action: Any) -> Any:
        return super().step(2 * int(action) - 1)


class CostlyLine(Line):
    """Every step but those to the goal costs `prize`."""

    def compute_reward(self, reached: Any, wanted: Any, info: Any) -> Any:
        return super().compute_reward(reached, wanted, info) - self.prize


@contextmanager
def open_run(env: Any, **options: Any) -> Iterator[Lockstep]:
    with closing(Lockstep(env, SMALL | options)) as run:
        yield run


def relabel_next(run: Lockstep) -> tuple[Rollout, Rollout]:
    """Collect a rollout, and return a copy of it and what the learner makes of it. No weight changes."""
    run.collect()
    run.updater.pull()
    fresh = run.learner.take_batch(lambda: False)
    played = replace(fresh, obs=fresh.obs.copy(), starts=fresh.starts.copy(), reward=fresh.reward.copy())
    run.learner.gradients.begin(fresh, True, run.learner.source.rng)
    run.learner.source.release()
    return played, run.learner.gradients.experience


@pytest.mark.parametrize(
    "options",
    [
        LSTM,
        LSTM | {"net.core": "attention", "normalize_observations": False},
        {"network": own.WithCell, "normalize_observations": True},
        {"network": own.DeepGRU},
        {"network": own.Attending},
    ],
    ids=["lstm", "attention", "own lstm", "own gru", "declared state"],
)
def test_a_state_is_that_of_the_whole_episode_with_the_new_goal(options: dict[str, Any]) -> None:
    with open_run(Line, **options) as run:
        policy = run.learner.policy
        act, goals = policy.flat.make_acting_functions()[0], find_goals(run.learner.env)
        episodes: list[list[np.ndarray]] = [[] for _ in range(COPIES)]
        lengths, changes = [], []
        for _ in range(8):
            played, joined = relabel_next(run)
            for column in range(COPIES, 3 * COPIES):
                b = column % COPIES
                if played.starts[0, b] or not played.valid[0, b]:
                    continue
                assert joined.valid[0, column]
                seen = np.array(episodes[b])
                if policy.normalizer.obs:
                    policy.normalizer.observations(seen, out=seen)
                goals.set_desired(seen, np.arange(len(seen)), goals.get_desired(joined.obs[0, column]))
                state = np.zeros_like(joined.state[:1])
                for t in range(len(seen)):
                    state = act(seen[t : t + 1], state, np.array([t == 0]))[1].copy()
                np.testing.assert_allclose(joined.state[column], state[0], atol=1e-5)
                lengths.append(len(seen))
                changes.append(np.abs(state[0] - joined.state[b]).max())
            for t, b in np.ndindex(STEPS, COPIES):
                episodes[b] = [] if played.starts[t, b] else episodes[b]
                episodes[b].append(played.obs[t, b])
    assert max(lengths) > STEPS
    assert max(changes) > 1e-3


def make_numbered_rollout(actor: int, number: int, starts: tuple[int, ...] = ()) -> Rollout:
    """One column, whose observations are 100 x the actor + the step. `starts` are steps, too."""
    steps = number * STEPS + np.arange(STEPS + 1)[:, None]
    flags, numbers = np.zeros((STEPS, 1), bool), np.zeros((STEPS, 1), np.float32)
    arrays = numbers, numbers, flags, flags, ~flags, np.isin(steps, starts), numbers, flags, np.zeros((1, 1))
    return Rollout(100 * actor + steps[..., None], *arrays, source=Source(actor, 0, number, 0))


def test_each_column_of_a_batch_gets_the_past_of_its_actor() -> None:
    episodes = OpenEpisodes()
    episodes.advance(make_numbered_rollout(0, 0, (0,)))
    episodes.advance(make_numbered_rollout(1, 0, (0, 3)))
    restored = OpenEpisodes()
    restored.restore(episodes.save())
    parts = [make_numbered_rollout(*key) for key in ((1, 1), (0, 1), (1, 2))]
    joined = {name: np.concatenate([vars(part)[name] for part in parts], 1) for name in ("obs", "starts")}
    batch = replace(parts[0], **joined, state=np.zeros((3, 1)), sources=tuple(part.source for part in parts))
    for each in (episodes, restored):
        past = each.advance(batch)
        since_start = [past.obs[past.starts[:, b].argmax() :, b, 0].tolist() for b in range(3)]
        assert since_start == [[103], [0, 1, 2, 3], [103, 104, 105, 106, 107]]


def test_a_past_with_a_missing_rollout_has_no_start() -> None:
    episodes = OpenEpisodes()
    episodes.advance(make_numbered_rollout(0, 0, (0,)))
    assert not episodes.advance(make_numbered_rollout(0, 2)).starts.any()
    assert not episodes.advance(make_numbered_rollout(0, 3)).starts.any()


def test_steps_beyond_the_kept_past_are_not_relabelled(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(open_episodes, "MAX_STEPS", STEPS)
    with open_run(Reach, **LSTM) as run:  # its episodes have 20 steps
        relabelled = [relabel_next(run)[1].valid[:, COPIES:].any() for _ in range(6)]
    assert relabelled == [True, True, False, False, False, True]


@pytest.mark.parametrize("env", [Line, CostlyLine])
def test_the_units_of_rewards_do_not_matter(env: type) -> None:
    rewards = []
    for prize in (1e-3, 1e4):
        with open_run(env, env_kwargs={"prize": prize}, explore="none") as run:
            played, joined = relabel_next(run)
        assert played.reward.any() == (env is CostlyLine)
        rewards.append(joined.reward * joined.valid)
    np.testing.assert_allclose(*rewards, rtol=1e-4)
    assert 0.2 < np.abs(rewards[0][:, COPIES:]).max() < 5


def test_a_count_bonus_is_added_to_the_played_rewards() -> None:
    with open_run(Line, explore="counts", explore_bonus=0.25) as run:
        played, joined = relabel_next(run)
    assert 0 < played.reward.max() <= 0.25
    np.testing.assert_array_equal(joined.reward[:, :COPIES], played.reward)


@pytest.mark.parametrize(
    ("env", "options", "is_normalized"),
    [
        ("mine", {}, True),
        ("mine", {"reward_scale": 0.1}, False),
        ("slipstream/BitFlipping-v0", {}, False),
        ("slipstream/BitFlipping-v0", {"net.core": "lstm"}, True),
        ("slipstream/BitFlipping-v0", {"net.critic": "shared"}, True),
        ("slipstream/BitFlipping-v0", {"net.critic": "shared", "normalize_rewards": False}, False),
    ],
)
def test_rewards_are_normalized_by_default(env: str, options: dict[str, Any], is_normalized: bool) -> None:
    facts = Facts("categorical", goals=True) if env == "mine" else None
    plan = plan_for(env, {"algorithm": "a3c", "algo.hindsight": 1} | options, facts)
    assert plan.run.normalize_rewards == is_normalized


@pytest.mark.trains
@pytest.mark.parametrize(
    "options",
    [
        {"algorithm": "a3c", "network": own.DeepGRU, "update": "lock", "algo.fresh_gradients": True},
        LSTM | {"split.batch": 2, "explore": "rnd"},
    ],
    ids=["a3c", "impala"],
)
def test_a_recurrent_run_is_resumed_and_replayed(options: dict[str, Any], tmp_path: Path) -> None:
    quick = {"workers": 2, "backend": "thread", "total_steps": 100, "verdict": False}
    first = train(tmp_path / "run", env=Line, **SMALL | quick | options)
    assert first.error is None
    run = resume(tmp_path / "run", total_steps=240)
    assert run.error is None
    assert ss.replay(run.directory).final_checksum == run.state["weights_checksum"]
    middle = min((run.directory / "checkpoints").glob("[0-9]*[1-9]*"))
    assert ss.replay(run.directory, begin=middle.name).final_checksum == run.state["weights_checksum"]
