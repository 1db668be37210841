"""Critics of actions (SAC, TD3, TQC): gradients, targets, who may use them."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest
import torch
from goal_envs import Reach
from gymnasium import spaces

import slipstream as ss
from slipstream.algos import sac, td3, tqc
from slipstream.config.files import run_from_dict
from slipstream.config.options import Net
from slipstream.envs.wrappers.robot_joints import read_positions_and_velocities
from slipstream.errors import ConfigError
from slipstream.nets.actor_critic import ActorCritic, draw
from slipstream.nets.distributions import Head, compute_mode, sample
from slipstream.nets.policy import flatten
from slipstream.rollout import Batch

N, SEEN, ACTIONS = 32, 5, 2


def network(algorithm: Any, hyper: Any, activation: str = "relu", hidden: tuple[int, ...] = (16, 16)) -> Any:
    kind = "noisy" if algorithm is td3 else "squashed"
    net = Net(hidden=hidden, activation=activation)  # type: ignore[arg-type]
    return ActorCritic((SEEN,), Head(kind, (1,) * ACTIONS), net, algorithm.critics(hyper))


def batch(version: int = 0) -> Batch:
    rng = np.random.default_rng(1)

    def drawn(*shape: int) -> Any:
        return rng.standard_normal(shape, dtype=np.float32)

    discount = np.where(rng.random(N) < 0.2, 0, 0.9).astype(np.float32)
    return Batch(
        drawn(N, SEEN),
        np.tanh(drawn(N, ACTIONS)),
        drawn(N),
        discount,
        drawn(N, SEEN),
        np.zeros((N, 0), bool),
        np.abs(drawn(N)),
        np.zeros(N, np.float32),
        version=version,
        seeds=(3, 4),
    )


# -- losses --------------------------------------------------------------------------------------------


def test_the_actor_of_tqc_maximizes_the_mean_of_all_quantiles_of_all_critics() -> None:
    """Kuznetsov et al. 2020, eq. 12."""
    run = run_from_dict({"algorithm": "tqc", "algo": {"temperature": 1e-9, "quantiles": 3}})
    policy = network(tqc, run.algo)
    with torch.no_grad():
        policy.weights[-1].zero_()
        policy.biases[-1][:, 0] = torch.tensor([[1.0, 2.0, 3.0], [10.0, 20.0, 30.0]])
    assert tqc.loss(run.algo, policy, batch(), 0, 1, policy)[1]["policy_loss"] == pytest.approx(-11.0)


@pytest.mark.parametrize("algorithm", [sac, td3, tqc])
def test_targets_are_clipped_to_the_range_of_possible_returns(algorithm: Any) -> None:
    """With rewards of -1 and 0 and a discount of 0.9 no return is below -10 or above 0."""
    free, bound = algorithm.Hyperparameters(), algorithm.Hyperparameters(gamma=0.9, lowest_reward=-1, highest_reward=0)
    values = np.array([-30.0, -10.0, -4.0, 3.0], np.float32)
    np.testing.assert_allclose(sac.clip_to_value_range(bound, values), [-10, -10, -4, 0], rtol=1e-6)
    np.testing.assert_allclose(sac.clip_to_value_range(bound, torch.from_numpy(values)), [-10, -10, -4, 0], rtol=1e-6)
    assert sac.clip_to_value_range(free, values) is values
    with pytest.raises(ConfigError, match=r"algo\.lowest_reward: 0.* is not below algo\.highest_reward"):
        algorithm.Hyperparameters(lowest_reward=0.0, highest_reward=-1.0).check()


@pytest.mark.parametrize("cost", [0.0, 0.1])
def test_an_action_stuck_at_its_bound_is_counted_and_only_a_cost_moves_it(cost: float) -> None:
    hyper = td3.Hyperparameters(action_cost=cost)
    policy, target = (network(td3, hyper) for _ in range(2))
    with torch.no_grad():
        policy.pi.bias[0] = 14.0
    total, terms = td3.loss(hyper, policy, batch(), 0, 1, target)
    total.backward()
    assert terms["saturation"] == 1 / ACTIONS
    assert policy.pi.bias.grad[0] == pytest.approx(2 * cost * 14 / ACTIONS, rel=0.1, abs=1e-6)


def test_some_actions_stay_random() -> None:
    hyper = td3.Hyperparameters(random_steps=100, random_share=0.3)
    shares = [td3.explore(hyper, steps, 1_000, np.arange(2), 2).tolist() for steps in (99, 100)]
    assert shares == [[1, 1], pytest.approx([0.3, 0.3])]


def test_joints_are_read_as_one_by_one() -> None:
    """`robot_joints` finds what gymnasium-robotics finds, and leaves joints of several numbers to it."""
    mujoco = pytest.importorskip("mujoco")  # no part of the smallest installation
    parts = "".join(
        f"<body><joint name='robot{i}' type='{kind}'/><geom size='.1'/></body>"
        for i, kind in enumerate(("hinge", "slide"))
    )
    loose = "<body><freejoint name='{}'/><geom size='.1'/></body>"
    model = mujoco.MjModel.from_xml_string(f"<mujoco><worldbody>{loose.format('object')}{parts}</worldbody></mujoco>")
    data = mujoco.MjData(model)
    data.qpos[:], data.qvel[:] = np.arange(9), np.arange(8) + 100
    found = read_positions_and_velocities(model, data, ["object", "robot0", "robot1"])
    assert found is not None
    assert [a.tolist() for a in found] == [[7, 8], [106, 107]]
    model = mujoco.MjModel.from_xml_string(f"<mujoco><worldbody>{loose.format('robot')}{parts}</worldbody></mujoco>")
    assert read_positions_and_velocities(model, mujoco.MjData(model), ["robot", "robot0", "robot1"]) is None


def test_bfloat16_is_used_and_near() -> None:
    torch.manual_seed(0)
    hyper = sac.Hyperparameters(temperature=0.1)
    policy, target, found = network(sac, hyper), network(sac, hyper), []
    for precision in ("float32", "bfloat16"):
        policy.precision = precision
        found.append(sac.loss(hyper, policy, batch(), 0, 1, target)[1]["loss"])
    assert found[0] != found[1]
    assert found[0] == pytest.approx(found[1], rel=0.03)


def test_log_prob_is_that_of_the_density() -> None:
    """Over all actions it adds up to 1."""
    params = torch.tensor([[0.3, -0.5]]).repeat(40_001, 1)
    noise = torch.linspace(-8, 8, 40_001).unsqueeze(-1)
    action, log_prob = draw(params, noise)
    assert torch.trapezoid(log_prob.double().exp(), action[:, 0].double()).item() == pytest.approx(1, abs=1e-3)


def test_tqc_drops_the_largest_quantiles() -> None:
    """Errors are those of targets computed by hand, from the least 10 - 2 * dropped of all quantiles."""
    for dropped in (0, 2, 4):
        hyper = tqc.Hyperparameters(quantiles=5, dropped=dropped, temperature=0.1)
        torch.manual_seed(0)
        policy, target, b = network(tqc, hyper), network(tqc, hyper), batch()
        tqc.loss(hyper, policy, b, 0, 1, target)
        again = batch()
        with torch.no_grad():
            params = policy.parameters_of(torch.from_numpy(b.following))
            action, log_prob = draw(params, sac.normal(again.rng, b.action.shape))
            later = target.q_values(torch.from_numpy(b.following), action).numpy()
            now = policy.q_values(torch.from_numpy(b.obs), torch.from_numpy(b.action)).numpy().mean(-1)
        least = np.sort(later.transpose(1, 0, 2).reshape(N, -1))[:, : 10 - 2 * dropped].mean(-1)
        y = b.reward + b.discount * (least - 0.1 * log_prob.numpy())
        np.testing.assert_allclose(b.error, np.abs(now - y).mean(0), rtol=1e-4, atol=1e-5)


def test_td3_delays_its_policy_update() -> None:
    hyper = td3.Hyperparameters()
    policy, target = network(td3, hyper), network(td3, hyper)
    _, gradient = flatten(policy)
    flatten(target)
    moved = []
    for version in range(4):
        gradient.fill(0)
        td3.loss(hyper, policy, batch(version), 0, 1, target)[0].backward()
        moved.append(bool(gradient[: policy.own_weights].any()))
        assert gradient[policy.own_weights :].any()
    assert moved == [True, False, True, False]


def test_actions_keep_within_bounds() -> None:
    rng = np.random.default_rng(0)
    params = rng.normal(0, 5, (500, 4)).astype(np.float32)
    for kind in ("squashed", "noisy"):
        head = Head(kind, (1, 1))  # type: ignore[arg-type]
        assert np.abs(sample(head, params, rng)).max() <= 1
        np.testing.assert_allclose(compute_mode(head, params), np.tanh(params[:, :2]))


class Silent(Reach):
    """Does not say what other goals are worth."""

    compute_reward = None  # type: ignore[assignment]


class Choices(gym.Env[Any, Any]):
    """Actions are choices."""

    observation_space, action_space = spaces.Box(-1, 1, (2,), np.float32), spaces.Discrete(3)


class Endless(Choices):
    """Actions have no bounds."""

    action_space = spaces.Box(-np.inf, np.inf, (2,), np.float32)


@pytest.mark.heavy
@pytest.mark.exhaustive(keep=2)
@pytest.mark.parametrize(
    ("env", "options", "words"),
    [
        (Choices, {}, "needs continuous actions.*dqn"),
        (Endless, {}, "needs actions with finite bounds"),
        (Silent, {"replay": {"hindsight": "auto"}}, "no compute_reward"),
        ("Pendulum-v1", {"replay": {"hindsight": "future"}}, "for goal-conditioned environments"),
        (Reach, {"replay": {"hindsight": "auto"}, "algo": {"n_step": 3}}, "n_step: 3 is incompatible with"),
        (
            Reach,
            {"replay": {"filtered": True}, "hierarchy": {"every": 5}},
            "filtered: true is for non-hierarchical agents",
        ),
        ("Pendulum-v1", {"normalize_epsilon": -1.0}, "normalize_epsilon: -1.0 is negative"),
        ("Pendulum-v1", {"net": {"core": "lstm"}}, "core"),
        ("Pendulum-v1", {"algo": {"chosen": 3}}, "chosen: 3 is more than the 2 critics"),
    ],
)
def test_invalid_requests(env: Any, options: dict[str, Any], words: str, tmp_path: Path) -> None:
    with pytest.raises(ss.ConfigError, match=words):
        ss.train(env, run=tmp_path / "r", algorithm="sac", total_steps=100, workers=1, show="none", **options)
