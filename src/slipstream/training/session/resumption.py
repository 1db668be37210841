"""Continues a segment from a checkpoint: changed environments, the replay buffer, episodes and the recording."""

from __future__ import annotations

import json
from contextlib import suppress
from pathlib import Path

from slipstream.config.files import list_differences, run_from_dict, run_to_dict, write_file
from slipstream.config.machine import describe_machine
from slipstream.envs import description
from slipstream.envs.core import fingerprint
from slipstream.envs.space_changes import list_space_changes
from slipstream.errors import ConfigError
from slipstream.experience.replay_buffer.buffer import refill
from slipstream.store import checkpoint, recording
from slipstream.store.checkpoint import Loaded
from slipstream.store.layout import Header
from slipstream.system.files import replace_path
from slipstream.training.assembly.user_objects import locate_callables
from slipstream.training.session.context import Context


def compare_environments(context: Context, loaded: Loaded, changes: list[str]) -> None:
    """Set `environment_changed` and `episodes_restart`, and add to `changes` what the options do not show.

    Raises:
        ConfigError: the policy cannot act in the new environment.
    """
    before = loaded.state.get("parts", {})
    was, now = description.read_description(before), context.objects.description
    if was is not None and now is not None and not was.fits(now):
        raise ConfigError(f"env: it has {now}, but the run was trained with {was}; start a new run instead")
    if was is not None and now is not None:
        for warning in list_space_changes(was, now):
            context.log("warning", warning)
    # `changes` are against config.yaml, which is ahead of the checkpoint if the last segment was killed early.
    since = list_differences(run_from_dict(loaded.state["config"]), context.run)
    options = {change.partition(":")[0] for change in (*changes, *since)}
    context.episodes_restart = bool(options & {"env_kwargs", "time_limit"})
    if context.previous is None and not context.episodes_restart:
        objects = locate_callables(context.objects)
        unknown = "env" in objects and not (context.directory / "given.json").exists() and not before.get("fingerprint")
        if unknown or fingerprint.fingerprints_differ(before.get("fingerprint"), context.parts["fingerprint"]):
            context.episodes_restart = True
            name = objects.get("env", {}).get("defined", context.run.env)
            changes.append(f"env: {name} differs in its code or settings from the environment trained so far")
    context.environment_changed = context.episodes_restart or "evaluate_env_kwargs" in options


def get_saved_states(context: Context, loaded: Loaded) -> dict[int, Path]:
    """The state that each process continues from.

    In a changed environment only learners have one: a worker's holds the rewards of its open episodes, and all
    attributes of a vectorized environment, its old arguments among them.
    """
    workers = context.run.worker_count
    return {
        i: file for i, file in loaded.get_worker_states(workers).items() if i >= workers or not context.episodes_restart
    }


def refill_buffer(context: Context, states: dict[int, Path]) -> None:
    """Restore the replay buffer from the learner's state, if the checkpoint has it."""
    if not context.store.layout.replay[0]:
        return
    file = states.get(context.run.worker_count)
    saved = checkpoint.read_part(file)[1] if file else {}
    if not refill(context.store, context.parts["memory"], saved):
        why = "it was too large for the checkpoint (replay.save_mib)"
        if file is None:
            why = "the checkpoint has no state of the learner"
        elif "memory.flags" in saved:
            why = "the saved one has another number of environments"
        context.log("warning", f"the replay buffer starts empty: {why}")


def begin_recording(context: Context, states: dict[int, Path]) -> None:
    """Start the recording, or cut it back to the checkpoint, and add the segment to parts.json."""
    run, loaded, file = context.run, context.loaded, context.directory / "parts.json"
    entries = int(context.store.current.header[Header.ENTRIES])
    parts = json.loads(file.read_text(encoding="utf-8")) if loaded is not None and file.exists() else []
    parts = [p for p in parts if p["entry"] <= entries]
    parts.append(
        {
            "entry": entries,
            "config": run_to_dict(run),
            "parts": context.parts,
            "callables": list(locate_callables(context.objects)),
            "given": locate_callables(context.objects),
            "machine": describe_machine(),
        }
    )
    if context.episodes_restart:
        parts[-1]["episodes_restart"] = True
    if loaded is not None and run.recorded:
        replicated = context.store.layout.replicas or "optimizer.replicas" in loaded.arrays
        had_learner = run_from_dict(loaded.state["config"]).processes.has_learner
        if (
            run.processes.has_learner or had_learner or replicated
        ):  # only the checkpoint has the last rollouts, or each worker's weights
            parts[-1]["checkpoint"] = loaded.path.name
            parts[-1]["states"] = {i: file.name for i, file in states.items()}
    write_file(file, json.dumps(parts, indent=1).encode())
    if run.recorded:
        recorder = recording.Recorder(context.directory / "schedule.bin")
        recorder.truncate(entries)
        recorder.close()


def continue_from(context: Context, loaded: Loaded, quiet: bool) -> None:
    """Adopt the checkpoint's episodes, or set its best policy aside if the environment has changed."""
    for path, why in loaded.passed_over:
        context.warn(f"skipped a damaged checkpoint: {why}")
        with suppress(OSError):
            replace_path(path, path.with_name(f"damaged-{path.name}"))  # else it would count as the newest again
    state, episodes = loaded.state, context.meter.episodes
    episodes.count = state["episodes"]
    if context.environment_changed:
        best = context.directory / "checkpoints" / checkpoint.BEST
        kept = best.with_name(f"{checkpoint.BEST}-until-{state['steps']}")
        text = "the environment has changed: mean return, targets and the best evaluation start again"
        if best.exists() and not kept.exists():
            replace_path(best, kept)
            text += f"; the best policy so far is {kept}"
        context.say(text)
    else:
        episodes.solved_at = state["solved_at"]
        episodes.returns.extend(state["returns"][-episodes.window :])
        episodes.recent.extend(checkpoint.unpack_returns(state))
        episodes.lengths.extend(state["lengths"][-episodes.window :])
    if not quiet:
        context.view.say(f"resuming at step {state['steps']:,} from {loaded.path}")
    context.log("info", f"resuming at step {state['steps']}", checkpoint=str(loaded.path))
