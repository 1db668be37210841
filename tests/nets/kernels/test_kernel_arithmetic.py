"""Matrix multiplication, elementary functions, random numbers and optimizers, against NumPy and torch."""

from __future__ import annotations

import numpy as np
import pytest
import torch
from kernels import floats, kernels, needs_kernels
from scipy import stats
from torch import nn

from slipstream.nets.distributions import Head
from slipstream.nets.kernels.distributions import Distribution
from slipstream.nets.kernels.layers import ACTIVATIONS
from slipstream.nets.kernels.optimizer import CompiledArithmetic
from slipstream.nets.kernels.parameters import Parameters

pytestmark = needs_kernels
SIZES = (0, 1, 2, 3, 5, 7, 8, 13, 16, 31, 33, 64, 65, 100, 130, 257, 300)


def laid_out(array: np.ndarray, rng: np.random.Generator) -> np.ndarray:
    """A copy in a random layout: by rows, by columns, or with gaps."""
    steps = [(1, 1), (1, 1), (2, 1), (1, 2)][rng.integers(4)]
    room = np.full(
        [step * n + 3 for step, n in zip(steps, array.shape, strict=True)], np.nan, np.float32, "CF"[rng.integers(2)]
    )
    view = room[1 :: steps[0], 2 :: steps[1]][: array.shape[0], : array.shape[1]]
    view[:] = array
    return view


@pytest.mark.parametrize("seed", range(6))
def test_products_are_right_and_the_same_in_every_layout(seed: int) -> None:
    rng = np.random.default_rng(seed)
    for _ in range(40):
        m, k, n = rng.choice(SIZES, 3)
        x, y = floats(rng, m, k) * (rng.random((m, k)) < rng.choice([0.1, 0.5, 1])), floats(rng, k, n)
        add, start = rng.random() < 0.3, floats(rng, m, n)
        bias = floats(rng, n) if not add and rng.random() < 0.5 else None
        found = [laid_out(start, rng) for _ in range(3)]
        for out in found:
            kernels().product(laid_out(x, rng), laid_out(y, rng), bias, add, out)
        expected = x.astype(np.float64) @ y + (start if add else 0 if bias is None else bias)
        np.testing.assert_allclose(found[0], expected, atol=1e-4)
        assert all(np.array_equal(out, found[0]) for out in found)


def test_skipping_zeros_changes_no_bit_and_keeps_nan() -> None:
    rng = np.random.default_rng(0)
    x, y = np.maximum(floats(rng, 40, 100), 0), floats(rng, 100, 128)
    x[3, 7] = np.nan
    sparse, dense = np.empty((2, 40, 128), np.float32)
    kernels().product(x, y, None, False, sparse)
    for row in range(40):  # one row is never worth skipping
        kernels().product(x[row : row + 1], y, None, False, dense[row : row + 1])
    assert np.array_equal(sparse, dense, equal_nan=True)
    assert np.isnan(sparse).all(1).tolist() == [row == 3 for row in range(40)]


@pytest.mark.parametrize("rows", [1, 3, 16])
def test_few_sparse_rows_have_the_bits_of_a_dense_product(rows: int) -> None:
    rng = np.random.default_rng(rows)
    x, y, bias = floats(rng, 40, 2592), floats(rng, 2592, 144), floats(rng, 144)
    x[:rows] *= rng.random((rows, 2592)) < 0.1
    dense, sparse = np.empty((40, 144), np.float32), np.empty((rows, 144), np.float32)
    for start, add in ((None, False), (bias, False), (None, True)):
        kernels().product(np.asfortranarray(x), np.asfortranarray(y), start, add, dense)
        kernels().product(x[:rows], y, start, add, sparse)
        assert np.array_equal(sparse, dense[:rows])


F = np.zeros((4, 4), np.float32)


@pytest.mark.parametrize(
    ("name", "arguments", "message"),
    [
        ("product", (F, F[:3], None, False, F.copy()), "argument 2 has another shape"),
        ("product", (F, F.astype(np.float64), None, False, F.copy()), "argument 2 has another dtype"),
        ("product", (F[0], F, None, False, F.copy()), "argument 1 has another number of axes"),
        ("product", (F, F, F[:, 0], False, F.copy()), "argument 3 is not contiguous"),
        ("product", (F, F, None, False, np.broadcast_to(F, F.shape)), "read-only"),
        ("product", (F, F, None, False), "takes 5 arguments"),
        ("product", (None, F, None, False, F.copy()), "NoneType"),
        ("layers_forward", (np.array([[4, 4, 1, *[0] * 9]]), F, F, None, F.copy()), "requires size >= 0"),
        ("gather_maps", (F, np.full((1, 1), 4, np.int32), F[:1, :, None].copy()), "requires rows_fit"),
        ("evaluate", (np.array([4]), F, None, F[:, :1] + 4, *F[:2].copy(), np.tile(F, 2)), "requires action"),
    ],
)
def test_a_call_that_would_leave_its_arrays_is_refused(name: str, arguments: tuple, message: str) -> None:
    with pytest.raises((ValueError, TypeError), match=message):
        getattr(kernels(), name)(*arguments)


