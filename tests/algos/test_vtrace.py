"""V-trace against its definition as a plain double loop, and what it must come down to; frames stored once."""

from __future__ import annotations

import dataclasses

import helpers
import numpy as np
import pytest
import torch
from hypothesis import given
from hypothesis import strategies as st

from slipstream.algos import a3c, appo, impala, ppo
from slipstream.config.registry import find_algorithm
from slipstream.envs.families.atari import Stack
from slipstream.nets import distributions
from slipstream.nets.heads import log_prob_and_entropy
from slipstream.returns import gae, vtrace
from slipstream.rollout import Rollout

seeds, shapes = st.integers(0, 2**32 - 1), st.tuples(st.integers(1, 9), st.integers(1, 3))
bounds = st.sampled_from([(1.0, 1.0), (2.0, 1.0), (1.5, 0.7), (0.3, 0.3)])
discounts = st.sampled_from([0.0, 0.5, 0.9, 0.99, 1.0])


def experience(T: int, B: int, seed: int, lag: float = 1.0) -> tuple[Rollout, np.ndarray, np.ndarray]:
    """A rollout, values and the target policy's log-probabilities; the same as the behaviour's where `lag` is 0."""
    policy, *_ = helpers.network(helpers.HEADS["categorical"])
    rollout = helpers.random_rollout(policy, T, B, seed)
    rng = np.random.default_rng(seed)
    assert rollout.log_prob is not None
    now = (rollout.log_prob + lag * rng.normal(size=(T, B))).astype(np.float32)
    return rollout, rng.normal(size=(T + 1, B)).astype(np.float32), now


def definition(r: Rollout, value, log_prob, gamma, lam, rho_bar, c_bar):
    """Espeholt et al. 2018, eq. 1, for each row by itself: (v, advantage); NaN where the row is not valid."""
    T, B = r.reward.shape
    ratio = np.exp(log_prob.astype(np.float64) - r.log_prob)
    after = np.where(r.has_bootstrap, r.bootstrap, value[1:]).astype(np.float64)
    v = np.full((T + 1, B), np.nan)
    v[T] = value[T]
    over = r.terminated | r.truncated
    for b in range(B):
        for s in range(T):
            if not r.valid[s, b]:
                continue
            total, product = float(value[s, b]), 1.0
            for t in range(s, T):
                if not r.valid[t, b]:
                    break
                delta = r.reward[t, b] + gamma * after[t, b] * (not r.terminated[t, b]) - value[t, b]
                total += product * min(rho_bar, ratio[t, b]) * delta
                if over[t, b]:
                    break
                product *= gamma * lam * min(c_bar, ratio[t, b])
            v[s, b] = total
    advantage = np.full((T, B), np.nan)
    for b in range(B):
        for t in range(T):
            if r.valid[t, b]:
                following = after[t, b]
                if not over[t, b] and t + 1 < T and r.valid[t + 1, b]:
                    following = after[t, b] + (v[t + 1, b] - value[t + 1, b])
                advantage[t, b] = r.reward[t, b] + gamma * following * (not r.terminated[t, b]) - value[t, b]
    return v[:T], advantage


@given(shapes, seeds, discounts, discounts, bounds)
def test_it_is_the_definition(shape, seed, gamma, lam, bound):
    r, value, now = experience(*shape, seed)
    r.has_bootstrap &= ~r.terminated
    got = vtrace(r, value, now, gamma, lam, *bound)
    v, advantage = definition(r, value, now, gamma, lam, *bound)
    valid = r.valid
    np.testing.assert_allclose((value[:-1] + got.change)[valid], v[valid], rtol=2e-4, atol=2e-4)
    np.testing.assert_allclose(got.advantage[valid], advantage[valid], rtol=2e-4, atol=2e-4)
    assert not got.change[~valid].any()
    assert not got.advantage[~valid].any()
    ratio = np.exp(now - r.log_prob)[valid]
    np.testing.assert_allclose(got.rho[valid], np.minimum(bound[0], ratio), rtol=1e-5)


@given(shapes, seeds, discounts, discounts)
def test_on_policy_it_is_gae_and_with_lambda_1_the_n_step_return(shape, seed, gamma, lam):
    r, value, now = experience(*shape, seed, lag=0.0)
    arguments = r.reward, value, r.terminated, r.truncated, r.valid, r.bootstrap, r.has_bootstrap, gamma
    got = vtrace(r, value, now, gamma, lam)
    np.testing.assert_allclose(got.change, gae(*arguments, lam), rtol=1e-4, atol=1e-4)
    np.testing.assert_allclose(got.delta + lam * got.carried, gae(*arguments, lam), rtol=1e-4, atol=1e-4)
    n_step = vtrace(r, value, now, gamma)
    np.testing.assert_allclose(n_step.advantage, gae(*arguments, 1.0), rtol=1e-4, atol=1e-4)


