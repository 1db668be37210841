"""Before a run: a worker process makes its environment and network once, and so finds what the store must hold."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from slipstream.assembly.features import list_features
from slipstream.config.machine import measure_free_memory
from slipstream.config.run import Run, UserObjects
from slipstream.config.values import Json
from slipstream.errors import ConfigError
from slipstream.planning.env_limits import WORKER_MIB
from slipstream.processes.process_pool import ProcessPool, ThreadPool
from slipstream.processes.waiting import wait_for
from slipstream.store import checkpoint
from slipstream.system.files import remove_file
from slipstream.workers.entry_points import describe


def prepare(
    run: Run, objects: UserObjects, directory: Path, pool: ProcessPool | ThreadPool, asked: Callable[[], str | None]
) -> tuple[Json, Json]:
    """Run `describe` in a worker, and return its description and the initial weights.

    Args:
        run: the run's options.
        objects: the user's Python objects.
        directory: the run directory.
        pool: starts the process.
        asked: returns the stop signal's name, or None.

    Raises:
        ConfigError: options that do not fit the environment, or too little memory.
        RunFailed: environment or network cannot be made, or hang.
        Interrupted: the user has asked for an end.
    """
    free = measure_free_memory()
    if run.worker_count * WORKER_MIB > free:
        raise ConfigError(
            f"workers: {run.workers} need at least {run.worker_count * WORKER_MIB:,} MiB of "
            f"memory, {free:,.0f} MiB are free here"
        )
    for feature in list_features(run):
        for job in feature.list_jobs(directory):
            pool.start(0, job, run, objects, directory.absolute())
            wait_for(pool, run.limits.hang_seconds, asked)
    file = directory.absolute() / "workers" / "layout.part"
    pool.start(0, describe, run, objects, file)
    wait_for(pool, run.limits.hang_seconds, asked)
    described = checkpoint.read_part(file)
    remove_file(file)
    return described
