"""`lqr`: Riccati's equation, the identified model, and a whole run."""

from __future__ import annotations

import os
import signal
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from browser import CHROMIUM, browser
from harness import finish, start, until
from linear_plants import Cart, Delayed, Mirrored, Runaway, push_gently
from plants import Match

import slipstream as ss
from slipstream.algos.lqr import Hyperparameters, design_feedback
from slipstream.tools.report.write import report

linalg = pytest.importorskip("scipy.linalg")
GAMMA = Hyperparameters.gamma
OPTIONS = {"algorithm": "lqr", "show": "none"}


def solve_exactly(a: np.ndarray, b: np.ndarray, q: np.ndarray, r: np.ndarray, n: Any = None) -> np.ndarray:
    """Return the K of u = -K x."""
    a, b = np.sqrt(GAMMA) * a, np.sqrt(GAMMA) * b
    n = np.zeros(b.shape) if n is None else n
    p = linalg.solve_discrete_are(a, b, q, r, s=n)
    return np.linalg.solve(r + b.T @ p @ b, b.T @ p @ a + n.T)


@pytest.mark.parametrize("seed", range(30))
def test_the_gain_is_that_of_scipy_on_a_random_plant(seed: int) -> None:
    rng = np.random.default_rng(seed)
    outputs, actions, order = rng.integers(1, 5, 3)
    size = order * (outputs + actions)
    dynamics = np.vstack([np.zeros(outputs), rng.normal(0, 1 / np.sqrt(size), (actions + size, outputs))])
    root = rng.normal(size=(actions + size, actions + size))
    cost = linalg.block_diag(0, root @ root.T + np.eye(len(root)))
    step = np.vstack([dynamics[1:].T, np.eye(size - outputs, actions + size)])
    u, z = slice(1, 1 + actions), slice(1 + actions, None)
    wanted = solve_exactly(step[:, actions:], step[:, :actions], cost[z, z], cost[u, u], cost[z, u])
    gain = design_feedback(Hyperparameters(), dynamics, cost, actions)
    assert -gain[:, 1:] == pytest.approx(wanted, abs=2e-3 * np.abs(wanted).max())
    assert gain[:, 0] == pytest.approx(0, abs=1e-9)


def test_a_cost_without_a_minimum_has_no_gain() -> None:
    assert design_feedback(Hyperparameters(), np.array([[0.0], [1.0], [0.5], [0.0]]), -np.eye(4), 1) is None


def control_optimally(obs: np.ndarray) -> np.ndarray:
    return -solve_exactly(Cart.A, Cart.B, Cart.Q, Cart.R) @ obs


@pytest.fixture(scope="module")
def cart(tmp_path_factory: pytest.TempPathFactory) -> ss.Result:
    return ss.train(Cart, total_steps=15_000, run=tmp_path_factory.mktemp("lqr") / "run", **OPTIONS)


@pytest.mark.slow
@pytest.mark.trains
def test_an_unstable_plant_gets_nearly_its_optimal_cost(cart: ss.Result) -> None:
    assert ss.evaluate(cart, 50).mean > 1.03 * ss.evaluate(control_optimally, 50, env=Cart).mean
    assert ss.replay(cart).identical


@pytest.mark.trains
def test_the_model_is_the_plant_in_its_own_units(cart: ss.Result) -> None:
    model = ss.linear_model(cart)
    assert model.states[:2] == ["observation[0] (t)", "observation[1] (t)"]
    assert model.B[:2] == pytest.approx(Cart.B, abs=5e-3)
    assert max(np.abs(np.linalg.eigvals(model.A))) == pytest.approx(max(np.linalg.eigvals(Cart.A)), abs=0.01)
    assert max(np.abs(model.poles)) < 1
    assert pytest.approx(solve_exactly(model.A, model.B, model.Q, model.R, model.N), abs=0.02) == model.K

    policy, env = ss.load(cart), Cart()
    obs, _ = env.reset(seed=0)
    window = np.zeros(len(model.states))
    action = np.zeros(1)
    policy.reset()
    for _ in range(70):
        window = np.concatenate([obs, action, window[:-3]])
        action = policy.act(obs)
        obs, *_ = env.step(action)
    assert action == pytest.approx(model.u0 - model.K @ (window - model.x0), abs=1e-3)


@pytest.mark.trains
def test_python_control_takes_the_model_and_finds_its_gain(cart: ss.Result) -> None:
    control = pytest.importorskip("control")
    model = ss.linear_model(cart)
    g = model.gamma**0.5
    assert control.dlqr(g * model.A, g * model.B, model.Q, model.R, model.N)[0] == pytest.approx(model.K, abs=0.02)
    closed = control.ss(model.A - model.B @ model.K, model.B, np.eye(model.outputs, len(model.A)), 0, dt=1)
    assert np.abs(closed.poles()).max() == pytest.approx(abs(model.poles[0]))
    assert (model.is_closed_loop, model.description) == (False, "A and B are of the plant, and u is its action")
    assert (model.projection, model.offset) == (pytest.approx(np.eye(2)), pytest.approx(0, abs=1e-6))


