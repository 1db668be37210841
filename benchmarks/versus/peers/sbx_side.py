"""The PPO of SBX, which is Stable-Baselines3 in JAX: a peer of `any_network.py`, in an environment of its own."""

from __future__ import annotations

import math
import os
import pkgutil
import statistics

import flax.linen as nn
import jax
import torch
from sbx import PPO
from stable_baselines3.common.callbacks import BaseCallback
from stable_baselines3.common.env_util import make_vec_env
from stable_baselines3.common.vec_env import VecNormalize

from benchmarks.versus.peers.timed_ppo import Setting, Tally, run_peer

LAYERS = {
    torch.nn.LayerNorm: lambda x: nn.LayerNorm(epsilon=1e-5)(x),
    torch.nn.ReLU: nn.relu,
    torch.nn.ELU: nn.elu,
}


class Clock(BaseCallback):
    """Counts each rollout after its updates, and ends the run."""

    def __init__(self, tally: Tally) -> None:
        super().__init__()
        self.tally = tally
        self.is_in_time = True

    def _on_rollout_start(self) -> None:
        returns = [float(episode["r"]) for episode in self.model.ep_info_buffer]
        self.is_in_time = self.tally.note_update(self.num_timesteps, statistics.fmean(returns or [math.nan]))

    def _on_step(self) -> bool:
        return self.is_in_time


def translate_layers(mlp: torch.nn.Sequential) -> dict[str, object]:
    """Return the arguments of a policy with these layers. SBX calls the activation in a module, so it may add one."""
    linear = [index for index, layer in enumerate(mlp) if isinstance(layer, torch.nn.Linear)]
    between = [LAYERS[type(layer)] for layer in mlp[1 : linear[1]]]

    def activate(x: jax.Array) -> jax.Array:
        for layer in between:
            x = layer(x)
        return x

    return {"net_arch": [mlp[index].out_features for index in linear[:-1]], "activation_fn": activate}


def train_agent(setting: Setting, threads: int, tally: Tally) -> None:
    """Train until the time is over. With more than one thread XLA has its default, which is all cores."""
    torch.set_num_threads(1)  # it only holds the minibatches
    if threads == 1:
        os.environ["XLA_FLAGS"] = "--xla_cpu_multi_thread_eigen=false intra_op_parallelism_threads=1"
        jax.config.update("jax_cpu_enable_async_dispatch", False)
    network = pkgutil.resolve_name(setting.network)()
    envs = VecNormalize(
        make_vec_env(setting.env, setting.envs, setting.seed, env_kwargs={"disable_env_checker": True}),
        norm_obs=setting.normalize_observations,
        norm_reward=setting.normalize_rewards,
        gamma=setting.gamma,
    )
    model = PPO(
        "MlpPolicy",
        envs,
        learning_rate=setting.learning_rate,
        n_steps=setting.rollout_steps,
        batch_size=math.ceil(setting.envs * setting.rollout_steps / setting.minibatches),
        n_epochs=setting.epochs,
        gamma=setting.gamma,
        gae_lambda=setting.gae_lambda,
        clip_range=setting.clip_range,
        ent_coef=setting.entropy,
        vf_coef=setting.value_coefficient / 2,  # our loss halves the squared error
        max_grad_norm=setting.max_gradient_norm,
        policy_kwargs=translate_layers(network.pi) | {"ortho_init": True, "optimizer_kwargs": {"eps": setting.epsilon}},
        seed=setting.seed,
    )
    weights = jax.tree.leaves([model.policy.actor_state.params, model.policy.vf_state.params])
    if sum(each.size for each in weights) != sum(each.numel() for each in network.parameters()):
        raise ValueError(f"SBX has not been given the layers of {setting.network}")
    model.learn(10**9, Clock(tally), log_interval=None)


if __name__ == "__main__":
    run_peer(train_agent)
