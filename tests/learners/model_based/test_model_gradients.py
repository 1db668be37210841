"""The parts of `mbpg`: its kernels against autograd, its optimizer against torch's, and its data."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
import torch
from gymnasium.spaces import Box

from slipstream.algos.compiled.mbpg import CompiledGradients
from slipstream.algos.mbpg import Hyperparameters, Networks, Plant, Sequences
from slipstream.config.files import run_from_dict
from slipstream.envs.description import Description, describe_spaces
from slipstream.experience.replay_buffer.shared_steps import write_shared_steps
from slipstream.learners.model_based.adam import Adam
from slipstream.learners.model_based.autograd import TorchGradients
from slipstream.learners.model_based.dataset import Dataset, Scales, compute_traces, find_exogenous_features
from slipstream.learners.model_based.shared_steps import read_shared_steps
from slipstream.learners.model_based.state import describe_transition, size_networks
from slipstream.nets.kernels import library
from slipstream.nets.kernels.skip_mlp import CompiledSkipMLP


def describe(features: int, actions: int) -> Description:
    return describe_spaces(
        SimpleNamespace(observation_space=Box(-9, 9, (features,)), action_space=Box(0, 4, (actions,)))
    )


def compute_everything(seed: int, kernels: library.Library | None) -> list[np.ndarray]:
    rng = np.random.default_rng(seed)

    def sample(*shape: int) -> np.ndarray:
        return rng.standard_normal(shape, np.float32)

    n, m, steps, count, width, model_width = rng.integers(1, [20, 5, 7, 60, 70, 140]).tolist()
    run = run_from_dict({"algorithm": "mbpg", "algo": {"width": width, "model_width": model_width, "gamma": 0.9}})
    sizes = size_networks(run, describe(n, m))
    weights = Networks(*(size.sample_weights(rng) + 0.1 * sample(size.size) for size in sizes))
    weights.reward[-1] = 3  # so that terminations matter
    modelled = np.float32(sample(n) > -1)
    plant = Plant(0.1 + abs(sample(n)) / 3, modelled, -1 - abs(sample(n)), 1 + abs(sample(n)), seed % 2, -3.0, 2.0)
    if derived := n // 3 * (seed % 3 > 0):
        modelled[-derived:] = 0
        sources = rng.integers(n - derived, size=(2, derived), dtype=np.int32)
        plant.low[-derived:], plant.high[-derived:] = -1e6, 1e6
        plant = plant._replace(sources=sources, coefficients=sample(6, derived))
    changes, given, errors = sample(3, steps, count, n)
    valid = np.float32(sample(steps, count, 1) > -1)
    real = Sequences(sample(count, 2 * n + m), sample(steps, count, m), changes, given * (1 - modelled), errors, valid)
    if kernels is None:
        gradients = TorchGradients(run, sizes, weights, plant)
    else:
        nets = Networks(*(CompiledSkipMLP(kernels, *each) for each in zip(sizes, weights, strict=True)))
        gradients = CompiledGradients(run.algo, nets, plant)
    loss, gradient, imagined = gradients.differentiate_policy(real, real.actions / 2)
    return [
        loss,
        gradient.copy(),
        *imagined,
        *gradients.differentiate_model(real),
        *gradients.differentiate_reward(real.start, sample(count), 1 - valid[0, :, 0]),
        *gradients.differentiate_critic(real.start, sample(count), abs(sample(count))),
        *gradients.differentiate_clone(real.start[:, :n].copy(), real.actions[0]),
        gradients.estimate_values(real.start),
        gradients.predict_changes(real.start, real.actions, real.given),
        gradients.predict_changes(real.start, real.actions[:1], real.given[:1]),
    ]


@pytest.mark.parametrize("seed", range(12))
def test_the_kernels_agree_with_autograd_and_with_each_other(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    results = []
    for name in library.INSTRUCTION_SETS:
        monkeypatch.setenv(library.VARIABLE, name)
        if kernels := library.get_library():
            results.append(compute_everything(seed, kernels))
    if not results:
        pytest.skip("there are no kernels")
    for expected, first, *others in zip(compute_everything(seed, None), *results, strict=True):
        np.testing.assert_allclose(first, expected, atol=5e-4 * np.abs(expected).max())
        assert all(np.array_equal(first, other) for other in others)


def test_adam_is_that_of_torch_and_skips_a_gradient_that_is_not_finite() -> None:
    rng = np.random.default_rng(0)
    ours = Adam(np.zeros(5, np.float32), np.zeros(11, np.float32), momentum=0.7)
    weights = torch.zeros(5, requires_grad=True)
    theirs = torch.optim.Adam([weights], 0.1, (0.7, 0.99))
    for gradient in rng.standard_normal((70, 5), np.float32) / 2:
        weights.grad = torch.tensor(gradient)
        torch.nn.utils.clip_grad_norm_([weights], 1)
        theirs.step()
        assert ours.step(gradient, 0.1)
        assert not ours.step(gradient * np.nan, 0.1)
    np.testing.assert_allclose(ours.weights, weights.detach(), atol=1e-4)


@pytest.mark.parametrize("decay", [0.0, 0.75, 0.99])
def test_traces_follow_their_recursion_within_each_episode(decay: float) -> None:
    positions = np.r_[0:90, 0:1, 0:9]
    changes = np.random.default_rng(0).standard_normal((100, 2), np.float32)
    expected = np.zeros_like(changes)
    for row in np.flatnonzero(positions):
        expected[row] = decay * expected[row - 1] + (1 - decay) * changes[row - 1]
    np.testing.assert_allclose(compute_traces(changes, positions, decay), expected, atol=1e-3)


def test_a_sequence_stays_within_the_episode_of_one_actor() -> None:
    steps = np.zeros(6, describe_transition(describe(1, 1)))
    steps["worker"] = 0, 1, 0, 1, 0, 0
    steps["age"] = 0, 1, 1, 2, 2, 0
    steps["next_obs"][:, 0] = 1, 2, 3, 4, 5, 6
    steps["terminated"] = 0, 0, 0, 0, 1, 1
    one = np.ones(1, np.float32)
    data = Dataset(replace(Hyperparameters(), gamma=0.5), steps, Scales(0 * one, one, one, 2.0, 1.0), 0 * one)
    real = data.take_sequences(data.by_time[[0, 1, 5]], 4)
    assert real.changes[..., 0].T.tolist() == [[1, 3, 5, 0], [2, 4, 0, 0], [6, 0, 0, 0]]
    assert data.terminated[data.by_time].tolist() == [0, 0, 0, 0, 0, 1]  # the other is a time limit
    assert data.plant.terminal_reward == -4


def test_a_feature_is_exogenous_if_it_changes_alike_in_every_pair_of_probes() -> None:
    steps = np.zeros((2, 2, 8), describe_transition(describe(3, 1)))
    steps["worker"][1] = 1
    steps["probe"] = [[1], [2]]
    steps["next_obs"][..., :2] = 1
    steps["next_obs"][1, 1, 7, 1] = 2
    assert find_exogenous_features(steps.ravel()).tolist() == [True, False, False]


def test_shared_steps_become_transitions_with_unit_actions(tmp_path: Path) -> None:
    arrays = {"obs": [[0], [1], [2], [9], [5], [6]], "action": [[0], [2], [4]], "reward": [1, 2, 3]}
    arrays |= {"terminated": [True, False, False], "length": [2, 0, 1]}
    write_shared_steps(tmp_path, 10, 5, {name: np.array(values) for name, values in arrays.items()})
    assert not len(read_shared_steps(tmp_path, 9, describe(1, 1)))
    steps = read_shared_steps(tmp_path, 10, describe(1, 1))
    columns = [steps[name].ravel().tolist() for name in ("obs", "next_obs", "action", "age", "terminated")]
    assert columns == [[0, 1, 5], [1, 2, 6], [-1, 0, 1], [0, 1, 0], [0, 1, 0]]
