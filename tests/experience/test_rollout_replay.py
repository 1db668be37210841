"""A worker's replay buffer of rollouts: what it returns, how often, and what it keeps."""

from __future__ import annotations

from pathlib import Path

import helpers
import numpy as np
import pytest

from slipstream.config.options import Replay
from slipstream.experience.rollout_replay import COLUMN_AXES, RolloutReplay
from slipstream.rollout import Rollout

T, B = 5, 3
ALPHA, BETA = 0.6, 0.4


def make_rollout(seed: int, errors: list[float] | None = None, columns: int = B) -> Rollout:
    policy, _, _ = helpers.network(helpers.HEADS["categorical"], core="lstm", seed=0)
    rollout = helpers.random_rollout(policy, T, columns, seed, True)
    rollout.log_prob = np.random.default_rng(seed).normal(size=(T, columns)).astype(np.float32)
    rollout.valid[0] = True
    rollout.error = np.array(errors or [1.0] * columns, np.float32)
    return rollout


def count_draws(buffer: RolloutReplay, draws: int = 1500) -> np.ndarray:
    rng = np.random.default_rng(0)
    cells = np.concatenate([buffer.sample(rng)[0] for _ in range(draws)])
    return np.bincount(cells, minlength=len(buffer.priorities)) / len(cells)


def test_a_sample_holds_whole_trajectories_of_the_latest_rollouts() -> None:
    buffer = RolloutReplay(2, Replay())
    rollouts = [make_rollout(seed) for seed in range(5)]
    for rollout in rollouts:
        buffer.add(rollout)
    rng = np.random.default_rng(0)
    for _ in range(10):
        cells, sampled = buffer.sample(rng)
        assert sampled.samples == sampled.valid.sum()
        for column, cell in enumerate(cells):
            source = rollouts[4 if cell < B else 3]
            for name, axis in COLUMN_AXES.items():
                if vars(source)[name] is None:
                    assert vars(sampled)[name] is None
                    continue
                assert np.array_equal(vars(sampled)[name].take(column, axis), vars(source)[name].take(cell % B, axis))


def test_trajectories_are_sampled_by_error_and_by_age() -> None:
    buffer = RolloutReplay(4, Replay())
    for seed in range(6):
        buffer.add(make_rollout(seed, [1.0, 2.0, 8.0]))
    ages = np.repeat([1, 0, 3, 2], B)
    expected = (np.tile([1.0, 2.0, 8.0], 4) * 0.5**ages) ** ALPHA
    np.testing.assert_allclose(count_draws(buffer), expected / expected.sum(), atol=0.012)


def test_importance_weights_undo_a_part_of_the_preference_for_errors() -> None:
    buffer = RolloutReplay(1, Replay())
    buffer.add(make_rollout(0, [1.0, 2.0, 8.0]))
    cells, sampled = buffer.sample(np.random.default_rng(0))
    expected = np.array([1.0, 2.0, 8.0])[cells] ** (-ALPHA * BETA)
    assert len(set(cells)) > 1
    np.testing.assert_allclose(sampled.weight, np.tile(expected / expected.mean(), (T, 1)), rtol=1e-6)


def test_a_trajectory_without_a_valid_step_or_a_finite_error_is_never_sampled() -> None:
    rollout = make_rollout(0, [1.0, np.nan, 0.0])
    rollout.valid[:, 0] = False
    buffer = RolloutReplay(3, Replay())
    buffer.add(rollout)
    assert count_draws(buffer, 20)[2] == 1


def test_a_priority_is_of_the_largest_and_the_mean_error_of_valid_steps() -> None:
    rollout = make_rollout(0)
    rollout.valid[:] = np.array([True, True, False, False, False])[:, None]
    rollout.set_errors(np.tile(np.array([[1.0], [-3.0], [50.0], [50.0], [50.0]]), B))
    assert rollout.error == pytest.approx([0.9 * 3 + 0.1 * 2] * B)


def test_a_restored_buffer_samples_the_same_and_one_of_other_shapes_begins_again() -> None:
    buffer = RolloutReplay(3, Replay())
    for seed in range(4):
        buffer.add(make_rollout(seed, [1.0, 2.0, 3.0 + seed]))
    restored, larger = RolloutReplay(3, Replay()), RolloutReplay(4, Replay())
    restored.restore(buffer.save())
    larger.restore(buffer.save())
    assert larger.is_empty
    own, theirs = (each.sample(np.random.default_rng(1))[1] for each in (buffer, restored))
    assert np.array_equal(own.obs, theirs.obs)
    restored.add(make_rollout(9, columns=2))
    assert np.count_nonzero(restored.priorities) == 2


@pytest.mark.parametrize(("options", "exponent"), [(Replay(alpha=1.0, beta=1.0), 1.0), (Replay(kind="uniform"), 0.0)])
def test_the_options_of_the_sampler_act(options: Replay, exponent: float) -> None:
    errors = np.array([1.0, 2.0, 8.0])
    buffer = RolloutReplay(2, options)
    for seed in range(2):
        buffer.add(make_rollout(seed, errors.tolist()))
    expected = np.concatenate([errors / 4, errors]) ** exponent
    np.testing.assert_allclose(count_draws(buffer), expected / expected.sum(), atol=0.02)
    cells, sampled = buffer.sample(np.random.default_rng(0))
    weights = errors[cells % B] ** -exponent
    np.testing.assert_allclose(sampled.weight[0], weights / weights.mean(), rtol=1e-6)


def test_a_sampler_of_the_user_gets_the_cells_in_their_order_and_gives_the_weights(tmp_path: Path) -> None:
    (tmp_path / "newest.py").write_text(
        "import numpy as np\n"
        "from slipstream.experience.replay_buffer.samplers import uniform\n"
        "class Sampler(uniform.Sampler):\n"
        "    def put(self, cells, valid):\n"
        "        self.order = cells[valid]\n"
        "    def sample(self, count, rng, beta, batches=1):\n"
        "        return self.order[-count:], np.full(count, 0.5)\n"
    )
    buffer = RolloutReplay(3, Replay(kind=str(tmp_path / "newest.py")))
    for seed in range(5):
        buffer.add(rollout := make_rollout(seed))
        sampled = buffer.sample(np.random.default_rng(0))[1]
        assert np.array_equal(sampled.obs, rollout.obs)
        assert np.array_equal(sampled.weight, np.full((T, B), 0.5))
