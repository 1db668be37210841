"""Q-learning against its definition by hand: targets, masks, the opponent's sign, exploration, the target network."""

from __future__ import annotations

import helpers
import numpy as np
import pytest
import torch
from hypothesis import given
from hypothesis import strategies as st

from slipstream.algos import dqn, nstep_q
from slipstream.exploration.action_noise import EpsilonGreedy
from slipstream.nets.distributions import Head
from slipstream.nets.heads import best_action, distance, q_values, quantile_loss, quantile_values
from slipstream.returns import n_step_returns
from slipstream.rollout import Batch, Rollout

HEAD = helpers.HEADS["categorical"]


class Table(torch.nn.Module):
    """A network whose values are given: observation `i` has row `i` of them."""

    def __init__(self, rows: list[list[float]], value: float = 0.0) -> None:
        super().__init__()
        self.rows, self.value = torch.nn.Parameter(torch.tensor(rows)), value

    def forward(self, obs, state, starts, carry=True, whole=False):
        params = self.rows[obs[..., 0].long()]
        return (params, torch.full(params.shape[:-1], self.value)), state


def batch(discount: float, action: int = 0, mask: tuple[bool, ...] = (True, True, True), weight: float = 1.0) -> Batch:
    one = np.ones(1, np.float32)
    return Batch(
        np.zeros((1, 1), np.float32),
        np.array([action]),
        0.5 * one,
        discount * one,
        np.ones((1, 1), np.float32),
        np.array([mask]),
        weight * one,
        np.zeros(1, np.float32),
    )


ONLINE = [[1.0, 2.0, 3.0], [0.0, 5.0, 4.0]]
TARGET = [[9.0, 9.0, 9.0], [7.0, 1.0, 3.0]]


@pytest.mark.parametrize(
    ("options", "discount", "mask", "expected"),
    [
        ({"double": True}, 0.9, (True, True, True), 0.5 + 0.9 * 1.0),  # the best online, as the target values it
        ({"double": False}, 0.9, (True, True, True), 0.5 + 0.9 * 7.0),
        ({"double": True}, 0.9, (True, False, True), 0.5 + 0.9 * 3.0),
        ({"double": False}, 0.9, (False, True, True), 0.5 + 0.9 * 3.0),
        ({"double": True}, 0.0, (True, True, True), 0.5),  # ended
        ({"double": False}, -0.9, (True, True, True), 0.5 - 0.9 * 7.0),  # the opponent moves: their best is bad for us
    ],
)
def test_targets_by_hand(options: dict, discount: float, mask: tuple, expected: float) -> None:
    hyper = dqn.Hyperparameters(huber=False, **options)
    online, target = Table(ONLINE), Table(TARGET)
    b = batch(discount, 2, mask, weight=0.5)
    total, terms = dqn.loss(hyper, online, b, 0, 1, target)
    assert b.error[0] == pytest.approx(3.0 - expected, rel=1e-4)
    assert total.item() == pytest.approx(0.5 * 0.5 * (3.0 - expected) ** 2, rel=1e-4)
    assert terms["q_value"] == 3.0
    total.backward()
    assert online.rows.grad[0, 2] == pytest.approx(0.5 * (3.0 - expected), rel=1e-4)
    assert online.rows.grad.count_nonzero() == 1  # nothing flows through the target
    assert target.rows.grad is None


@pytest.mark.parametrize(("double", "best"), [(True, 3.0 + 2.0), (False, 7.0)])
def test_rarely_tried_actions_get_an_optimistic_q_value(double: bool, best: float) -> None:
    """By the network that chooses the last action is the best then, not the one before; by the target the first is."""
    b = batch(0.9, 2)
    b.bonus = np.array([[0.0, 0.0, 2.0]], np.float32)
    dqn.loss(dqn.Hyperparameters(double=double), Table(ONLINE), b, 0, 1, Table(TARGET))
    assert b.error[0] == pytest.approx(3.0 - (0.5 + 0.9 * best), rel=1e-4)


