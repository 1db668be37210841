"""PPO as one loop under torch.compile, in the style of CleanRL and LeanRL: a peer of `any_network.py`.

Acting is one graph. A whole update is another, with its minibatch, gradient, clipping and Adam on one flat vector of
weights, as `backward` and torch's optimizers would break the graph. Values are computed once for each rollout.
"""

from __future__ import annotations

import math
import pkgutil
from typing import NamedTuple

import gymnasium as gym
import numpy as np
import torch
from gymnasium.wrappers import vector as wrappers
from torch import Tensor
from torch.nn.utils import parameters_to_vector, vector_to_parameters

from benchmarks.versus.peers.timed_ppo import Setting, Tally, run_peer

BETAS = 0.9, 0.999
CLIP = 10.0  # of normalized observations and rewards
# One C++ file for each graph, and no test of instruction sets: compiling then takes 40 % of the default CPU time.
OPTIONS = {"cpp_wrapper": True, "cpp_cache_precompile_headers": False, "cpp.vec_isa_ok": True}


class Batch(NamedTuple):
    """Transitions. Those that only reset an environment are not `valid`."""

    obs: Tensor
    action: Tensor
    log_prob: Tensor
    advantage: Tensor
    target: Tensor
    valid: Tensor


class Agent:
    """The network and Adam's state."""

    def __init__(self, setting: Setting, is_continuous: bool) -> None:
        self.setting = setting
        self.is_continuous = is_continuous
        self.network = pkgutil.resolve_name(setting.network)().requires_grad_(False)
        self.shapes = {name: each.shape for name, each in self.network.named_parameters()}
        self.sizes = [shape.numel() for shape in self.shapes.values()]
        self.weights = parameters_to_vector(self.network.parameters())
        vector_to_parameters(self.weights, self.network.parameters())  # makes the parameters views of the vector
        self.mean = torch.zeros_like(self.weights)
        self.square = torch.zeros_like(self.weights)
        self.updates = torch.zeros(())

    def sample_noise(self) -> Tensor:
        """Sample a rollout's noise, which is normal for means and Gumbel for logits."""
        noise = torch.empty(self.setting.rollout_steps, self.setting.envs, self.network.pi[-1].out_features)
        return noise.normal_() if self.is_continuous else -noise.exponential_().log()

    @torch.compile(fullgraph=True, dynamic=False, options=OPTIONS)
    def choose_actions(self, obs: Tensor, noise: Tensor) -> Tensor:
        """Sample the policy."""
        output = self.network.pi(obs)
        return output + self.network.log_std.exp() * noise if self.is_continuous else (output + noise).argmax(-1)

    def split_weights(self) -> dict[str, Tensor]:
        """Return the parameters by name."""
        parts = zip(self.shapes.items(), self.weights.split(self.sizes), strict=True)
        return {name: part.view(shape) for (name, shape), part in parts}

    def evaluate_actions(self, parameters: dict[str, Tensor], obs: Tensor, action: Tensor) -> tuple[Tensor, ...]:
        """Return log-probabilities, entropies and values, without the constant terms of a normal distribution."""
        output, value = torch.func.functional_call(self.network, parameters, (obs,))
        if self.is_continuous:
            log_std = parameters["log_std"]
            log_prob = (-0.5 * ((action - output) / log_std.exp()).square() - log_std).sum(-1)
            entropy = log_std.sum()
        else:
            logs = output.log_softmax(-1)
            log_prob = logs.gather(-1, action.unsqueeze(-1)).squeeze(-1)
            entropy = -(logs.exp() * logs).sum(-1)
        return log_prob, entropy, value.squeeze(-1)

    def compute_loss(self, parameters: dict[str, Tensor], batch: Batch) -> Tensor:
        """Return the clipped loss, with advantages that are standardized in the minibatch."""
        setting = self.setting
        log_prob, entropy, value = self.evaluate_actions(parameters, batch.obs, batch.action)
        weight = batch.valid / batch.valid.sum()
        centred = batch.advantage - (weight * batch.advantage).sum()
        advantage = centred / ((weight * centred.square()).sum().sqrt() + 1e-8)
        ratio = (log_prob - batch.log_prob).exp()
        clipped = ratio.clamp(1 - setting.clip_range, 1 + setting.clip_range)
        surrogate = torch.minimum(ratio * advantage, clipped * advantage)
        error = 0.5 * (value - batch.target).square()
        return (weight * (setting.value_coefficient * error - surrogate - setting.entropy * entropy)).sum()

    @torch.compile(fullgraph=True, dynamic=False, options=OPTIONS)
    def update_weights(self, batch: Batch, indices: Tensor) -> None:
        """Take one step of Adam on these transitions."""
        setting = self.setting
        minibatch = Batch(*(column[indices] for column in batch))
        gradients = torch.func.grad(self.compute_loss)(self.split_weights(), minibatch)
        gradient = torch.cat([each.flatten() for each in gradients.values()])
        gradient = gradient * (setting.max_gradient_norm / (gradient.norm() + 1e-6)).clamp(max=1)
        self.updates.add_(1)
        self.mean.lerp_(gradient, 1 - BETAS[0])
        self.square.lerp_(gradient.square(), 1 - BETAS[1])
        rate = setting.learning_rate / (1 - BETAS[0] ** self.updates)
        deviation = (self.square / (1 - BETAS[1] ** self.updates)).sqrt()
        self.weights.sub_(rate * self.mean / (deviation + setting.epsilon))


