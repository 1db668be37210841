"""SAC with hindsight experience replay on FetchReach."""

import sys

import gymnasium as gym
import gymnasium_robotics
from stable_baselines3 import SAC, HerReplayBuffer
from stable_baselines3.common.env_util import make_vec_env
from stable_baselines3.common.evaluation import evaluate_policy

gym.register_envs(gymnasium_robotics)
model = SAC(
    "MultiInputPolicy",
    "FetchReach-v4",
    replay_buffer_class=HerReplayBuffer,
    replay_buffer_kwargs={"n_sampled_goal": 4, "goal_selection_strategy": "future"},
    learning_rate=1e-3,
    gamma=0.95,
    learning_starts=1000,
    seed=int(sys.argv[1]),
)
model.learn(15_000)
print(evaluate_policy(model, make_vec_env("FetchReach-v4", seed=100), 20)[0])