def test_huber_is_linear_beyond_one() -> None:
    for error, expected in ((0.5, 0.125), (-3.0, 2.5)):
        b = batch(0.0)
        b.reward[:] = 1.0 - error
        total, _ = dqn.loss(dqn.Hyperparameters(), Table(ONLINE), b, 0, 1, Table(TARGET))
        assert total.item() == pytest.approx(expected)
        assert b.error[0] == pytest.approx(error)


def test_a_termination_is_not_bootstrapped_even_from_an_infinite_q_value() -> None:
    b = batch(0.0)
    total, _ = dqn.loss(dqn.Hyperparameters(), Table(ONLINE), b, 0, 1, Table([[1.0] * 3, [float("inf")] * 3]))
    assert np.isfinite(total.item())


def test_dueling_values() -> None:
    params, value = torch.tensor([[1.0, 2.0, 6.0]]), torch.tensor([10.0])
    assert q_values(params, value, dueling=True).tolist() == [[8.0, 9.0, 13.0]]
    assert q_values(params, value, dueling=False) is params
    assert best_action(params, torch.tensor([[True, True, False]])).tolist() == [1]


@pytest.mark.heavy
def test_quantiles_have_the_value_as_their_mean() -> None:
    torch.manual_seed(0)
    q, spread = torch.randn(4, 3), torch.randn(4, 3 * 5)
    found = quantile_values(q, spread)
    assert found.shape == (4, 3, 5)
    torch.testing.assert_close(found.mean(-1), q)
    expected = q[2, 1] + spread[2, 5:10] - spread[2, 5:10].mean()  # those of an action lie side by side
    torch.testing.assert_close(found[2, 1], expected)


@pytest.mark.parametrize("huber", [True, False])
@pytest.mark.parametrize(("n", "m"), [(1, 1), (3, 3), (8, 5)])
def test_quantile_loss_is_the_papers(huber: bool, n: int, m: int) -> None:
    """Equations 8 to 10 of Dabney et al. 2018 as they stand there, one pair after another."""
    torch.manual_seed(n)
    found, target = 2 * torch.randn(2, n), 2 * torch.randn(2, m)
    for row in range(2):
        total = 0.0
        for i in range(n):
            level = (2 * i + 1) / (2 * n)
            for j in range(m):
                u = float(target[row, j] - found[row, i])
                size = abs(u) if not huber else 0.5 * u * u if abs(u) <= 1 else abs(u) - 0.5
                total += abs(level - (u < 0)) * size / m
        assert quantile_loss(found, target, huber)[row].item() == pytest.approx(2 / n * total, rel=1e-5)


@pytest.mark.slow
def test_quantiles_of_a_known_distribution_are_found() -> None:
    samples = torch.tensor([0.0, 0.0, 10.0, 20.0])
    found = torch.nn.Parameter(torch.zeros(4))
    optimizer = torch.optim.SGD([found], lr=0.2)
    for _ in range(3000):
        optimizer.zero_grad()
        quantile_loss(found, samples, huber=False).backward()
        optimizer.step()
    assert found.tolist() == pytest.approx([0.0, 0.0, 10.0, 20.0], abs=0.2)
    assert distance(found.detach(), samples.flip(0)).item() < 0.2  # whatever their order
    assert distance(samples, samples + 3).item() == 3.0


def spread_table(rows: list[list[list[float]]]) -> Table:
    """A network whose quantiles `[observation, action, quantile]` are given."""
    quantiles = torch.tensor(rows)
    made = Table(torch.cat([quantiles.mean(-1), quantiles.flatten(1)], -1).tolist())
    made.head = HEAD
    return made


@pytest.mark.parametrize("discount", [0.9, -0.9, 0.0])
def test_targets_of_quantiles_by_hand(discount: float) -> None:
    """The action whose mean is best online; its quantiles by the target network, each with the opponent's sign."""
    hyper = dqn.Hyperparameters(quantiles=2)
    online = spread_table([[[1.0, 2.0], [0.0, 0.0], [3.0, 4.0]], [[0.0, 9.0], [4.0, 4.0], [9.0, 9.0]]])
    target = spread_table([[[0.0, 0.0]] * 3, [[-2.0, 6.0], [5.0, 5.0], [8.0, 8.0]]])
    b = batch(discount, 2, (True, True, False), weight=0.5)
    total, terms = dqn.loss(hyper, online, b, 0, 1, target)
    y = torch.tensor([0.5 - 2.0 * discount, 0.5 + 6.0 * discount])
    found = torch.tensor([3.0, 4.0])
    assert total.item() == pytest.approx(0.5 * quantile_loss(found, y).item(), rel=1e-4)
    assert b.error[0] == pytest.approx(distance(found, y).item(), rel=1e-4)
    assert terms["q_value"] == 3.5
    total.backward()
    assert target.rows.grad is None


