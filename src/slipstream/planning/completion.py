"""Decides the options that a configuration has left to the machine."""

from __future__ import annotations

from dataclasses import replace

from slipstream.config.machine import count_usable_cores, detect_native_bfloat16
from slipstream.config.registry import make_name_absolute, make_spec_absolute
from slipstream.config.run import Run
from slipstream.planning.checks import check_run
from slipstream.planning.devices import find_gpu
from slipstream.planning.features import list_features
from slipstream.planning.learner_kind import find_learner

LARGE_TORSO = "nature"
MIN_BFLOAT16_ROWS = 2_048  # of a gradient of any other network


def complete_run(run: Run, explicit: frozenset[str] = frozenset()) -> Run:
    """Return the run with absolute file names, and with its workers, device, precision and learners decided.

    Only `workers: auto` stays, as it takes a measurement.

    Raises:
        ConfigError: as `check_run`.
    """
    run = replace(
        run,
        update=make_name_absolute(run.update),
        compress=make_spec_absolute(run.compress),
        replay=replace(run.replay, kind=make_name_absolute(run.replay.kind)),
        workers=run.workers or count_usable_cores(),
    )
    if run.device == "auto" and not run.traits.has_loss:
        run = replace(run, device="cpu")
    if run.device == "auto":  # a plan or a stored run, which know the network's size, has decided it before
        run = replace(run, device=find_gpu())
    run = _decide_precision(run)
    run = find_learner(run.algorithm).complete_options(run)
    if (run.split.schedule or run.has_owner) and vars(run.algo).get("decoupled", False) is None:
        run = replace(run, algo=replace(run.algo, decoupled=False))
    if run.has_owner and run.has_replay:
        run = replace(run, replay=replace(run.replay, learners=1))
    elif run.population > 1:
        run = run.with_learners(1)
    else:
        run = run.with_learners(count_usable_cores())
    check_run(run, explicit)
    for feature in list_features(run):
        feature.check_options()
    return run


def _decide_precision(run: Run) -> Run:
    """A plan has decided it before, where the images or the kernels matter."""
    if run.precision != "auto":
        return run
    is_native = run.device == "cpu" and detect_native_bfloat16()
    return replace(run, precision="bfloat16" if is_native and gains_by_bfloat16(run, run.net.torso) else "float32")


def gains_by_bfloat16(run: Run, torso: str) -> bool:
    """Tell whether torch learns faster in bfloat16 on a CPU that has it. In small products the casts cost more."""
    if torso == LARGE_TORSO:
        return run.traits.has_loss
    return find_learner(run.algorithm).count_gradient_samples(run) >= MIN_BFLOAT16_ROWS
