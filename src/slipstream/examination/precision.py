"""`precision: auto` on a CPU with bfloat16: the kernels in float32, or torch in bfloat16, by the images' density."""

from __future__ import annotations

import json
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Literal

from slipstream.assembly import compute_path
from slipstream.assembly.environment import make_environment
from slipstream.config import machine
from slipstream.config.plan import OptionSource, Origin, Plan
from slipstream.config.run import Run, UserObjects
from slipstream.config.seeding import Role, derive_seeds
from slipstream.examination import probe
from slipstream.processes.launcher import Launcher
from slipstream.store.checkpoint import write_file

MAX_SPARSE_DENSITY = 0.5  # the fraction of changed windows above which the convolutions on differences save too little


def measure(run: Run, objects: UserObjects, file: Path) -> None:
    """Write the images' density, or null if the kernels do not cover the network. This runs in a worker process."""
    from slipstream.assembly import initial_weights
    from slipstream.assembly.network import make_compiled_network
    from slipstream.envs.description import describe

    with closing(make_environment(run, objects, 1, derive_seeds(run, Role.EVALUATION, 0), training=True)) as env:
        path = compute_path.choose(run, objects, described := describe(env))
        density = (
            None
            if isinstance(path, str)
            else initial_weights.measure_density(run, make_compiled_network(path, run, described), env)
        )
    write_file(file, json.dumps({"density": density}).encode())


def decide_precision(plan: Plan, objects: UserObjects, launcher: Launcher | None) -> Plan:
    """Return the plan with `precision: auto` decided where that takes a measurement, and the reason."""
    run = plan.run
    if run.precision != "auto" or not run.kernels or run.device != "cpu" or not machine.detect_native_bfloat16():
        return plan
    if isinstance(compute_path.choose(run, objects), str):
        return plan
    density = probe.run_in_worker(measure, run, objects, launcher)[0]["density"]
    if density is None:
        return plan
    precision: Literal["bfloat16", "float32"] = "bfloat16" if density > MAX_SPARSE_DENSITY else "float32"
    why = f"precision {precision}: {density:.0%} of the first convolution's windows differ from the background"
    return replace(
        plan,
        run=replace(run, precision=precision),
        origins=plan.origins | {"precision": Origin(OptionSource.DERIVED, why)},
        notes=(*plan.notes, *([why] if density else [])),
    )
