"""Rollouts `[T, B, ...]`, and the environments that fill them, as data.

The order of time: in row t the policy saw `obs[t]` and took `action[t]`, which gave `reward[t]` and
`terminated[t]` / `truncated[t]` ("the transition out of obs[t] ended the episode"), and led to
`obs[t + 1]`. After an ended row comes either the true final observation, in a row that is not `valid`
(nothing was done in it), or at once the first observation of the next episode, and then `bootstrap`
holds the value of the final one.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import cached_property
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol, TypeVar
from zlib import crc32

import numpy as np
from numpy.typing import DTypeLike, NDArray

if TYPE_CHECKING:
    from torch import Tensor

Array = NDArray[Any]
Values = TypeVar("Values", Array, "Tensor")
Forward = Callable[[Array, Array, Array], tuple[Array, Array]]  # one step: (obs, state, starts) -> (outputs, state)
Saved = tuple[dict[str, Any], dict[str, Array]]  # a state for a checkpoint: JSON values and arrays
Shapes = dict[str, tuple[tuple[int, ...], np.dtype[Any]]]


def get_library(array: object) -> Any:
    """Return NumPy for an array and torch for a tensor, for the functions that both have under one name."""
    return np if isinstance(array, np.ndarray) else sys.modules["torch"]


class Step(NamedTuple):
    """The result of one step of B rows.

    Attributes:
        obs: `[B, *shape]`, the observation to act on next (the final one in the row an episode ended, unless `final`
            holds it).
        reward: float32 `[B]`.
        terminated: bool `[B]`, the environment ended: nothing follows.
        truncated: bool `[B]`, the episode was cut: bootstrap, unless `experience/caused_ends.py` finds a cause.
        valid: bool `[B]`, False where the row was a reset, or its outcome is unknown: never trained on.
        starts: bool `[B]`, the next observation begins an episode.
        final: where the environment resets in the same step: (row ids, their final observations).
        mask: bool `[B, actions]`, actions allowed next, or None.
        failures: a sentence for each environment that raised and was replaced.
        lost: bool `[B]`, terminated by a lost life only: the game and its return continue; None where that cannot be.
        flip: bool `[B]`, the next observation is the opponent's (in a two-player zero-sum game, where `reward` is the
            acting player's); None where there is no opponent.
        over: where rows are agents, whose ends are no ends of an episode (`lost`): what each episode that ended came
            to, as (return, steps, who, success): of all agents together (who 0), then of each (from 1 on); a game
            against member k of a pool has one entry, with who -k.
        success: float32 `[B]`, 1 where the task is solved, NaN where the environment does not report it.
        info: numeric entries of `info`, each with its sum and count.
        kept_info: float32 `[B, width]`, the entries of each environment's `info` that `compute_reward` may read.
        uneventful: a promise that all rows are valid, no other flag is set and all optional fields are absent.
        last_infos: the `info` of each episode that ended, by its environment's index. With `over`, of all or of none.
        late_reward: float32 `[B]`, rewards of agents that have left the episode before this step.
        raw_returns: of the episodes that ended, by environment, where a wrapper has changed the rewards.
        unobserved: bool `[B]`, truncated rows whose last observation is lost. They count, but are not trained on.
    """

    obs: Array
    reward: Array
    terminated: Array
    truncated: Array
    valid: Array
    starts: Array
    final: tuple[Array, Array] | None = None
    mask: Array | None = None
    failures: tuple[str, ...] = ()
    lost: Array | None = None
    flip: Array | None = None
    over: tuple[tuple[float, int, int, float], ...] = ()
    success: Array | None = None
    info: dict[str, tuple[float, float]] | None = None
    kept_info: Array | None = None
    uneventful: bool = False
    last_infos: dict[int, dict[str, Any]] | None = None
    late_reward: Array | None = None
    raw_returns: dict[int, float] | None = None
    unobserved: Array | None = None


class MetricSink(Protocol):
    """Takes the metrics of a collector; `store/named_numbers.py` shares them with the parent."""

    def add(self, name: str, total: float, count: float = 1, /) -> object:
        """Add the sum of so many values."""


@dataclass
class Rollout:
    """A time-major fragment of experience. T steps of B rows; see the module for the order of time."""

    obs: Array  # [T+1, B, *shape], normalized if the run normalizes; where `stack` > 1 frames [T+stack, B, *frame]
    action: Array  # [T, B, ...], the raw sample
    reward: Array  # [T, B], scaled if the run normalizes
    terminated: Array  # [T, B]
    truncated: Array  # [T, B]
    valid: Array  # [T, B]
    starts: Array  # [T+1, B]
    bootstrap: Array  # [T, B], value of the final observation where `has_bootstrap`
    has_bootstrap: Array  # [T, B]
    state: Array  # [B, S], recurrent state before row 0
    mask: Array | None = None  # [T, B, actions]
    mask_after: Array | None = None  # [B, actions], what is allowed after the last row
    flip: Array | None = None  # [T, B], obs[t + 1] is the opponent's
    epsilon: Array | None = None  # [B], for epsilon-greedy actions
    log_prob: Array | None = None  # [T, B], of the action under the behaviour policy, where that is wanted
    # [T, B], the next state was visited earlier in the episode
    again: Array | None = field(default=None, kw_only=True)
    # [T, B], the exploration bonus that is added to the advantages
    bonus: Array | None = field(default=None, kw_only=True)
    # [T, B, width], see `Step.kept_info`
    kept_info: Array | None = field(default=None, kw_only=True)
    # [T, B, constraints], for a replay buffer
    costs: Array | None = field(default=None, kw_only=True)
    # [T, B], of each step in the loss, where some environments have contributed more steps than others
    weight: Array | None = field(default=None, kw_only=True)
    # [B], each trajectory's priority for a replay buffer of rollouts, which the loss sets
    error: Array | None = field(default=None, kw_only=True)
    # `obs` on the learner's device, if it has been uploaded
    uploaded_obs: Tensor | None = field(default=None, kw_only=True)
    # the present value of that option, which the learner sets before `prepare`
    entropy_floor: float = field(default=0.0, kw_only=True)
    stack: int = 1  # frames in an observation, each of which is stored once
    version: int = 0
    samples: int = 0  # valid rows
    episodes: list[tuple[int, float, int, int, float]] = field(
        default_factory=list
    )  # (t, return, length, who, success)
    last_infos: dict[int, dict[str, Any]] = field(default_factory=dict, kw_only=True)  # by index into `episodes`
    moments: Array = field(default_factory=lambda: np.zeros(0))
    failures: list[str] = field(default_factory=list)
    source: Source | None = None  # an actor's: what the record says of it
    sources: tuple[Source, ...] = field(default=(), kw_only=True)  # a learner's: of the rollouts that lie side by side

    @property
    def steps(self) -> int:
        """Environment steps that are counted with it."""
        return self.samples

    @property
    def waits(self) -> Array | None:
        """The steps `[T, B]` in which the agent waited for its turn; None if there are none."""
        waiting: Array = ~(self.valid | self.starts[1:])
        return waiting if waiting.any() else None

    def set_errors(self, error: Array) -> None:
        """Store each trajectory's priority from the TD errors `[T, B]`."""
        self.error = compute_priorities(error, self.valid).astype(np.float32)

    def frames(self) -> Array:
        """Row of `obs` of each frame of each observation, `[T+1, B, stack]`: none is of an episode before."""
        rows = np.arange(len(self.starts))[:, None]
        first = np.maximum.accumulate(np.where(self.starts, rows + self.stack - 1, -1))  # frame of the last start
        return np.asarray(np.maximum(rows[..., None] + np.arange(self.stack), first[..., None]))

    def index_frames(self) -> Array:
        """Return the `frames` as indices into `obs` with its first two axes flattened."""
        columns = self.obs.shape[1]
        return np.asarray(self.frames() * columns + np.arange(columns)[:, None])

    def observations(self, out: Array | None = None, planar: bool = False) -> Array:
        """Return the policy's observations, `[T+1, B, *shape]`; `out` and `planar` are as in `stacked`."""
        if self.stack == 1:
            if out is None:
                return self.obs
            out[:] = self.obs
            return out
        return stacked(self.obs.reshape(-1, *self.obs.shape[2:]), self.index_frames(), out, planar)


