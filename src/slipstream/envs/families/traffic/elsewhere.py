"""Traffic simulated in a subprocess, because libsumo allows one simulation per process.

Thread workers need this, and so does `slipstream replay`, which executes all workers in one process.
"""

from __future__ import annotations

import os
import pickle
import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from slipstream.config.values import Json
from slipstream.envs.families.multi_agent.rows import Agents, Episode
from slipstream.errors import ConfigError, RunFailed
from slipstream.rollout import Array, Saved, Step

LIVE = ("present", "waits", "ended", "totals", "ages", "seeds", "success", "figures")  # read between steps
CLOSE_SECONDS = 2.0  # seconds for the process to complete its outputs
FORM = (
    *LIVE, "copies", "agents", "names", "ids", "place", "parts", "network", "shape", "dtype", "head", "view",
    "encoders", "decoders", "fixed", "masked", "mask", "obs", "max_restarts", "restarts", "seen",
    "baselines", "turns", "mixed_strategies", "warnings",
)  # fmt: skip


class Elsewhere(Agents):
    """A proxy for the traffic environment in a subprocess, which ends with this object or this process."""

    def __init__(self, *made_of: object) -> None:
        """`made_of`: the arguments of `traffic.make`."""
        self.process = subprocess.Popen(
            [sys.executable, "-m", "slipstream.envs.families.traffic"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env={**os.environ, "PYTHONPATH": os.pathsep.join(p for p in sys.path if p)},
        )
        self.envs = [self]
        self.ask("make", *made_of)

    def ask(self, name: str, *arguments: object) -> Any:
        """Call a method in the simulation's process, and return its result or raise its exception."""
        assert self.process.stdin is not None
        assert self.process.stdout is not None
        try:
            pickle.dump((name, arguments), self.process.stdin)
            self.process.stdin.flush()
            result, error, state = pickle.load(self.process.stdout)
        except (OSError, EOFError) as e:
            raise RunFailed(f"the process that simulates has ended ({self.process.poll()})") from e
        self.__dict__.update(state)
        if error is not None:
            raise error
        return result

    def reset(self) -> tuple[Array, Array | None]:
        """Begin an episode."""
        return self.ask("reset")  # type: ignore[no-any-return]

    def step(self, action: Array) -> Step:
        """Step all agents."""
        return self.ask("step", action)  # type: ignore[no-any-return]

    def replace(self, row: int) -> None:
        """Begin a new episode at the next step."""
        self.ask("replace", row)

    def get_open_returns(self, c: int) -> tuple[Episode, ...]:
        """Return the returns of the open episode."""
        return self.ask("get_open_returns", c)  # type: ignore[no-any-return]

    def begin(self, seed: int) -> tuple[Array, Array | None]:
        """Begin the episode of a seed."""
        return self.ask("begin", seed)  # type: ignore[no-any-return]

    def baseline(self, name: str, seed: int) -> dict[str, float]:
        """The figures of an episode under a baseline."""
        return self.ask("baseline", name, seed)  # type: ignore[no-any-return]

    def save(self) -> Saved | None:
        """Seed and actions of the open episode."""
        return self.ask("save")  # type: ignore[no-any-return]

    def restore(self, values: Json, arrays: dict[str, Array]) -> None:
        """Make the open episode again."""
        self.ask("restore", values, arrays)

    def render(self) -> Array:
        """Render the traffic from above."""
        return self.ask("render")  # type: ignore[no-any-return]

    def close(self) -> None:
        """End the process."""
        for pipe in (self.process.stdin, self.process.stdout):
            with suppress(OSError):
                pipe.close()  # type: ignore[union-attr]
        with suppress(subprocess.TimeoutExpired):
            self.process.wait(CLOSE_SECONDS)
        self.process.terminate()
        self.process.wait()

    def __del__(self) -> None:
        """As `close`, where nobody has."""
        if getattr(self, "process", None) is not None and self.process.poll() is None:
            self.close()


def serve(make: Callable[..., Agents]) -> None:
    """Answer the questions of standard input until it ends. SUMO's own messages go to standard error."""
    answers, questions = os.fdopen(os.dup(1), "wb"), sys.stdin.buffer
    os.dup2(2, 1)
    rows: Any = None
    while True:
        try:
            name, arguments = pickle.load(questions)
        except EOFError:
            if rows is not None:
                rows.close()
            return
        result, error = None, None
        try:
            if name == "make":
                rows = make(*arguments)
            elif name == "render":
                result = rows.simulation.render()
            else:
                result = getattr(rows, name)(*arguments)
        except Exception as e:
            error = e if isinstance(e, ConfigError | RunFailed | ValueError) else RunFailed(f"{type(e).__name__}: {e}")
        state = {} if rows is None else {key: getattr(rows, key) for key in (FORM if name == "make" else LIVE)}
        pickle.dump((result, error, state), answers)
        answers.flush()
