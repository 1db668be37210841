"""The exploration method of a run, and its schedule of random actions."""

from __future__ import annotations

from functools import partial

import numpy as np
from numpy.typing import NDArray

from slipstream.config.cloning import Q_TEMPERATURE
from slipstream.config.registry import find_algorithm
from slipstream.config.run import Run
from slipstream.envs.description import Description, describe
from slipstream.errors import ConfigError
from slipstream.experience.collector import count_stacked_frames
from slipstream.experience.replay_buffer.hindsight_levels import LOWER
from slipstream.exploration.action_noise import ActionNoise, CorrelatedNoise, EpsilonGreedy
from slipstream.exploration.counts import Counts
from slipstream.exploration.interface import Exploration, Sample
from slipstream.exploration.rnd import RND
from slipstream.exploration.rnd_inputs import InputStatistics
from slipstream.exploration.state_hash import StateHash, is_discrete
from slipstream.exploration.ucb import UCB
from slipstream.nets import distributions
from slipstream.training.assembly.architecture import is_value_based
from slipstream.training.assembly.environment import Described
from slipstream.training.assembly.network import AnyNetwork, Compiled


def make_exploration(run: Run, source: Described) -> Exploration:
    """The run's exploration method.

    Raises:
        ConfigError: the environment has several agents.
    """
    env, algorithm = describe(source), find_algorithm(run.algorithm)
    if run.explore == "none":
        return Exploration()
    if env.team is not None or env.two_players:
        what = "a hierarchical agent (set hierarchy.every 0)" if run.hierarchy.every else run.env
        raise ConfigError(f"explore: {run.explore} needs a single-agent environment; it does not support {what}")
    if run.explore == "ucb":
        return UCB(env.head.outputs, run.bonus)
    width = int(np.prod(env.shape)) // count_stacked_frames(env, run.normalize_observations)
    if run.explore == "counts":
        pairs = algorithm.by_value and algorithm.REPLAY and algorithm.BONUS
        actions = env.head.outputs if pairs else 0
        return Counts(env.encoder, width, run.bonus, actions, run.explore_until, run.total_steps, run.explore_ranges)
    standardize = run.net.standardize_rnd and not run.normalize_observations
    return RND(
        run.bonus,
        to_advantages=algorithm.BONUS,
        workers=run.worker_count,
        buckets=StateHash(env.encoder, width) if marks_revisits(run, env) else None,
        inputs=InputStatistics(env.shape, env.encoder.parts) if standardize else None,
    )


def make_sampler(run: Run, network: AnyNetwork, head: distributions.Head, envs: int) -> Sample:
    """Make the function that samples actions from the network's outputs."""
    sample = network.distribution.sample if isinstance(network, Compiled) else partial(distributions.sample, head)
    if find_algorithm(run.algorithm).explore is None:
        correlated = run.correlated_noise and head.kind in ("gaussian", "mixed")
        return CorrelatedNoise(head, run.correlated_noise, run.algo.rollout_steps, sample) if correlated else sample
    return (
        EpsilonGreedy(head, envs, Q_TEMPERATURE * bool(run.teacher))
        if is_value_based(run)
        else ActionNoise(head, envs, sample)
    )


def marks_revisits(run: Run, env: Description) -> bool:
    """Whether rollouts mark states that were visited earlier in the episode."""
    return run.explore == "rnd" and not run.has_replay and is_discrete(env.observation_space)


def compute_epsilons(run: Run, steps: int, rows: NDArray[np.int64], total: int) -> NDArray[np.float32]:
    """Compute epsilon for the environments `rows`, out of `total` in the run.

    A low-level policy acts at random only during the initial random steps. Otherwise noise would free it from walls,
    and the high level would learn to set subgoals behind them.
    """
    shares = find_algorithm(run.algorithm).explore
    assert shares is not None
    epsilon = np.asarray(shares(run.algo, steps, run.total_steps, rows, total))
    if run.hierarchy.every:
        epsilon = np.where((rows % 2 == LOWER) & (epsilon < 1), np.float32(0), epsilon)
    return epsilon
