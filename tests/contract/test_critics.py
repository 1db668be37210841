"""Critics of actions (SAC, TD3, TQC) and hindsight: gradients, targets, who may use them, runs."""

from __future__ import annotations

import json
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import gymnasium as gym
import numpy as np
import pytest
import torch
from goal_envs import Reach
from gymnasium import spaces

import slipstream as ss
from slipstream.algos import sac, td3, tqc
from slipstream.config.options import Net
from slipstream.envs.goals import Goals
from slipstream.envs.robot_joints import positions_and_velocities
from slipstream.envs.spaces import observations
from slipstream.errors import ConfigError
from slipstream.nets import critics_backprop
from slipstream.nets.actor_critic import ActorCritic, draw
from slipstream.nets.distributions import Head, mode, sample
from slipstream.nets.policy import flatten
from slipstream.rollout import Batch
from slipstream.training.replay_buffer.batches import ReplayBatches
from slipstream.training.replay_buffer.flags import STARTS, VALID
from slipstream.training.replay_buffer.hindsight import Hindsight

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
        drawn(N, SEEN), np.tanh(drawn(N, ACTIONS)), drawn(N), discount, drawn(N, SEEN), np.zeros((N, 0), bool),
        np.abs(drawn(N)), np.zeros(N, np.float32), version=version, seeds=(3, 4),
    )  # fmt: skip


# -- losses --------------------------------------------------------------------------------------------


@pytest.mark.parametrize("activation", ["relu", "tanh", "silu"])
@pytest.mark.parametrize(
    ("algorithm", "options"),
    [
        (sac, {}), (sac, {"critics": 4, "chosen": 2}), (sac, {"temperature": 0.3}), (sac, {"target_entropy": 1.0}),
        (sac, {"lowest_reward": -0.1, "highest_reward": 0.0, "gamma": 0.5}), (td3, {}), (td3, {"critics": 3}),
        (td3, {"action_cost": 0.5}),
        (tqc, {"quantiles": 5}), (tqc, {"quantiles": 3, "dropped": 0, "critics": 3}),
    ],
)  # fmt: skip
def test_without_autograd_the_gradient_is_the_same(algorithm: Any, options: dict[str, Any], activation: str) -> None:
    torch.manual_seed(0)
    hyper = algorithm.Hyperparameters(**options)
    policy, target = (network(algorithm, hyper, activation) for _ in range(2))
    _, gradient = flatten(policy)
    flatten(target)
    net, behind = (critics_backprop.derivative_of(n) for n in (policy, target))
    for version in (0, 1):  # TD3's policy learns at every second one only
        gradient.fill(0)
        total, terms = algorithm.loss(hyper, policy, batch(version), 0, 1, target)
        total.backward()
        wanted = gradient.copy()
        gradient.fill(0)
        found = algorithm.differentiate(hyper, net, batch(version), 0, 1, behind)
        assert np.abs(wanted).max() > 0.01
        np.testing.assert_allclose(gradient, wanted, atol=1e-5)
        assert found == pytest.approx(terms, abs=1e-4)


