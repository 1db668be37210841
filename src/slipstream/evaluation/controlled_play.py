"""Lets the user's controller play in the examination, in the place of random play."""

from __future__ import annotations

import math
import time

import numpy as np

from slipstream.config.run import Run
from slipstream.config.seeding import Role, derive_seeds
from slipstream.config.time_limits import get_time_limit
from slipstream.envs.controllers import Controller
from slipstream.envs.random_actions import sample_random_actions
from slipstream.envs.sampled_steps import Samples
from slipstream.evaluation.players import ControllerPlayer
from slipstream.examination.tables.evidence import AMPLE_STEPS
from slipstream.rollout import Array, Environment

MAX_SECONDS, TIME_FRACTION = 5.0, 0.05  # the latter of a limit of time
NOISE, FOLLOWING_PROBABILITY = math.exp(-1.5), 0.9


def ask_controller(player: ControllerPlayer, env: Environment, obs: Array, mask: Array | None, rng: object) -> Array:
    """Return the raw action of a batch of one environment."""
    if (ended := vars(env).get("ended", np.zeros(1, bool)))[0]:
        player.reset()
    raw = player.choose(obs, mask, ~ended)
    player.values.set_next_action(0, None)  # the examination repeats raw actions, with their rounding
    return raw


def sample_controlled_steps(run: Run, base: Controller, env: Environment) -> Samples:
    """Let the controller play with as much noise as training will have. An exclusive environment gets none."""
    rng = np.random.default_rng(derive_seeds(run, Role.CLONING, 3))
    controller = ControllerPlayer(base, env, rng)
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
    chosen = np.where(rng.random(own.shape) < FOLLOWING_PROBABILITY, own, random)
    shifted = own + NOISE * rng.standard_normal(own.shape)
    return np.where(is_discrete, chosen, shifted).astype(action.dtype).reshape(action.shape)
