"""The PPO of ppo_loop.py, asynchronous: actors collect while the learner learns, and pull from the parameter store.

Run it with: python examples/ppo_async_loop.py
"""

import multiprocessing
from collections import deque
from contextlib import closing, suppress
from multiprocessing.connection import wait

import gymnasium as gym
import numpy as np
import torch
from ppo_loop import ENV, HYPER, TOTAL_STEPS, learn, make_policy

from slipstream import core
from slipstream.store.shared_weights import SharedWeights

ACTORS = 2


def act(weights, pipe, seed):
    """Collect with the newest weights, until the learner closes the pipe."""
    torch.set_num_threads(1)
    with closing(core.make_envs(lambda: gym.make(ENV), 8, seed)) as envs, suppress(EOFError, ConnectionError):
        policy = make_policy(envs)
        collector = core.make_collector(envs, policy, HYPER.rollout_steps, seed)
        while True:
            version = weights.pull(policy)  # a whole version, even while the learner publishes
            pipe.send(collector.collect_rollout(version))
            pipe.recv()  # one rollout in flight bounds the policy lag


def start_actor(weights, seed):
    ours, theirs = multiprocessing.Pipe()
    actor = multiprocessing.get_context("spawn").Process(target=act, args=(weights, theirs, seed), daemon=True)
    actor.start()
    return ours, actor


def main():
    torch.manual_seed(0)
    torch.set_num_threads(1)
    with closing(core.make_envs(lambda: gym.make(ENV), 1)) as envs:
        policy = make_policy(envs)
    optimizer = torch.optim.Adam(policy.parameters(), eps=HYPER.epsilon)
    rng = np.random.default_rng(0)
    returns = deque(maxlen=20)
    steps = version = 0
    with SharedWeights(policy) as weights:
        actors = dict(start_actor(weights, seed) for seed in range(ACTORS))
        ready = []
        while steps < TOTAL_STEPS:
            ready = ready or wait(list(actors))
            pipe = ready.pop()
            rollout = pipe.recv()
            pipe.send("taken")
            lag = version - rollout.version
            learn(policy, optimizer, rollout, rng, steps)
            version = weights.publish(policy)
            steps += rollout.steps
            returns.extend(total for _, total, *_ in rollout.episodes)
            if rollout.episodes:
                print(f"{steps} steps, policy lag {lag}: mean return {np.mean(returns):.0f}")
        for pipe, actor in actors.items():
            pipe.close()
            actor.join()


if __name__ == "__main__":
    main()
