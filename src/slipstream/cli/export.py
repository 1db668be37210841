"""`slipstream export`."""

from __future__ import annotations

import sys
from dataclasses import dataclass
from typing import Literal

from slipstream.cli.json_output import put
from slipstream.cli.parsing import parse_options
from slipstream.config.argument_types import RunPath
from slipstream.exporting.export import OF_VALUES, TOLERANCE, export
from slipstream.watch.wrapping import print_wrapped


@dataclass(frozen=True)
class ExportArguments:
    """Export a run's latest policy to a file that runs without Slipstream, and verify it against the original."""

    run: RunPath
    """A run directory, a checkpoint in it, or a policy file."""
    format: Literal["onnx", "torchscript", "torch.export", "numpy", "c", "policy", "json", "yaml"] | None = None
    """File format; default: by the suffix of --out, or else onnx. numpy and c take no convolutions;
    policy is the file that Slipstream itself loads; json and yaml hold the values of --tune, and json is the default
    for a tuned controller."""
    out: str | None = None
    """The file; default: exports/<env>-step<steps> with the format's suffix in the run directory."""
    tolerance: float = TOLERANCE
    """Largest difference from the original on 1,000 observations, relative to numbers above 1."""
    env: str | None = None
    """The environment's factory, `module:name` or `file.py:name`, for a run trained with a callable."""
    network: str | None = None
    """The run's network as FILE.py:NAME, where it was given in Python and cannot be imported."""
    forward: str | None = None
    """Likewise, the function that calls that network."""
    opset: int | None = None
    """The ONNX opset, from 13 on, for an older runtime; default: that of torch's exporter."""
    base: str | None = None
    """The controller of a policy that was trained with --base, as `file.py:NAME`; a run finds it by itself."""
    deterministic: bool | None = None
    """Whether the file gives the deterministic action, or a sample; default: as the policy acts."""
    json: bool = False
    """Print one JSON object."""


def run_command(arguments: list[str]) -> int:
    """Run `slipstream export`, and return the exit code."""
    a = parse_options(ExportArguments, arguments, "slipstream export")
    e = export(
        a.run,
        a.format,
        out=a.out,
        tolerance=a.tolerance,
        env=a.env,
        network=a.network,
        forward=a.forward,
        opset=a.opset,
        base=a.base,
        deterministic=a.deterministic,
    )
    if a.json:
        put(e.to_dict())
        return 0
    print(f"{e.describe_file()}, checkpoint {e.checkpoint} ({e.steps:,} steps)")
    if e.format in ("policy", *OF_VALUES):
        if e.deployment:
            print_wrapped(f"  {e.deployment}", sys.stdout)
        return 0
    for file, agents in e.files.items():
        print(f"  {file} is for {', '.join(agents[:8])}{', ...' if len(agents) > 8 else ''}")
    for i in e.inputs:
        print(f"  takes  {i['name']:<12} {i['dtype']} {['rows', *i['shape']]}".replace("'", ""))
    print(f"  gives  {', '.join(e.outputs)}")
    if e.deployment:
        print_wrapped(f"  {e.deployment}", sys.stdout)
    origin = "sampled from their space" if e.is_sampled else f"of {e.episodes} episodes"
    figures = f"largest difference {e.difference:.2g}, tolerance {e.tolerance:g}"
    print_wrapped(f"as the original on {e.observations:,} observations {origin}: {figures}", sys.stdout)
    return 0