@pytest.mark.parametrize("name", [*ACTIVATIONS][1:])
def test_activations_are_accurate_and_keep_nan(name: str) -> None:
    with_arguments = {"gelu_by_tanh": nn.GELU("tanh"), "elu": nn.ELU(0.3), "leaky_relu": nn.LeakyReLU(0.3)}
    exact = with_arguments.get(name) or getattr(nn.functional, name)
    sizes = np.concatenate([np.geomspace(1e-30, 1e30, 4001), np.linspace(0, 12, 20001), [np.nan]])
    x = np.concatenate([sizes, -sizes]).astype(np.float32)
    found = x.copy()
    kernels().activate(ACTIVATIONS[name], 0.3, found, found)
    np.testing.assert_allclose(
        found, exact(torch.from_numpy(x).double()), rtol=5e-7, atol=0 if name == "tanh" else 1e-6
    )


def test_normal_numbers_are_normal_and_independent() -> None:
    first, second = np.empty((2, 400_000), np.float32)
    kernels().normal(1, first)
    kernels().normal(2, second)
    assert stats.kstest(first, "norm").pvalue > 0.01
    assert 15 < np.count_nonzero(np.abs(first) > 3.9) < 65  # 38 are expected
    for other in (second, np.roll(first, 1)):
        assert abs(np.corrcoef(first, other)[0, 1]) < 0.006
        assert abs(np.corrcoef(first**2, other**2)[0, 1]) < 0.006


def test_samples_follow_their_distribution_and_mask() -> None:
    logits, n = np.array([0.5, 30.0, -1.0, 0.0, 2.0, 1.0]), 40_000
    params = np.tile(np.array([*logits, 3.0, np.log(0.5)], np.float32), (n, 1))
    mask = np.tile(np.array([1, 0, 1, 1, 1, 1, 1], bool), (n, 1))
    action = Distribution(kernels(), Head("mixed", (4, 2), 1)).sample(params, np.random.default_rng(0), mask)
    first, second = np.exp(logits[[0, 2, 3]]), np.exp(logits[4:])
    joint = np.outer(first / first.sum(), second / second.sum())
    counts = np.bincount((2 * action[:, 0] + action[:, 1]).astype(int), minlength=8).reshape(4, 2)
    assert not counts[1].any()
    assert stats.chisquare(counts[[0, 2, 3]].ravel(), n * joint.ravel()).pvalue > 0.01
    assert stats.kstest(action[action[:, 0] == 0, 2], stats.norm(3, 0.5).cdf).pvalue > 0.01


def test_a_sample_from_nan_is_an_allowed_action() -> None:
    params, mask = np.full((1, 3), np.nan, np.float32), np.array([[False, True, False]])
    assert Distribution(kernels(), Head("categorical", (3,))).sample(params, np.random.default_rng(0), mask) == [1]


def test_initial_weights_are_orthogonal_with_their_gain() -> None:
    shapes = {"torso.layers.0.weight": (64, 5), "torso.layers.1.weight": (64, 64), "pi.weight": (3, 64)}
    flat = Parameters(kernels(), [*shapes.items(), ("weights.0", (2, 25, 40))])
    flat.initialize(7, 0.0)
    for name, gain in zip(shapes, (2**0.5, 2**0.5, 0.01), strict=True):
        np.testing.assert_allclose(np.linalg.svd(flat.get_weight(name), compute_uv=False), gain, rtol=1e-3)
    assert stats.kstest(flat.get_weight("weights.0").ravel(), stats.uniform(-0.2, 0.4).cdf).pvalue > 0.01


@pytest.mark.parametrize("in_place", [True, False])
@pytest.mark.parametrize(
    ("kind", "moments", "stock"),
    [
        ("adam", 2, lambda p: torch.optim.Adam(p, 0.01, eps=1e-5)),
        ("rmsprop", 1, lambda p: torch.optim.RMSprop(p, 0.01, alpha=0.9, eps=1e-5)),
        ("sgd", 0, lambda p: torch.optim.SGD(p, 0.01)),
    ],
)
def test_optimizers_equal_torchs(kind: str, moments: int, stock: object, in_place: bool) -> None:
    rng, arithmetic = np.random.default_rng(0), CompiledArithmetic(kernels(), kind, 1e-5, 0.9)
    state = [floats(rng, 101), *np.zeros((moments, 101), np.float32)]
    expected = torch.tensor(state[0], requires_grad=True)
    optimizer = stock([expected])
    for count in range(1, 31):
        expected.grad = torch.from_numpy(floats(rng, 101))
        optimizer.step()
        after = state if in_place else [np.empty_like(array) for array in state]
        arithmetic.step(expected.grad.numpy(), state, after, count, 0.01)
        state = after
    np.testing.assert_allclose(state[0], expected.detach(), atol=2e-6)


def test_moments_never_become_denormal() -> None:
    arithmetic, state = CompiledArithmetic(kernels(), "adam", 1e-8, 0.0), list(np.ones((3, 16), np.float32))
    for count in range(1, 1000):
        arithmetic.step(np.zeros(16, np.float32), state, state, count, 1e-3)
        assert state[1][0] == 0 or state[1][0] >= np.finfo(np.float32).tiny
    assert not state[1].any()


def test_polyak_averaging_and_the_search_for_a_nonzero() -> None:
    arithmetic = CompiledArithmetic(kernels(), "adam", 1e-8, 0.0)
    weights, before, after = floats(np.random.default_rng(0), 3, 37)
    arithmetic.update_target(weights, before, after, 0.25)
    np.testing.assert_allclose(after, 0.25 * weights + 0.75 * before, atol=1e-6)
    assert arithmetic.is_zero(np.zeros(37, np.float32))
    assert not any(arithmetic.is_zero(row) for row in np.eye(37, dtype=np.float32))
