"""Facts about an environment without a preset, found by a short random play in a worker process."""

from __future__ import annotations

import dataclasses
import json
import tempfile
import time
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import numpy as np
from gymnasium import spaces

from slipstream.config.defaults import Facts
from slipstream.config.run import Run, UserObjects
from slipstream.config.seeding import Role, seeds
from slipstream.config.values import Json
from slipstream.envs import random_play
from slipstream.envs.core.goals import outermost
from slipstream.envs.core.spaces import bounded, leaves
from slipstream.envs.description import describe
from slipstream.envs.random_play import RandomPlay
from slipstream.envs.turn_based.game import MOST_MOVES
from slipstream.errors import ConfigError, RunFailed
from slipstream.nets.images import image_like, small_layout
from slipstream.rollout import Environment
from slipstream.store.checkpoint import write_file
from slipstream.training.assembly.environment import make_environment
from slipstream.training.processes.launcher import Launcher
from slipstream.training.processes.process_pool import ProcessPool, ThreadPool
from slipstream.training.session.prepare import wait_for

STEPS, EPISODES, SECONDS = 2_000, 30, 2.0  # limits of random play; it also takes at most a twentieth of the budget
WAITING = 0.5  # seconds of it where steps wait, as all other simulators are idle meanwhile
CHEAP = 0.25  # seconds to make an environment and step it 100 times, below which copies are compared
PRECISE = 1e3  # mean / range of a feature beyond which float32 keeps fewer than four digits of it


def opened(run: Run, objects: UserObjects) -> tuple[Run, Environment]:
    """One copy of the environment; agents whose spaces differ get a network for each kind, or for each agent."""
    *others, last = ("shared", "per-kind", "per-agent") if run.policies == "shared" else (run.policies,)
    for policies in others:
        try:
            return _one(replace(run, policies=policies), objects)
        except ConfigError as e:
            if not str(e).startswith("policies: agents that share"):
                raise
    return _one(replace(run, policies=last), objects)


def _one(run: Run, objects: UserObjects) -> tuple[Run, Environment]:
    return run, make_environment(run, objects, 1, seeds(run, Role.EVALUATION, 3), training=True)


