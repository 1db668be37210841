"""SAC on Pendulum with the hyperparameters of RL Baselines3 Zoo."""

import sys

import gymnasium as gym
from stable_baselines3 import SAC
from stable_baselines3.common.env_util import make_vec_env
from stable_baselines3.common.evaluation import evaluate_policy

model = SAC("MlpPolicy", gym.make("Pendulum-v1"), learning_rate=1e-3, seed=int(sys.argv[1])).learn(6000)
print(evaluate_policy(model, make_vec_env("Pendulum-v1", seed=100), 20)[0])
