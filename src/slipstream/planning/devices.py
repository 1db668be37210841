"""The GPUs that work on this machine, and whether a run is faster on one.

torch also counts a card whose driver is too old, or whose architecture it was not built for. So a child process
computes one tensor on each; this process then needs no torch, and has no CUDA context that would forbid a fork.
"""

from __future__ import annotations

import functools
import json
import os
import subprocess
import sys
from itertools import pairwise
from typing import NamedTuple

from slipstream.config.registry import find_algorithm
from slipstream.config.run import Run

PROBE_SECONDS = 120.0  # the first import of a CUDA build from a network drive takes a minute
# A device's update is some 150 launches of 10 µs. In that time the kernels make this many operations on one core.
MIN_OPERATIONS = 75e6
# Where autograd computes on the CPU, it has about three quarters of that overhead too.
MIN_AUTOGRAD_OPERATIONS = 20e6
MIN_IMAGE_FEATURES = 1_000  # a smaller grid has a small CNN
PASSES_WITH_CRITICS = 5  # the actor once, and two Q-networks both for their own loss and for the actor's
PROBE = """
import json, torch
names = [f"cuda:{i}" for i in range(torch.cuda.device_count())] + ["mps"] * torch.backends.mps.is_available()
for name in names:
    try:
        ones = torch.ones(2, 2, device=name)
        problem = "" if (ones @ ones).sum().item() == 8 else "it computes a wrong result"
    except Exception as error:
        problem = (str(error).strip() or repr(error)).splitlines()[0]
    try:
        model = "Apple's MPS" if name == "mps" else torch.cuda.get_device_name(name)
    except Exception:
        model = name
    print("device", json.dumps([name, model, problem]), flush=True)
"""


class Gpu(NamedTuple):
    """A device that torch counts; `problem` is empty if it computes."""

    name: str
    model: str
    problem: str


def examine_gpus() -> list[Gpu]:
    """List the GPUs that torch counts. The answer is kept while the process has the same variables and paths."""
    variables = {**os.environ, "PYTHONPATH": os.pathsep.join(filter(None, sys.path))}
    return _run_probe(frozenset(variables.items()))


@functools.lru_cache(maxsize=1)
def _run_probe(variables: frozenset[tuple[str, str]]) -> list[Gpu]:
    command = [sys.executable, "-c", PROBE]
    try:
        done = subprocess.run(command, env=dict(variables), capture_output=True, timeout=PROBE_SECONDS, check=False)
    except subprocess.TimeoutExpired:
        return [Gpu("", "GPU", f"its test did not end within {PROBE_SECONDS:.0f} s")]
    lines = done.stdout.decode(errors="replace").splitlines()
    gpus = [Gpu(*json.loads(line.removeprefix("device "))) for line in lines if line.startswith("device [")]
    if done.returncode:
        gpus.append(Gpu("", "GPU", f"its test ended with the exit code {done.returncode}"))
    return gpus


def list_working_gpus() -> list[str]:
    """List the names of the GPUs that compute."""
    return [gpu.name for gpu in examine_gpus() if not gpu.problem]


def find_gpu() -> str:
    """Return the first GPU that computes, as the option `device` names it, or else `cpu`."""
    first = next(iter(list_working_gpus()), "cpu")
    return "cuda" if first == "cuda:0" else first


def count_update_operations(run: Run, features: int) -> float:
    """Estimate the floating-point operations of an update without a CNN: 6 for each weight and sample."""
    widths = [features, *run.net.hidden]
    weights = sum(inputs * outputs for inputs, outputs in pairwise(widths))
    if run.net.core != "none":
        weights += 4 * run.net.core_size * (widths[-1] + run.net.core_size)
    elif find_algorithm(run.algorithm).critics:
        weights *= PASSES_WITH_CRITICS
    else:
        weights *= 2  # the policy and the value, or the online and the target network
    if run.has_replay:
        return 6.0 * weights * run.replay.batch
    samples = run.copies * run.algo.rollout_steps
    if run.processes.has_learner and isinstance(run.workers, int):
        samples *= run.batch_rollouts
    return float(6 * weights * samples / vars(run.algo).get("minibatches", 1))


def choose_device(run: Run, features: int, images: bool, compiled: bool = True) -> tuple[str, str]:
    """Return what `device: auto` stands for, and the reason.

    Args:
        run: the options, as they would be on the CPU.
        features: the size of an observation.
        images: the network has convolutions, or a torso of unknown size.
        compiled: the kernels would compute the run on the CPU.
    """
    algorithm = find_algorithm(run.algorithm)
    if not algorithm.has_loss:
        return "cpu", f"{algorithm.name} has no gradients"
    if algorithm.critics is not None and not algorithm.takes_tensors:
        return "cpu", "its loss takes NumPy arrays"
    least = MIN_OPERATIONS if compiled else MIN_AUTOGRAD_OPERATIONS
    if not images and count_update_operations(run, features) < least:
        return "cpu", "a network this small learns faster there"
    if (gpu := find_gpu()) != "cpu":
        return gpu, "the network is large enough for it"
    broken = next(iter(examine_gpus()), None)
    return "cpu", "there is no GPU" if broken is None else f"{broken.model} does not compute ({broken.problem})"
