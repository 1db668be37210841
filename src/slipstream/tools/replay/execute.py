"""`slipstream replay`: deterministic replay of a recorded asynchronous run."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np

from slipstream.assembly.builder import make_builder
from slipstream.assembly.networks.network_source import choose_own_code, make_bonus_source
from slipstream.assembly.recorded_run import Inspection, RecordedRun, find_first_checkpoint
from slipstream.assembly.user_code.user_objects import load_user_objects, override_env_kwargs
from slipstream.config.files import read_config, run_from_dict
from slipstream.config.machine import use_one_thread
from slipstream.config.protection.trust import note_passed_code, require_trust
from slipstream.config.user_code.source_files import relocate_sources
from slipstream.config.values import Json
from slipstream.errors import ConfigError, quote_shell_word
from slipstream.migrations.backup import find_original
from slipstream.policies.environments import announce_steps
from slipstream.store import checkpoint, recording
from slipstream.store.recording import Kind
from slipstream.store.replay_result import Differs as Differs
from slipstream.store.replay_result import Replay as Replay
from slipstream.store.segments_file import read_segments
from slipstream.version import describe_version


def replay(
    run: str | os.PathLike[str],
    *,
    until_update: int | None = None,
    begin: str | os.PathLike[str] | None = None,
    worker: int | None = None,
    debug: bool = False,
    dump: str | os.PathLike[str] | None = None,
    env: object = None,
    torso: Callable[..., Any] | None = None,
    env_kwargs: dict[str, Any] | None = None,
    network: object = None,
    forward: object = None,
    explore: object = None,
) -> Replay:
    """Re-execute a recorded run deterministically, and verify it.

    Args:
        run: the run directory.
        until_update: stop after this version.
        begin: a checkpoint of the run, or its name, to begin with instead of the first weights. Under a
            `split.schedule` only one from which the run was resumed has that effect.
        worker: stop at the last computation of this worker up to `until_update` and look at it (see `looked_at`): the
            first that was not finite there, if any was not.
        debug: look at it in a debugger, inside the loss.
        dump: write its inputs and results into this directory, or to this file (.npz, and .json beside it).
        env: the environment's factory, for a run trained with a callable.
        torso: the torso's factory, likewise.
        network: the network of a run that had one, where it cannot be imported.
        forward: likewise, the run's function of that name.
        explore: likewise, the run's exploration bonus.
        env_kwargs: those arguments of the environment that the run could not store.

    Raises:
        ConfigError: the run was not recorded, or cannot be, or cannot begin with that checkpoint.
        Differs: at the first difference; names worker, rollout and update.
    """
    note_passed_code(env, torso, network, forward, explore)
    torso = choose_own_code(torso, network, forward)
    directory = Path(run)
    if worker is None and (debug or dump is not None):
        raise ConfigError(f"{'pdb' if debug else 'dump'}: of which worker? Give worker, and until_update")
    parts = _list_segments(directory)
    objects = load_user_objects(run, env, torso, bool(parts[-1]["config"].get("exclusive")))
    if explore is not None:
        objects = replace(objects, bonus=make_bonus_source(explore))
    for part in parts:
        options = override_env_kwargs(run_from_dict(part["config"]), objects, directory)
    override_env_kwargs(options, objects, directory, env_kwargs)
    made = 0
    with suppress(ConfigError):  # a run that was killed early has no checkpoint
        made = checkpoint.load_newest(directory).state["entries"]
    recording.read(directory / "schedule.bin", made)  # rejects one that has been cut off
    entries = recording.read(directory / "schedule.bin")
    while len(entries) and entries["kind"][-1] == Kind.TAKEN:  # its learner was killed as it wrote
        entries = entries[:-1]
    first = None if begin is None else checkpoint.Loaded(find_first_checkpoint(directory, begin))
    resume_points = checkpoint.list_resume_points(directory)
    if first and first.path.name not in resume_points and run_from_dict(first.state["config"]).processes.is_scheduled:
        first = None  # it has neither the rollouts in flight nor the earlier weights that the actors had
    recorded = RecordedRun(directory, parts, objects, entries, first, until_update)
    _refuse_removed_options(recorded)
    builder = make_builder(options)
    announce_steps(options, objects, "replay", "the actions of training")
    begun, spent = time.perf_counter(), time.process_time()
    compiled = all(part["parts"].get("compiled") for part in parts)
    with use_one_thread(needs_torch=not compiled), _name_recording_version(recorded):
        if worker is None:
            done = builder.replay(recorded)
        else:
            done = builder.inspect(recorded, Inspection(worker, debug, None if dump is None else Path(dump)))
    return replace(done, seconds=time.perf_counter() - begun, cpu_seconds=time.process_time() - spent)


@contextmanager
def _name_recording_version(recorded: RecordedRun) -> Iterator[None]:
    """Say which version repeats a segment that today's arithmetic does not."""
    try:
        yield
    except Differs as error:
        update = error.event.get("update")
        at = int(np.searchsorted(recorded.entries["version"], update)) if isinstance(update, int) else 0
        begun = recorded.first.state["entries"] if recorded.first else 0
        index = recorded.find_segment(max(at, begun))
        version = recorded.segments[index]["slipstream"]
        if version == describe_version():
            raise
        cause = f"Slipstream {version} has recorded this, and its arithmetic may differ from today's."
        error.args = (f"{cause} {_advise_on_segment(recorded, index)}\nHere, {error}",)
        raise


def _refuse_removed_options(recorded: RecordedRun) -> None:
    """Raise ConfigError if the replay would pass a segment that was recorded with an option that is gone."""
    first = recorded.find_segment(recorded.first.state["entries"]) if recorded.first else 0
    for index, segment in enumerate(recorded.segments[first:], first):
        if option := segment.get("removed_option"):
            raise ConfigError(
                f"{recorded.directory}: Slipstream {segment['slipstream']} has recorded this with {option}, which is "
                f"gone. {_advise_on_segment(recorded, index)}"
            )


def _advise_on_segment(recorded: RecordedRun, index: int) -> str:
    """Say how to replay a segment of another version, and what has followed it."""
    original = quote_shell_word(find_original(recorded.directory, index))
    advice = f"To repeat it, install that commit and run `slipstream replay {original}`."
    later = [each for each in recorded.segments[index:] if each["slipstream"] == describe_version()]
    if later and "checkpoint" in later[0]:
        directory = quote_shell_word(recorded.directory)
        advice += f" `slipstream replay {directory} --from {later[0]['checkpoint']}` replays what has followed."
    return advice


def _list_segments(directory: Path) -> list[Json]:
    """The run segments that can be replayed.

    Raises:
        ConfigError: it cannot; says why.
    """
    if not (directory / "parts.json").exists():
        raise ConfigError(f"{directory}: not a run directory")
    read_config(directory / "config.yaml")  # rejects a newer format
    require_trust(directory)
    parts = [relocate_sources(part, directory) for part in read_segments(directory)]
    for part in parts:
        if why_not := run_from_dict(part["config"]).unrepeatable:
            raise ConfigError(f"{directory}: {why_not}")
    return parts
