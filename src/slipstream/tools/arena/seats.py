"""The players of a game in turns (`envs/families/turn_based/`): trained policies, and `random`."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
from gymnasium import spaces

from slipstream.assembly.environment import build_request
from slipstream.config.run import Run, UserObjects
from slipstream.envs import registry
from slipstream.envs.core import infos
from slipstream.envs.core.spaces import make_action_decoder, make_observation_encoder
from slipstream.envs.families.board_games import rows as boards
from slipstream.envs.families.multi_agent.rows import strip_mask_space
from slipstream.envs.families.turn_based.game import TurnGame
from slipstream.envs.random_actions import sample_random_actions
from slipstream.errors import ConfigError
from slipstream.policies.policy import Policy
from slipstream.tools.arena.players import split_search_depth


def is_turn_based_policy(policy: Policy) -> bool:
    """Whether a policy was trained on such a game, and not on a built-in board game or on no game."""
    described = policy.description
    return described.turns or (described.two_players and not boards.owns(policy.run.env))


def reject_search(spec: str) -> None:
    """Raise ConfigError for `RUN:N`."""
    if split_search_depth(spec)[1]:
        raise ConfigError(f"players: {spec} looks ahead, which needs a two-player board game of OpenSpiel")


def make_game(policy: Policy | None, env: str | None) -> TurnGame:
    """The game `env`, or else that of a policy's run, with that run's arguments; raises ConfigError if it is none."""
    run, objects = (Run(), UserObjects()) if policy is None else (policy.run, policy.objects)
    if env is not None:
        objects = replace(objects, env=registry.find(env))
    return registry.make_turn_game(build_request(run, objects, 1, np.random.SeedSequence(0)))


@dataclass(frozen=True)
class Seat:
    """A player that can take any seats, in one game at a time.

    Attributes:
        begin: called before each game.
        move: its action for the mover.
        watch: called in its place when another player moves; a recurrent policy's state steps with every move.
        repeats: it is deterministic.
    """

    name: str
    move: Callable[[TurnGame], Any]
    begin: Callable[[], None] = lambda: None
    watch: Callable[[], object] = lambda: None
    repeats: bool = False
    policy: Policy | None = None


def choose_random_move(game: TurnGame, rng: np.random.Generator) -> Any:
    """A uniformly random legal move."""
    space, (_, mask) = game.action_space(game.possible_agents[game.mover]), game.observe()
    if isinstance(space, spaces.Discrete):
        legal = np.arange(space.n) if mask is None else np.flatnonzero(mask)
        return int(space.start + legal[rng.integers(len(legal))])
    decoder = make_action_decoder(space)
    allowed = None if mask is None else infos.to_full_mask(mask, decoder.head, space)[None]
    return decoder.unpack(decoder.decode(sample_random_actions(decoder.head, 1, rng, allowed))[0])


def make_player(spec: str | Policy, name: str, game: TurnGame, rng: np.random.Generator) -> Seat:
    """The player of a policy or of `random`; raises ConfigError for other programs, and policies of other games."""
    if isinstance(spec, str):
        if spec != "random":
            raise ConfigError(f"players: {spec} searches OpenSpiel's two-player board games; here use random or a run")
        return Seat(name, lambda game: choose_random_move(game, rng))
    policy, team = spec, spec.description.team
    policy.rng = rng
    if not is_turn_based_policy(policy) or not _fits(policy, game):
        raise ConfigError(f"players: {name} was trained on {policy.run.env}, whose players or spaces differ")

    def move(game: TurnGame) -> Any:
        (obs, mask), agent = game.observe(), game.possible_agents[game.mover]
        if team is not None:
            return policy.act({agent: obs}, action_mask={agent: mask})[agent]
        return int(policy.act(infos.strip_mask(obs), action_mask=mask))

    def watch() -> None:
        if policy.state_size and team is not None:
            policy.act({})
        elif policy.state_size:  # it has seen both players' observations in training
            move(game)

    return Seat(name, move, policy.reset, watch, policy.deterministic, policy)


def _fits(policy: Policy, game: TurnGame) -> bool:
    described, agents = policy.description, game.possible_agents
    if described.team is not None and list(described.team.ids) != agents:
        return False
    own = described.team.spaces if described.team else [(described.observation_space, described.action_space)] * 2
    theirs = [
        (make_observation_encoder(strip_mask_space(game.observation_space(a))).shape, game.action_space(a))
        for a in agents
    ]
    return theirs == [(make_observation_encoder(seen).shape, done) for seen, done in own]
