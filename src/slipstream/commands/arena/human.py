"""A game in the terminal between a person and a trained policy."""

from __future__ import annotations

from dataclasses import asdict, dataclass
from typing import Any, TextIO

import numpy as np

from slipstream.commands.arena.players import parted, preferences, trained
from slipstream.config.values import Json
from slipstream.envs.board_games import rows
from slipstream.envs.board_games.positions import Game, Position
from slipstream.envs.board_games.programs import Player
from slipstream.errors import ConfigError
from slipstream.training.trained.loading import load
from slipstream.training.trained.policy import Policy

MOST_HINTS = 10  # the number of best moves that are shown


@dataclass(frozen=True)
class Played:
    """A game that was played by a person.

    Attributes:
        seat: the player the person was.
        result: `won`, `lost` or `drawn` by the person, or `left` before its end.
        moves: all of them, those of chance among them.
    """

    env: str
    opponent: str
    seat: int
    result: str
    moves: list[int]

    def to_dict(self) -> Json:
        """As a JSON-compatible dict."""
        return asdict(self)


def against(run: str | Policy, seat: str, hints: bool, read: TextIO, write: TextIO) -> Played:
    """Play one game against a run's deterministic policy; `RUN:N` adds an N-ply search.

    `seat` is 0, 1 or random.

    Raises:
        ConfigError: no policy there, or it was not trained on a board game.
    """
    policy = load(parted(run)[0]) if isinstance(run, str) else run
    env = policy.run.env
    if not rows.owns(env):
        raise ConfigError(f"run: {run} was trained on {env}, which is not a board game or another game in turns")
    if seat not in ("0", "1", "random"):
        raise ConfigError(f"seat: {seat!r} is none of 0, 1 and random")
    game, rng = rows.load(env), np.random.default_rng()
    opponent = trained(policy, game, run if isinstance(run, str) else str(policy.checkpoint))
    number = int(rng.integers(2)) if seat == "random" else int(seat)
    return play(game, opponent, number, rng=rng, read=read, write=write, hints=hints)


def play(
    game: Game, opponent: Player, seat: int, rng: np.random.Generator, read: TextIO, write: TextIO, hints: bool = False
) -> Played:
    """Play one game with the person as player `seat`; `q` or the end of the input quits.

    Args:
        rng: samples chance events.
        read: reads one move per line.
        write: receives all output.
        hints: show what the opponent's policy thinks of the person's moves.
    """

    def say(text: str, end: str = "\n") -> None:
        print(text, end=end, file=write, flush=True)

    position = game.new()
    position.chance(rng)
    say(f"{game.name} against {opponent.name}: you are player {seat}. Type the number of a move; q quits.")
    while not position.over:
        say(f"\n{position.text().rstrip()}\n")
        if position.mover == seat:
            if hints and opponent.policy is not None:
                say(_hints(opponent, game, position))
            move = ask({a: _called(position, game, a) for a in position.legal()}, read, say)
            if move is None:
                say("The game is left unfinished.")
                return Played(game.name, opponent.name, seat, "left", position.history())
        else:
            move = opponent([position])[0]
            say(f"{opponent.name} plays {_called(position, game, move)}")
        position.apply(move)
        position.chance(rng)
    own = position.returns()[seat]
    result = "won" if own > 0 else "lost" if own < 0 else "drawn"
    say(f"\n{position.text().rstrip()}\n")
    say({"won": "You have won.", "lost": f"{opponent.name} has won.", "drawn": "A draw."}[result])
    return Played(game.name, opponent.name, seat, result, position.history())


def ask(legal: dict[int, str], read: TextIO, say: Any) -> int | None:
    """Read one of the `legal` moves, which have names; asks again after invalid input. None if the person quits."""
    allowed = ", ".join(legal.values())
    say(f"moves: {allowed}")
    while True:
        say("your move: ", end="")
        line = read.readline()
        text = line.strip()
        if not line or text.lower() in ("q", "quit"):
            say("")
            return None
        if text.isdecimal() and int(text) in legal:
            return int(text)
        why = f"move {int(text)} is not allowed here" if text.isdecimal() else f"{text!r} is not a move number"
        say(f"{why}; moves: {allowed}")


def _called(position: Position, game: Game, action: int) -> str:
    """A move's number, and the name OpenSpiel gives it (PettingZoo's boards may be laid out differently)."""
    if not game.name.startswith("openspiel:"):
        return str(action)
    return f"{action} {position.state.action_to_string(position.mover, action)}"


def _hints(opponent: Player, game: Game, position: Position) -> str:
    assert opponent.policy is not None
    kind, scores = preferences(opponent.policy, game, position)
    best = sorted(scores, key=lambda a: -scores[a])
    lines = [f"  {scores[a]:>7.3f}  {_called(position, game, a)}" for a in best[:MOST_HINTS]]
    if len(best) > MOST_HINTS:
        lines.append(f"  and {len(best) - MOST_HINTS} more")
    return "\n".join([f"{kind} of your moves, as {opponent.name} sees it:", *lines])