def play(run: Run, env: Environment, seconds: float = SECONDS) -> RandomPlay:
    """The random play from which a run's configuration is derived."""
    rng = np.random.default_rng(seeds(run, Role.EVALUATION, 4))
    played = random_play.play(env, min(STEPS, run.total_steps // 20), EPISODES, seconds, rng, WAITING)
    if (played.description.turns or played.description.two_players) and not played.returns and not run.exclusive:
        return random_play.play(env, MOST_MOVES + 1, 1, 5 * seconds, rng)  # a game that never ends is rejected now
    return played


def independence(run: Run, objects: UserObjects) -> random_play.Independence:
    """As `probe.independence`; a second copy is opened only where training would open one in the same process."""
    two = run.copies > 1 and not run.exclusive
    return random_play.independence(
        lambda n: make_environment(run, objects, n, seeds(run, Role.EVALUATION, 5), training=True), two
    )


def facts_of(run: Run, played: RandomPlay, relabels: bool, conflict: str = "") -> Facts:
    """What the derived configuration depends on; `relabels`: the environment has a `compute_reward`."""
    d = played.description
    boxes = [leaf for leaf in leaves(d.action_space) if isinstance(leaf, spaces.Box)]
    bytes_ = d.dtype == np.uint8
    offset, scale = _affine(played) if not d.goals else ((), ())
    return Facts(
        actions=d.head.kind if d.head.choices else "gaussian",
        bounded=all(bounded(box).all() for box in boxes),
        features=int(np.prod(d.shape)),
        bytes=bytes_,
        images=d.images_apart or image_like(d.shape) or (bytes_ and small_layout(d.shape) is not None),
        goals=d.relabels and relabels,
        agents=d.agents,
        policies=run.policies,
        two_players=d.two_players,
        turns=d.turns,
        mixed_strategies=d.mixed_strategies,
        largest=played.largest,
        length=float(np.mean(played.lengths or 0)),
        horizon=played.horizon,
        terminates=any(n != played.horizon for n in played.lengths),
        offset=offset,
        scale=scale,
        conflict=conflict,
        waits=played.waits,
        returns=tuple(r for r in played.returns if np.isfinite(r)),
        warnings=tuple(filter(None, [played.raised, played.not_finite, *(f.outside() for f in played.features)]))[:3],
    )


def _affine(played: RandomPlay) -> tuple[tuple[float, ...], tuple[float, ...]]:
    """`observation_offset` and `observation_scale`, where running statistics cannot do their work.

    They come too late for a feature that float32 rounds, and floats beside images have none.
    """
    apart = played.description.images_apart
    if not played.features or not played.steps:
        return (), ()
    offset, scale = np.zeros(played.description.encoder.floats), np.ones(played.description.encoder.floats)
    for feature in played.features:
        middle, half = np.nan_to_num((feature.high + feature.low) / 2), np.nan_to_num((feature.high - feature.low) / 2)
        if apart:
            size = np.where(half > 0, half, np.abs(middle))
            offset[feature.place], scale[feature.place] = middle, np.divide(1, size, np.ones_like(size), where=size > 0)
        elif not np.can_cast(feature.space.dtype, np.float32):
            offset[feature.place] = np.where((half > 0) & (np.abs(middle) > PRECISE * half), middle, 0)
    if not apart:
        return tuple(offset.tolist()) if offset.any() else (), ()
    return tuple(offset.tolist()), tuple(scale.tolist())


def relabels(env: Environment) -> bool:
    """Whether HER can ask an environment for rewards."""
    return describe(env).relabels and outermost(env.envs[0], "compute_reward") is not None  # type: ignore[attr-defined]


def examine(run: Run, objects: UserObjects, file: Path) -> None:
    """In a worker process: write the facts, at first those of the spaces alone."""

    def write(played: RandomPlay, conflict: str = "") -> None:
        write_file(file, json.dumps(dataclasses.asdict(facts_of(run, played, goals, conflict))).encode())

    begun = time.perf_counter()
    run, env = opened(run, objects)
    with closing(env):
        making, goals = time.perf_counter() - begun, relabels(env)
        write(RandomPlay(describe(env)))
        played = play(run, env)
    write(played)
    cheap = played.steps and making + 100 * played.seconds / played.steps < CHEAP
    if cheap and run.copies > 1 and not (run.exclusive or played.failures):
        write(played, independence(run, objects).conflict)


def in_worker(
    job: Callable[[Run, UserObjects, Path], None], run: Run, objects: UserObjects, launcher: Launcher | None
) -> tuple[Json, list[str]]:
    """What a job in a worker process wrote last to its file, and a warning if it failed after that."""
    with tempfile.TemporaryDirectory(prefix="slipstream-") as place:
        room = Path(place)
        file, failed = room / "facts.json", []
        pool = ThreadPool(room) if run.backend == "thread" else ProcessPool(room, launcher)
        try:
            pool.start(0, job, run, objects, file)
            wait_for(pool, room, run.limits.hang_seconds, lambda: None)
        except RunFailed as e:
            if not file.exists():  # a step that raises, crashes or hangs is left to training, which restarts workers
                raise
            failed = [f"random play before training did not finish: {str(e).splitlines()[0]}"]
        finally:
            pool.close(keep=True)
        return json.loads(file.read_text(encoding="utf-8")), failed


def facts(run: Run, objects: UserObjects, launcher: Launcher | None = None) -> Facts:
    """The facts of a run's environment. The environment is closed again when this returns.

    Raises:
        ConfigError: it cannot be trained as it is.
        RunFailed: it cannot be made.
    """
    values, failed = in_worker(examine, run, objects, launcher)
    values["warnings"] += failed
    values.update({name: tuple(value) for name, value in values.items() if isinstance(value, list)})
    return Facts(**values)
