"""The statistics and the critics of a user's network behave as in its author's loop, or the network is refused."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import own_networks as own
import pytest
import torch
from combinations import fit_clones_briefly
from torch import Tensor, nn
from torch import distributions as td

import slipstream as ss
from slipstream.nets.own.actor_critic import OwnActorCritic

pytestmark = pytest.mark.trains
QUICK: dict[str, Any] = {"workers": 1, "copies": 4, "verdict": False, "show": "none", "backend": "thread"}


class Clock(gym.Env):
    """Shows the time from 0 to 7, which is the same in all copies."""

    observation_space = gym.spaces.Box(0, 8, (1,))
    action_space = gym.spaces.Discrete(2)

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        self.time = 0
        return np.float32([0]), {}

    def step(self, action: Any) -> Any:
        self.time += 1
        return np.float32([self.time]), float(action), self.time == 8, False, {}


class Recurrent(nn.Module):
    """Its state does not begin at 0, so it gets one timestep at a time."""

    def __init__(self, norm: type, has_value: bool = True) -> None:
        super().__init__()
        self.norm = norm(1)
        self.cell = nn.GRUCell(1, 4)
        self.actor = nn.Linear(4, 2)
        self.critic = nn.Linear(4, 1) if has_value else None

    def initial_state(self, batch_size: int) -> Tensor:
        return torch.full((batch_size, 4), 0.1)

    def forward(self, x: Tensor, h: Tensor) -> Any:
        h = self.cell(self.norm(x), h)
        if self.critic is None:
            return {"q": self.actor(h), "state": h}
        return {"logits": self.actor(h), "value": self.critic(h), "state": h}


def make_batch_norm(width: int) -> nn.Module:
    return nn.BatchNorm1d(width, momentum=0.5)


def train_recurrent(norm: Any, algorithm: str, place: Path) -> Any:
    options: dict[str, Any] = {"algo": {"rollout_steps": 8}}
    if algorithm == "dqn":
        options = {"replay": {"start": 200, "batch": 16, "updates_per_step": 0.05}}
    network = Recurrent(norm, has_value=algorithm != "dqn")
    run = ss.train(Clock, network=network, algorithm=algorithm, total_steps=600, run=place, **QUICK, **options)
    return ss.load(run, network=network).network.norm


def test_a_normalizer_gets_every_timestep(tmp_path: Path) -> None:
    assert 3 < train_recurrent(own.Standardizer, "a3c", tmp_path).level < 4.5


@pytest.mark.parametrize("algorithm", ["a3c", "dqn"])
def test_batch_norm_measures_the_variance_over_time(algorithm: str, tmp_path: Path) -> None:
    assert 4 < train_recurrent(make_batch_norm, algorithm, tmp_path).running_var < 9


class NormalizingTorso(nn.Sequential):
    out_features = 4

    def __init__(self, shape: tuple[int, ...]) -> None:
        super().__init__(own.Standardizer(1), nn.Linear(1, 4))


def test_the_normalizer_of_a_torso_is_updated(tmp_path: Path) -> None:
    run = ss.train(Clock, torso=NormalizingTorso, algorithm="a3c", preset=False, total_steps=300, run=tmp_path, **QUICK)
    assert 3 < ss.load(run).network.torso[0].level < 4.5


def is_late(obs: Any) -> int:
    return int(obs[0] > 3)


def test_a_clone_gets_statistics_and_keeps_them_while_only_its_critic_learns(tmp_path: Path) -> None:
    network = Recurrent(own.Standardizer)
    options = QUICK | {"algorithm": "a3c", "cloning_steps": 40, "critic_steps": 1_000, "total_steps": 200}
    with fit_clones_briefly():
        run = ss.train(Clock, network=network, init=is_late, run=tmp_path, **options)
    clone, last = (ss.load(run, name, network=network).network.norm for name in ("clone", "last"))
    assert run.updates
    assert clone.count > 0
    assert (last.count, last.level) == (clone.count, clone.level)


class CountsInPython(own.Standardizer):
    def __init__(self, width: int) -> None:
        super().__init__(width)
        del self.count
        self.count = 0


class LevelInPython(own.Standardizer):
    def __init__(self, width: int) -> None:
        super().__init__(width)
        del self.level
        self.level = torch.zeros(width)


@pytest.mark.parametrize(("norm", "name"), [(CountsInPython, "count"), (LevelInPython, "level")])
def test_a_normalizer_that_keeps_something_outside_its_buffers_is_refused(norm: Any, name: str, tmp_path: Path) -> None:
    with pytest.raises(ss.ConfigError, match=rf"norm\.update\(\) changes norm\.{name}.*register_buffer"):
        train_recurrent(norm, "a3c", tmp_path)


def test_a_normalizer_whose_method_fails_is_refused(tmp_path: Path) -> None:
    class TakesArrays(own.Standardizer):
        def update(self, x: Any) -> None:
            super().update(torch.from_numpy(x))

    with pytest.raises(ss.ConfigError, match=r"norm\.update\(\) raised TypeError.*would never change"):
        train_recurrent(TakesArrays, "a3c", tmp_path)


def test_a_forward_that_is_unclear_is_not_bypassed_through_its_layers(tmp_path: Path) -> None:
    class Mine(nn.Module):
        def __init__(self) -> None:
            super().__init__()
            self.pi = nn.Linear(1, 2)
            self.v = nn.Linear(1, 1)

        def forward(self, x: Tensor) -> Any:
            x = x / 8
            return {"logits": self.pi(x), "value": self.v(x), "aux_loss": self.pi(x).square().mean()}

    with pytest.raises(ss.ConfigError, match=r"'aux_loss' \(did you mean 'loss'\?\)"):
        ss.train(Clock, network=Mine, run=tmp_path, **QUICK)


def make_squashed_actor(scale: float) -> Any:
    class Squashed(nn.Linear):
        def forward(self, x: Tensor) -> Any:
            normal = td.Normal(super().forward(x), 1.0)
            return td.TransformedDistribution(normal, [td.TanhTransform(), td.AffineTransform(0.0, scale)])

    return Squashed(3, 1)


def load_pair(actor: Any, critic: Any, algorithm: str, place: Path) -> Any:
    pair = {"actor": actor, "critic": critic}
    run = ss.train("Pendulum-v1", network=pair, algorithm=algorithm, total_steps=0, run=place, **QUICK)
    return ss.load(run, network=pair)


def test_an_actor_may_stretch_its_tanh_only_to_the_bounds(tmp_path: Path) -> None:
    policy = load_pair(make_squashed_actor(2.0), own.Critic, "sac", tmp_path / "fits")
    obs = torch.ones(1, 3)
    expected = 2 * policy.network.actor(obs).base_dist.loc.tanh().item()
    assert policy.act(obs[0].numpy(), deterministic=True) == pytest.approx(expected, abs=1e-5)
    with pytest.raises(ss.ConfigError, match="narrow the action space"):
        load_pair(make_squashed_actor(0.5), own.Critic, "sac", tmp_path / "narrow")


class StackedCritic(nn.Module):
    """It returns `[B, twins, quantiles]`."""

    def __init__(self, n_quantiles: int) -> None:
        super().__init__()
        self.twins = nn.ModuleList(
            nn.Sequential(nn.Linear(4, 8), nn.BatchNorm1d(8), nn.Linear(8, n_quantiles)) for _ in range(2)
        )

    def forward(self, obs: Tensor, action: Tensor) -> Tensor:
        return torch.stack([twin(torch.cat([obs, action], 1)) for twin in self.twins], 1)


def test_an_actor_gets_the_gradient_of_a_critic_with_batch_norm(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    made: list[OwnActorCritic] = []
    construct = OwnActorCritic.__init__

    def construct_and_keep(self: OwnActorCritic, *arguments: Any) -> None:
        construct(self, *arguments)
        made.append(self)

    monkeypatch.setattr(OwnActorCritic, "__init__", construct_and_keep)
    load_pair(own.GaussianActor, StackedCritic, "tqc", tmp_path)
    policy = made[-1]
    policy.set_training_mode(True)
    shift = torch.zeros(1, requires_grad=True)
    q = policy.q_values(torch.eye(3), torch.linspace(-0.5, 0.5, 3)[:, None] + shift, frozen=True)
    assert q.shape == (2, 3, 25)
    assert torch.autograd.grad(q.sum(), shift)[0].abs() > 1e-3
    assert all(critic.training for critic in policy.network["critics"])
