"""Random play in an environment: its episode lengths, returns, ranges and speed, and whether copies are independent."""

from __future__ import annotations

import math
import random
import resource
import time
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass, field, replace
from typing import Any
from zlib import crc32

import numpy as np
from gymnasium import spaces

from slipstream.envs import history
from slipstream.envs.core.fingerprint import layers
from slipstream.envs.core.native_vector import FirstOfBatch
from slipstream.envs.core.spaces import fits_cnn, is_image, paths, width
from slipstream.envs.core.sync_vector import Copies
from slipstream.envs.description import Description, describe
from slipstream.errors import ConfigError
from slipstream.nets import distributions
from slipstream.rollout import Array, Environment, Step

COMPARED_STEPS = 24  # of the trajectories that are compared
EVIDENT = 10  # steps after which their cost is known
EXPENSIVE = 5e-3  # seconds of an average step
WAIT = 2e-4  # seconds of waiting in an average step from which a process for each environment pays


@dataclass
class Feature:
    """A Box among the observations, other than an image, and what random play saw of it.

    Attributes:
        name: such as `observation['speed']`.
        place: of its components among the floats of an encoded observation.
        low, high: of each component; NaN where none was finite.
    """

    name: str
    space: spaces.Box
    place: slice
    low: Array
    high: Array

    def outside(self) -> str:
        """The first component that was outside the space by more than rounding, in words; empty if none was."""
        low, high = (bound.ravel().astype(np.float64) for bound in (self.space.low, self.space.high))
        for i in np.flatnonzero((self.low < low - 1e-5 * np.abs(low)) | (self.high > high + 1e-5 * np.abs(high))):
            name = self.name if len(low) == 1 else f"{self.name}[{i}]"
            return f"{name} was {self.low[i]:g} to {self.high[i]:g}, outside its space's {low[i]:g} to {high[i]:g}"
        return ""


@dataclass
class RandomPlay:
    """The result of uniformly random actions.

    Attributes:
        returns, lengths: of the episodes that ended.
        rewards: of every step.
        states: checksums of the distinct observations.
        not_finite: what was NaN or infinite first, in words.
        largest: the largest absolute value of an encoded observation of a game or a small grid.
        failures: tracebacks of steps that raised.
        cpu_seconds: that this process spent in the steps.
        waited: seconds off the CPU in each step that blocked.
        calls, cost, costliest: the number of steps, their seconds on the CPU or waiting, and the longest one's.
        transitions: of a single agent with few features.
        wrappers: the classes of the environment's wrappers.
        vector_size: see `Facts`.
        separate: it is a batch of single-agent environments that can be reset one by one.
    """

    description: Description
    steps: int = 0
    seconds: float = 0.0
    returns: list[float] = field(default_factory=list)
    lengths: list[int] = field(default_factory=list)
    rewards: list[float] = field(default_factory=list)
    states: set[int] = field(default_factory=set)
    features: list[Feature] = field(default_factory=list)
    masks: bool = False
    not_finite: str = ""
    largest: float = 0.0
    failures: list[str] = field(default_factory=list)
    cpu_seconds: float = 0.0
    waited: list[float] = field(default_factory=list)
    calls: int = 0
    cost: float = 0.0
    costliest: float = 0.0
    transitions: history.Transitions | None = None
    wrappers: tuple[type, ...] = ()
    vector_size: int = 0
    separate: bool = False

    @staticmethod
    def of(env: Environment) -> RandomPlay:
        """What is known before the first step."""
        size = env.batch.copies if isinstance(env, FirstOfBatch) else 0
        return RandomPlay(describe(env), wrappers=wrappers_of(env), vector_size=size, separate=isinstance(env, Copies))

    @property
    def lockstep(self) -> int:
        """See `Facts`; an episode that has not ended is at least as long as the play."""
        return max(self.lengths, default=self.steps) if self.separate and len(set(self.lengths)) < 2 else 0

    @property
    def waits(self) -> bool:
        """Whether steps mostly wait off the CPU. The longest wait is left out, as it may be a start-up."""
        seconds = sum(sorted(self.waited)[:-1])
        return seconds > max(2 * self.cpu_seconds, WAIT * self.steps / self.description.agents)

    @property
    def raised(self) -> str:
        """How often the environment raised, and what first, in words; empty if it did not."""
        first = self.failures[0].strip().splitlines()[-1] if self.failures else ""
        return first and f"the environment raised {len(self.failures)} times in random play, first {first}"

    @property
    def expensive(self) -> bool:
        """Whether a step costs `EXPENSIVE` seconds or more; likewise without the longest."""
        return self.calls > EVIDENT and self.cost - self.costliest >= EXPENSIVE * (self.calls - 1)


