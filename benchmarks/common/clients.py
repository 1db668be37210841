"""`slipstream serve` in a process, and Gymnasium environments as programs that own their loops."""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import gymnasium as gym
import numpy as np
from gymnasium import spaces

from slipstream.tools.serve.server import obtain_default_token


@contextmanager
def serving(*arguments: object) -> Iterator[tuple[subprocess.Popen[str], int]]:
    """A server and its port."""
    command = [sys.executable, "-m", "slipstream", "serve", *map(str, arguments), "--port", "0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
        try:
            yield server, int(next(line for line in server.stdout if "listening" in line).rpartition(":")[2])
        finally:
            server.terminate()
            server.communicate()


def find_token() -> str:
    """The token of a server that this user has started without `--token`."""
    return os.environ.get("SLIPSTREAM_TOKEN") or obtain_default_token()[1]


def stated(space: gym.Space) -> dict[str, Any]:
    """A space as the protocol has it."""
    if isinstance(space, spaces.Dict):
        return {"dict": {key: stated(part) for key, part in space.items()}}
    if isinstance(space, spaces.Tuple):
        return {"tuple": [stated(part) for part in space]}
    if isinstance(space, spaces.Box):
        return {"low": space.low.tolist(), "high": space.high.tolist(), "dtype": str(space.dtype)}
    if isinstance(space, spaces.Sequence):
        return {"sequence": stated(space.feature_space)}
    if isinstance(space, spaces.Text):
        return {"text": space.max_length}
    if isinstance(space, spaces.Discrete):
        return {"n": int(space.n), "start": int(space.start)}
    return {"nvec": space.nvec.tolist()} if isinstance(space, spaces.MultiDiscrete) else {"binary": space.n}


class Client:
    """A connection with the methods of `ss.Agent` and of its episodes."""

    def __init__(self, port: int, env: gym.Env | None = None, **greeting: Any) -> None:
        self.socket, self.training = socket.create_connection(("127.0.0.1", port), 60), True
        self.lines = self.socket.makefile("rb")
        if env is not None:
            both = {"observations": stated(env.observation_space), "actions": stated(env.action_space)}
            self.greeted = self.ask({"protocol": 1, "token": find_token(), **both, **greeting})

    def ask(self, message: Any) -> dict[str, Any]:
        line = message if isinstance(message, bytes) else json.dumps(message, default=lambda v: v.tolist()).encode()
        self.socket.sendall(line + b"\n")
        return json.loads(self.lines.readline())

    def episode(self) -> Client:
        return self

    def act(self, obs: Any, reward: Any = None, action_mask: Any = None) -> Any:
        action = self.ask({"obs": obs, "reward": reward, "action_mask": action_mask})["action"]
        return np.array(action) if isinstance(action, list) else action

    def end(self, obs: Any, reward: Any, terminated: bool) -> None:
        ends = {"terminated": terminated, "truncated": not terminated}
        self.training = self.ask({"obs": obs, "reward": reward, **ends})["training"]

    def close(self) -> None:
        self.lines.close()
        self.socket.close()


def play(agent: Any, env: gym.Env, seed: int | None = None) -> float:
    """One episode with an agent or a client; returns its return."""
    episode, (obs, info), reward, total, over = agent.episode(), env.reset(seed=seed), None, 0.0, False
    masks = env.get_wrapper_attr("action_masks") if env.has_wrapper_attr("action_masks") else None
    while not over:
        action = episode.act(obs, reward, action_mask=masks() if masks else info.get("action_mask"))
        obs, reward, terminated, truncated, info = env.step(action)
        total, over = total + reward, terminated or truncated
    episode.end(obs, reward, terminated=terminated)
    return total


def drive(agent: Any, env: gym.Env, seed: int = 0) -> None:
    """Play episodes until training is over."""
    play(agent, env, seed)
    while agent.training:
        play(agent, env)
