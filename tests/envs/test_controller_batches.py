"""A controller in a batch acts as it does in each copy alone, with as few calls as it allows."""

from __future__ import annotations

from typing import Any

import gymnasium as gym
import numpy as np
import pytest

import slipstream as ss
from slipstream.envs.controller_batches import ControlledBatch
from slipstream.envs.controllers import ControlledEpisode, Situation
from slipstream.envs.core.spaces import make_action_decoder
from tests.support.batches import FORCE, PI

COPIES, STEPS = 32, 40
CALLS = []


class Counted(PI):
    def act(self, obs: Any) -> Any:
        CALLS.append(np.ndim(obs))
        return super().act(obs)


class Ramp(Counted):
    """Its count of steps is one number for all rows."""

    steps = 0

    def act(self, obs: Any) -> Any:
        self.steps += 1
        return super().act(obs) / self.steps


class OneByOne(Counted):
    def act(self, obs: Any) -> Any:
        return super().act(obs) if obs[0] > 0 else np.zeros(1)


class Normalizing(Counted):
    """A batch gives it the right shape, and other values."""

    def act(self, obs: Any) -> Any:
        return super().act(obs / np.linalg.norm(obs))


class Declining(Counted):
    takes_batches = False


class Matrix(Counted):
    """An array of gains would multiply its two features."""

    def act(self, obs: Any) -> Any:
        CALLS.append(np.ndim(obs))
        return (-self.kp * obs).sum(-1, keepdims=True)


def play(controller: Any, has_variants: bool = False, space: Any = FORCE) -> tuple[ControlledBatch, float]:
    """Compare random episodes with single instances; return the batch, and its calls in a step."""

    def make(kp: Any) -> ControlledEpisode:
        return ControlledEpisode(controller, make_action_decoder(space), parameters={"kp": kp} if kp else {})

    rng = np.random.default_rng(0)
    batch = ControlledBatch(make, COPIES)
    batch.variants = [0.1 + row % 8 / 10 if has_variants else None for row in range(COPIES)]
    singles = [make(kp) for kp in batch.variants]
    calls = 0
    for step in range(STEPS):
        obs = rng.standard_normal((COPIES, 2)).astype(np.float32)
        acting = rng.random(COPIES) < (0.9 if step and not has_variants else 1)
        CALLS.clear()
        actions = batch.ask(obs, acting)
        calls += len(CALLS) * (step > 0)
        for row in range(COPIES):
            if acting[row]:
                np.testing.assert_allclose(actions[row], singles[row].ask(Situation(obs[row])), atol=1e-6)
            else:
                batch.reset(row)
                singles[row] = make(batch.variants[row])
    return batch, calls / (STEPS - 1)


def test_episodes_that_begin_at_any_time_share_one_instance() -> None:
    batch, calls = play(Counted)
    assert len(batch.cohorts) == 1
    assert calls <= 3  # all rows, the new ones, and the one that is watched


def test_instances_with_their_own_count_of_steps_stay_apart() -> None:
    batch, _ = play(Ramp)
    assert batch.takes_batch
    assert len(batch.cohorts) > 1


@pytest.mark.parametrize("controller", [OneByOne, Normalizing, Declining])
def test_a_controller_of_single_observations_is_called_for_each(controller: Any) -> None:
    assert not play(controller)[0].takes_batch


@pytest.mark.parametrize(("controller", "most"), [(Counted, 2), (Matrix, 9)])
def test_the_candidates_of_a_tuning_share_a_call_where_their_values_broadcast(controller: Any, most: int) -> None:
    assert play(controller, has_variants=True)[1] == most


def test_discrete_actions_come_in_batches_too() -> None:
    assert play(lambda obs: (obs[..., 0] > 0).astype(int), space=gym.spaces.Discrete(2))[0].takes_batch


def test_a_rare_branch_that_mixes_the_rows_is_found_while_it_plays() -> None:
    def control(obs: Any) -> Any:
        return obs[..., :1] * (0 if np.abs(obs).max() > 100 else 1)

    batch = ControlledBatch(lambda _: ControlledEpisode(control, make_action_decoder(FORCE)), COPIES)
    obs = np.full((COPIES, 2), 0.5, np.float32)
    batch.ask(obs, np.ones(COPIES, bool))
    obs[0] = 200
    with pytest.raises(ss.ConfigError, match="takes_batches = False"):
        [batch.ask(obs, np.ones(COPIES, bool)) for _ in range(5)]
