"""The trainers of Brax and of PufferLib, until they reach a return. Each prints its seconds as its last line."""

from __future__ import annotations

import sys
import tempfile
import time
from typing import Any

from benchmarks.versus.batches import BEGUN, report

PUFFER_SETTINGS = {"minibatch_size": 4_096, "bptt_horizon": 16, "gamma": 0.95, "learning_rate": 0.05}


def train_by_brax(name: str, target: float, seed: int) -> None:
    """Take Playground's settings, but evaluate after every batch. The evaluations' time does not count."""
    from brax.training.agents.ppo import train as ppo
    from mujoco_playground import registry, wrapper
    from mujoco_playground.config import dm_control_suite_params

    settings = dm_control_suite_params.brax_ppo_config(name).to_dict()
    batch = settings["batch_size"] * settings["unroll_length"] * settings["num_minibatches"]
    settings |= {"num_evals": 1 + settings["num_timesteps"] // batch, "num_resets_per_eval": 0}

    def note_progress(steps: int, metrics: dict[str, Any]) -> None:
        seconds = time.perf_counter() - BEGUN - metrics["eval/walltime"]
        is_reached = metrics["eval/episode_reward"] >= target
        report(seconds=seconds, steps=steps, is_reached=bool(is_reached), unpaid=metrics["eval/walltime"])
        if is_reached:
            sys.exit()

    env = registry.load(name, config_overrides={"impl": "jax"})
    ppo.train(env, wrap_env_fn=wrapper.wrap_for_brax_training, progress_fn=note_progress, seed=seed, **settings)


def train_by_pufferlib(copies: int, target: float, seed: int) -> None:
    """Its own settings, with LSTM and 8,192 copies, are for a GPU. These ones were the fastest of a few on the CPU."""
    import pufferlib.models
    import torch
    from pufferlib import pufferl
    from pufferlib.ocean.cartpole.cartpole import Cartpole

    torch.manual_seed(seed)
    sys.argv[1:] = []
    env = Cartpole(copies, seed=seed)
    with tempfile.TemporaryDirectory() as folder:
        settings = pufferl.load_config("puffer_cartpole")["train"] | PUFFER_SETTINGS
        settings |= {"device": "cpu", "use_rnn": False, "seed": seed, "env": "cartpole", "data_dir": folder}
        trainer = pufferl.PuffeRL(settings, env, pufferlib.models.Default(env))
        trainer.print_dashboard = lambda *_, **__: None
        while trainer.global_step < settings["total_timesteps"]:
            trainer.stats.clear()
            stats = trainer.evaluate()
            episodes = sum(stats["n"])
            total = sum(n * each for n, each in zip(stats["n"], stats["episode_return"], strict=True))
            if episodes >= 100 and total >= target * episodes:
                report(seconds=time.perf_counter() - BEGUN, steps=trainer.global_step, is_reached=True)
                break
            trainer.train()
        trainer.utilization.stop()
