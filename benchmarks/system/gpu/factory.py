"""Sample Factory 2.1.1 under Gymnasium 1 and NumPy 2. Its steps are the agent's here, and not frames."""

from __future__ import annotations

import os
import statistics
import threading
import time
from pathlib import Path
from typing import Any

import ale_py
import gymnasium as gym
import numpy as np
from sample_factory.algo.runners.runner import AlgoObserver
from sample_factory.algo.sampling.non_batched_sampling import ActorState
from sample_factory.envs import env_wrappers
from sample_factory.envs.env_utils import register_env
from sample_factory.train import make_runner
from sf_examples.atari.train_atari import parse_atari_args

from benchmarks.system.gpu.emulator import make_pong
from benchmarks.system.gpu.graph_loop import EPOCHS, MINIBATCHES
from benchmarks.system.gpu.sides import OUTPUT, Json, deliver, list_cores

SKIP = 4
GROUP = 8  # games in each half of a worker


class Group(gym.Env):
    """Games of ale-py's pool as one batched environment, as its examples have EnvPool."""

    is_multiagent = True
    num_agents = GROUP

    def __init__(self) -> None:
        self.pool = make_pong(GROUP, 1)
        self.observation_space = self.pool.single_observation_space
        self.action_space = self.pool.single_action_space

    def reset(self, **_: Any) -> Any:
        return self.pool.reset()[0], [{}] * GROUP

    def step(self, actions: Any) -> Any:
        obs, rewards, terminated, truncated, _ = self.pool.step(np.ascontiguousarray(actions))
        return obs, rewards.astype(np.float32), terminated, truncated, [{}] * GROUP


def _forward_attribute(wrapper: gym.Wrapper, name: str) -> Any:
    """Let wrappers tell the number of agents, as before Gymnasium 1."""
    if name not in ("num_agents", "is_multiagent"):
        raise AttributeError(name)
    return getattr(wrapper.env, name)


def make_group(*_: Any) -> Group:
    """Make half of a worker's games."""
    gym.Wrapper.__getattr__ = _forward_attribute  # here, because this runs in every worker
    return Group()


def _store_step(actor: ActorState, data: Json, step: int) -> None:
    """Write arrays of one element as the scalars that NumPy 1 made of them."""
    buffer = actor.curr_traj_buffer
    for name, value in data.items():
        if isinstance(value, np.ndarray) and name in buffer and buffer[name].ndim == 1:
            buffer[name][step] = value.item()
        else:
            buffer[step] = {name: value}


def make_game(name: str, *_: Any) -> gym.Env:
    """Make a game as `sf_examples.atari` does, with the wrappers' present names."""
    ActorState.set_trajectory_data = _store_step  # here, because this runs in every worker
    gym.register_envs(ale_py)
    env = gym.wrappers.RecordEpisodeStatistics(gym.make(name))  # so it sees whole games, and their raw score
    env = env_wrappers.MaxAndSkipEnv(env_wrappers.NoopResetEnv(env, noop_max=30), skip=SKIP)
    env = env_wrappers.EpisodicLifeEnv(env)
    if "FIRE" in env.unwrapped.get_action_meanings():
        env = env_wrappers.FireResetEnv(env)
    env = gym.wrappers.ResizeObservation(env_wrappers.ClipRewardEnv(env), (84, 84))
    return gym.wrappers.FrameStackObservation(gym.wrappers.GrayscaleObservation(env), 4)


class Clock(AlgoObserver):
    """Delivers the result so many seconds after the first round of updates."""

    def __init__(self, seconds: float) -> None:
        self.seconds = seconds
        self.marks: list[tuple[float, int]] = []
        self.has_delivered = False

    def on_training_step(self, runner: Any, training_iteration_since_resume: int) -> None:
        steps = sum(runner.env_steps.values()) // SKIP
        if self.has_delivered or not steps or (self.marks and steps == self.marks[-1][1]):
            return
        self.marks.append((time.perf_counter(), steps))
        (begun, first), (ended, last) = self.marks[0], self.marks[-1]
        if ended <= begun + self.seconds:
            return
        cfg = runner.cfg
        games = cfg.num_workers * cfg.num_envs_per_worker * runner.env_info.num_agents
        scores = runner.policy_avg_stats.get("RecordEpisodeStatistics_reward", [()])[0]
        self.has_delivered = True
        deliver(
            {
                "speed": (last - first) / (ended - begun),
                "steps": last,
                "score": statistics.fmean(scores) if scores else None,
                "games": len(scores),
                "note": f"{cfg.num_workers} workers, {games} games, "
                f"batch {cfg.batch_size * cfg.num_batches_per_epoch}, minibatch {cfg.batch_size}",
            }
        )


def _give_up_at_an_error() -> None:
    """Exit when one of its processes has logged an error, as it would wait for that process for ever."""
    while b"Unhandled exception" not in Path(OUTPUT).read_bytes():
        time.sleep(0.5)
    os._exit(1)


def _train(env: str, seconds: float, device: str, **settings: object) -> None:
    """Train with its defaults for Atari and these settings, until the runner has the result and ends the processes."""
    index = int(device.partition(":")[2] or 0)
    visible = os.environ.get("CUDA_VISIBLE_DEVICES")
    card = visible.split(",")[index] if visible else str(index)
    os.environ["CUDA_VISIBLE_DEVICES"] = "" if device == "cpu" else card  # which spares it a process that asks torch
    settings |= {"env": env, "experiment": "side", "train_dir": ".", "device": "cpu" if device == "cpu" else "gpu"}
    settings |= {"with_wandb": False, "decorrelate_envs_on_one_worker": False}
    threading.Thread(target=_give_up_at_an_error, daemon=True).start()
    _, runner = make_runner(parse_atari_args([f"--{name}={value}" for name, value in settings.items()]))
    runner.register_observer(Clock(seconds))
    if not runner.init():
        runner.run()
    raise SystemExit("Sample Factory has ended before its time")


def measure(seconds: float, device: str, batch: int) -> None:
    """Train Pong asynchronously, with a double-buffered worker on each core."""
    register_env("pong", make_group)
    workers = len(list_cores())
    _train(
        "pong",
        seconds,
        device,
        async_rl=True,
        batched_sampling=True,
        num_workers=workers,
        num_envs_per_worker=2,
        worker_num_splits=2,
        rollout=32,
        batch_size=batch // MINIBATCHES,
        num_batches_per_epoch=MINIBATCHES,
        num_epochs=EPOCHS,
        normalize_input=False,  # which the other sides do not compute either
        train_for_env_steps=10**10,
    )


def play(env: str, seconds: float, device: str, seed: int) -> None:
    """Train a game with its defaults."""
    register_env(env, make_game)
    _train(env, seconds, device, seed=seed)
