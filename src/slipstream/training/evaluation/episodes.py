"""Plays whole episodes in a batch of environments, and keeps what an evaluation reports of each."""

from __future__ import annotations

import math
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any, NamedTuple
from zlib import crc32

import numpy as np

from slipstream.config.values import Json
from slipstream.envs.columns import Cell, flatten_info
from slipstream.envs.multi_agent.rows import Agents
from slipstream.envs.own_values import OwnValues
from slipstream.rollout import Array, Environment, Step
from slipstream.training.evaluation.players import Player


class TracedStep(NamedTuple):
    """One step in the environment's own spaces; `encoded` and `next_encoded` are as the network gets them."""

    obs: object
    action: object
    reward: float
    terminated: bool
    truncated: bool
    info: dict[str, Cell]
    encoded: Array
    next_encoded: Array


@dataclass
class PlayedEpisode:
    """The record of one evaluation episode.

    Attributes:
        key: equal for the episodes of two players that had the same seed.
        total: the return; that of all agents together, and in a game the first player's.
        cut: it was truncated at the evaluation's step limit.
        looped: it did not terminate, and most of its observations repeated earlier ones.
        success: what `info` reports, or NaN.
        ranges: minimum, maximum, sum and count of each number in `info`.
    """

    key: tuple[int, ...]
    total: float = 0.0
    length: int = 0
    cut: bool = False
    looped: bool = False
    success: float = math.nan
    last_info: Json = field(default_factory=dict)
    agents: dict[str, float] = field(default_factory=dict)
    ranges: dict[str, tuple[float, float, float, int]] = field(default_factory=dict)
    trace: list[TracedStep] = field(default_factory=list)


@dataclass(frozen=True)
class PlayOptions:
    """The options for playing evaluation episodes.

    Attributes:
        max_steps: truncates an episode.
        detailed: `looped` and `ranges` are wanted.
        trace_all: every step of every episode is traced; else the first `trace_first` steps of row 0.
        deadline: the `time.monotonic` at which play ends, with whatever episodes are open.
    """

    max_steps: int
    detailed: bool = True
    trace_all: bool = False
    trace_first: int = 0
    deadline: float = math.inf


