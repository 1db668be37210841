"""The protocol of one connection: a JSON object in each line, and one in answer. It knows nothing of sockets."""

from __future__ import annotations

import hmac
import json
from typing import Any, Protocol

import numpy as np

from slipstream.commands.serve.spaces import read_space
from slipstream.config.values import Json
from slipstream.envs.core.spaces import Space
from slipstream.errors import ArgumentError, ConfigError, brief, one_line, unknown
from slipstream.training.external.episode import AgentEpisode

VERSION = 1
DEEPEST = 16  # levels of nesting
GREETING = frozenset(("protocol", "observations", "actions", "token"))
STEP = frozenset(("obs", "reward", "terminated", "truncated", "action_mask", "info"))
ENCODER = json.JSONEncoder(default=lambda value: value.tolist())


class Service(Protocol):
    """What answers the clients: an agent that learns, or a trained policy."""

    @property
    def training(self) -> bool:
        """Whether it needs more steps."""

    def admit(self, observations: Space, actions: Space) -> None:
        """Raise ConfigError unless a client with these spaces can be served."""

    def episode(self) -> AgentEpisode:
        """A new episode."""


class Conversation:
    """The state of one client. A message that gets an error changes nothing.

    Attributes:
        admitted: its greeting has been accepted.
    """

    def __init__(self, service: Service, token: str) -> None:
        self.service, self.token, self.admitted = service, token, False
        self.episode: AgentEpisode | None = None

    def answer(self, line: bytes) -> bytes:
        """The line in answer to a line. Raises only what has ended the run."""
        try:
            message = _parse(line, STEP if self.admitted else GREETING)
            return encode(self._step(message) if self.admitted else self._greet(message))
        except ArgumentError as e:
            return encode({"error": one_line(e, 600)})

    def close(self) -> None:
        """The client has left, which costs its open episode."""
        if self.episode is not None:
            self.episode.abandon()

    def _greet(self, message: Json) -> Json:
        if self.token and not hmac.compare_digest(ascii(message.get("token")), ascii(self.token)):
            raise ArgumentError("token: is missing or wrong")
        if message.get("protocol") != VERSION:
            raise ArgumentError(f"protocol: {brief(message.get('protocol'))}, but this server speaks {VERSION}")
        try:
            self.service.admit(*(read_space(message.get(name), name) for name in ("observations", "actions")))
        except ConfigError as e:
            raise ArgumentError(str(e)) from None
        self.admitted = True
        return {"ok": True}

    def _step(self, message: Json) -> Json:
        obs, reward, info = message.get("obs"), message.get("reward"), message.get("info")
        terminated, truncated = _flag(message, "terminated"), _flag(message, "truncated")
        episode = self.episode or self.service.episode()
        if terminated or truncated:
            episode.end(obs, reward, terminated=terminated, info=info)
            self.episode = None
            return {"training": self.service.training}
        if obs is None:
            raise ArgumentError("obs: is missing")
        action = episode.act(obs, reward, action_mask=_mask(message.get("action_mask")), info=info)
        self.episode = episode
        return {"action": action}


def encode(answer: Json) -> bytes:
    """An answer as a line."""
    return f"{ENCODER.encode(answer)}\n".encode()


def _parse(line: bytes, keys: frozenset[str]) -> Json:
    try:
        message = json.loads(line.decode().lstrip("\ufeff"))
        if line.count(b"[") + line.count(b"{") > DEEPEST and _too_deep(message):
            raise RecursionError
    except RecursionError:
        raise ArgumentError(f"the line is nested deeper than the limit of {DEEPEST} levels") from None
    except ValueError as e:
        raise ArgumentError(f"the line is not JSON: {e}") from None
    if not isinstance(message, dict):
        raise ArgumentError(f"the line is not a JSON object: {brief(message)}")
    if others := message.keys() - keys:
        raise ArgumentError(str(unknown("key of the first line" if keys is GREETING else "key", min(others), keys)))
    return message


def _too_deep(message: object) -> bool:
    level: list[Any] = [[message]]
    for _ in range(DEEPEST + 1):
        items = (item for each in level for item in (each.values() if type(each) is dict else each))
        level = [item for item in items if type(item) in (list, dict)]
    return bool(level)


def _flag(message: Json, name: str) -> bool:
    if (value := message.get(name)) not in (None, True, False):
        raise ArgumentError(f"{name}: {brief(value)} is neither true nor false")
    return bool(value)


def _mask(mask: object) -> Any:
    if mask is not None and not (isinstance(mask, list) and all(flag in (True, False) for flag in mask)):
        raise ArgumentError(f"action_mask: {brief(mask)} is not a flat array of true and false, or of 1 and 0")
    return None if mask is None else np.array(mask, bool)
