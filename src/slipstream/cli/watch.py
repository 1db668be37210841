"""`slipstream watch`."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Annotated

from slipstream.cli.json_output import put
from slipstream.cli.parsing import parse_options
from slipstream.config.argument_types import Argument, Mapping, RunPath
from slipstream.digits import format_figure


@dataclass(frozen=True)
class WatchArguments:
    """Record a video of a run's latest policy, or show it in a window."""

    run: RunPath
    """A run directory, or a checkpoint in it."""
    episodes: int = 3
    """Number of episodes."""
    out: str | None = None
    """File, .mp4 or .gif; default: videos/<env>-step<steps>.mp4 in the run directory."""
    fps: float | None = None
    """Frames per second; default: the environment's render_fps, or 30. A GIF has at most 50."""
    seed: int | None = None
    """Seed of the episodes; default: the run's."""
    stochastic: Annotated[bool, Argument(flags=("--stochastic", "--sample"))] = False
    """Sample actions instead of taking the deterministic action."""
    max_steps: int = 100_000
    """Truncate an episode after this many steps."""
    live: bool = False
    """Show a window instead of writing a file."""
    env: str | None = None
    """Replaces the run's environment: an id, `file.py:Name` or `module:Name`."""
    network: str | None = None
    """The run's network as FILE.py:NAME, where it was given in Python and cannot be imported."""
    forward: str | None = None
    """Likewise, the function that calls that network."""
    env_kwargs: Mapping = field(default_factory=dict)
    """Environment arguments that override the run's."""
    base: str | None = None
    """The controller of a policy that was trained with --base, as `file.py:NAME`; a run finds it by itself."""
    json: bool = False
    """Print one JSON object."""


def run_command(arguments: list[str]) -> int:
    """Run `slipstream watch`, and return the exit code."""
    a = parse_options(WatchArguments, arguments, "slipstream watch")
    from slipstream.tools.video.record import record_video

    v = record_video(
        a.run,
        a.episodes,
        out=a.out,
        fps=a.fps,
        deterministic=False if a.stochastic else None,
        seed=a.seed,
        max_steps=a.max_steps,
        live=a.live,
        env=a.env,
        network=a.network,
        forward=a.forward,
        env_kwargs=a.env_kwargs,
        base=a.base,
    )
    if a.json:
        put(v.to_dict())
        return 0
    how = "deterministic actions" if v.deterministic else "sampled actions"
    print(f"{v.episodes} episodes, {how}, checkpoint {v.checkpoint} ({v.steps:,} steps)")
    for i, (total, length) in enumerate(zip(v.returns, v.lengths, strict=True)):
        print(f"episode {i + 1}  return {format_figure(total, 2)}  length {length}")
    if v.cut:
        print(f"{v.cut} episodes did not end within the limit of steps")
    if v.file:
        print(f"{v.frames:,} frames, {v.fps:g} a second: {v.file}")
    return 0