def divide_episodes(episodes: int, copies: int) -> Array:
    """Give each environment as many episodes as the others, so that long ones are not under-represented."""
    return np.asarray(episodes // copies + (np.arange(copies) < episodes % copies))


def play_episodes(player: Player, env: Environment, quota: Array, options: PlayOptions) -> Iterator[PlayedEpisode]:
    """Yield `quota[c]` episodes of each copy c, as they end."""
    batch = _Batch(env, quota, options)
    player.reset()
    obs, mask = env.reset()
    acting = np.ones(len(obs), bool)
    while batch.open and time.monotonic() < options.deadline:
        step, ended = batch.step(obs, player.choose(obs, mask, acting))
        obs, mask = step.obs, step.mask
        if ended or not step.uneventful:
            acting = ~(step.terminated | step.truncated) | step.starts | (False if step.lost is None else step.lost)
            for row in np.flatnonzero(step.starts).tolist():
                player.reset(row)
        yield from ended


class _Batch:
    """The open episodes of a batch."""

    def __init__(self, env: Any, quota: Array, options: PlayOptions) -> None:  # families differ in their attributes
        self.env, self.quota, self.options = env, quota, options
        self.open = {copy: PlayedEpisode((0, copy)) for copy in np.flatnonzero(quota).tolist()}
        self.totals, self.lengths = np.zeros(env.copies), np.zeros(env.copies, int)
        self.checksums = [set[int]() for _ in range(env.copies)]
        self.infos: dict[int, dict[str, Cell]] = {}  # of the present step
        self.is_game = hasattr(env, "player")
        traces = (options.trace_all or options.trace_first) and not (self.is_game or isinstance(env, Agents))
        self.values = OwnValues(env) if traces else None
        if hasattr(env, "infos"):
            env.infos.listener = self._record_info if options.detailed or traces else None

    def _record_info(self, copy: int, info: Json) -> None:
        if copy in self.open and (self.options.detailed or self._is_traced(copy)):
            ranges, self.infos[copy] = self.open[copy].ranges, flatten_info(info)
            for name, value in self.infos[copy].items():
                if not isinstance(value, str) and math.isfinite(value):
                    low, high, total, count = ranges.get(name, (value, value, 0.0, 0))
                    ranges[name] = min(low, value), max(high, value), total + value, count + 1

    def _is_traced(self, copy: int) -> bool:
        episode = self.open[copy]
        return self.options.trace_all or (episode.key == (0, 0) and len(episode.trace) < self.options.trace_first)

    def step(self, obs: Array, action: Array) -> tuple[Step, list[PlayedEpisode]]:
        """Make one step, and return it with the episodes that it has ended."""
        env, values = self.env, self.values
        if isinstance(env, Agents):
            step = env.step(action)
            return step, list(self._end_team_episodes(env, step))
        side = 1 - 2 * env.player if self.is_game else 1
        for copy in self.open if self.options.detailed else ():
            self.checksums[copy].add(crc32(obs[copy].tobytes()))
        traced = {c: values.get_observation(c, obs) for c in self.open if self._is_traced(c)} if values else {}
        before, self.infos = obs.copy() if traced else obs, {}
        step = env.step(action)
        if step.failures:  # the episode of an environment that has raised begins again
            for copy in np.flatnonzero(~step.valid).tolist():
                self._forget(copy)
                self.open.update({copy: PlayedEpisode(self.open[copy].key)} if copy in self.open else {})
        self.totals += side * step.reward * step.valid
        self.lengths += step.valid
        cut = self.lengths >= self.options.max_steps
        for copy, seen in traced.items():
            if values and step.valid[copy]:
                finals = {} if step.final is None else dict(zip(step.final[0].tolist(), step.final[1], strict=True))
                flags = bool(step.terminated[copy]), bool(step.truncated[copy] or cut[copy])
                encoded = before[copy], np.array(finals.get(copy, step.obs[copy]))
                done, reward = values.get_last_action(copy, action), float(str(step.reward[copy]))
                self.open[copy].trace.append(TracedStep(seen, done, reward, *flags, self.infos.get(copy, {}), *encoded))
        return step, [] if step.uneventful and not cut.any() else list(self._end_episodes(step, cut))

    def _end_episodes(self, step: Step, cut: Array) -> Iterator[PlayedEpisode]:
        ended = step.terminated | step.truncated
        if step.lost is not None:  # a lost life ends no game
            ended &= ~step.lost
        for copy in np.flatnonzero(ended | cut).tolist():
            if copy in self.open:
                episode = self._close(copy, step)
                episode.total, episode.length = float(self.totals[copy]), int(self.lengths[copy])
                episode.cut = not ended[copy]
                episode.looped = not step.terminated[copy] and 0 < len(self.checksums[copy]) < episode.length / 2
                episode.success = math.nan if step.success is None else float(step.success[copy])
                yield episode
            if cut[copy]:
                self.env.replace(copy)
            self._forget(copy)

    def _forget(self, copy: int) -> None:
        self.totals[copy], self.lengths[copy], self.checksums[copy] = 0.0, 0, set()

    def _end_team_episodes(self, env: Agents, step: Step) -> Iterator[PlayedEpisode]:
        for copy in np.flatnonzero(env.ended | (env.ages.max(1) >= self.options.max_steps)).tolist():
            if copy in self.open:
                episode, (whole, *agents) = self._close(copy, step), env.get_open_returns(copy)
                episode.total, episode.length, _, episode.success = whole
                episode.agents = {env.names[who - 1]: total for total, _, who, _ in agents}
                episode.cut = not env.ended[copy]
                yield episode
            env.replace(copy * env.agents)

    def _close(self, copy: int, step: Step) -> PlayedEpisode:
        episode = self.open.pop(copy)
        episode.last_info = (step.last_infos or {}).get(copy, {})
        if (number := episode.key[0] + 1) < self.quota[copy]:
            self.open[copy] = PlayedEpisode((number, copy))
        return episode
