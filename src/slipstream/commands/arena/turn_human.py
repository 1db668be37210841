"""A game in turns in the terminal, between a person in one seat and a trained policy in the others."""

from __future__ import annotations

from contextlib import closing
from typing import Any, TextIO

import numpy as np
from gymnasium import spaces

from slipstream.commands.arena.human import MOST_HINTS, Played, ask
from slipstream.commands.arena.seats import game_of, seat
from slipstream.envs.core import infos
from slipstream.envs.turn_based.game import TurnGame, check_move
from slipstream.errors import ConfigError
from slipstream.training.assembly.architecture import by_value
from slipstream.training.trained.policy import Policy


def against(
    policy: Policy, name: str, place: str, hints: bool, read: TextIO, write: TextIO, env: str | None = None
) -> Played:
    """Play one game from the seat `place`, a number or `random`. The person sees only what that player may see.

    `env` names the game, where the run cannot import it.

    Raises:
        ConfigError: there is no such seat, or moves are not discrete.
    """

    def say(text: str, end: str = "\n") -> None:
        print(text, end=end, file=write, flush=True)

    rng = np.random.default_rng()
    with closing(game_of(policy, env)) as game:
        opponent, n = seat(policy, name, game, rng), len(game.possible_agents)
        if place != "random" and not (place.isdecimal() and int(place) < n):
            raise ConfigError(f"seat: {place!r} is neither random nor a number from 0 to {n - 1}")
        own = int(rng.integers(n)) if place == "random" else int(place)
        space = game.action_space(game.possible_agents[own])
        if not isinstance(space, spaces.Discrete):
            raise ConfigError(f"play: a person types the number of a move, but the moves are {space}")
        say(
            f"{policy.run.env} against {name}: you are {game.possible_agents[own]}. Type the number of a move; q quits."
        )
        totals, moves = np.zeros(n), list[int]()
        game.begin(int(rng.integers(2**31)))
        opponent.begin()
        while game.mover >= 0:
            obs, mask = game.observe()
            check_move(game, mask, len(moves))
            if game.mover == own:
                say(f"\n{game.text(own).rstrip()}\n")
                legal = (np.arange(space.n) if mask is None else np.flatnonzero(mask)) + space.start
                called = {a: f"{a} {game.move_name(a)}".rstrip() for a in legal.tolist()}
                if hints:
                    say(_hints(policy, game, obs, mask, called))
                opponent.watch()
                if (move := ask(called, read, say)) is None:
                    say("The game is left unfinished.")
                    return Played(policy.run.env, name, own, "left", moves)
            else:
                move = opponent.move(game)
                shown = "moves" if game.mixed_strategies else f"plays {move} {game.move_name(move)}".rstrip()
                say(f"{game.possible_agents[game.mover]} {shown}")  # a move itself may be hidden
            moves.append(move)
            totals += game.move(move)
        ahead = totals[own] - (np.delete(totals, own).mean() if n > 1 else 0)
        result = "won" if ahead > 0 else "lost" if ahead < 0 else "drawn"
        say(f"\n{game.text().rstrip()}\n")
        say("returns: " + ", ".join(f"{a} {total:g}" for a, total in zip(game.possible_agents, totals, strict=True)))
        say({"won": "You have won.", "lost": f"{name} has won.", "drawn": "A draw."}[result])
        return Played(policy.run.env, name, own, result, moves)


def _hints(policy: Policy, game: TurnGame, obs: Any, mask: Any, called: dict[int, str]) -> str:
    """The policy's probabilities or Q-values of the person's moves; a recurrent one's without the game's past."""
    agent, first = game.possible_agents[game.mover], int(policy.description.action_space.start)  # type: ignore[attr-defined]
    if policy.description.team is None:
        outputs = policy.outputs(policy.description.encoder.encode(infos.without_mask(obs))[None])[0]
    else:
        outputs = policy.outputs(policy.description.stand_in().shown({agent: obs}, {agent: mask})[0])[game.mover]
    scores, kind = outputs[np.array(list(called)) - first], "value"
    if not by_value(policy.run):
        weights = np.exp(scores - scores.max())
        scores, kind = weights / weights.sum(), "probability"
    best = sorted(zip(scores.tolist(), called.values(), strict=True), reverse=True)[:MOST_HINTS]
    return "\n".join([f"{kind} of your moves, as the policy sees it:", *(f"  {x:>7.3f}  {text}" for x, text in best)])
