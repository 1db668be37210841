"""The steps from which a run that starts from a teacher recognizes tables, as it makes no random play."""

from __future__ import annotations

import math
import time

import numpy as np

from slipstream.config.run import Run, UserObjects
from slipstream.config.seeding import Role, derive_seeds
from slipstream.config.time_limits import get_time_limit
from slipstream.envs.description import describe
from slipstream.envs.random_actions import sample_random_actions
from slipstream.envs.sampled_steps import Samples
from slipstream.evaluation.players import ControllerPlayer
from slipstream.examination.tables.evidence import AMPLE_STEPS
from slipstream.rollout import Array, Environment
from slipstream.training.features.cloning.options import LOG_STD, MAX_GREEDY_PROBABILITY
from slipstream.training.features.cloning.teachers import get_controller, read_logged_actions

MAX_SECONDS, TIME_FRACTION = 5.0, 0.05  # the latter of a limit of time


def sample_logged_steps(run: Run, env: Environment) -> Samples:
    """Take the first steps of the log. It need not have rewards or masks."""
    obs, actions, starts = (array[: AMPLE_STEPS + 1] for array in read_logged_actions(run, describe(env)))
    obs = obs.reshape(len(obs), -1)
    count = len(obs) - 1
    return Samples(
        before=list(obs[:-1]),
        after=list(obs[1:]),
        actions=[np.ravel(action) for action in actions[:-1]],
        rewards=[0.0] * count,
        terminated=starts[1:].tolist(),
        masks=[None] * count,
    )


def sample_controlled_steps(run: Run, objects: UserObjects, env: Environment) -> Samples:
    """Let the controller play with as much noise as its clone will have. An exclusive environment gets none."""
    rng = np.random.default_rng(derive_seeds(run, Role.CLONING, 3))
    controller = ControllerPlayer(get_controller(run, objects), env, rng)
    deadline = time.monotonic() + min(MAX_SECONDS, TIME_FRACTION * get_time_limit(run))
    samples = Samples()
    obs, mask = env.reset()
    is_acting = np.ones(1, bool)
    for _ in range(min(AMPLE_STEPS, run.total_steps // 20) if run.exclusive else AMPLE_STEPS):
        before = obs[0].ravel().copy()
        action = controller.choose(obs, mask, is_acting)
        if not run.exclusive:
            action = _add_noise(action, env, rng, mask)
            controller.values.set_next_action(0, None)
        step = env.step(action)
        samples.add_step(before, mask, action, step, step.obs[0].ravel().copy())
        if step.starts[0]:
            controller.reset()
        is_acting = step.starts | ~(step.terminated | step.truncated)
        obs, mask = step.obs, step.mask
        if time.monotonic() > deadline:
            break
    return samples


def _add_noise(action: Array, env: Environment, rng: np.random.Generator, mask: Array | None) -> Array:
    own = action.reshape(1, -1)
    random = sample_random_actions(env.head, 1, rng, mask).reshape(1, -1)
    is_discrete = np.arange(own.shape[1]) < (len(env.head.sizes) if env.head.choices else 0)
    chosen = np.where(rng.random(own.shape) < MAX_GREEDY_PROBABILITY, own, random)
    shifted = own + math.exp(LOG_STD) * rng.standard_normal(own.shape)
    return np.where(is_discrete, chosen, shifted).astype(action.dtype).reshape(action.shape)