def compute_fingerprint(r: Any) -> int:
    """Compute a 32-bit checksum of the actions, rewards and last observations. The value 0 stands for no checksum."""
    last = np.ascontiguousarray(r.obs[-1:]).data  # frames may lie otherwise
    return crc32(r.reward, crc32(r.action, crc32(last))) or 1


def compute_fingerprints(drawn: Batch, first: int, size: int, count: int) -> list[int]:
    """The `fingerprint` of each of `count` batches of `size` transitions, from transition `first` on."""
    obs, action, reward, ends = (
        drawn.obs,
        drawn.action,
        drawn.reward,
        range(first + size, first + size * count + 1, size),
    )
    return [
        crc32(reward[i - size : i].data, crc32(action[i - size : i].data, crc32(obs[i - 1].data))) or 1 for i in ends
    ]


def identify(r: Any, about: tuple[int, int, int, int], marked: bool) -> int:
    """Set the `Source` of a rollout or batch; returns its fingerprint, or 0 if its parts are `marked`."""
    mark = 0 if marked else compute_fingerprint(r)
    r.source = Source(*about, mark)
    return mark


def stacked(frames: Array, places: Array, out: Array | None = None, planar: bool = False) -> Array:
    """Observations `[..., stack * channels, h, w]` from `frames [N, channels, h, w]` at `places [..., stack]`.

    They are written to `out`, if given. Otherwise they lie in memory as torch's convolutions read them, each pixel's
    channels side by side, or `planar` as the kernels do.
    """
    if out is None and not planar and frames.dtype == np.uint8 and frames.ndim == 4 and frames.shape[1] == 1:
        made = np.empty((*places.shape[:-1], *frames.shape[2:], places.shape[-1]), np.uint8)
        for k in range(places.shape[-1]):
            made[..., k] = frames[places[..., k], 0]
        return np.moveaxis(made, -1, -3)
    shape = (*places.shape[:-1], places.shape[-1] * frames.shape[1], *frames.shape[2:])
    if out is None or not out.flags.c_contiguous:
        made = frames[places].reshape(shape)
        if out is None:
            return made
        out[:] = made
    else:
        np.take(frames, places, axis=0, out=out.reshape(*places.shape, *frames.shape[1:]), mode="clip")
    return out


