"""The products of `sparse_backprop` against NumPy's, and the runs that use them."""

from __future__ import annotations

from typing import Any

import numpy as np
import pytest
from kernels import needs_kernels as compiled
from slipstream.compat import sparse_backprop

from slipstream.assembly.environment import make_environment
from slipstream.assembly.policy_copy import PolicyCopy
from slipstream.config.files import run_from_dict
from slipstream.config.run import UserObjects
from slipstream.config.seeding import Role, derive_seeds
from slipstream.planning.completion import complete_run
from slipstream.workers.updates.autograd import Backward

SIZES = (0, 1, 3, 8, 31, 64, 65, 96, 128, 160, 200, 256, 257, 300)  # about the edges of registers, blocks and strips
LAYOUTS = ("rows", "columns", "apart", "backwards")
GUARD = np.float32(777)


def laid(values: Any, layout: str) -> Any:
    """The same numbers, lying so in the middle of a larger array of `GUARD`, which is its `base`."""
    rows, columns = values.shape
    whole = np.full((2 * rows + 3, 2 * columns + 3), GUARD, order="F" if layout == "columns" else "C")
    step = 2 if layout == "apart" else 1
    view = whole[1 : 1 + step * rows : step, 1 : 1 + step * columns : step]
    view = view[::-1, ::-1] if layout == "backwards" else view
    view[:] = values
    return view


@compiled
@pytest.mark.parametrize("seed", range(8))
def test_products_are_those_of_numpy(seed: int) -> None:
    """Of any shapes, layouts and options; small whole numbers, so that every sum is exact."""
    rng = np.random.default_rng(seed)

    def drawn(*shape: int) -> Any:
        return rng.integers(-3, 4, shape).astype(np.float32)

    for _ in range(60):
        m, k, n = rng.choice(SIZES, 3)
        a, b = drawn(m, k) * (rng.random((m, k)) < rng.choice([0.0, 0.1, 0.5, 1.0])), drawn(k, n)
        every = {
            "bias": drawn(2 * n)[::2],
            "times": drawn(2 * m)[::2],
            "relu": True,
            "gate": laid(drawn(m, n), "rows"),
            "flip": drawn(n).clip(0, 1),
        }
        given = {name: value for name, value in every.items() if rng.random() < 0.6}
        wanted = a @ b + np.outer(given.get("times", np.ones(m)), given.get("bias", np.zeros(n)))
        if "relu" in given:
            wanted = wanted.clip(0)
        if "gate" in given:
            wanted *= (given["gate"] > 0) != (given.get("flip", 0) != 0)
        first, second, third = rng.choice(LAYOUTS, 3, p=[0.4, 0.4, 0.1, 0.1])
        out = laid(np.full((m, n), np.nan), third)
        assert sparse_backprop.multiply_sparse(laid(a, first), laid(b, second), out, **given) is out
        np.testing.assert_array_equal(out, wanted, f"{m, k, n}, {first, second, third}, {list(given)}")
        out[:] = GUARD
        assert (out.base == GUARD).all()


@compiled
def test_bits_do_not_depend_on_where_arrays_lie() -> None:
    """Else a run could not be executed again."""
    rng = np.random.default_rng(0)
    a, b = rng.standard_normal((2, 256, 256), np.float32)
    a = a.clip(0)
    found = [sparse_backprop.multiply_sparse(laid(a, how), laid(b, how), laid(a, how)).tobytes() for how in LAYOUTS]
    assert len(set(found)) == 1
    np.testing.assert_allclose(np.frombuffer(found[0], np.float32), (a.astype(float) @ b).ravel(), atol=1e-4)


@compiled
@pytest.mark.parametrize("columns", [64, 5])
def test_nan_shows_in_the_result(columns: int) -> None:
    """Learners look for it in the gradient, so neither a ReLU nor a gate may make 0 of it."""
    a, b, out = np.ones((2, 3), np.float32), np.ones((3, columns), np.float32), np.empty((2, columns), np.float32)
    a[1, 2] = np.nan
    sparse_backprop.multiply_sparse(a, b, out, relu=True, gate=np.full_like(out, np.nan))
    assert (out[0] == 3).all()
    assert np.isnan(out[1]).all()


def learning(options: dict[str, Any], new: bool = True) -> tuple[bool, list[str]]:
    """Whether a learner of SAC has sparse layers, and what it says."""
    net = {"activation": "relu", **options.get("net", {})}
    run = run_from_dict(
        {
            "env": "Pendulum-v1",
            "algorithm": "sac",
            "workers": 1,
            "kernels": False,
            "autograd": False,
            **options,
            "net": net,
        }
    )
    run, said = complete_run(run if new else run), []
    policy = PolicyCopy(
        run, UserObjects(), make_environment(run, UserObjects(), 1, derive_seeds(run, Role.EVALUATION, 0)), True
    )
    (own,) = Backward(run, policy.network, policy.target, lambda _, text: said.append(text)).derivatives
    (sparse,) = {
        isinstance(layers, sparse_backprop.SparseLayers) for net in own for layers in (net.actor, *net.critics)
    }
    return sparse, said


@compiled
def test_stored_runs_of_relus_have_sparse_layers() -> None:
    """Runs that were begun without keep their arithmetic, and so their records."""
    assert learning({}) == (True, [])
    assert learning({}, new=False) == (False, [])
    for other in ({"net": {"sparse": False}}, {"net": {"activation": "silu"}}, {"split": {"threads": 2}}):
        assert learning(other) == (False, [])


def test_without_the_module_products_are_dense_and_that_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SLIPSTREAM_KERNELS", "none")
    said = "no sparse matrix multiplication, which only costs time: no kernels, as SLIPSTREAM_KERNELS is none"
    assert learning({}) == (False, [said])