class Collector:
    """Environments in this process, since their steps cost less than a message to another."""

    def __init__(self, setting: Setting) -> None:
        self.setting = setting
        envs = gym.make_vec(setting.env, setting.envs, "sync", disable_env_checker=True)
        self.envs = self.episodes = wrappers.RecordEpisodeStatistics(envs)
        if setting.normalize_observations:
            normalized = wrappers.NormalizeObservation(self.envs)
            self.envs = wrappers.TransformObservation(normalized, lambda obs: obs.clip(-CLIP, CLIP))
        if setting.normalize_rewards:
            self.envs = wrappers.NormalizeReward(self.envs, setting.gamma)
        self.space = envs.single_action_space
        self.is_continuous = isinstance(self.space, gym.spaces.Box)
        self.obs = self.envs.reset(seed=setting.seed)[0]
        self.ended = np.zeros(setting.envs, bool)

    def collect_batch(self, agent: Agent) -> Batch:
        """Play a rollout, and estimate its advantages."""
        setting = self.setting
        steps = setting.rollout_steps
        obs = np.empty((steps + 1, *self.obs.shape), np.float32)
        action = np.empty((steps, setting.envs, *self.space.shape), self.space.dtype)
        reward, continues, valid = np.empty((3, steps, setting.envs), np.float32)
        obs[0] = self.obs
        for t, noise in enumerate(agent.sample_noise()):
            action[t] = agent.choose_actions(torch.from_numpy(obs[t]), noise).numpy()
            bounded = action[t].clip(self.space.low, self.space.high) if self.is_continuous else action[t]
            obs[t + 1], reward[t], terminated, truncated, _ = self.envs.step(bounded)
            continues[t] = ~terminated
            valid[t] = ~self.ended
            self.ended = terminated | truncated
        self.obs = obs[-1]
        if setting.normalize_rewards:
            reward = reward.clip(-CLIP, CLIP)

        seen, taken = torch.from_numpy(obs), torch.from_numpy(action)
        log_prob, _, value = agent.evaluate_actions(agent.split_weights(), seen[:-1], taken)
        values = torch.cat([value, agent.network.v(seen[-1]).T]).numpy()
        advantage = reward + setting.gamma * continues * values[1:] - values[:-1]
        for t in reversed(range(steps - 1)):
            advantage[t] += setting.gamma * setting.gae_lambda * valid[t + 1] * advantage[t + 1]
        columns = seen[:-1], taken, log_prob, advantage, advantage + values[:-1], valid
        return Batch(*(torch.as_tensor(column).flatten(0, 1) for column in columns))

    def compute_mean_return(self) -> float:
        """Return the mean of the last 100 episodes."""
        return float(np.mean(self.episodes.return_queue)) if self.episodes.return_queue else math.nan


def train_agent(setting: Setting, threads: int, tally: Tally) -> None:
    """Train until the time is over."""
    torch.set_num_threads(threads)
    torch.manual_seed(setting.seed)
    collector = Collector(setting)
    agent = Agent(setting, collector.is_continuous)
    steps = 0
    while tally.note_update(steps, collector.compute_mean_return()):
        batch = collector.collect_batch(agent)
        for _ in range(setting.epochs):
            for indices in torch.randperm(len(batch.obs)).chunk(setting.minibatches):
                agent.update_weights(batch, indices)
        steps += int(batch.valid.sum())


if __name__ == "__main__":
    run_peer(train_agent)