def one(reward, value, after, ratio, gamma=0.5, **more):
    """V-trace of one stream by hand: (v, advantage, rho)."""
    T = len(reward)
    column = lambda x: np.array(x, np.float32)[:, None]  # noqa: E731
    no = np.zeros((T, 1), bool)
    r = Rollout(
        obs=np.zeros((T + 1, 1, 1)),
        action=no,
        reward=column(reward),
        terminated=no,
        truncated=no,
        valid=~no,
        starts=np.zeros((T + 1, 1), bool),
        bootstrap=np.zeros((T, 1), np.float32),
        has_bootstrap=no,
        state=np.zeros((1, 0)),
        log_prob=np.zeros((T, 1), np.float32),
    )
    got = vtrace(r, column([*value, after]), np.log(column(ratio)), gamma, **more)
    return (got.change[:, 0] + value).tolist(), got.advantage[:, 0].tolist(), got.rho[:, 0].tolist()


def test_importance_ratios_are_truncated_before_they_are_multiplied():
    """delta = (1 + .5*2 - 1, 1 + .5*4 - 2) = (1, 1); c_0 = min(1, 4) = 1, though 4 * .25 would be 1 as well."""
    v, advantage, rho = one([1, 1], [1, 2], 4, [4, 0.25])
    assert rho == pytest.approx([1, 0.25])
    assert v == pytest.approx([1 + 1 + 0.5 * 1 * 0.25, 2 + 0.25])
    assert advantage == pytest.approx([1 + 0.5 * (2 + 0.25) - 1, 1 + 0.5 * 4 - 2])
    v, *_ = one([1, 1], [1, 2], 4, [4, 0.25], rho_bar=2.0)
    assert v[0] == pytest.approx(1 + 2 * 1 + 0.5 * 1 * 0.25)


def test_the_last_step_bootstraps_with_the_value_after_the_rollout():
    v, advantage, _ = one([1], [0], 8, [1])
    assert v == advantage == pytest.approx([1 + 0.5 * 8])


def test_a_policy_never_taken_now_learns_nothing_and_far_ratios_stay_finite():
    v, _, rho = one([1, 1], [1, 2], 4, [1e-30, 1e30])
    assert rho == pytest.approx([0, 1], abs=1e-8)
    assert v[0] == pytest.approx(1)


def test_rows_that_are_not_valid_may_hold_anything():
    r, value, now = experience(6, 2, 3)
    r.valid[2], r.valid[4, 1] = False, False
    clean = vtrace(r, value, now, 0.9)
    assert r.log_prob is not None
    now[~r.valid], r.log_prob[~r.valid] = np.nan, np.inf
    again = vtrace(r, value, now, 0.9)
    for a, b in zip(clean, again, strict=True):
        np.testing.assert_array_equal(a, b)


def test_shapes_that_do_not_fit_are_rejected():
    r, value, now = experience(4, 2, 0)
    with pytest.raises(ValueError, match="do not fit"):
        vtrace(r, value[:-1], now, 0.9)
    with pytest.raises(ValueError, match="do not fit"):
        vtrace(r, value, now[:, :1], 0.9)
    with pytest.raises(ValueError, match="behaviour"):
        vtrace(dataclasses.replace(r, log_prob=None), value, now, 0.9)


# -- the algorithms ----------------------------------------------------------------------------------


def on_policy(core: str, head: str = "categorical"):
    policy, _, gradient = helpers.network(helpers.HEADS[head], core=core)
    rollout = helpers.random_rollout(policy, 8, 3, 1)
    rollout.log_prob, _ = ppo.log_probs_and_values(policy, rollout)
    return policy, rollout, gradient


@pytest.mark.parametrize("head", helpers.HEADS)
@pytest.mark.parametrize("core", ["none", "lstm"])
def test_on_policy_impala_is_a3c(core, head):
    policy, rollout, gradient = on_policy(core, head)
    found = []
    for algorithm in (impala, a3c):
        gradient[:] = 0
        hyper = algorithm.Hyperparameters(gamma=0.9, entropy=0.02, value_coefficient=0.3)
        loss, _ = algorithm.loss(hyper, policy, rollout, 0, 100)
        loss.backward()
        found.append(gradient.copy())
    np.testing.assert_allclose(*found, rtol=1e-4, atol=1e-6)


@pytest.mark.parametrize("core", ["none", "lstm"])
def test_on_policy_appo_is_ppo(core):
    policy, rollout, _ = on_policy(core)
    made = []
    for algorithm in (appo, ppo):
        hyper = algorithm.Hyperparameters(epochs=2, minibatches=2, gamma=0.9, gae_lambda=0.7)
        made.append(algorithm.prepare(hyper, policy, rollout, np.random.default_rng(0)))
    assert made[0].keys() == made[1].keys()
    for key, value in made[0].items():
        np.testing.assert_allclose(value, made[1][key], rtol=1e-4, atol=1e-4, err_msg=key)


