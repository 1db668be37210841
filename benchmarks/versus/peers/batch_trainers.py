"""The trainers of Brax and of PufferLib, until they reach a return. Each prints its seconds as its last line."""

from __future__ import annotations

import sys
import tempfile
import time
from typing import Any

from benchmarks.versus.batches import BEGUN, report

PUFFER_SETTINGS = {"optimizer": "adam", "minibatch_size": 2_048, "bptt_horizon": 32, "learning_rate": 0.015}


def train_by_brax(name: str, target: float, seed: int) -> None:
    """Take Playground's settings, but evaluate after every batch. The evaluations' time does not count."""
    import jax
    from brax.training.agents.ppo import train as ppo
    from mujoco_playground import registry, wrapper
    from mujoco_playground.config import dm_control_suite_params

    def replicate(tree: Any, devices: list[Any]) -> Any:
        """Brax 0.14 calls a function that JAX 0.10 has removed."""
        sharding = jax.NamedSharding(jax.sharding.Mesh(devices, ("x",)), jax.P("x"))
        return jax.tree.map(lambda leaf: jax.device_put(jax.numpy.stack([leaf] * len(devices)), sharding), tree)

    vars(jax).setdefault("device_put_replicated", replicate)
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
    """Its own settings, with LSTM and 8,192 copies, are for a GPU. These were the fastest of six on the CPU."""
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
        trainer.utilization.stop()
        trainer.print_dashboard = lambda *_, **__: None
        begun = time.perf_counter()
        while trainer.global_step < settings["total_timesteps"]:
            trainer.stats.clear()
            stats = trainer.evaluate()
            episodes = sum(stats["n"])
            total = sum(n * (steps - 1) for n, steps in zip(stats["n"], stats["episode_length"], strict=True))
            if episodes >= 100 and total >= target * episodes:
                now = time.perf_counter()
                report(seconds=now - BEGUN, training=now - begun, steps=trainer.global_step, is_reached=True)
                break
            trainer.train()
