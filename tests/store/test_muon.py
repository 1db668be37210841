"""Muon's steps against `torch.optim`, and its kernels against its definition in torch."""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import helpers
import numpy as np
import pytest
import torch
from kernels import floats, kernels, needs_kernels

from slipstream.nets.kernels import library
from slipstream.nets.kernels.optimizer import CompiledArithmetic
from slipstream.store.contribution import Contribution
from slipstream.store.layout import Layout, Snapshot
from slipstream.store.muon import HiddenMatrix, find_directions
from slipstream.store.optimizer import SharedOptimizer, get_state_layout
from slipstream.store.parameters import Store
from slipstream.store.torch_arithmetic import compute_muon_direction

WIDE, TALL = HiddenMatrix(16, 8, 20), HiddenMatrix(192, 24, 6)
SIZE = 352
EPSILON, RATE = 1e-5, 0.01
SIDES = (2, 3, 7, 16, 31, 33, 64, 70, 130, 300)
each_arithmetic = pytest.mark.parametrize("compiled", [False, pytest.param(True, marks=needs_kernels)])


@contextmanager
def open_optimizer(folder: Path, compiled: bool, **fields: object) -> Iterator[tuple[Store, SharedOptimizer]]:
    layout = replace(Layout(SIZE, get_state_layout("muon", SIZE), 0, workers=1, matrices=(WIDE, TALL)), **fields)
    arithmetic = CompiledArithmetic(kernels(), "muon", EPSILON, 0.99) if compiled else None
    with helpers.open_store(folder, layout, np.zeros(SIZE, np.float32)) as store:
        yield store, SharedOptimizer(store, "muon", EPSILON, 0.99, arithmetic=arithmetic)


def push(store: Store, optimizer: SharedOptimizer, gradient: np.ndarray, direction: np.ndarray | None = None) -> None:
    contribution = Contribution(gradient, True, 1, store.tick, store.tick, 0, 0, 0, np.zeros(0), direction=direction)
    with store.update(lazy=True) as slot:
        assert optimizer.apply(slot, [contribution], lambda steps: RATE)


@pytest.mark.skipif(not hasattr(torch.optim, "Muon"), reason="torch has Muon from 2.9 on")
@each_arithmetic
def test_steps_equal_muon_and_adam_of_torch(tmp_path: Path, compiled: bool) -> None:
    rng = np.random.default_rng(0)
    matrices = [torch.zeros(each.rows, each.columns, requires_grad=True) for each in (WIDE, TALL)]
    flat = torch.zeros(SIZE, requires_grad=True)
    muon = torch.optim.Muon(matrices, RATE, weight_decay=0, momentum=0.9, adjust_lr_fn="match_rms_adamw")
    adam = torch.optim.Adam([flat], RATE, eps=EPSILON)
    with open_optimizer(tmp_path, compiled) as (store, optimizer):
        for _ in range(30):
            gradient = floats(rng, SIZE) * np.float32(10 ** rng.uniform(-2, 0))
            flat.grad = torch.from_numpy(gradient)
            for parameter, place in zip(matrices, (WIDE, TALL), strict=True):
                parameter.grad = place.view_in(flat.grad).clone()
            muon.step()
            adam.step()
            push(store, optimizer, gradient)
        found = store.current.weights.copy()
    expected = flat.detach().numpy()
    for parameter, place in zip(matrices, (WIDE, TALL), strict=True):
        error = np.linalg.norm(place.view_in(found) - parameter.detach().numpy())
        assert error < 0.02 * parameter.norm()  # torch orthogonalizes in bfloat16
        place.view_in(expected)[:] = place.view_in(found)
    np.testing.assert_allclose(found, expected, atol=1e-6)


