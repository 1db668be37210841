"""A user's two-player zero-sum game of perfect information on the faster path: one row for each game, as `Boards` has.

Both players' moves are in one trajectory, in which the value changes its sign with the player to move.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import numpy as np

from slipstream.envs.core import infos
from slipstream.envs.core.spaces import make_action_decoder, make_observation_encoder
from slipstream.envs.core.sync_vector import close
from slipstream.envs.families.board_games.positions import Game, check, write_action_mask, write_observation
from slipstream.envs.families.board_games.rows import Boards
from slipstream.envs.families.multi_agent.rows import strip_mask_space
from slipstream.envs.families.turn_based.aec import AecGame
from slipstream.envs.families.turn_based.game import check_move
from slipstream.errors import ConfigError
from slipstream.rollout import Array

DECLARED = "metadata declare a zero-sum game of perfect information, but"


class DeclaredGame(Game):
    """The rules of an AEC environment. The first chance event of a game is its seed."""

    def __init__(self, build: Callable[[], AecGame]) -> None:
        """Raises ConfigError where the players' spaces differ, or moves are not discrete."""
        self.build, self.made = build, [one := build()]
        self.spare = [one]  # games that no position uses
        (seen, done), other = (
            (strip_mask_space(one.observation_space(a)), one.action_space(a)) for a in one.possible_agents
        )
        self.encoder, self.decoder = make_observation_encoder(seen), make_action_decoder(done)
        for what, ours, theirs in zip(("observes", "moves in"), (seen, done), other, strict=True):
            if ours != theirs:
                first, second = one.possible_agents
                raise ConfigError(
                    f"env: {DECLARED} player {second!r} {what} {theirs} and {first!r} {ours}; they share one network"
                )
        if self.decoder.head.kind != "categorical" or self.decoder.parts:
            raise ConfigError(f"env: {DECLARED} its moves are {done}, not Discrete")
        self.name, self.actions, self.chance, self.late = one.name, self.decoder.head.outputs, True, False
        self.shape, self.raw, self.orders = self.encoder.shape, int(np.prod(self.encoder.shape)), None
        self._begin = lambda _: DeclaredPosition(self)

    @property
    def spiel(self) -> Any:
        """Raises ConfigError: searching programs need the rules from OpenSpiel."""
        raise ConfigError(f"players: only random and trained policies play {self.name}, which is not OpenSpiel's")

    def take(self) -> AecGame:
        """An environment for a new position."""
        if not self.spare:
            self.made.append(self.build())
            return self.made[-1]
        return self.spare.pop()

    def arrange(self, raw: Array, movers: Array, out: Array) -> None:
        """Use the game's own observations unchanged."""
        out[:] = raw.reshape(out.shape)


class DeclaredPosition:
    """See `Position`."""

    def __init__(self, game: DeclaredGame) -> None:
        self.game, self.env = game, game.take()
        self.mover, self.over, self.totals = 0, False, (0.0, 0.0)
        self.moves: list[int] = []  # the seed first
        self.obs, self.allowed = np.zeros(game.raw, np.float32), list[int]()

    def __del__(self) -> None:
        self.game.spare.append(self.env)

    @property
    def state(self) -> Any:
        """Raises ConfigError, as `DeclaredGame.spiel`."""
        return self.game.spiel

    def after(self, action: int) -> Any:
        """Raises ConfigError, as `DeclaredGame.spiel`."""
        return self.game.spiel

    def returns(self) -> tuple[float, float]:
        """Return the cumulative rewards of players 0 and 1."""
        return self.totals

    def list_legal_actions(self) -> list[int]:
        """Actions allowed; none when the game is over."""
        return self.allowed

    def sample_chance(self, rng: np.random.Generator) -> None:
        """Begin the game with a random seed; later chance events are the environment's own."""
        if not self.moves:
            self.play(int(rng.integers(2**31)))

    def apply(self, action: int) -> None:
        """Make a move; raise ValueError if it is illegal."""
        if self.moves:
            check(action, self.allowed)
        self.play(action)

    def play(self, action: int) -> None:
        """Move with an action that is known to be allowed; the first one is the seed."""
        env = self.env
        if self.moves:
            first, second = env.move(int(self.game.decoder.decode(np.asarray(action))))
            if abs(first + second) > 1e-6 * abs(first):
                names = env.possible_agents
                raise ConfigError(f"env: {DECLARED} player {names[0]!r} got {first:g} and {names[1]!r} {second:g}")
            self.totals = self.totals[0] + first, self.totals[1] + second
        else:
            env.begin(action)
        self.moves.append(action)
        if env.mover < 0 or env.left:  # the game is over for both; a truncated one ends as it stands
            self.mover, self.over, self.allowed = 1 - self.mover, True, []
            return
        (obs, mask), self.mover = env.observe(), env.mover
        check_move(env, mask, len(self.moves) - 1)
        try:
            self.obs = self.game.encoder.encode(infos.strip_mask(obs)).flatten()
            whole = np.ones(self.game.actions) if mask is None else infos.to_full_mask(mask, self.game.decoder.head)
        except ConfigError as e:
            raise ConfigError(
                f"env: player {env.possible_agents[self.mover]!r}: {str(e).removeprefix('env: ')}"
            ) from None
        self.allowed = np.flatnonzero(whole).tolist()

    def see(self, out: Array) -> None:
        """Write the mover's observation, flat."""
        out[:] = self.obs

    def observation(self, out: Array) -> None:
        """Write the observation of the player to move."""
        write_observation(self.game, self, out)

    def mask(self, out: Array) -> None:
        """Write which actions are allowed; all when the game is over."""
        write_action_mask(self, out)

    def history(self) -> list[int]:
        """The seed, and all moves so far."""
        return list(self.moves)

    def text(self) -> str:
        """Format the position as text."""
        return self.env.text()


class Alternating(Boards):
    """`Boards` of a `DeclaredGame`."""

    game: DeclaredGame

    def render(self) -> Any:
        """An image of the first game."""
        position: Any = self.positions[0]
        return position.env.render()

    def close(self) -> None:
        """Close the environments."""
        for env in self.game.made:
            close(env)
