"""PPO with a custom feature extractor on 84 x 84 images of a falling ball."""

import sys

import torch
from stable_baselines3 import PPO
from stable_baselines3.common.env_util import make_vec_env
from stable_baselines3.common.evaluation import evaluate_policy
from stable_baselines3.common.torch_layers import BaseFeaturesExtractor
from torch import nn

import slipstream.envs.families.gym  # noqa: F401  # registers the environment


class SmallCnn(BaseFeaturesExtractor):
    def __init__(self, observation_space, features_dim=64):
        super().__init__(observation_space, features_dim)
        self.cnn = nn.Sequential(nn.Conv2d(observation_space.shape[0], 8, 7, 7), nn.ReLU(), nn.Flatten())
        flat = self.cnn(torch.zeros(1, *observation_space.shape)).shape[1]
        self.linear = nn.Sequential(nn.Linear(flat, features_dim), nn.ReLU())

    def forward(self, observations):
        return self.linear(self.cnn(observations))


seed, kwargs = int(sys.argv[1]), {"features_extractor_class": SmallCnn, "net_arch": []}
env = make_vec_env("slipstream/Catch-v0", n_envs=8, seed=seed)
model = PPO("CnnPolicy", env, lambda left: 2e-3 * left, n_steps=64, n_epochs=4, policy_kwargs=kwargs, seed=seed)
model.learn(20_000)
print(evaluate_policy(model, make_vec_env("slipstream/Catch-v0", seed=100), 100)[0])