class Form(Protocol):
    """The properties of an environment that determine a rollout's arrays; a `Description` has them."""

    @property
    def shape(self) -> tuple[int, ...]: ...
    @property
    def head(self) -> Any: ...
    @property
    def two_players(self) -> bool: ...
    @property
    def info_width(self) -> int: ...


def get_rollout_shapes(
    env: Form, steps: int, copies: int, state: int, stack: int, dtype: DTypeLike, behaviour: bool, again: bool = False
) -> Shapes:
    """Shape and type of every array of a rollout; a mask and log-probabilities where they can come up."""
    T, B, f = steps, copies, np.dtype(np.float32)
    flag, head = np.dtype(bool), env.head
    frame = env.shape if stack == 1 else (env.shape[0] // stack, *env.shape[1:])
    made = {
        "obs": ((T + stack, B, *frame), np.dtype(dtype)),
        "action": ((T, B, *head.action_shape), np.dtype(head.action_dtype)),
        "reward": ((T, B), f),
        "terminated": ((T, B), flag),
        "truncated": ((T, B), flag),
        "valid": ((T, B), flag),
        "starts": ((T + 1, B), flag),
        "bootstrap": ((T, B), f),
        "has_bootstrap": ((T, B), flag),
        "state": ((B, state), f),
    }
    if env.info_width:
        made |= {"kept_info": ((T, B, env.info_width), f)}
    if env.two_players:
        made |= {"flip": ((T, B), flag)}
    if behaviour:
        made |= {"log_prob": ((T, B), f)}
        if head.choices:
            made |= {"mask": ((T, B, head.outputs), flag)}
    if again:
        made |= {"again": ((T, B), flag)}
    return made


def allocate_aligned(shape: tuple[int, ...], dtype: np.dtype[Any]) -> Array:
    """Zeros on a 64-byte boundary: the same numbers from the same kernels in every process."""
    size = int(np.prod(shape)) * dtype.itemsize
    memory = np.zeros(size + 64, np.uint8)
    start = -memory.ctypes.data % 64
    return memory[start : start + size].view(dtype).reshape(shape)


class Source(NamedTuple):
    """The identity of an actor's rollout, with the weights that determine it."""

    worker: int
    incarnation: int
    rollout: int  # its number in the incarnation
    tick: int  # whose weights it was collected with
    fingerprint: int = 0
    early: int = 0  # 1 if the learner polled it before the previous batch's priorities were updated


@dataclass
class Batch:
    """`N` transitions for a learner; the target is `reward + discount * V(next_obs)`.

    Attributes:
        obs: `[N, *shape]`.
        action: `[N, ...]`.
        reward: `[N]`, the n-step return up to `following`.
        discount: `[N]`: of the next value; 0 where nothing does, negative where it is the opponent's to move.
        following: `[N, *shape]`, the observation n steps later, or where the episode ended or was cut.
        mask: `[N, actions]`, what is allowed there.
        weight: `[N]`, in the loss.
        error: `[N]`, temporal-difference errors, to be filled in by the loss.
        version: of the weights it is learned from with.
        steps: environment steps that are counted with this batch.
        seeds: what `rng` is made of.
        bonus: `[N, actions]`, the exploration bonus of each next action.
    """

    obs: Array
    action: Array
    reward: Array
    discount: Array
    following: Array
    mask: Array
    weight: Array
    error: Array
    version: int = 0
    steps: int = 0
    moments: Array = field(default_factory=lambda: np.zeros(0))
    failures: tuple[str, ...] = ()
    source: Source | None = None  # for the record
    seeds: tuple[int, ...] = (0,)
    bonus: Array | None = None

    @cached_property
    def rng(self) -> np.random.Generator:
        """The generator of a loss's noise; the same for this batch and version in every replay."""
        entropy, *key = self.seeds
        return np.random.Generator(np.random.PCG64(np.random.SeedSequence(entropy, spawn_key=key)))

    @property
    def key(self) -> int:
        """Likewise the key of the kernels' random numbers; it grows by 1 with the last seed, which is the version."""
        key = 0
        for seed in self.seeds:
            key = key * 0x9E3779B97F4A7C15 + seed
        return key % 2**64

    @property
    def next_obs(self) -> Array:
        """The field `following`, by its usual name."""
        return self.following

    @property
    def samples(self) -> int:
        """Transitions in it."""
        return len(self.obs)

    @property
    def seen(self) -> tuple[Array, ...]:
        """All observations, one per row."""
        return self.obs, self.following

    @property
    def flat_obs(self) -> Array:
        """Observations `[N, *shape]` that actions were taken at."""
        return self.obs

    @property
    def flat_next_obs(self) -> Array:
        """Observations `[N, *shape]` that follow."""
        return self.following

    def set_errors(self, error: Array) -> None:
        """Store the TD errors `[N]`."""
        self.error[:] = error

    def cut(self, part: slice) -> Batch:
        """A view of some transitions."""
        return Batch(
            obs=self.obs[part],
            action=self.action[part],
            reward=self.reward[part],
            discount=self.discount[part],
            following=self.following[part],
            mask=self.mask[part],
            weight=self.weight[part],
            error=self.error[part],
        )


PRIORITY_ETA = 0.9  # priority = eta * max |TD error| + (1 - eta) * mean |TD error| (R2D2, sec. 2.3)


def compute_priorities(error: Values, valid: Values) -> Values:
    """Compute the priorities `[N]` of sequences from their TD errors `[L, N]`."""
    xp = get_library(error)
    size = xp.where(valid, abs(error), 0)
    mean = size.sum(0) / valid.sum(0).clip(min=1)
    return PRIORITY_ETA * xp.amax(size, 0) + (1 - PRIORITY_ETA) * mean  # type: ignore[no-any-return]


@dataclass
class Sequences:
    """`N` sequences for a learner, of `L` steps each after `burn_in` others; as `Batch`, step by step.

    Attributes:
        obs: `[R, N, *shape]` with R = burn_in + L + n_step: also what follows the last step.
        starts: `[R, N]`, a new episode begins there.
        state: `[N, S]`, of the policy before the first row, as it was for the actor.
        action: `[L, N, ...]`.
        reward: `[L, N]`, n-step returns up to `then`.
        discount: `[L, N]`, of the next value; 0 where nothing does, negative where it is the opponent's to move.
        then: `[L, N]`, the row of `obs` that follows.
        mask: `[L, N, actions]`, what is allowed there.
        weight: `[N]`, in the loss.
        valid: `[L, N]`, steps that are learned from.
        error: `[N]`, from which priorities are made, to be filled in by the loss.
        steps: environment steps that are counted with this batch.
        bonus: `[L * N, actions]`, as `Batch`.
    """

    obs: Array
    starts: Array
    state: Array
    action: Array
    reward: Array
    discount: Array
    then: Array
    mask: Array
    weight: Array
    valid: Array
    error: Array
    burn_in: int = 0
    version: int = 0
    steps: int = 0
    moments: Array = field(default_factory=lambda: np.zeros(0))
    failures: tuple[str, ...] = ()
    source: Source | None = None  # for the record
    bonus: Array | None = None

    @property
    def samples(self) -> int:
        """Steps that are learned from."""
        return int(self.valid.sum())

    @property
    def seen(self) -> tuple[Array, ...]:
        """Observations, each a row, sequence after sequence at every step."""
        return (self.obs.reshape(-1, *self.obs.shape[2:]),)

    @property
    def flat_obs(self) -> Array:
        """Observations `[L * N, *shape]` that actions were taken at."""
        return self.obs[self.burn_in :][: len(self.action)].reshape(-1, *self.obs.shape[2:])

    @property
    def flat_next_obs(self) -> Array:
        """Observations `[L * N, *shape]` that follow."""
        return self.obs[self.then, np.arange(self.then.shape[1])].reshape(-1, *self.obs.shape[2:])

    def set_errors(self, error: Array) -> None:
        """Store each sequence's priority from the TD errors `[L * N]`: 0.9 x their maximum + 0.1 x their mean."""
        self.error[:] = compute_priorities(error.reshape(self.valid.shape), self.valid)


Drawn = Batch | Sequences


class RolloutTransform(Protocol):
    """Changes rollouts before their gradients are computed. It gets raw observations, and normalizes them."""

    def __call__(self, rollout: Rollout, rng: np.random.Generator) -> Rollout:
        """Return the rollout to learn from."""

    def save(self) -> dict[str, Array]:
        """Return what it keeps from one rollout to the next, for a checkpoint."""

    def restore(self, arrays: dict[str, Array]) -> None:
        """Restore the state that `save` returned."""
