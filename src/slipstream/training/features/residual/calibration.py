"""Plays the controller before training: for its episodes, the units of a correction, and the noise that it bears."""

from __future__ import annotations

import time
from dataclasses import dataclass, field, replace

import numpy as np
from gymnasium import spaces

from slipstream.config.facts import BaseFacts, Facts
from slipstream.config.run import Run, UserObjects
from slipstream.config.seeding import Role, derive_seeds
from slipstream.config.time_limits import get_time_limit
from slipstream.envs.columns import split_leaves
from slipstream.envs.controllers import Controller
from slipstream.envs.core.spaces import list_leaf_paths, make_action_decoder
from slipstream.envs.description import describe
from slipstream.envs.random_actions import sample_random_actions
from slipstream.envs.residual.forms import list_shifted_paths, measure_action_units
from slipstream.envs.seeding import set_episode_seeds
from slipstream.envs.tables.layout import list_entries, name_tables
from slipstream.evaluation.episodes import ENDLESS, PlayedEpisode, list_returns, play_episodes, stop_at
from slipstream.evaluation.player import Player
from slipstream.evaluation.players import ControllerPlayer
from slipstream.policies.corrected import find_base
from slipstream.rollout import Array, Environment

NOISES = (1.0, 0.3, 0.1, 0.03, 0.01)  # a deviation in half ranges, or the probability of a random choice
TOLERANCE = 0.5  # the return that exploration may cost, in standard deviations of the controller's returns
MIN_LUCK = 1e-3  # of the mean return
STEPS, EPISODES, MIN_EPISODES = 3_000, 10, 4  # of the controller, and again of each level of noise
MAX_SECONDS, TIME_FRACTION = 6.0, 0.03  # the latter of a limit of time
OWN_FRACTION = 0.4  # of that time, for the controller alone
USUAL_NOISES = (0.05, 0.3)  # where no level could be tried
USUAL_PROBABILITY = 0.1


@dataclass
class Recording:
    """The controller's observations and actions in the environment's own spaces."""

    observations: list[object] = field(default_factory=list)
    actions: list[object] = field(default_factory=list)


class NoisyController(Player):
    """The controller with noise of this size, in `units`. Without noise it records its steps."""

    def __init__(self, controller: Controller, env: Environment, rng: np.random.Generator) -> None:
        super().__init__(env, rng)
        self.plain = ControllerPlayer(controller, env, rng)
        self.values = self.plain.values
        self.noise = 0.0
        self.units: Array = np.ones(1)
        self.recording = Recording()

    def reset(self, row: int | None = None) -> None:
        """See `Player.reset`."""
        self.plain.reset(row)

    def choose(self, obs: Array, mask: Array | None, acting: Array) -> Array:
        """See `Player.choose`."""
        raw = self.plain.choose(obs, mask, acting)
        if not acting[0]:
            return raw
        action = self.values.get_next_action(0)
        space = self.plain.decoder.space
        if not self.noise:
            if len(self.recording.actions) < STEPS:
                self.recording.observations.append(self.values.get_observation(0, obs))
                self.recording.actions.append(action)
        elif isinstance(space, spaces.Box):
            shift = self.noise * self.units.reshape(space.shape) * self.rng.standard_normal(space.shape)
            self.values.set_next_action(0, np.clip(action + shift, space.low, space.high).astype(space.dtype))
        else:
            self.values.set_next_action(0, None)
            drawn = sample_random_actions(self.head, 1, self.rng, mask)
            raw = np.where(self.rng.random(raw.shape) < self.noise, drawn, raw)
        return raw


