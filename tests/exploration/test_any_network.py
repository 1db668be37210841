"""UCB and RND bring their networks beside any policy, and a loaded policy is without them."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import numpy as np
import own_networks
import pytest
import torch

import slipstream as ss
from slipstream.exploration.ucb import EnsembleUCB, count_action_features, encode_actions
from slipstream.nets.distributions import Head
from slipstream.nets.novelty import Uncertainty
from slipstream.nets.policy import initialize
from slipstream.nets.torsos.mlp.module import MLP
from slipstream.rollout import Batch, Rollout
from slipstream.store import checkpoint
from slipstream.store.named_numbers import NamedNumbers

CHOICE = Head("categorical", (2,))
STATES = np.eye(6, dtype=np.float32)
TINY = {"workers": 1, "copies": 2, "backend": "thread", "verdict": False, "show": "none", "limits.max_restarts": 0}
REPLAY = {"replay.start": 100, "replay.batch": 16, "replay.updates_per_step": 0.1}
SEQUENCES = {"replay.batch": 64, "replay.sequence": 4, "replay.burn_in": 1}
PPO = {"algorithm": "ppo", "algo.rollout_steps": 32, "algo.epochs": 2, "algo.minibatches": 2}
PAIR = {"actor": own_networks.GaussianActor, "critic": own_networks.Critic}


def make_trained_uncertainty() -> Uncertainty:
    """Make an ensemble that has seen action 0 in the first three states."""
    torch.manual_seed(0)
    networks = Uncertainty(2, lambda: MLP((6,), (128,), "relu"))
    initialize(networks, 0)
    optimizer = torch.optim.Adam(networks.parameters(), 1e-2)
    taken = encode_actions(CHOICE, np.zeros((3, 1), np.int64))
    for _ in range(100):
        optimizer.zero_grad()
        networks.learn(seen=STATES[:3], taken=taken, target=np.zeros(3, np.float32), weight=np.zeros(3, np.float32))
        optimizer.step()
    return networks


def test_the_advantage_of_an_untried_action_and_of_the_way_to_it_rises() -> None:
    """Both columns go through the same known states, and only the second ends with an untried action."""
    no, zeros = np.zeros((3, 2), bool), np.zeros((3, 2), np.float32)
    obs = STATES[[[0, 0], [1, 1], [2, 2], [0, 0]]]
    action = np.array([[0, 0], [0, 0], [0, 1]])
    rollout = Rollout(obs, action, zeros.copy(), no, no, ~no, np.zeros((4, 2), bool), zeros, no, zeros[:2, :0])
    method = EnsembleUCB(CHOICE, 1.0, "advantages")
    method.attach(make_trained_uncertainty())
    data = method.before_update(rollout, np.zeros(method.size), NamedNumbers())
    assert rollout.bonus is not None
    assert (rollout.bonus[:, 1] > rollout.bonus[:, 0] + 0.3).all()
    assert not rollout.reward.any()
    assert not data["taken"][-2:].any(), "no action was taken in the last observations"


def test_q_values_are_optimistic_about_untried_actions_in_acting_and_in_targets() -> None:
    networks, method = make_trained_uncertainty(), EnsembleUCB(CHOICE, 2.0, "q_values")
    method.attach(networks)
    q, ones = np.ones((3, 2), np.float32), np.ones(3, np.float32)
    act = method.adapt_acting(lambda obs, state, starts: (q, state), networks)
    optimism = act(STATES[:3], np.zeros((3, 0)), np.zeros(3, bool))[0] - q
    assert optimism[:, 0].max() < 0.2
    assert optimism[:, 1].min() > 0.6
    batch = Batch(STATES[3:], np.zeros(3, np.int64), ones.copy(), ones, STATES[:3], q > 0, ones, ones.copy())
    method.before_update(batch, np.zeros(method.size), NamedNumbers())
    np.testing.assert_allclose(batch.bonus, optimism, atol=1e-6)
    np.testing.assert_array_equal(batch.reward, ones)


@pytest.mark.parametrize(
    ("head", "action", "features"),
    [
        (Head("multi", (2, 3)), [1, 0], {1: 1, 2: 1}),
        (Head("squashed", (1,)), [0.25], {2: 1, 3: 1}),
        (Head("mixed", (2,), numbers=1), [1.0, -7.0], {1: 1, 2: 1}),
    ],
)
def test_each_kind_of_action_has_features(head: Head, action: list[float], features: dict[int, float]) -> None:
    expected = np.zeros(count_action_features(head))
    expected[list(features)] = np.sqrt(0.5)
    np.testing.assert_allclose(encode_actions(head, np.array([action]))[0], expected, atol=1e-6)


def list_further_weights(run: ss.Result) -> list[str]:
    pieces = checkpoint.load_newest(run.directory).state["parts"]["pieces"]
    return [name for name, *_ in pieces if name.startswith(("novelty.", "ensemble."))]


@pytest.mark.trains
@pytest.mark.parametrize(
    "options",
    [
        {"algorithm": "a3c", "explore": "ucb", "network": own_networks.WithCell},
        {"algorithm": "dqn", "explore": "ucb", "network": own_networks.RecurrentQ, **REPLAY, **SEQUENCES},
        {"explore": "rnd", "network": own_networks.Shared, **PPO},
        *(
            pytest.param(options, marks=pytest.mark.slow)
            for options in (
                {"explore": "ucb", "env": "Pendulum-v1", "net.core": "lstm", **PPO},
                {"explore": "ucb", "env": "Pendulum-v1", "network": own_networks.WithBeta, **PPO},
                {"algorithm": "a2c", "explore": "ucb", "network": own_networks.WithBatchNorm, "workers": 2},
                {"algorithm": "a3c", "explore": "rnd", "network": own_networks.DeepGRU, "backend": "process"},
                {"algorithm": "impala", "explore": "ucb", "network": own_networks.Separate},
                {"algorithm": "nstep_q", "explore": "ucb"},
                {"algorithm": "dqn", "explore": "rnd", "network": own_networks.make_q_network, **REPLAY},
                {"algorithm": "dqn", "explore": "ucb", "algo.quantiles": 4, **REPLAY},
                {"algorithm": "dqn", "explore": "ucb", **REPLAY},
                {"algorithm": "sac", "explore": "ucb", "env": "Pendulum-v1", "network": PAIR, **REPLAY},
            )
        ),
    ],
)
def test_it_trains_resumes_replays_and_is_left_out_of_the_policy(options: dict[str, Any], tmp_path: Path) -> None:
    run = ss.train(**{"env": "CartPole-v1"} | TINY | options, total_steps=250, run=tmp_path / "run")
    lines = [json.loads(line) for line in (run.directory / "metrics.jsonl").read_text().splitlines()]
    assert max(line.get("exploration_bonus", 0) for line in lines) > 0
    run = ss.resume(run, total_steps=run.steps + 60, show="none")
    assert ss.replay(run).identical
    assert list_further_weights(run)

    policy = ss.load(run)
    assert not [name for name in policy.inner_module.state_dict() if name.startswith(("novelty.", "ensemble."))]
    stored = checkpoint.load_newest(run.directory).arrays["weights"]
    np.testing.assert_array_equal(ss.load(run, "last").weights, stored[: len(policy.weights)])
    policy.save(tmp_path / "policy.safetensors")
    from_file = ss.load(tmp_path / "policy.safetensors", network=options.get("network"))
    policy.reset()
    from_file.reset()
    obs = np.full(policy.description.shape, 0.1, np.float32)
    np.testing.assert_array_equal(from_file.act(obs, deterministic=True), policy.act(obs, deterministic=True))
