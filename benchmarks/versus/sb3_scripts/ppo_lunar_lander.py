"""PPO on LunarLander with the hyperparameters of RL Baselines3 Zoo."""

import sys

from stable_baselines3 import PPO
from stable_baselines3.common.env_util import make_vec_env
from stable_baselines3.common.evaluation import evaluate_policy

seed = int(sys.argv[1])
env = make_vec_env("LunarLander-v3", n_envs=16, seed=seed)
model = PPO("MlpPolicy", env, n_steps=1024, n_epochs=4, gamma=0.999, gae_lambda=0.98, ent_coef=0.01, seed=seed)
model.learn(400_000)
model.save("lander")
print(evaluate_policy(PPO.load("lander"), make_vec_env("LunarLander-v3", seed=100), 20)[0])
