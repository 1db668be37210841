"""Tests that a worker runs the simulator and the controllers that the user's program runs.

Workers get the settings that `system/process_state.py` and `envs/identity/module_state.py` know of. Whatever else a
program has set up shows only in the simulator's steps, or in the closures that `same_closures.py` compares.
"""

from __future__ import annotations

import json
import math
import sys
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

import numpy as np

from slipstream.assembly.environment import make_environment
from slipstream.assembly.user_code.user_objects import find_unsendable
from slipstream.config.facts import Facts
from slipstream.config.run import Run
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.envs import registry
from slipstream.envs.controllers.controller import ControlledEpisode, Controller, import_controller, is_controller
from slipstream.envs.core import generators
from slipstream.envs.core.environment import Environment
from slipstream.envs.core.kept_envs import KEPT
from slipstream.envs.description import describe
from slipstream.envs.own_values import OwnValues
from slipstream.envs.random_actions import Act
from slipstream.errors import USER_ERRORS
from slipstream.examination.probe_actions import make_act
from slipstream.rollout import Array
from slipstream.system.forked_call import call_in_fork
from slipstream.system.resources import read_own_clock

MAX_STEPS = 32
MAX_SECONDS = 0.05  # of those steps
MAX_NUMBERS = 64  # that are kept of an observation
ROUNDS = 6  # in which a difference must repeat, as an environment may ignore its seed
TOLERANCE = 1e-3  # of a feature's size, for the rounding of another CPU or of another number of threads
MIN_SIZE = 1e-3
FORK_SECONDS = 3.0  # after which the copy of the user's process is taken to hang
Sample = list[list[float]]  # some numbers of each step; empty if there is none


@dataclass(frozen=True)
class Play:
    """How a sample is played.

    Attributes:
        rival: chooses the actions, in the place of those of the examination.
        rounds: the environments that must agree.
        seconds: after which no further step is played.
    """

    steps: int
    rival: Controller | None = None
    rounds: int = 1
    seconds: float = math.inf


def are_same_steps(first: Array, second: Array) -> bool:
    """Compare the observations and rewards `[T, numbers]` of two plays."""
    if first.shape != second.shape:
        return False
    sizes = np.abs(first).max(0, initial=MIN_SIZE)
    return not (np.abs(first - second) > TOLERANCE * sizes).any()


def may_compare(run: Run, objects: UserObjects, facts: Facts) -> bool:
    """Tell whether further copies of the user's simulator are harmless, and its steps cheap."""
    if run.backend != "process" or registry.find_family(objects.env or run.env).name not in ("python", "gymnasium"):
        return False
    if run.exclusive or run.max_envs or run.waits or facts.waits or facts.conflict or facts.costly_copies:
        return False
    if objects.module_state is not None and objects.module_state.edited:  # the run is refused
        return False
    return "step_seconds" not in facts.unmeasured and facts.call_seconds < MAX_SECONDS


def find_rival(run: Run, objects: UserObjects) -> Controller | None:
    """Return the controller of `against`, if workers play it. That of `base` or `init` acts in the first sample."""
    rival = objects.against.value or run.against
    return rival if is_controller(rival) and not find_unsendable(UserObjects(), against=rival) else None


def play_samples(run: Run, objects: UserObjects, facts: Facts, rival: Controller | None) -> list[Sample]:
    """Play the sample of the simulator, and then that of the rival, whose actions may take any time."""
    steps = min(MAX_STEPS, int(MAX_SECONDS / max(facts.call_seconds, 1e-9)))
    samples = [play_sample(Play(steps), run, objects)]
    if rival is not None:
        samples.append(play_sample(Play(steps, rival, seconds=MAX_SECONDS), run, objects))
    return samples


def play_sample(play: Play, run: Run, objects: UserObjects) -> Sample:
    """Play the first steps of new environments. There is no sample if they differ or fail."""
    try:
        first = _play_first_steps(play, run, objects)
        if all(are_same_steps(first, _play_first_steps(play, run, objects)) for _ in range(play.rounds - 1)):
            return list(first.tolist())
    except USER_ERRORS:  # training reports them
        pass
    return []


def write_sample(play: Play, run: Run, objects: UserObjects, file: Path) -> None:
    """Play as the job of a worker."""
    file.write_text(json.dumps({"sample": play_sample(play, run, objects)}), encoding="utf-8")


def play_own_sample(play: Play, run: Run, objects: UserObjects) -> Sample:
    """Play in a copy of the user's process, so that the original keeps its generators, its caches and its files."""

    def play_in_copy() -> bytes:
        if "torch" in sys.modules:  # its threads are gone
            sys.modules["torch"].set_num_threads(1)
        return json.dumps(play_sample(play, run, objects)).encode()

    return list(json.loads(call_in_fork(play_in_copy, FORK_SECONDS) or b"[]"))


def do_samples_differ(first: Sample, second: Sample) -> bool:
    """Tell whether there are two samples, and they differ."""
    return bool(first and second) and not are_same_steps(np.array(first), np.array(second))


def _play_first_steps(play: Play, run: Run, objects: UserObjects) -> Array:
    generators.seed_process(np.random.SeedSequence(0))
    with KEPT.construct_new_ones():
        env = make_environment(run, objects, 1, np.random.SeedSequence(0), training=True)
    with closing(env):
        generators.seed_process(np.random.SeedSequence(0))  # an import in the constructor may have used them
        rng = np.random.default_rng(0)
        act = make_act(run, objects, env) if play.rival is None else _make_rival_act(play.rival, env)
        obs, mask = env.reset()
        rows = []
        deadline = read_own_clock() + play.seconds
        for _ in range(play.steps):
            step = env.step(act(obs, mask, rng))
            if step.failures:
                raise RuntimeError(step.failures[0])
            obs, mask = step.obs, step.mask
            ends = step.terminated | step.truncated
            rows.append(np.concatenate([_shorten_observation(obs), step.reward, ends], None, dtype=np.float64))
            if read_own_clock() > deadline:
                break
    return np.array(rows)


def _make_rival_act(rival: Controller, env: Environment) -> Act:
    episode = ControlledEpisode(import_controller(rival), describe(env).decoder)
    values = OwnValues(env)
    return lambda obs, mask, _: episode.encode(episode.ask(values.get_situation(0, obs, mask)))[None]


def _shorten_observation(obs: Array) -> Array:
    """Sum neighbouring numbers of a large observation."""
    if obs.size <= MAX_NUMBERS:
        return obs
    return np.array([part.sum(dtype=np.float64) for part in np.array_split(obs.ravel(), MAX_NUMBERS)])