def random_actions(head: distributions.Head, rows: int, rng: np.random.Generator, mask: Array | None) -> Array:
    """Raw actions `[rows, ...]`, uniform among those that are allowed."""
    if head.choices:
        return distributions.sample(head, np.zeros((rows, head.parameters), np.float32), rng, mask)
    return rng.uniform(-1, 1, (rows, *head.action_shape)).astype(np.float32)


def wrappers_of(env: object) -> tuple[type, ...]:
    """The classes of the wrappers around the first environment of a batch, and its own."""
    return tuple(map(type, layers(env.envs[0] if hasattr(env, "envs") else getattr(env, "env", None))))


def _features(described: Description) -> list[Feature]:
    boxes, at = [], 0
    for path, leaf in paths(described.observation_space) if described.team is None else ():
        if described.images_apart and fits_cnn(leaf):
            continue
        place, at = slice(at, at + width(leaf)), at + width(leaf)
        if isinstance(leaf, spaces.Box) and not is_image(leaf):
            name = "observation" + "".join(f"[{key!r}]" for key in path)
            boxes.append(Feature(name, leaf, place, *np.full((2, width(leaf)), np.nan)))
    return boxes


def _clocks() -> tuple[float, float, int]:
    usage = resource.getrusage(getattr(resource, "RUSAGE_THREAD", resource.RUSAGE_SELF))
    return time.perf_counter(), time.process_time(), usage.ru_nvcsw


def _timed(env: Environment, action: Array, played: RandomPlay) -> Step:
    """One step. Only a voluntary context switch is a wait: on a busy machine every step loses the CPU at times."""
    before = _clocks()
    step = env.step(action)
    wall, cpu, blocked = (now - then for now, then in zip(_clocks(), before, strict=True))
    played.cpu_seconds += cpu
    if blocked:
        played.waited.append(max(0.0, wall - cpu))
    cost = wall if blocked else min(wall, cpu)
    played.calls, played.cost, played.costliest = played.calls + 1, played.cost + cost, max(played.costliest, cost)
    return step


def play(
    env: Any,
    steps: int,
    episodes: int,
    rng: np.random.Generator,
    enough: Callable[[RandomPlay], bool],
    recorded: Callable[[], Array] | None = None,
) -> RandomPlay:
    """Step one copy at random until there are these steps or episodes, or it is `enough`.

    `recorded` returns the next action of random play that has already happened.
    """
    played, rows = RandomPlay.of(env), list[tuple[Any, ...]]()
    d = played.description
    small = d.team is None and not d.two_players and max(math.prod(d.shape), d.head.outputs) <= history.WIDEST
    played.features = _features(played.description)
    obs, mask = env.reset()
    origin = np.zeros(env.encoder.floats if played.features else 0)
    if played.features:  # from now on differences from the first observation, which float32 does not round away
        for feature in played.features:
            origin[feature.place] = np.nan_to_num(env.encoder.numbers(obs).ravel()[feature.place], posinf=0, neginf=0)
        env.encoder = replace(env.encoder, offset=tuple(origin.tolist()), scale=())
    low, high = np.full((2, len(origin)), np.nan)
    total, length, begun = 0.0, 0, time.perf_counter()
    seen = obs[0].ravel() - (origin if small and len(origin) else 0)
    while played.steps < steps and len(played.returns) < episodes and not enough(played):
        action = recorded() if recorded else random_actions(env.head, env.agents, rng, mask)
        step = _timed(env, action, played)
        if small:
            before, seen = seen, step.obs[0].ravel().copy()
            if step.valid[0]:
                ends = step.terminated[0] or step.final is not None
                rows.append((before, action[0], step.reward[0], seen, length, ends))
        mask, played.seconds = step.mask, time.perf_counter() - begun
        played.masks |= mask is not None
        played.failures += step.failures
        if d.turns or d.two_players or d.torso == "small":
            played.largest = max(played.largest, float(np.abs(step.obs).max()))
        played.steps += max(int(step.valid.sum()), len(step.failures))
        played.rewards += step.reward[step.valid].tolist()
        played.states.add(crc32(step.obs.tobytes()))
        numbers = env.encoder.numbers(step.obs).ravel() if played.features else step.obs
        if not played.not_finite and not (np.isfinite(numbers).all() and np.isfinite(step.reward).all()):
            what = "the observation" if np.isfinite(step.reward).all() else "the reward"
            played.not_finite = f"{what} was NaN or infinite at step {played.steps:,} of random play"
        if played.features and not (step.terminated[0] and step.final is None):  # that may be a placeholder
            finite = np.where(np.isfinite(numbers), numbers, np.nan)
            low, high = np.fmin(low, finite), np.fmax(high, finite)
        ended = [(returned, n) for returned, n, who, _ in step.over if not who]
        if played.description.team is None:
            total, length = (total + float(step.reward[0]), length + 1) if step.valid[0] else (0.0, 0)
            if (step.terminated[0] or step.truncated[0]) and (step.lost is None or not step.lost[0]):
                ended, total, length = [(total, length)], 0.0, 0
        for returned, n in ended:
            played.returns.append(returned)
            played.lengths.append(n)
    for feature in played.features:
        feature.low, feature.high = (origin + low)[feature.place], (origin + high)[feature.place]
    if rows:
        first, actions, reward, following, age, ended_early = map(np.array, zip(*rows, strict=True))
        first, following = first.astype(np.float64), following.astype(np.float64)
        played.transitions = history.Transitions(first, _encoded(d.head, actions), reward, following, age, ended_early)
    return played


