"""The protocol of one connection: a JSON object in each line, and one in answer. It knows nothing of sockets."""

from __future__ import annotations

import hmac
import json
from collections.abc import Callable
from typing import Any, Protocol

import numpy as np

from slipstream.config.values import Json
from slipstream.envs.core.spaces import Space
from slipstream.errors import ArgumentError, ConfigError, abbreviate_value, format_one_line, unknown
from slipstream.tools.serve.dialects import drop_empty, flatten_array, read_scalar, read_scalars
from slipstream.tools.serve.spaces import read_space
from slipstream.training.external.episode import AgentEpisode

VERSION = 1
MAX_DEPTH = 16  # levels of nesting
GREETING = frozenset(("protocol", "observations", "actions", "token"))
STEP = frozenset(("obs", "reward", "terminated", "truncated", "action_mask", "info"))
ENCODER = json.JSONEncoder(default=lambda value: value.tolist())


class Backend(Protocol):
    """The backend that answers clients: an agent that learns, or a trained policy."""

    learns: bool

    @property
    def training(self) -> bool:
        """Whether it needs more steps."""

    def admit(self, observations: Space, actions: Space) -> None:
        """Raise ConfigError unless a client with these spaces can be served."""

    def release(self) -> None:
        """Note that an admitted client has left."""

    def episode(self) -> AgentEpisode:
        """Open a new episode."""


class Conversation:
    """The state of one client. A message that gets an error changes nothing.

    Attributes:
        admitted: its greeting has been accepted.
    """

    def __init__(self, service: Backend, token: str, on_refusal: Callable[[str], None] = lambda why: None) -> None:
        self.service, self.token, self.on_refusal, self.admitted = service, token, on_refusal, False
        self.greeting: Json = {}
        self.episode: AgentEpisode | None = None

    def answer(self, line: bytes) -> bytes:
        """Answer one request line. Only an error that has ended the run is raised."""
        try:
            message = self._check_keys(_parse(line))
            return encode(self._step(message) if self.admitted else self._greet(message))
        except ArgumentError as e:
            self.on_refusal(why := format_one_line(e, 600))
            return encode({"error": why})

    def _check_keys(self, message: Json) -> Json:
        """Refuse other keys, except those that a client sends only because each of its lines has the same fields."""
        keys, others = (STEP, GREETING) if self.admitted else (GREETING, STEP)
        for key in sorted(message.keys() - keys):
            unset = key != "obs" and read_scalar(message[key]) == 0
            if key not in others or not (unset or message[key] == self.greeting.get(key)):
                raise ArgumentError(str(unknown("key" if self.admitted else "key of the first line", key, keys)))
        return message

    def close(self) -> None:
        """The client has left, which costs its open episode."""
        if self.episode is not None:
            self.episode.abandon()
        if self.admitted:
            self.service.release()

    def _greet(self, message: Json) -> Json:
        if self.token and not hmac.compare_digest(ascii(read_scalar(message.get("token"))), ascii(self.token)):
            raise ArgumentError("token: is missing or wrong; the server names its file when it starts")
        if read_scalar(message.get("protocol")) != VERSION:
            raise ArgumentError(
                f"protocol: {abbreviate_value(message.get('protocol'))}, but this server speaks {VERSION}"
            )
        try:
            self.service.admit(*(read_space(message.get(name), name) for name in ("observations", "actions")))
        except ConfigError as e:
            raise ArgumentError(str(e)) from None
        self.admitted, self.greeting = True, message
        return {"ok": True}

    def _step(self, message: Json) -> Json:
        obs, reward, info = message.get("obs"), message.get("reward"), read_scalars(message.get("info"))
        terminated, truncated = _parse_flag(message, "terminated"), _parse_flag(message, "truncated")
        if obs is None and "sequence" in self.greeting["observations"]:  # an empty array counts as absent
            obs = []
        episode = self.episode or self.service.episode()
        if terminated or truncated:
            episode.end(obs, reward, terminated=terminated, info=info)
            self.episode = None
            return {"training": self.service.training}
        if obs is None:
            raise ArgumentError("obs: is missing")
        action = episode.act(obs, reward, action_mask=_parse_mask(message.get("action_mask")), info=info)
        self.episode = episode
        ended = self.service.learns and not self.service.training
        return {"action": action, "training": False} if ended else {"action": action}


def encode(answer: Json) -> bytes:
    """Encode an answer as one line of JSON."""
    return f"{ENCODER.encode(answer)}\n".encode()


def _parse(line: bytes) -> Json:
    try:
        message = json.loads(line.decode().lstrip("\ufeff"))
        if line.count(b"[") + line.count(b"{") > MAX_DEPTH and _is_too_deep(message):
            raise RecursionError
    except RecursionError:
        raise ArgumentError(f"the line is nested deeper than the limit of {MAX_DEPTH} levels") from None
    except json.JSONDecodeError as e:
        before, after = e.doc[max(0, e.pos - 30) : e.pos], e.doc[e.pos : e.pos + 30]
        raise ArgumentError(f"the line is not JSON: {e.msg}, between {before!r} and {after!r}") from None
    except ValueError as e:
        raise ArgumentError(f"the line is not JSON: {e}") from None
    if not isinstance(message, dict):
        raise ArgumentError(f"the line is not a JSON object: {abbreviate_value(message)}")
    kept = drop_empty(message)
    if "obs" in kept and message.get("info") in ({}, []):  # for a controller, an empty one is not a missing one
        kept["info"] = {}
    return kept


def _is_too_deep(message: object) -> bool:
    level: list[Any] = [[message]]
    for _ in range(MAX_DEPTH + 1):
        items = (item for each in level for item in (each.values() if type(each) is dict else each))
        level = [item for item in items if type(item) in (list, dict)]
    return bool(level)


def _parse_flag(message: Json, name: str) -> bool:
    if (value := read_scalar(message.get(name))) not in (None, True, False):
        raise ArgumentError(f"{name}: {abbreviate_value(value)} is neither true nor false")
    return bool(value)


def _parse_mask(mask: object) -> Any:
    if mask is None:
        return None
    flags = flatten_array(mask)
    if not all(flag in (True, False) for flag in flags):
        raise ArgumentError(f"action_mask: {abbreviate_value(mask)} is not an array of true and false, or of 1 and 0")
    return np.array(flags, bool)