def test_a_wrong_correction_would_be_seen():
    """Weights of the ratio change the gradient: the tests above are not of a loss that ignores it."""
    policy, rollout, gradient = on_policy("none")
    found = []
    for shift in (0.0, 0.7):
        gradient[:] = 0
        moved = dataclasses.replace(rollout, log_prob=rollout.log_prob + np.float32(shift))
        impala.loss(impala.Hyperparameters(), policy, moved, 0, 100)[0].backward()
        found.append(np.linalg.norm(gradient))
    assert found[1] < 0.9 * found[0]


@pytest.mark.parametrize("head", helpers.HEADS)
@pytest.mark.parametrize("masks", [False, True])
def test_probabilities_of_actors_are_those_of_the_learner(head, masks):
    masks = masks and head != "gaussian"
    policy, *_ = helpers.network(helpers.HEADS[head])
    r = helpers.random_rollout(policy, 7, 3, 5, masks)
    (params, _), _ = policy(torch.from_numpy(r.obs), torch.from_numpy(r.state), torch.from_numpy(r.starts))
    mask = torch.from_numpy(r.mask) if r.mask is not None else None
    expected, _ = log_prob_and_entropy(policy.head, params[:-1], torch.from_numpy(r.action), mask)
    got = distributions.log_prob(policy.head, params[:-1].detach().numpy(), r.action, r.mask)
    np.testing.assert_allclose(got, expected.detach().numpy(), rtol=1e-4, atol=1e-5)


# -- frames ------------------------------------------------------------------------------------------


@given(st.integers(1, 12), st.integers(1, 3), st.integers(2, 4), st.sampled_from([1, 3]), seeds, st.floats(0, 1))
def test_frames_stored_once_are_the_observations_acted_on(T, B, stack, channels, seed, ends):
    """Whatever starts where: no frame of another episode, no frame of another column."""
    rng = np.random.default_rng(seed)
    frames = Stack(B, stack, (channels, 2, 2))
    starts = rng.random((T + 6, B)) < ends
    starts[0] = True
    seen = np.stack(
        [frames.push(rng.integers(0, 256, (B, channels, 2, 2), np.uint8), s).reshape(B, -1, 2, 2) for s in starts]
    )
    obs = seen[5:]  # the rollout begins in the middle of episodes
    newest = obs[:, :, -channels:]
    first = obs[0].reshape(B, stack, channels, 2, 2).swapaxes(0, 1)
    policy, *_ = helpers.network(helpers.HEADS["categorical"])
    rollout = helpers.random_rollout(policy, T, B)
    rollout = dataclasses.replace(rollout, obs=np.concatenate([first, newest[1:]]), starts=starts[5:], stack=stack)
    np.testing.assert_array_equal(rollout.observations(), obs)
    out = np.zeros_like(obs)
    assert rollout.observations(out=out) is out
    np.testing.assert_array_equal(out, obs)
    wide = np.zeros((T + 1, B + 2, *obs.shape[2:]), np.uint8)  # part of a batch
    rollout.observations(out=wide[:, 1:-1])
    np.testing.assert_array_equal(wide[:, 1:-1], obs)
    assert not wide[:, 0].any()


@pytest.mark.parametrize("core", ["none", "lstm"])
@pytest.mark.parametrize("name", ["a3c", "ppo", "impala", "appo"])
def test_learning_from_frames_is_learning_from_observations(name, core):
    rng, head = np.random.default_rng(0), helpers.HEADS["categorical"]
    policy, _, gradient = helpers.network(head, (4, 6, 6), torso="mlp", core=core)
    T, B, stack = 8, 3, 4
    frames, obs = Stack(B, stack, (1, 6, 6)), []
    plain = helpers.random_rollout(policy, T, B, 2)
    for t in range(T + 1):
        starts = plain.starts[t] if t else np.ones(B, bool)
        obs.append(frames.push(rng.integers(0, 256, (B, 1, 6, 6), np.uint8), starts).reshape(B, 4, 6, 6))
    plain.obs = np.stack(obs)
    once = dataclasses.replace(
        plain, obs=np.concatenate([plain.obs[0].swapaxes(0, 1)[:, :, None], plain.obs[1:, :, -1:]]), stack=stack
    )
    module, found = find_algorithm(name), []
    for rollout in (plain, once):
        gradient[:] = 0
        batch, hyper = rollout, module.Hyperparameters()
        if module.prepare is not None:
            hyper = dataclasses.replace(hyper, minibatches=3)
            batch = module.minibatch(module.prepare(hyper, policy, rollout, np.random.default_rng(0)), 1)
        module.loss(hyper, policy, batch, 0, 100)[0].backward()
        found.append(gradient.copy())
    assert np.abs(found[0]).max() > 1e-5
    np.testing.assert_array_equal(*found)