def calibrate(run: Run, objects: UserObjects, env: Environment, facts: Facts) -> Facts:
    """Add `Facts.base`, and the lengths of the controller's episodes. An exclusive environment gets no noise.

    Raises:
        ConfigError: the controller fails.
    """
    seconds = min(MAX_SECONDS, TIME_FRACTION * get_time_limit(run))
    steps = min(STEPS, run.total_steps // 20) if run.exclusive else ENDLESS
    deadline = time.monotonic() + seconds
    player = NoisyController(find_base(run, objects), env, np.random.default_rng(derive_seeds(run, Role.CLONING, 4)))
    recording = player.recording
    own = _play_controller(player, env, run, seconds, steps)
    described = describe(env)
    base = _measure_units(described.observation_space, described.action_space, recording)
    player.units = np.array(base.action_units or 1.0)
    noise = _guess_noise(base, recording)
    if len(list_returns(own)) >= MIN_EPISODES and not (run.exclusive or described.decoder.parts):
        noise = _choose_noise(player, env, run, own, deadline) or noise
    lengths = [episode.length for episode in own if not (episode.error or episode.cut)]
    lockstep = max(lengths, default=len(recording.actions)) if len(set(lengths)) < 2 else 0
    base = replace(base, noise=noise, returns=tuple(list_returns(own)))
    length = float(np.mean(lengths or 0))
    return replace(facts, base=base, length=length, lockstep=lockstep, masks=player.plain.has_masks)


def _play_seed(
    player: Player, env: Environment, run: Run, number: int, steps: int, deadline: float
) -> list[PlayedEpisode]:
    set_episode_seeds(env, derive_seeds(run, Role.CLONING, 5, number))
    return list(play_episodes(player, env, np.ones(1, int), steps, should_stop=stop_at(deadline)))


def _play_controller(
    player: NoisyController, env: Environment, run: Run, seconds: float, most_steps: int
) -> list[PlayedEpisode]:
    """The first episode may take all the time, as its length is worth the most."""
    begun = time.monotonic()
    episodes: list[PlayedEpisode] = []
    while len(episodes) < EPISODES or sum(episode.length for episode in episodes) < STEPS:
        left = most_steps - len(player.recording.actions)
        deadline = begun + max(1.0, seconds) * (OWN_FRACTION if episodes else 1)
        ended = _play_seed(player, env, run, len(episodes), max(1, left), deadline)
        episodes += [episode for episode in ended if not episode.cut]
        if not ended or ended[0].cut or ended[0].error or left <= 1:
            break
    return episodes


def _choose_noise(
    player: NoisyController, env: Environment, run: Run, own: list[PlayedEpisode], deadline: float
) -> float:
    """Return the largest level that costs little beside the luck of an episode; 0 if the time ends first."""
    returns = list_returns(own)
    longest = 2 * max(episode.length for episode in own)
    if np.std(returns) <= MIN_LUCK * abs(np.mean(returns)):  # there is no luck to measure by
        return 0.0
    for player.noise in NOISES:
        loss = 0.0
        for number, episode in enumerate(own):
            ended = _play_seed(player, env, run, number, longest, deadline)
            if not ended:
                return 0.0
            loss += np.inf if ended[0].error else episode.total - ended[0].total
            if loss > len(own) * np.std(returns) * (2 + TOLERANCE):  # no later luck would make up for that
                break
        if loss <= TOLERANCE * len(own) * np.std(returns):
            break
    return player.noise


def _guess_noise(base: BaseFacts, recording: Recording) -> float:
    if not base.action_units:
        return USUAL_PROBABILITY
    actions = np.array(recording.actions, np.float64).reshape(len(recording.actions), -1)
    own = float(np.mean(actions.std(0) / np.maximum(base.action_units, 1e-30))) / 2
    return float(f"{np.clip(own, *USUAL_NOISES):.1g}")


def _measure_units(
    observations: spaces.Space[object], actions: spaces.Space[object], recording: Recording
) -> BaseFacts:
    action_units: tuple[float, ...] = ()
    if isinstance(actions, spaces.Box):
        played = np.array(recording.actions, np.float64).reshape(len(recording.actions), -1)
        action_units = tuple(measure_action_units(actions, played).tolist())
    entries = list_entries(observations)
    table = next(
        (part for name in name_tables(observations) for part in name.split("+") if entries[part].is_matrix), ""
    )
    paths = list_shifted_paths(observations, table)
    is_shifted = [path in paths for path, _ in list_leaf_paths(observations)]
    rows = [
        np.concatenate(
            [
                np.zeros(0),
                *(np.ravel(v) for (_, v), own in zip(split_leaves(observations, obs), is_shifted, strict=True) if own),
            ]
        )
        for obs in recording.observations
    ]
    seen = np.nan_to_num(np.array(rows, np.float64))
    if table:  # its rows share their units, to which padding does not count
        seen = seen.reshape(len(seen) * entries[table].rows, -1)
        seen = seen[seen.any(1)] if seen.any() else seen
    units = tuple(float(f"{value:.3g}") for value in seen.std(0))
    return BaseFacts(
        action_units=action_units,
        observation_units=units,
        shifted_table=table,
        shifted_rows=entries[table].rows if table else 0,
        choices=0 if isinstance(actions, spaces.Box) else _count_choices(actions),
        is_tuple=isinstance(observations, spaces.Tuple),
    )


def _count_choices(actions: spaces.Space[object]) -> int:
    return make_action_decoder(actions).head.choices
