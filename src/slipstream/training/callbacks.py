"""What a program wants to do while a run goes on: functions that the supervising process calls."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from slipstream.errors import ConfigError, nearest
from slipstream.training.assembly.environment import indices

if TYPE_CHECKING:
    from slipstream.training.session.session import Session
    from slipstream.training.trained.policy import Policy

EVENTS = ("on_update", "on_episode", "on_evaluation", "on_checkpoint")


@dataclass(frozen=True)
class Episode:
    """One that has ended.

    Attributes:
        total_reward: the sum of its rewards, as the environment gave them.
        steps: environment steps of the whole run when it ended.
        success: whether the environment says that it succeeded; None if it does not say.
    """

    total_reward: float
    length: int
    steps: int
    worker: int
    success: bool | None = None


class Progress:
    """A run as hooks see it: numbers of this moment, and what may be asked of the run."""

    def __init__(self, session: Session) -> None:
        self.session = session
        self.ending: str | None = None  # why the run is to end; it holds for the stretch after a change, too

    @property
    def directory(self) -> Path:
        """The run's directory."""
        return self.session.directory

    @property
    def steps(self) -> int:
        """Environment steps so far."""
        return self.session.store.progress()[1]

    @property
    def updates(self) -> int:
        """Updates applied to the weights so far: their version."""
        return self.session.store.progress()[0]

    @property
    def seconds(self) -> float:
        """Since training began."""
        return self.session.seconds

    @property
    def episodes(self) -> int:
        """Episodes that have ended."""
        return self.session.meter.episodes.count

    @property
    def mean_return(self) -> float:
        """Mean return of the last `target_window` episodes; NaN before the first has ended."""
        return self.session.meter.episodes.mean

    @property
    def metrics(self) -> dict[str, Any]:
        """The newest line of metrics.jsonl; empty before the first."""
        return self.session.metrics

    @property
    def best(self) -> dict[str, Any] | None:
        """The best evaluation so far; None before the first."""
        return None if self.session.evaluator is None else self.session.evaluator.best

    def policy(self) -> Policy:
        """The policy as it is now, to act with. Its first use in a process imports torch."""
        from slipstream.training.trained.policy import Policy

        run, given = self.session.options, self.session.given
        given = replace(given, first_index=given.first_index + indices(run)["end"])  # the run's environments are open
        return Policy(run, given, self.session.present_policy())

    def stop(self, why: str = "a hook asked for it") -> None:
        """End the run as if it had reached its goal: with a checkpoint, and a result."""
        self.ending = self.ending or why

    def save(self) -> None:
        """Write a checkpoint soon."""
        self.session.save_soon = True

    def change(self, **settings: Any) -> None:
        """Go on with other options, such as `algo={"learning_rate": 1e-4}`: from a checkpoint, with new workers.

        That takes about as long as the start of a run. It is recorded, so that the run can be replayed.

        Raises:
            ConfigError: an option that there is not, or that a run cannot change.
        """
        self.session.change(settings)


class Hooks:
    """The functions to call at each event."""

    def __init__(self, objects: Any = None, **functions: Callable[..., Any] | None) -> None:
        """`objects`: one or several with methods named as in EVENTS; `functions`: single ones, by the same names.

        Raises:
            ConfigError: what was given would never be called.
        """
        self.of: dict[str, list[Callable[..., Any]]] = {name: [] for name in EVENTS}
        for thing in objects if isinstance(objects, Iterable) else [objects] if objects is not None else []:
            found = [name for name in EVENTS if callable(getattr(thing, name, None))]
            if not found:
                own = [n for n in dir(thing) if not n.startswith("_")]
                near = [n for n in own if nearest(n, EVENTS, 1, 0.7)]
                hint = f"; is {near[0]!r} meant to be {nearest(near[0], EVENTS, 1)[0]!r}?" if near else ""
                raise ConfigError(f"hooks: {thing!r} has none of the methods {', '.join(EVENTS)}{hint}")
            for name in found:
                self.of[name].append(getattr(thing, name))
        for name, function in functions.items():
            if function is not None and not callable(function):
                raise ConfigError(f"{name}: {function!r} is no function")
            if function is not None:
                self.of[name].append(function)

    def __getitem__(self, name: str) -> list[Callable[..., Any]]:
        return self.of[name]

    def call(self, event: str, progress: Progress, *what: Any) -> None:
        """Call the functions of an event.

        Raises:
            HookRaised: by what one of them raised.
        """
        for function in self.of[event]:
            try:
                function(progress, *what)
            except BaseException as e:
                raise HookRaised from e


class HookRaised(Exception):
    """A hook has raised its cause, which ends the run."""