@pytest.mark.parametrize("dueling", [True, False])
def test_one_quantile_is_plain_q_learning(dueling: bool) -> None:
    rng = np.random.default_rng(0)
    b = Batch(
        rng.normal(size=(9, 4)).astype(np.float32),
        rng.integers(0, 3, 9),
        rng.normal(size=9).astype(np.float32),
        rng.choice([0.9, -0.9, 0.0], 9).astype(np.float32),
        rng.normal(size=(9, 4)).astype(np.float32),
        np.ones((9, 3), bool),
        rng.random(9).astype(np.float32),
        np.zeros(9, np.float32),
    )
    made = []
    for n in (0, 1):
        online, _, gradient = helpers.network(HEAD, quantiles=n)
        target, *_ = helpers.network(HEAD, seed=1, quantiles=n)
        total, _ = dqn.loss(dqn.Hyperparameters(quantiles=n, dueling=dueling), online, b, 0, 1, target)
        total.backward()
        made.append((total.item(), np.abs(b.error), gradient))
    assert made[1][0] == pytest.approx(made[0][0], rel=1e-5)
    assert made[1][1] == pytest.approx(made[0][1], abs=1e-5)
    assert made[1][2][: len(made[0][2])] == pytest.approx(made[0][2], abs=1e-6)  # what is after it is of the quantile


def test_target_network_update() -> None:
    hard, soft = dqn.Hyperparameters(target_every=3), dqn.Hyperparameters(target_every=1, tau=0.25)
    assert [dqn.target_update(hard, n) for n in (1, 2, 3)] == [0.0, 0.0, 1.0]
    assert dqn.target_update(soft, 1) == 0.25


def test_epsilon_ladder_is_that_of_ape_x() -> None:
    hyper = dqn.Hyperparameters(explore="ladder")
    found = dqn.explore(hyper, 10**9, 1, np.arange(8), 8)
    assert found == pytest.approx([0.4 ** (1 + 7 * i / 7) for i in range(8)])
    linear = dqn.Hyperparameters(explore_start=1.0, explore_end=0.1, explore_steps=100)
    assert [float(dqn.explore(linear, s, 1, np.arange(1), 1)[0]) for s in (0, 50, 100, 200)] == pytest.approx(
        [1.0, 0.55, 0.1, 0.1]
    )


def test_final_epsilons_are_those_of_the_paper() -> None:
    shares = nstep_q.explore(nstep_q.Hyperparameters(), 10**9, 1, np.arange(10_000), 10_000)
    for share, part in ((0.1, 0.4), (0.01, 0.3), (0.5, 0.3)):
        assert np.isclose(shares, share).mean() == pytest.approx(part, abs=0.01)


@pytest.mark.parametrize("epsilon", [0.0, 0.3, 1.0])
def test_random_actions_respect_the_mask_and_epsilon(epsilon: float) -> None:
    rng, n = np.random.default_rng(0), 100_000
    mask = rng.random((n, 5)) < 0.4
    mask[np.arange(n), rng.integers(5, size=n)] = True
    params = rng.normal(size=(n, 5)).astype(np.float32)
    choose = EpsilonGreedy(Head("categorical", (5,)), n)
    choose.epsilon = np.full(n, epsilon, np.float32)
    action = choose(params, rng, mask)
    assert mask[np.arange(n), action].all()
    best = np.where(mask, params, -np.inf).argmax(-1)
    expected = (1 - epsilon + epsilon / mask.sum(-1)).mean()
    assert (action == best).mean() == pytest.approx(expected, abs=0.01)
    if epsilon == 1.0:  # each allowed one as often
        share = np.bincount(action, minlength=5) / (mask / mask.sum(-1, keepdims=True)).sum(0)
        assert share == pytest.approx(np.ones(5), abs=0.03)