@needs_kernels
@pytest.mark.parametrize("seed", range(4))
def test_the_kernel_finds_the_direction_of_torch_on_every_cpu(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Gradients of a small batch have a low rank, and those of dead units are zero."""
    rng = np.random.default_rng(seed)
    for _ in range(6):
        rows, columns, rank = rng.choice(SIDES, 3)
        size = np.float32(10 ** rng.uniform(-9, 3))
        alive = rng.random((rows, 1)) < 0.8
        gradient, momentum = (size * alive * (floats(rng, rows, rank) @ floats(rng, rank, columns)) for _ in range(2))
        expected = compute_muon_direction(*(torch.from_numpy(each).double() for each in (gradient, momentum))).numpy()
        found = []
        for name in library.INSTRUCTION_SETS:
            monkeypatch.setenv(library.VARIABLE, name)
            if own := library.get_library():
                found.append(np.full_like(gradient, np.nan))
                CompiledArithmetic(own, "muon", EPSILON, 0.99).find_direction(gradient, momentum, found[-1])
        assert np.linalg.norm(found[0] - expected) <= 0.01 * np.linalg.norm(expected)
        assert all(np.array_equal(found[0], other) for other in found)


@each_arithmetic
def test_a_step_is_nearly_orthogonal_and_has_the_size_of_adams(tmp_path: Path, compiled: bool) -> None:
    gradient = floats(np.random.default_rng(1), SIZE)
    WIDE.view_in(gradient)[0] *= 30
    with open_optimizer(tmp_path, compiled) as (store, optimizer):
        push(store, optimizer, gradient)
        values = np.linalg.svd(WIDE.view_in(store.current.weights), compute_uv=False)
    assert values / (0.2 * RATE * math.sqrt(WIDE.columns)) == pytest.approx(0.95, abs=0.3)


@each_arithmetic
def test_a_matrix_without_a_gradient_comes_to_rest(tmp_path: Path, compiled: bool) -> None:
    with open_optimizer(tmp_path, compiled) as (store, optimizer):
        push(store, optimizer, np.zeros(SIZE, np.float32))
        assert not store.current.weights.any()
        push(store, optimizer, floats(np.random.default_rng(2), SIZE))
        for _ in range(300):
            before = store.current.weights.copy()
            push(store, optimizer, np.zeros(SIZE, np.float32))
        np.testing.assert_allclose(store.current.weights, before, atol=1e-6)


@each_arithmetic
def test_a_resting_matrix_keeps_its_weights_and_its_momentum(tmp_path: Path, compiled: bool) -> None:
    gradient = floats(np.random.default_rng(3), SIZE)
    with open_optimizer(tmp_path, compiled, resting=((0, TALL.offset),)) as (store, optimizer):
        push(store, optimizer, gradient)
        before = np.stack([store.current.weights, store.current.optimizer["exp_avg"]])
        gradient[: TALL.offset] = 0
        push(store, optimizer, gradient)
        has_changed = before != [store.current.weights, store.current.optimizer["exp_avg"]]
    assert not has_changed[:, : TALL.offset].any()
    assert has_changed[:, TALL.offset :].all()


@each_arithmetic
def test_a_direction_from_a_pulled_version_needs_no_product_under_the_lock(tmp_path: Path, compiled: bool) -> None:
    gradients = floats(np.random.default_rng(4), 6, SIZE)
    with open_optimizer(tmp_path, compiled) as (store, optimizer):
        for gradient in gradients:
            push(store, optimizer, gradient)
        expected = store.current.trained.copy()
        arithmetic = optimizer.arithmetic
    snapshot = Snapshot(np.zeros(SIZE, np.float32), 0)
    snapshot.momentum = np.zeros(SIZE, np.float32)
    with open_optimizer(tmp_path, compiled) as (store, optimizer):
        optimizer.arithmetic.find_direction = None
        for gradient in gradients:
            store.read(snapshot)
            direction = find_directions(arithmetic, (WIDE, TALL), gradient, snapshot.momentum, np.zeros_like(gradient))
            push(store, optimizer, gradient, direction)
        assert np.array_equal(store.current.trained, expected)
