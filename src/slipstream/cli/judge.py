"""`slipstream judge`."""

from __future__ import annotations

from dataclasses import dataclass

from slipstream.cli.json_output import put
from slipstream.cli.parsing import parse_options
from slipstream.config.argument_types import RunPath
from slipstream.tools.judge import judge


@dataclass(frozen=True)
class Judge:
    """Complete the test of a run against its controller, and deliver the correction if it wins."""

    run: RunPath
    """A run directory."""
    episodes: int | None = None
    """Number of episodes of each player; default: 100, or as few as 12 if they take minutes. Never fewer than the
    run's complete test had."""
    env: str | None = None
    """The run's environment as `file.py:Name` or `module:Name`, if it cannot be imported."""
    network: str | None = None
    """The run's network as FILE.py:NAME, where it was given in Python and cannot be imported."""
    forward: str | None = None
    """Likewise, the function that calls that network."""
    base: str | None = None
    """Likewise the controller of --base."""
    against: str | None = None
    """Likewise the controller of --against."""
    evaluate_time_limit: int | None = None
    """Declares that episodes never end, and that so many steps of each count. Later tests keep it; 0 clears it."""
    fixed_task: bool | None = None
    """Declares that the episodes of training are the whole task, so a policy can win in them. Later tests keep it."""
    recorded: bool = False
    """Compute the last verdict again from its record, without a simulator."""
    json: bool = False
    """Print one JSON object."""


def run_command(arguments: list[str]) -> int:
    """Run `slipstream judge`, and return the exit code."""
    asked = parse_options(Judge, arguments, "slipstream judge")
    show = "none" if asked.json else "auto"
    verdict = judge(
        asked.run,
        asked.episodes,
        env=asked.env,
        network=asked.network,
        forward=asked.forward,
        base=asked.base,
        against=asked.against,
        show=show,
        evaluate_time_limit=asked.evaluate_time_limit,
        recorded=asked.recorded,
        fixed_task=asked.fixed_task,
    )
    if asked.json:
        put(verdict.to_dict())
    return 0
