"""The parts of a run that searches without gradients: its small policy, and the room that it needs in the store."""

from __future__ import annotations

import math
from dataclasses import dataclass

import numpy as np
from gymnasium import spaces

from slipstream.assembly.tables import locate_network_tables
from slipstream.config.run import Run
from slipstream.envs.core.spaces import find_bounded_components, list_leaves
from slipstream.envs.core.sync_vector import Copies
from slipstream.envs.description import Description
from slipstream.errors import ConfigError, format_one_line
from slipstream.evolution import state
from slipstream.evolution.director import Director
from slipstream.evolution.space import count_moment_rows
from slipstream.evolution.state import Directing
from slipstream.identification import director as identification
from slipstream.identification import recording
from slipstream.identification.director import Identification
from slipstream.nets.small.blocks import Blocks
from slipstream.nets.small.feedback import MAX_WINDOW, UNBOUNDED, Feedback
from slipstream.planning.search_defaults import MAX_ACTIONS, MAX_FEATURES
from slipstream.rollout import Array, Environment

MAX_LINEAR_WEIGHTS = 5_000  # beyond them, a search needs more generations than a gradient needs updates
JOB_FIELDS, RESULT_FIELDS = 5, 5
MESSAGES = 16  # in each worker's ring buffer
MESSAGE_EPISODES = 128


def lay_out_blocks(run: Run, env: Description) -> Blocks:
    """Lay out the run's small policy.

    Raises:
        ConfigError: the environment does not suit one.
    """
    who = f"algorithm: {run.algorithm!r}"
    if env.team is not None or env.two_players:
        raise ConfigError(f"{who} is for a single agent; use ppo")
    if env.images or env.dtype == np.uint8:
        raise ConfigError(f"{who} searches for a small policy, which cannot read images; use ppo")
    blocks = Blocks(math.prod(env.shape), env.head, run.net, locate_network_tables(run, env))
    if blocks.count_weights(0) > MAX_LINEAR_WEIGHTS:
        raise ConfigError(
            f"{who} takes up to {MAX_LINEAR_WEIGHTS:,} linear weights, and these spaces need "
            f"{blocks.count_weights(0):,}; use ppo"
        )
    if run.net.averages and not len(blocks.plain):
        raise ConfigError("net.averages: the observation has no features outside its tables")
    return blocks


def lay_out_feedback(run: Run, env: Description) -> Feedback | None:
    """Lay out the feedback of the run's small policy, if it has any.

    Raises:
        ConfigError: the environment does not suit it.
    """
    if not run.net.lags:
        return None
    who = f"algorithm: {run.algorithm!r}" if run.traits.design_feedback else f"net.lags: {run.net.lags}"
    features = math.prod(env.shape)
    if env.head.choices:
        raise ConfigError(f"{who} needs continuous actions, and these are {format_one_line(env.action_space)}; use ppo")
    if features > MAX_FEATURES or env.head.outputs > MAX_ACTIONS:
        raise ConfigError(
            f"{who} takes up to {MAX_FEATURES} features and {MAX_ACTIONS} actions, and these spaces have {features:,} "
            f"and {env.head.outputs:,}; use sac or ppo"
        )
    feedback = Feedback(features, env.head.outputs, run.net.lags)
    if feedback.window > MAX_WINDOW:
        raise ConfigError(
            f"net.lags: {run.net.lags} is too many for these spaces; the most is {MAX_WINDOW // feedback.row}"
        )
    return feedback


def count_own_weights(run: Run, env: Description) -> int:
    """Count the last weights of the policy, which the search's candidates differ in."""
    feedback = lay_out_feedback(run, env) if run.traits.design_feedback else None
    return lay_out_blocks(run, env).size + (feedback.size if feedback else 0)


def make_director(run: Run, env: Description, weights: Array) -> Directing:
    """Make what decides the batches of a run whose policy begins with these weights."""
    own = weights[-count_own_weights(run, env) :]
    if run.traits.design_feedback is None:
        return Director(run, lay_out_blocks(run, env), own)
    feedback = lay_out_feedback(run, env)
    assert feedback is not None
    bounded = [find_bounded_components(leaf) for leaf in list_leaves(env.action_space) if isinstance(leaf, spaces.Box)]
    return Identification(run, feedback, own, np.where(np.concatenate(bounded), 0.0, UNBOUNDED))


def count_state_floats(run: Run, env: Description) -> int:
    """Count the float32 that hold the state of the run's director."""
    feedback = lay_out_feedback(run, env)
    if run.traits.design_feedback is None or feedback is None:
        return state.count_state_floats(run, lay_out_blocks(run, env))
    return state.HEADER_BYTES + identification.count_state_floats(run, feedback, count_own_weights(run, env))


def require_copies(run: Run, env: Environment) -> Copies:
    """Return a batch whose environments can be reset one by one; raise ConfigError for any other."""
    if not isinstance(env, Copies):
        raise ConfigError(
            f"algorithm: {run.algorithm!r} gives each episode its own seed, so it needs a single agent's Gymnasium "
            f"environment, which {run.env} is not; use ppo"
        )
    return env


@dataclass(frozen=True)
class BoardShape:
    """The sizes of what the learner and the workers of a search exchange, in float64.

    Attributes:
        jobs: the most episodes that one worker is given at a time.
        main_policies: the first rows of weights; those of a test follow, and then one for each worker's audit.
        inputs, rows: the most of `BatchEpisode.moments`.
    """

    workers: int
    jobs: int
    main_policies: int
    weights: int
    inputs: int
    rows: int

    @staticmethod
    def from_run(run: Run, env: Description) -> BoardShape:
        """A batch of environments has as many jobs in reserve; a single one has none, as it may be the slowest."""
        jobs = 2 * run.copies - 1
        weights = count_own_weights(run, env)
        if run.traits.design_feedback is not None:
            width = math.prod(env.shape) + env.head.outputs + 1
            return BoardShape(run.worker_count, jobs, run.algo.rivals + 1, weights, width, recording.MAX_ROWS)
        inputs = lay_out_blocks(run, env).inputs
        return BoardShape(
            run.worker_count, jobs, state.count_main_policies(run), weights, inputs, count_moment_rows(inputs)
        )

    @property
    def policies(self) -> int:
        """The rows of weights."""
        return self.main_policies + 2 + self.workers

    @property
    def board_size(self) -> int:
        """The size of the jobs and their weights, which are float32."""
        return self.workers * self.jobs * JOB_FIELDS + self.policies * self.weights // 2

    @property
    def message_size(self) -> int:
        """The size of a count, of so many results, and of the moments of the last."""
        return 1 + MESSAGE_EPISODES * RESULT_FIELDS + self.rows * self.inputs
