"""`slipstream stress`."""

from __future__ import annotations

from dataclasses import dataclass

from slipstream.cli.json_output import put
from slipstream.cli.parsing import parse_options
from slipstream.config.argument_types import RunPath, parse_ranges
from slipstream.tools.stress.search import stress


@dataclass(frozen=True)
class Stress:
    """Find how much delay, lag, gain, offset, noise and bias a run's policy bears while it beats your controller."""

    run: RunPath
    """A run directory."""
    sizes: str | None = None
    """The perturbations to try instead, with their ranges in YAML: '{delay: 5, env_kwargs: {mass: [0.8, 1.3]}}'."""
    episodes: int | None = None
    """Number of episodes of each player at each size; default: 24."""
    against: str | None = None
    """The controller (`file.py:NAME`), run or policy file to compare with; default: the run's own."""
    env: str | None = None
    """The run's environment as `file.py:Name` or `module:Name`, if it cannot be imported."""
    network: str | None = None
    """The run's network as FILE.py:NAME, where it was given in Python and cannot be imported."""
    forward: str | None = None
    """Likewise, the function that calls that network."""
    base: str | None = None
    """Likewise the controller of --base."""
    json: bool = False
    """Print one JSON object."""


def run_command(arguments: list[str]) -> int:
    """Run `slipstream stress`, and return the exit code."""
    asked = parse_options(Stress, arguments, "slipstream stress")
    margins = stress(
        asked.run,
        None if asked.sizes is None else parse_ranges(asked.sizes, "sizes"),
        episodes=asked.episodes,
        env=asked.env,
        network=asked.network,
        forward=asked.forward,
        base=asked.base,
        against=asked.against,
        show="none" if asked.json else "auto",
    )
    if asked.json:
        put(margins.to_dict())
    return 0