@pytest.mark.trains
def test_a_fine_tuned_regulator_keeps_its_model(cart: ss.Result, tmp_path: Path) -> None:
    tuned = ss.train(Cart, init=cart, algorithm="cmaes", total_steps=2_000, verdict=False, run=tmp_path, show="none")
    model, original = ss.linear_model(tuned), ss.linear_model(cart)
    for name in ("A", "B", "Q", "K", "x0", "gamma"):
        assert getattr(model, name) == pytest.approx(getattr(original, name))
    assert "before it was fine-tuned" in model.description


@pytest.mark.slow
def test_with_a_controller_the_model_says_that_it_is_the_closed_loop(tmp_path: Path) -> None:
    run = ss.train(Cart, base=push_gently, total_steps=20_000, run=tmp_path, **OPTIONS)
    assert run.verdict.beats_base
    with pytest.warns(UserWarning, match="closed loop with the controller push_gently, not of the plant"):
        model = ss.linear_model(run)
    assert model.actions == ["correction of action"]
    assert model.states[:3] == ["observation[0] (t)", "observation[1] (t)", "base_action (t)"]


@pytest.mark.slow
def test_the_projection_of_many_sensors_gives_the_policys_actions(tmp_path: Path) -> None:
    run = ss.train(Mirrored, total_steps=20_000, verdict=False, run=tmp_path, **OPTIONS)
    model, policy, env = ss.linear_model(run), ss.load(run), Mirrored()
    assert model.projection.shape == (model.outputs, len(model.features)) == (model.outputs, 60)
    obs, _ = env.reset(seed=0)
    window, action = np.zeros(len(model.states)), np.zeros(1)
    policy.reset()
    for _ in range(40):
        newest = np.append(model.projection @ obs + model.offset, action)
        window = np.concatenate([newest, window[: -len(newest)]])
        action = policy.act(obs)
        obs, *_ = env.step(action)
    assert action == pytest.approx(model.u0 - model.K @ (window - model.x0), abs=2e-3)


@pytest.mark.trains
def test_its_c_header_is_small(cart: ss.Result, tmp_path: Path) -> None:
    assert ss.export(cart, out=tmp_path / "cart.h").bytes < 30_000


@pytest.mark.trains
@pytest.mark.skipif(CHROMIUM is None, reason="needs Chromium")
def test_the_report_shows_gains_poles_and_a_step_response(cart: ss.Result, tmp_path: Path) -> None:
    with browser(tmp_path) as tab:
        tab.open(report([cart.directory]).absolute().as_uri())
        text = tab.wait("document.body.innerText")
        assert not tab.problems
    for words in (
        "observation[1] (t)",
        "RMS error",
        "Stability holds for the model, not for the plant",
        "Step response",
    ):
        assert words in text


@pytest.mark.slow
@pytest.mark.parametrize(
    ("env", "steps", "least"), [(Runaway, 10_000, -6), (Mirrored, 15_000, -6), (Delayed, 60_000, -70)]
)
def test_unbounded_actions_many_sensors_and_a_long_dead_time(
    env: Any, steps: int, least: float, tmp_path: Path
) -> None:
    assert ss.train(env, total_steps=steps, run=tmp_path, **OPTIONS).verdict.mean > least


@pytest.mark.slow
@pytest.mark.parametrize("option", ["base", "init"])
def test_it_improves_on_a_controller_that_keeps_the_plant_stable(option: str, tmp_path: Path) -> None:
    verdict = ss.train(Cart, total_steps=20_000, run=tmp_path, **{option: push_gently}, **OPTIONS).verdict
    assert verdict.comparisons[0].name == "the controller push_gently"
    assert verdict.comparisons[0].outcome == "better"


@pytest.mark.trains
def test_the_verdict_says_where_it_has_failed(tmp_path: Path) -> None:
    run = ss.train("MountainCarContinuous-v0", total_steps=6_000, run=tmp_path, **OPTIONS)
    assert "LQR has failed here" in str(run.verdict)


@pytest.mark.heavy
def test_discrete_actions_are_refused_in_one_line(tmp_path: Path) -> None:
    with pytest.raises(ss.ConfigError, match=r"^[^\n]*continuous[^\n]*$"):
        ss.train(Match, run=tmp_path, **OPTIONS)


@pytest.mark.trains
def test_another_algorithm_has_no_linear_model(tmp_path: Path) -> None:
    run = ss.train(Cart, total_steps=100, verdict=False, run=tmp_path, show="none")
    with pytest.raises(ss.ConfigError, match="only a run of lqr"):
        ss.linear_model(run)


@pytest.mark.guarantee
@pytest.mark.slow
def test_a_killed_run_is_resumed_and_replayed(tmp_path: Path) -> None:
    run = tmp_path / "run"
    options = ["--algo", "lqr", "--total-steps", 10**8, "--watch.checkpoint-every", 1, "--run", run]
    process = start("train", "linear_plants:Cart", *options)
    until(lambda: len(list(run.glob("checkpoints/[0-9]*"))) > 1, 100)
    os.killpg(process.pid, signal.SIGKILL)
    finish(process)
    resumed = ss.resume(run, total_steps=ss.load(run).steps + 8_000, show="none")
    assert resumed.verdict.mean > -6
    assert ss.replay(run).identical
