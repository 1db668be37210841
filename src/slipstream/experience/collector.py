"""Collection of rollouts: steps environments with a policy. See rollout.py for the order of time."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from functools import partial
from time import perf_counter
from typing import TYPE_CHECKING, Any, Protocol

import numpy as np

from slipstream.config.values import Json
from slipstream.envs.core.infos import DIVERGED
from slipstream.envs.core.sync_vector import BegunStep
from slipstream.envs.description import Description, describe, has_agent_rows
from slipstream.experience.caused_ends import CausedEnds, Steps
from slipstream.experience.late_rewards import LateRewards
from slipstream.experience.normalizer import Normalizer, Normalizers
from slipstream.exploration.interface import ActionSelector
from slipstream.nets import distributions
from slipstream.rollout import Array, Forward, MetricSink, Rollout, Step, allocate_aligned, get_rollout_shapes
from slipstream.store.counters import ROW, Counter
from slipstream.twins import compiled_twin

if TYPE_CHECKING:
    from slipstream.envs.core.environment import Environment

ENVIRONMENT, BEAT = int(Counter.T_ENVIRONMENT), int(Counter.BEAT)


class Accelerator(Protocol):
    """Plays the common steps in C; see `compiled_steps.py`."""

    def take_turn(self) -> bool: ...
    def play(self, first: int) -> tuple[int, BegunStep | None]: ...


class Objective(Protocol):
    """Changes the rewards that are learned from, and returns them with statistics of its own; see `penalties.py`."""

    def shape_rewards(self, rollout: Rollout, reward_scale: float) -> tuple[Array, Array]: ...


class Timer(Protocol):
    """Books the time of the environments; see `store/timing.py`."""

    @property
    def ring(self) -> object:
        """Where it keeps each span for a trace, or None."""

    def add(self, what: int, begun: float, /) -> object: ...


class Discard:
    """The `Timer` and the `MetricSink` of a collector that nobody watches."""

    ring = None

    def add(self, *values: object) -> None:
        """Keep nothing."""


class Collector:
    """Steps environments with a policy and fills one rollout, the same memory each time."""

    def __init__(
        self,
        env: Environment,
        steps: int,
        *,
        act: Forward,
        value: Forward,
        rng: np.random.Generator,
        selector: ActionSelector | None = None,
        state_size: int = 0,
        normalizer: Normalizer | Normalizers | None = None,
        row: Array | None = None,
        behaviour: bool = False,
        reward_scale: float = 1.0,
        raw: bool = False,
        scales_rewards: bool = False,
        forgets: bool = False,
        spans: Timer | None = None,
        numbers: MetricSink | None = None,
        log_prob: Callable[[Array, Array, Array | None], Array] | None = None,
    ) -> None:
        """By default it samples from the policy, normalizes nothing, and reports to nobody.

        `behaviour`: keep the actions' log-probabilities, for off-policy correction, by `log_prob` or in NumPy.

        `raw`: normalize only the policy's input, and store raw observations. `forgets`: the statistics will change
        before learning, so bootstrap values are raw too. `numbers`: accumulates `info` metrics.
        `scales_rewards`: normalize the rewards although the observations are `raw`.
        """
        described = describe(env)
        selector = selector or ActionSelector(partial(distributions.sample, env.head))
        normalizer = normalizer or Normalizer(env.shape, obs=False, reward=False, gamma=1.0)
        self.reward_scale, self.reward_clip = reward_scale, described.reward_clip
        self.env, self.act, self.value, self.selector, self.rng = env, act, value, selector, rng
        self.normalizer = normalizer
        self.counters = np.zeros(ROW) if row is None else row
        self.spans: Timer = spans or Discard()
        self.numbers: MetricSink = numbers or Discard()
        self.last_infos: dict[tuple[int, int], Json] = {}  # by timestep and environment
        self.raw_returns: dict[tuple[int, int], float] = {}  # likewise
        T, B, shape = steps, env.copies * env.agents, env.shape
        self.raw = np.zeros((T + 1, B, *shape), env.dtype) if normalizer.obs else None
        self.stack = count_stacked_frames(described, normalizer.obs)
        self.params: Array | None = None  # [T, B, P], what the network said
        self.behaviour, self.as_given = behaviour, raw
        self.scales_rewards = scales_rewards or not raw
        self.forgetting = normalizer if forgets and isinstance(normalizer, Normalizer) else None
        self.log_prob = log_prob or partial(distributions.log_prob, env.head)

        dtype = np.float32 if normalizer.obs else env.dtype
        arrays = get_rollout_shapes(
            described,
            T,
            B,
            state=state_size,
            stack=self.stack,
            dtype=dtype,
            behaviour=behaviour,
            again=selector.marks_revisits,
        )
        arrays.pop("mask", None)  # until one comes
        made: Any = {k: allocate_aligned(*v) for k, v in arrays.items()}
        self.rollout = Rollout(**made, stack=self.stack)
        self.raw_reward = np.zeros((T, B), np.float32)
        self.lost = np.zeros((T, B), bool)
        self.unobserved: Array | None = None  # [T, B], see `Step`
        self.side = np.ones((T, B), np.float32)  # -1 where the reward is the opponent's
        self.opponent = np.zeros((T, B), np.int32)  # number of the member of a pool that was played, 0 none
        self.success = np.full((T, B), np.nan, np.float32)  # what the environment says of it
        self.state = np.zeros((B, state_size), np.float32)  # recurrent state now
        self.starts = np.ones(B, bool)
        self.returns, self.lengths = np.zeros(B), np.zeros(B, np.int64)
        self.discounted = np.zeros(B)
        self.late = LateRewards(B) if has_agent_rows(env) and env.counts_late else None
        # before each step, of which one may be learned from in a later rollout
        self.states = np.zeros((T, B, state_size), np.float32) if self.late is not None and state_size else None
        self.caused_ends = CausedEnds(env.head, self.rollout.obs.shape[2:], B)
        self.compiled: Accelerator | None = None
        self.objective: Objective | None = None
        self.obs, self.mask = env.reset()

    def collect(self, version: int, stopped: Callable[[], bool]) -> Rollout | None:
        """Act for T steps with the weights pulled last; None if `stopped()` before the end.

        The rollout returned is overwritten by the next call.
        """
        counters = self.counters
        for _ in self.steps(version):
            counters[BEAT] += 1
            if stopped():
                return None
        return self.rollout

    def steps(self, version: int, overlap: bool = False) -> Iterator[None]:
        """Fill the rollout; yields at every step: while it continues in the environment if `overlap`."""
        r, norm = self.rollout, self.normalizer
        env = self.env
        extended: Any = env  # only a `Stream` has `send` and `recv`
        obs_out = r.obs if self.raw is None else self.raw
        r.version, r.episodes, r.failures = version, [], []
        r.last_infos, self.last_infos, self.raw_returns = {}, {}, {}
        r.has_bootstrap[:] = False
        r.state[:] = self.state
        self._open(obs_out)
        r.starts[0] = self.starts
        r.terminated[:] = r.truncated[:] = r.starts[1:] = self.lost[:] = False
        r.valid[:] = True
        self.unobserved = None
        self.success.fill(np.nan)
        state, obs = self.state, self.obs
        t = 0
        while t < len(r.action):
            begun_step = None
            if self.compiled is not None and not overlap and self.compiled.take_turn():
                t, begun_step = self.compiled.play(t)
                if begun_step is None:
                    obs = obs_out[t]
                    yield
                    continue
                action = r.action[t]
            else:
                if self.states is not None:
                    self.states[t] = state
                action, state = self._choose_actions(t, obs, obs_out, state)
            if overlap:
                extended.send(action)
                yield
                begun = perf_counter()
                step: Step = extended.recv()
                self.spans.add(ENVIRONMENT, begun)
            else:
                begun = perf_counter()
                step = env.step(action) if begun_step is None else extended.step(action, begun_step)
                self.spans.add(ENVIRONMENT, begun)
                yield
            obs = step.obs
            obs_out[t + self.stack] = obs if self.stack == 1 else self._unstack_frames(obs)[:, -1]
            self.raw_reward[t] = step.reward
            self.mask = step.mask
            if not step.uneventful:
                self._store_events(t, step, state)
            t += 1
        if self.late is not None:
            self._move_last_steps(self.late, extended.find_departed())
        self.obs, self.starts, r.mask_after = obs.copy(), r.starts[-1].copy(), self.mask
        self.state = np.array(state)
        if self.raw is not None:
            norm.observations(self.raw[-1], out=r.obs[-1])
        self._finish(r)

    @compiled_twin("experience/compiled_steps.py")
    def _choose_actions(self, t: int, obs: Array, obs_out: Array, state: Array) -> tuple[Array, Array]:
        """Choose and store the actions of timestep t; return them, and the next recurrent state."""
        r = self.rollout
        seen = r.obs[t] if self.stack == 1 else obs
        if self.raw is not None:
            self.normalizer.observations(self.raw[t], out=seen)
        params, state = self.act(seen, state, r.starts[t])
        return self._select_actions(t, params, obs_out), state

    def _select_actions(self, t: int, params: Array, obs_out: Array) -> Array:
        r = self.rollout
        action = self.selector.select(t, params, obs_out[t + self.stack - 1], self.rng, self.mask)
        r.action[t] = action
        if self.behaviour or self.mask is not None or r.mask is not None:
            self._store_policy_outputs(t, params)
        if r.flip is not None:
            game: Any = self.env
            self.side[t], self.opponent[t] = game.side, game.opponent
        return action

    def _store_events(self, t: int, step: Step, state: Array) -> None:
        """Store what a step returned besides observations and rewards."""
        r = self.rollout
        r.terminated[t], r.truncated[t] = step.terminated, step.truncated
        r.valid[t], r.starts[t + 1] = step.valid, step.starts
        if r.flip is not None:
            r.flip[t] = step.flip
        if r.kept_info is not None:
            r.kept_info[t] = step.kept_info
        if step.lost is not None:
            self.lost[t] = step.lost
        if step.unobserved is not None:
            self.unobserved = np.zeros_like(self.lost) if self.unobserved is None else self.unobserved
            self.unobserved[t] = step.unobserved
        if step.success is not None:
            self.success[t] = step.success
        if step.info:
            for name, (total, count) in step.info.items():
                self.numbers.add(f"info/{name}", total, count)
        if step.final is not None:
            self._compute_final_values(t, step, state)
        if step.failures:
            r.failures += step.failures
        if step.late_reward is not None and self.late is not None:
            self.late.credit(self._name_rows(), t, step.late_reward)
        if step.raw_returns:
            self.raw_returns |= {(t, b): total for b, total in step.raw_returns.items()}
        if step.over:
            infos = iter((step.last_infos or {}).values())
            for total, length, who, success in step.over:
                info = next(infos, None) if who <= 0 else None
                if np.isfinite(total):
                    self._add_episode((t, total, length, who, success), info)
        elif step.last_infos:
            self.last_infos |= {(t, b): info for b, info in step.last_infos.items()}

    def _add_episode(self, episode: tuple[int, float, int, int, float], info: Json | None) -> None:
        if info:
            self.rollout.last_infos[len(self.rollout.episodes)] = info
        self.rollout.episodes.append(episode)

    def _name_rows(self) -> dict[str, Array]:
        """Return the arrays of the rollout, as `LateRewards` takes them."""
        r = self.rollout
        rows = {name: vars(r)[name] for name in ("action", "mask", "kept_info", "valid", "terminated", "truncated")}
        rows |= {"obs": r.obs if self.raw is None else self.raw, "starts": r.starts, "reward": self.raw_reward}
        rows |= {"params": self.params, "state": self.states}
        return {name: array for name, array in rows.items() if array is not None}

    def _move_last_steps(self, late: LateRewards, has_left: Array) -> None:
        """Move the last steps of agents that have left into the rollout in which their episode ends."""
        r = self.rollout
        for t in late.revise_rollout(self._name_rows(), has_left):
            if self.raw is not None:
                self.normalizer.observations(self.raw[t], out=r.obs[t])
                self.normalizer.observations(self.raw[t + 1], out=r.obs[t + 1])
            if self.states is not None:
                r.state[:] = self.states[0]

    def _unstack_frames(self, obs: Array) -> Array:
        """Observations `[B, stack * channels, ...]` as `[B, stack, channels, ...]`."""
        return obs.reshape(len(obs), self.stack, -1, *obs.shape[2:])

    def _open(self, obs_out: Array) -> None:
        """Write the first observation of the rollout."""
        if self.stack == 1:
            obs_out[0] = self.obs
        else:
            obs_out[: self.stack] = self._unstack_frames(self.obs).swapaxes(0, 1)

    def _store_policy_outputs(self, t: int, params: Array) -> None:
        """Store the policy's outputs at step t, other than the action."""
        r, T = self.rollout, len(self.rollout.action)
        if self.behaviour:
            if self.params is None:
                self.params = np.zeros((T, *params.shape), np.float32)
            self.params[t] = params
        if self.mask is not None and r.mask is None:  # the first one need not come with the reset
            r.mask = allocate_aligned((T, *self.mask.shape), np.dtype(bool))
            r.mask[:t] = True
        if r.mask is not None:
            r.mask[t] = True if self.mask is None else self.mask

    def _compute_final_values(self, t: int, step: Step, state: Array) -> None:
        """Value of final observations that the environment has already replaced by reset ones."""
        assert step.final is not None
        rows, obs = step.final
        seen = np.zeros((len(rows), *self.env.shape), self.rollout.obs.dtype)
        if self.raw is None:
            seen[:] = obs
        else:
            self.normalizer.observations(obs, out=seen)
        value, _ = self.value(seen, state[rows], np.zeros(len(rows), bool))
        if self.forgetting is not None:
            value = value / np.float32(self.forgetting.reward_scale or 1)
        self.rollout.bootstrap[t, rows], self.rollout.has_bootstrap[t, rows] = value, True

    def _finish(self, r: Rollout) -> None:
        """Scale rewards, gather moments and the statistics of finished episodes."""
        r.samples = int(np.count_nonzero(r.valid))
        ended = r.terminated | r.truncated | (~r.valid & r.starts[1:])
        self._track_episodes(r, ended & ~self.lost)
        if math.isfinite(total := float(self.raw_reward.sum())):
            self.counters[Counter.REWARD] += total
            self.counters[Counter.REWARDED] += r.samples
        obs = r.obs[self.stack - 1 :] if self.raw is None else self.raw
        self._end_caused_truncations(r, obs, ended)
        if self.unobserved is not None:  # as after a failure, the outcome is unknown
            for flag in (r.valid, r.truncated, r.has_bootstrap):
                flag[self.unobserved] = False
            r.samples = int(np.count_nonzero(r.valid))
        r.reward[:] = self.raw_reward
        if self.params is not None and r.log_prob is not None:
            r.log_prob[:] = self.log_prob(self.params, r.action, r.mask)
        earned = self.raw_reward
        if self.reward_clip:  # clipped for learning only; reported returns are raw
            earned = np.clip(earned, -1, 1)
            r.reward[:] = earned
        of_objective = np.zeros(0)
        if self.objective is not None:
            earned, of_objective = self.objective.shape_rewards(r, self.reward_scale)
        # The reward scale is estimated from the clipped rewards.
        # Values bootstrap past a time limit, so the returns that a support must hold continue there too.
        over = r.terminated if self.normalizer.support else ended
        statistics = self.normalizer.gather(self.raw, earned, r.valid, over, self.discounted)
        if self.normalizer.invariant and self.scales_rewards:
            self._include(r, statistics)
        if self.as_given:
            if self.raw is not None and self.forgetting is not None:
                self.forgetting.restore_units(self.raw, r.obs)
            elif self.raw is not None:
                r.obs[:] = self.raw
        if self.normalizer.reward and self.scales_rewards:
            self.normalizer.scale_rewards(r.reward)
        if self.reward_scale != 1:
            r.reward *= np.float32(self.reward_scale)
        r.moments = np.concatenate([statistics, of_objective, self.selector.after_rollout(r, obs, self.numbers)])

    def _end_caused_truncations(self, r: Rollout, obs: Array, ended: Array) -> None:
        """Make terminations of the truncations that the policy has caused; see `caused_ends.py`."""
        is_cut = r.truncated > r.terminated
        for place, info in self.last_infos.items():
            if DIVERGED in info:
                is_cut[place] = False
        is_end = self.caused_ends.find(Steps(obs, r.action, r.starts, r.valid > ended, is_cut))
        if is_end is None:
            return
        r.terminated[is_end] = True
        r.truncated[is_end] = r.has_bootstrap[is_end] = False
        if self.unobserved is not None:  # an end needs no last observation
            self.unobserved[is_end] = False

    def _include(self, r: Rollout, statistics: Array) -> None:
        """Normalize a rollout by statistics that include it."""
        if np.isfinite(statistics).all() and self.normalizer.include(statistics) and self.raw is not None:
            for raw, seen in zip(self.raw, r.obs, strict=True):
                self.normalizer.observations(raw, out=seen)

    def _track_episodes(self, r: Rollout, ended: Array) -> None:
        reward = self.raw_reward if r.flip is None else self.raw_reward * self.side
        if not np.count_nonzero(ended):
            self.returns += reward.sum(0)
            self.lengths += len(ended) if r.samples == ended.size else r.valid.sum(0)
            return
        begun = np.zeros(len(self.returns), np.int64)  # the first timestep that is not yet counted
        for t, b in np.argwhere(ended).tolist():
            span, begun[b] = slice(begun[b], t + 1), t + 1
            total = self.raw_returns.get((t, b), self.returns[b] + sum(reward[span, b].tolist()))
            # an episode lost to a failure, or to NaN, is not counted
            if (r.terminated[t, b] or r.truncated[t, b]) and math.isfinite(total):
                length = int(self.lengths[b]) + np.count_nonzero(r.valid[span, b])
                episode = t, float(total), int(length), int(self.opponent[t, b]), float(self.success[t, b])
                self._add_episode(episode, self.last_infos.get((t, b)))
            self.returns[b], self.lengths[b] = 0.0, 0
        still_open = np.arange(len(ended))[:, None] >= begun
        self.returns += np.where(still_open, reward, 0).sum(0, np.float64)
        self.lengths += (r.valid & still_open).sum(0)

    def save(self) -> tuple[Json | None, dict[str, Array]]:
        """The state for a resume: the environment's values (None if unavailable), and arrays."""
        arrays = {
            "obs": self.obs,
            "starts": self.starts,
            "state": self.state,
            "returns": self.returns,
            "lengths": self.lengths,
            "discounted": self.discounted,
        }
        if self.mask is not None:
            arrays["mask"] = self.mask
        arrays |= self.selector.save() | self.caused_ends.save()
        if self.late is not None:
            arrays |= self.late.save()
        env = self.env.save()
        if env is None:
            return None, arrays
        return env[0], arrays | {f"env.{k}": v for k, v in env[1].items()}

    def restore(self, env: Json | None, arrays: dict[str, Array]) -> None:
        """Restore the state that `save` returned.

        Raises:
            ValueError: the environment's state could not be saved or does not come back.
        """
        self.caused_ends.restore(arrays)  # also for new episodes
        if env is None:
            raise ValueError("the state of this environment cannot be saved")
        if arrays["obs"].shape != self.obs.shape:
            raise ValueError("the number of parallel environments has changed")
        self.env.restore(env, {k[4:]: v for k, v in arrays.items() if k.startswith("env.")})
        self.obs, self.starts = arrays["obs"].copy(), arrays["starts"].astype(bool)
        self.state, self.returns = arrays["state"].copy(), arrays["returns"].copy()
        self.lengths, self.discounted = arrays["lengths"].copy(), arrays["discounted"].copy()
        self.mask = arrays["mask"].astype(bool) if "mask" in arrays else None
        self.selector.restore(arrays)
        if self.late is not None:
            self.late.restore(arrays)

    def invalidate_rollout(self) -> None:
        """Mark a rollout with non-finite values as entirely invalid."""
        r = self.rollout
        r.valid[:], r.samples, r.moments = False, 0, np.zeros_like(r.moments)
        for array in (r.obs, r.reward, r.bootstrap, r.state):
            if array.dtype.kind == "f":
                array[~np.isfinite(array)] = 0

    def drop(self, rows: Array) -> None:
        """Restart the environments in `rows`, which returned non-finite values."""
        for b in rows:
            self.env.replace(int(b))
            self.returns[b], self.lengths[b], self.discounted[b] = 0.0, 0, 0.0
        self.state[rows] = 0
        self.obs = np.where(np.isfinite(self.obs), self.obs, 0).astype(self.obs.dtype)


def count_stacked_frames(env: Description, normalized: bool) -> int:
    """Count the frames that an environment stacks in an observation, to store each once; 1 without stacking."""
    return 1 if normalized else env.stack