@pytest.mark.parametrize("algorithm", [sac, td3])
@pytest.mark.parametrize("hidden", [(224, 200), (16, 200, 224)])
@pytest.mark.parametrize(("off", "on"), [(0.4, 0.3), (0.5, 0.0), (0.0, 0.5), (1.0, 0.0), (0.0, 1.0), (0.0, 0.0)])
def test_units_that_are_always_on_or_off_share_their_work(
    algorithm: Any, hidden: tuple[int, ...], off: float, on: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    """And the gradient is autograd's, also where a critic is nowhere the least."""
    torch.manual_seed(0)
    hyper = algorithm.Hyperparameters(critics=3)
    policy, target = (network(algorithm, hyper, hidden=hidden) for _ in range(2))
    with torch.no_grad():
        kind = torch.rand_like(policy.biases[-2])
        policy.biases[-2] += 3.0 * (kind < on) - 3.0 * (kind >= 1 - off)
        policy.biases[-1][2] += 10
    _, gradient = flatten(policy)
    flatten(target)
    algorithm.loss(hyper, policy, batch(), 0, 1, target)[0].backward()
    wanted = gradient.copy()
    gradient.fill(0)

    shared, last_two = [], critics_backprop.Layers._last_two

    def watched(*arguments: Any) -> Any:
        found = last_two(*arguments)
        shared.append(found is not None)
        return found

    monkeypatch.setattr(critics_backprop.Layers, "_last_two", watched)
    monkeypatch.setattr(critics_backprop, "PICKING", N // 2 if off + on else 2 * N)
    net, behind = (critics_backprop.derivative_of(n) for n in (policy, target))
    algorithm.differentiate(hyper, net, batch(), 0, 1, behind)
    assert shared == [off + on > 0] * 3
    np.testing.assert_allclose(gradient, wanted, rtol=1e-5, atol=1e-5)


@pytest.mark.parametrize("algorithm", [sac, td3, tqc])
def test_values_keep_to_what_rewards_can_come_to(algorithm: Any) -> None:
    """With rewards of -1 and 0 and a discount of 0.9 no return is below -10 or above 0."""
    free, bound = algorithm.Hyperparameters(), algorithm.Hyperparameters(gamma=0.9, lowest_reward=-1, highest_reward=0)
    values = np.array([-30.0, -10.0, -4.0, 3.0], np.float32)
    np.testing.assert_allclose(sac.possible(bound, values), [-10, -10, -4, 0], rtol=1e-6)
    np.testing.assert_allclose(sac.possible(bound, torch.from_numpy(values)), [-10, -10, -4, 0], rtol=1e-6)
    assert sac.possible(free, values) is values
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
    found = positions_and_velocities(model, data, ["object", "robot0", "robot1"])
    assert found is not None
    assert [a.tolist() for a in found] == [[7, 8], [106, 107]]
    model = mujoco.MjModel.from_xml_string(f"<mujoco><worldbody>{loose.format('robot')}{parts}</worldbody></mujoco>")
    assert positions_and_velocities(model, mujoco.MjData(model), ["robot", "robot0", "robot1"]) is None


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


def test_tqc_leaves_the_greatest_quantiles_out() -> None:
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
            later = target.judge(torch.from_numpy(b.following), action).numpy()
            now = policy.judge(torch.from_numpy(b.obs), torch.from_numpy(b.action)).numpy().mean(-1)
        least = np.sort(later.transpose(1, 0, 2).reshape(N, -1))[:, : 10 - 2 * dropped].mean(-1)
        y = b.reward + b.discount * (least - 0.1 * log_prob.numpy())
        np.testing.assert_allclose(b.error, np.abs(now - y).mean(0), rtol=1e-4, atol=1e-5)


def test_td3_follows_with_its_policy_at_every_second_update() -> None:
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
        np.testing.assert_allclose(mode(head, params), np.tanh(params[:, :2]))


# -- hindsight -----------------------------------------------------------------------------------------


def remembered(kind: str, ends: tuple[int, ...], rows: int = 64) -> tuple[Any, Any]:
    """One column of steps whose goal reached is the number of the row, with episodes that end at `ends`."""
    at = np.arange(rows)
    flags = np.full(rows, VALID, np.uint8)
    flags[[0, *(e + 1 for e in ends)]] |= STARTS
    seen = np.stack([at, np.full(rows, -1), at], -1).astype(np.float32)
    memory = SimpleNamespace(
        cells=rows, rows=rows, columns=1, actors=1, flat={"flags": flags, "obs": seen},
        cell=lambda a, r, c: (a * rows + r % rows) + c, margin=lambda n: n,
        place=lambda cells, heads: (np.zeros_like(cells), cells, np.zeros_like(cells)),
        observations=lambda a, r, c: seen[r % rows],
    )  # fmt: skip
    one = spaces.Box(-1e3, 1e3, (1,), np.float32)
    space = spaces.Dict({"achieved_goal": one, "desired_goal": one, "observation": one})
    goals = Goals(
        observations(space), lambda reached, wanted, info: -(np.abs(reached - wanted) > 0.5).astype(np.float32)[..., 0]
    )
    return Hindsight(memory, goals, kind, 1.0, 2.0, 0.9), memory  # type: ignore[arg-type]


@pytest.mark.parametrize("kind", ["future", "final", "episode"])
def test_goals_are_what_was_reached_in_the_same_episode(kind: str) -> None:
    ends = (9, 29, 30)
    hindsight, memory = remembered(kind, ends)
    for start in range(0, 50, 5):
        hindsight.note(0, start, start + 5)
    cells = np.repeat(np.arange(50), 40)
    obs, following = memory.flat["obs"][cells], memory.flat["obs"][cells + 1]
    b = batch()
    b.obs, b.following = obs.copy(), following.copy()
    b.reward, b.discount = np.zeros(len(cells), np.float32), np.full(len(cells), 0.9, np.float32)
    hindsight.relabel(b, cells, np.array([50]), np.random.default_rng(0))
    wanted = b.obs[:, 1]
    np.testing.assert_array_equal(wanted, b.following[:, 1])
    first = np.array([max([0, *(e + 1 for e in ends if e < c)]) for c in cells])
    last = np.array([min([49, *(e for e in ends if e >= c)]) for c in cells])
    assert (wanted <= last + 1).all()
    assert (wanted >= {"future": cells + 1, "final": last + 1, "episode": first + 1}[kind]).all()
    np.testing.assert_array_equal(b.reward, np.where(wanted == cells + 1, 0, -2))
    early = cells == 12
    assert len(set(wanted[early])) > (1 if kind == "final" else 10) - (kind == "final")


def test_episodes_without_a_change_are_told() -> None:
    hindsight, memory = remembered("future", (9, 29))
    memory.flat["obs"][10:31, 0] = 7.0  # nothing happens in the second
    hindsight.note(0, 0, 50)
    cells = np.arange(50)
    still = hindsight.still(cells, np.array([50]))
    assert still.tolist() == [10 <= c < 30 for c in cells]


def test_they_are_seldom_drawn() -> None:
    """Of episodes of which a tenth shows a change: three more draws make them a third."""
    changed = np.arange(1000) < 100
    sampler = SimpleNamespace(sample=lambda n, rng, beta: (rng.integers(0, 1000, n), 2.0))
    batches: Any = SimpleNamespace(
        hindsight=SimpleNamespace(still=lambda cells, heads: ~changed[cells]), heads=None, sampler=sampler,
        rng=np.random.default_rng(0),
    )  # fmt: skip
    cells = batches.rng.integers(0, 1000, 20_000)
    weight = np.ones(len(cells))
    still = ~changed[cells]
    ReplayBatches._prefer_moved(batches, cells, weight, 1.0)
    assert (weight == 1 + still).all()  # each has the weight that it was drawn with
    assert changed[cells].mean() == pytest.approx(1 - 0.9**4, abs=0.02)


@pytest.mark.parametrize("share", [0.0, 0.8, 1.0])
def test_steps_that_begin_at_their_goal_are_seldom_drawn(share: float) -> None:
    """Two episodes of 20 steps, each at its own goal from the sixth on: three more draws leave a third of such."""
    hindsight, memory = remembered("future", (20, 41))
    seen, rng = memory.flat["obs"], np.random.default_rng(0)
    for first in (0, 21):
        seen[first : first + 21, 0], seen[first : first + 21, 1] = first + np.minimum(np.arange(21), 5), first + 5
        memory.flat["flags"][first + 20] = 0  # what was seen last
    hindsight.share, steps = share, np.r_[:20, 21:41]
    hindsight.note(0, 0, 42)
    cells = rng.choice(steps, 20_000)
    chosen, goals = hindsight.filter(cells, np.array([42]), rng, lambda at: cells.put(at, rng.choice(steps, len(at))))
    assert len(chosen) / len(cells) == pytest.approx(share, abs=0.02)
    for episode in (cells < 21, cells >= 21):
        assert (cells[episode] % 21 >= 5).mean() == pytest.approx(0.75**4, abs=0.02)
    assert (seen[cells[chosen] + 1, 0] <= goals[:, 0]).all()  # goals are of the cells drawn last
    assert (goals[:, 0] <= seen[cells[chosen], 1]).all()


SMALL: dict[str, Any] = {
    "workers": 1, "copies": 1, "seed": 3, "show": "none", "net": {"hidden": (32, 32), "activation": "relu"},
}  # fmt: skip


@pytest.mark.slow  # test_demonstrations.py has a shorter one
@pytest.mark.parametrize("algorithm", ["sac", "td3", "tqc"])
def test_a_run_reaches_goals_and_is_executed_again(algorithm: str, tmp_path: Path) -> None:
    """Hindsight, resume and replay of a whole run."""
    settings = {**SMALL, "algo": {"random_steps": 300, "learning_rate": 2e-3, "gamma": 0.9, "tau": 0.02}}
    replay = {"kind": "uniform", "batch": 64, "start": 300, "updates_per_step": 1.0, "hindsight": "auto"}
    run = ss.train(Reach, run=tmp_path / "r", algorithm=algorithm, total_steps=700, replay=replay, **settings)
    assert abs(run.updates - 400) <= 40  # one for each step after the first 300
    ss.resume(run, total_steps=1_500, env=Reach, show="none")
    assert ss.replay(tmp_path / "r", env=Reach).identical
    found = ss.evaluate(tmp_path / "r", episodes=10, env=Reach)
    assert found.success_rate is not None
    assert found.success_rate >= 0.8
    last = json.loads((tmp_path / "r" / "metrics.jsonl").read_text().splitlines()[-1])
    assert last["success_rate"] > 0.3


@pytest.mark.parametrize("kind", ["uniform", "prioritized"])
def test_a_run_with_filtered_hindsight_learns_from_fewer_steps_at_goals(kind: str, tmp_path: Path) -> None:
    """Without a discount values are rewards, which are lower away from the goal."""
    values = {}
    for filtered in (False, True):
        replay = {"kind": kind, "batch": 64, "start": 200, "moved": True, "filtered": filtered, "learners": 1}
        algo = {"gamma": 0.0, "learning_rate": 1e-2}
        path = tmp_path / str(filtered)
        ss.train(ReachRoughly, run=path, algorithm="td3", total_steps=400, replay=replay, algo=algo, **SMALL)
        lines = map(json.loads, (path / "metrics.jsonl").read_text().splitlines())
        values[filtered] = np.mean([line["q_value"] for line in lines if "q_value" in line])
    assert values[True] < values[False] - 0.1
    assert ss.replay(path, env=ReachRoughly).identical


class ReachRoughly(Reach):
    """Most of what is reached later in an episode is near enough already."""

    near = 0.3


class ReachByChoice(Reach):
    """The same with three actions."""

    action_space = spaces.Discrete(3)  # type: ignore[assignment]

    def step(self, action: Any) -> Any:
        return super().step(np.array([action - 1], np.float32))


@pytest.mark.slow
def test_dqn_reaches_goals(tmp_path: Path) -> None:
    replay = {"kind": "uniform", "batch": 64, "start": 300, "updates_per_step": 1.0, "hindsight": "future"}
    algo = {"explore_steps": 1_000, "learning_rate": 2e-3, "gamma": 0.9, "tau": 0.02, "target_every": 1}
    ss.train(
        ReachByChoice, run=tmp_path / "r", algorithm="dqn", total_steps=4_000, replay=replay, algo=algo, **SMALL
    )  # fmt: skip
    assert ss.replay(tmp_path / "r", env=ReachByChoice).identical
    assert (ss.evaluate(tmp_path / "r", episodes=20, env=ReachByChoice).success_rate or 0) > 0.2


class Silent(Reach):
    """Does not say what other goals are worth."""

    compute_reward = None  # type: ignore[assignment]


class Choices(gym.Env[Any, Any]):
    """Actions are choices."""

    observation_space, action_space = spaces.Box(-1, 1, (2,), np.float32), spaces.Discrete(3)


class Endless(Choices):
    """Actions have no bounds."""

    action_space = spaces.Box(-np.inf, np.inf, (2,), np.float32)


@pytest.mark.parametrize(
    ("env", "options", "words"),
    [
        (Choices, {}, "needs a Box of actions.*dqn"),
        (Endless, {}, "needs actions with finite bounds"),
        (Silent, {"replay": {"hindsight": "auto"}}, "no compute_reward"),
        ("Pendulum-v1", {"replay": {"hindsight": "future"}}, "for environments with goals"),
        (Reach, {"replay": {"hindsight": "auto"}, "algo": {"n_step": 3}}, "n_step: 3 does not go with"),
        (Reach, {"replay": {"filtered": True}, "hierarchy": {"every": 5}}, "filtered: true is for agents of one level"),
        ("Pendulum-v1", {"normalize_epsilon": -1.0}, "normalize_epsilon: -1.0 is negative"),
        ("Pendulum-v1", {"net": {"core": "lstm"}}, "core"),
        ("Pendulum-v1", {"device": "cuda"}, "learns on the processor"),
        ("Pendulum-v1", {"algo": {"chosen": 3}}, "chosen: 3 is more than the 2 critics"),
    ],
)
def test_refusals(env: Any, options: dict[str, Any], words: str, tmp_path: Path) -> None:
    with pytest.raises(ss.ConfigError, match=words):
        ss.train(env, run=tmp_path / "r", algorithm="sac", total_steps=100, workers=1, show="none", **options)
