"""A sequential game of OpenSpiel as a `TurnGame`; `board_games/` has those of two players and perfect information.

A player observes its information state where information is hidden, else the position, and then its own number one-hot.
Where a game has no tensor of these, their text is hashed into features.
"""

from __future__ import annotations

import functools
import importlib
import random
import re
from typing import Any
from zlib import crc32

import numpy as np
from gymnasium import spaces

from slipstream.config.machine import is_installed
from slipstream.envs.core.spaces import Space
from slipstream.envs.families.board_games import positions
from slipstream.envs.families.turn_based import text_image
from slipstream.errors import ConfigError
from slipstream.rollout import Array

HASHED_FEATURES = 1024  # features of a text


def owns(env: object) -> bool:
    """Whether a name is that of a game of OpenSpiel that the faster path of `board_games/` does not take."""
    try:
        return isinstance(env, str) and env.startswith("openspiel:") and _needs_general_adapter(env)
    except ConfigError:  # the family of board games reports it. It is not cached, as the game may yet be registered
        return False


@functools.lru_cache(256)
def _needs_general_adapter(env: str) -> bool:
    game = positions.load_spiel_game(env)
    return bool(positions.list_refusals(game.get_type(), game.num_players()))


def explain_refusal(kind: Any, parameters: str = "") -> str:
    """Explain why a kind of game cannot be trained; the text is empty if it can. The `parameters` are in brackets."""
    dynamics = type(kind.dynamics)
    if kind.dynamics == dynamics.SIMULTANEOUS:
        game = f"{kind.short_name}{parameters or '()'}"
        return f"has simultaneous moves; in turns it is openspiel:turn_based_simultaneous_game(game={game})"
    if kind.dynamics != dynamics.SEQUENTIAL:
        return "is a mean-field game, not one in turns"
    if getattr(kind, "action_structs_only", False):
        return "has no numbered actions"
    return ""


def list_names() -> list[str]:
    """The games of OpenSpiel that can be trained without parameters; none if it is not installed."""
    kinds = importlib.import_module("pyspiel").registered_games() if is_installed("pyspiel") else []
    return [f"openspiel:{kind.short_name}" for kind in kinds if kind.default_loadable and not explain_refusal(kind)]


def load(env: str) -> Any:
    """OpenSpiel's game of a name; raises ConfigError where there is none, or it cannot be trained."""
    game = positions.load_spiel_game(env)
    if reason := explain_refusal(game.get_type(), "".join(env.partition("(")[1:])):
        raise ConfigError(f"env: {env} {reason}")
    return game


def _add_seed_parameter(parameters: dict[str, Any], seed: int) -> dict[str, Any]:
    """A game's `name` and parameters, with the seed of its own generator, or that of a game that it wraps."""
    pyspiel = importlib.import_module("pyspiel")
    inner = {key: _add_seed_parameter(value, seed) for key, value in parameters.items() if isinstance(value, dict)}
    return parameters | inner | ({"rng_seed": seed} if parameters["name"] in _list_self_sampling_games(pyspiel) else {})


@functools.cache
def _list_self_sampling_games(pyspiel: Any) -> set[str]:
    """The games that sample chance events with a generator of their own, instead of listing the outcomes."""
    return {kind.short_name for kind in pyspiel.registered_games() if "rng_seed" in kind.parameter_specification}


def _hash_text(text: str) -> list[int]:
    """The features of a text: one for the whole, and one for each token at its place in its line."""
    lines = enumerate(re.findall(r"\w+|\S", line) for line in text.splitlines())
    tokens = (f"{y} {x} {token}" for y, line in lines for x, token in enumerate(line))
    return [crc32(token.encode()) % HASHED_FEATURES for token in (text, *tokens)]


