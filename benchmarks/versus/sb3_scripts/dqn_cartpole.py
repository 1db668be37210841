"""DQN on CartPole with the hyperparameters of RL Baselines3 Zoo; the best evaluated model counts."""

import sys

from stable_baselines3 import DQN
from stable_baselines3.common.callbacks import EvalCallback
from stable_baselines3.common.env_util import make_vec_env
from stable_baselines3.common.evaluation import evaluate_policy

model = DQN(
    "MlpPolicy",
    "CartPole-v1",
    learning_rate=2.3e-3,
    batch_size=64,
    buffer_size=100_000,
    learning_starts=1000,
    target_update_interval=10,
    train_freq=256,
    gradient_steps=128,
    exploration_fraction=0.16,
    exploration_final_eps=0.04,
    policy_kwargs={"net_arch": [256, 256]},
    seed=int(sys.argv[1]),
)
model.learn(50_000, EvalCallback(make_vec_env("CartPole-v1"), eval_freq=5000, best_model_save_path=".", verbose=0))
print(evaluate_policy(DQN.load("best_model"), make_vec_env("CartPole-v1", seed=100), 20)[0])