def _encoded(head: distributions.Head, actions: Array) -> Array:
    """Raw actions `[N, ...]` with their discrete components one-hot."""
    flat, sizes = actions.reshape(len(actions), -1), head.sizes if head.choices else ()
    hot = [flat[:, i, None] == np.arange(n) for i, n in enumerate(sizes)]
    return np.hstack([*hot, flat[:, len(sizes) :]], dtype=np.float64)


def timed(env: Environment, act: Callable[[Array, Array | None], Array], steps: int) -> RandomPlay:
    """Only the cost of some steps, whose raw actions `act(obs, mask)` chooses."""
    played, (obs, mask) = RandomPlay.of(env), env.reset()
    for _ in range(steps):
        step = _timed(env, act(obs, mask), played)
        obs, mask, played.steps = step.obs, step.mask, played.steps + env.agents
    return played


def _trajectory(env: Environment) -> list[Array]:
    """Observations and rewards of the first environment under random actions that do not depend on the other copies."""
    n, rngs = env.agents, [np.random.default_rng(copy) for copy in range(env.copies)]
    with closing(env):
        obs, mask = env.reset()
        seen = [obs[:n].copy()]
        for _ in range(COMPARED_STEPS):
            masks = [None if mask is None else mask[c * n : (c + 1) * n] for c in range(env.copies)]
            each = [random_actions(env.head, n, rng, own) for rng, own in zip(rngs, masks, strict=True)]
            step = env.step(np.concatenate(each))
            mask = step.mask
            seen += [step.obs[:n].copy(), step.reward[:n].copy()]
    return seen


def _same(a: list[Array], b: list[Array]) -> bool:
    return all(np.array_equal(x, y, equal_nan=True) for x, y in zip(a, b, strict=True))


def _global_generators() -> Any:
    return random.getstate(), repr(np.random.get_state())  # noqa: NPY002


@dataclass(frozen=True)
class Independence:
    """Whether a seed determines an episode, and whether copies leave each other alone.

    Attributes:
        repeats: the same seed and actions gave the same trajectory.
        global_generator: the environment uses `random` or `numpy.random`, which all environments of a process share.
        conflict: why two copies cannot be open at once; empty if they can, or if that cannot be told.
    """

    repeats: bool
    global_generator: bool
    conflict: str


def independence(make: Callable[[int], Environment], two: bool) -> Independence:
    """Compare trajectories of `make(copies)`, which always has the same seeds; with `two`, also of two copies."""
    before = _global_generators()
    alone = _trajectory(make(1))
    shared_generator = before != _global_generators()
    again = make(1)
    separate = hasattr(again, "envs")  # the seeds of a vectorized environment depend on its size
    repeats, conflict = _same(alone, _trajectory(again)), ""
    if two and separate:
        try:
            both = make(2)
        except Exception as e:
            cause = str(e) if isinstance(e, ConfigError) else f"{type(e).__name__}: {e}"
            conflict = f"a second environment cannot be opened beside the first ({cause})"
        else:
            if not _same(alone, _trajectory(both)) and repeats and not shared_generator:
                conflict = "copies share state: stepping one changes the observations of another"
    return Independence(repeats, shared_generator, conflict)