class SpielGame:
    """See `TurnGame`.

    Attributes:
        game: OpenSpiel's game.
        state: its state.
    """

    turns = True
    render_mode = "rgb_array"

    def __init__(self, env: str) -> None:
        self.game = game = load(env)
        self.pyspiel = importlib.import_module("pyspiel")
        self.parameters = self.pyspiel.game_parameters_from_string(env.partition(":")[2])
        self.reseeds = _add_seed_parameter(self.parameters, 0) != _add_seed_parameter(self.parameters, 1)
        kind, self.players = game.get_type(), game.num_players()
        self.hidden = kind.information != type(kind.information).PERFECT_INFORMATION
        self.mixed_strategies = self.hidden and self.players > 1 and kind.utility != type(kind.utility).IDENTICAL
        self.tensor = kind.provides_information_state_tensor or kind.provides_observation_tensor
        self.recall = kind.provides_information_state_tensor and (self.hidden or not kind.provides_observation_tensor)
        self.size, self.observer = HASHED_FEATURES, None
        if self.tensor:
            self.size = game.information_state_tensor_size() if self.recall else game.observation_tensor_size()
            self.observer = self._make_observer()
        self.observed = spaces.Box(-np.inf, np.inf, (self.size + self.players,), np.float32)
        self.acted: Space = spaces.Discrete(game.num_distinct_actions())
        self.actions, self.most_moves = game.num_distinct_actions(), game.max_game_length() + 1
        self.possible_agents: list[Any] = [f"player_{i}" for i in range(self.players)]
        self.metadata = {"render_modes": ["rgb_array"], "render_fps": 1}
        self.state: Any = None
        self.mover, self.totals, self.rng = -1, [0.0] * self.players, random.Random(0)
        self.left: dict[int, Any] = {}

    def _make_observer(self) -> Any:
        """Make an observer that writes tensors without Python lists, or None if the game has none for our tensor."""
        module = importlib.import_module("open_spiel.python.observation")
        observer = module.make_observation(self.game, module.INFO_STATE_OBS_TYPE if self.recall else None)
        return observer if getattr(getattr(observer, "tensor", None), "size", 0) == self.size else None

    def observation_space(self, agent: Any) -> Space:
        """Return a player's observation space."""
        return self.observed

    def action_space(self, agent: Any) -> Space:
        """Return a player's action space."""
        return self.acted

    def begin(self, seed: int) -> None:
        """Begin a game; the seed determines chance."""
        if self.reseeds:
            parameters = _add_seed_parameter(self.parameters, seed % 2**30)
            self.game = self.pyspiel.load_game(parameters.pop("name"), parameters)
        self.state, self.totals, self.left = self.game.new_initial_state(), [0.0] * self.players, {}
        self.rng.seed(seed)
        self._find_mover()

    def _find_mover(self) -> None:
        state = self.state
        while state.is_chance_node():
            left = self.rng.random()
            for outcome, probability in state.chance_outcomes():  # noqa: B007  (rounding ends at the last one)
                if (left := left - probability) < 0:
                    break
            state.apply_action(outcome)
        self.mover = max(state.current_player(), -1)
        if self.mover < 0:
            self.left = dict.fromkeys(range(self.players))

    def observe(self) -> tuple[Array, Array]:
        """The mover's observation and action mask."""
        return self.seen(self.state)

    def seen(self, state: Any) -> tuple[Array, Array]:
        """Return the mover's observation in any state in which a player is to move."""
        player, obs, mask = (
            state.current_player(),
            np.zeros(self.size + self.players, np.float32),
            np.zeros(self.actions, bool),
        )
        if self.observer is not None:
            self.observer.set_from(state, player)
            obs[: self.size] = self.observer.tensor
        elif not self.tensor:
            obs[_hash_text(self._format_player_view(state, player))] = 1
        else:
            obs[: self.size] = (state.information_state_tensor if self.recall else state.observation_tensor)(player)
        obs[self.size + player] = 1
        try:
            mask.put(legal := state.legal_actions(), True)
        except IndexError:
            name = self.game.get_type().short_name
            raise ConfigError(
                f"env: openspiel:{name} has the legal action {max(legal)}, but its num_distinct_actions is "
                f"{self.actions}"
            ) from None
        return obs, mask

    def move(self, action: Any) -> list[float]:
        """Make a legal move; returns every player's reward for it and for the chance events after it."""
        self.state.apply_action(action)
        self._find_mover()
        before, self.totals = self.totals, self.state.returns()
        return [now - then for now, then in zip(self.totals, before, strict=True)]

    def info(self, player: int) -> dict[str, Any]:
        """Return an empty `info`, as OpenSpiel's games have none."""
        return {}

    def text(self, player: int | None = None) -> str:
        """The state, or where information is hidden a player's part of it."""
        return str(self.state) if player is None else self._format_player_view(self.state, player)

    def _format_player_view(self, state: Any, player: int) -> str:
        kind = self.game.get_type()
        if not self.hidden:
            return str(state)
        if kind.provides_information_state_string:
            return str(state.information_state_string(player))
        return str(state.observation_string(player)) if kind.provides_observation_string else ""

    def move_name(self, action: int) -> str:
        """OpenSpiel's name of a move of the mover."""
        return str(self.state.action_to_string(self.mover, action))

    def render(self) -> Array:
        """The state's text as an image."""
        result = f"\nreturns: {self.totals}" if self.mover < 0 else ""
        return text_image.draw_text(self.text() + result)

    def close(self) -> None:
        """Do nothing, as there are no external resources."""