def definition(r: Rollout, following: np.ndarray, gamma: float) -> np.ndarray:
    """Each row by itself, forward in time; NaN where it is not valid."""
    T, B = r.reward.shape
    found = np.full((T, B), np.nan)
    for b in range(B):
        for s in range(T):
            total, factor, t = 0.0, 1.0, s
            while r.valid[t, b]:
                total += factor * r.reward[t, b]
                factor *= gamma * (-1 if r.flip is not None and r.flip[t, b] else 1)
                if r.terminated[t, b]:
                    break
                last = t + 1 == T or not r.valid[t + 1, b] or r.truncated[t, b] or r.has_bootstrap[t, b]
                if last:
                    total += factor * (r.bootstrap[t, b] if r.has_bootstrap[t, b] else following[t + 1, b])
                    break
                t += 1
            found[s, b] = total if r.valid[s, b] else np.nan
    return found


@given(st.integers(1, 9), st.integers(1, 3), st.integers(0, 2**32 - 1), st.booleans())
def test_n_step_returns_are_their_definition(T: int, B: int, seed: int, game: bool) -> None:
    policy, *_ = helpers.network(HEAD)
    r = helpers.random_rollout(policy, T, B, seed)
    rng = np.random.default_rng(seed)
    if game:
        r.flip = rng.random((T, B)) < 0.5
    following = rng.normal(size=(T + 1, B)).astype(np.float32)
    expected = definition(r, following, 0.9)
    found = n_step_returns(r, following, 0.9)
    assert found[r.valid] == pytest.approx(expected[r.valid], abs=1e-4)


def test_sarsa_uses_the_expected_q_value() -> None:
    policy, *_ = helpers.network(HEAD)
    r = helpers.random_rollout(policy, 2, 1, 0)
    r.epsilon, r.mask, r.mask_after = np.array([0.3], np.float32), None, np.array([[True, False, True]])
    q = np.array([[[1.0, 2.0, 3.0]], [[4.0, 0.0, 2.0]], [[1.0, 9.0, 5.0]]], np.float32)
    found = nstep_q.tail_values(nstep_q.Hyperparameters(sarsa=True), q, r)
    assert found[:, 0] == pytest.approx([0.7 * 3 + 0.3 * 2, 0.7 * 4 + 0.3 * 2, 0.7 * 5 + 0.3 * 3])
    assert nstep_q.tail_values(nstep_q.Hyperparameters(), q, r)[:, 0] == pytest.approx([3.0, 4.0, 5.0])


def test_branches_share_one_target_and_their_errors_do_not_cancel() -> None:
    online, target = (
        Table([[1.0, 9.0, 3.0, 0.0, 0.0], [0.0, 5.0, 4.0, 1.0, 8.0]]),
        Table([[0.0] * 5, [7, 1, 6, 2, 9.0]]),
    )
    online.head = Head("multi", (2, 3))
    b = batch(1.0, mask=(True, True, True, True, False))
    b.action = np.array([[1, 1]])
    total, _ = dqn.loss(dqn.Hyperparameters(huber=False), online, b, 0, 1, target)
    y = 0.5 + (1 + 6) / 2
    assert total.item() == pytest.approx(((9 - y) ** 2 + (0 - y) ** 2) / 4)
    assert b.error[0] == pytest.approx((5 + 4) / 2)


def test_each_branch_explores_by_itself_among_its_allowed_actions() -> None:
    choose = EpsilonGreedy(Head("multi", (2, 3)), 4_000)
    choose.epsilon[:] = 0.5
    mask = np.tile([True, True, True, False, True], (4_000, 1))
    actions = choose(np.tile([0.0, 1.0, 0.0, 9.0, 1.0], (4_000, 1)), np.random.default_rng(0), mask)
    assert set(actions[:, 1]) == {0, 2}
    assert (actions == 0).mean(0) == pytest.approx(0.25, abs=0.03)
    assert (actions == 0).all(1).mean() == pytest.approx(1 / 16, abs=0.02)
