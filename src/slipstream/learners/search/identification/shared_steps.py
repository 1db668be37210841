"""The steps of a time budget's other trials, as episodes of an identification."""

from __future__ import annotations

from pathlib import Path

import numpy as np

from slipstream.config.run import Run
from slipstream.envs.description import Description
from slipstream.experience.replay_buffer.shared_steps import find_shared_steps
from slipstream.learners.search.identification.recording import trim_rows
from slipstream.rollout import Array


def read_shared_episodes(run: Run, env: Description, directory: Path, step: int) -> list[Array]:
    """Read those that apply at this step of the run, as the rows of a `Recording`, the oldest first."""
    found = find_shared_steps(directory, step)
    if found is None or run.normalize_observations:  # the log has raw observations
        return []
    with np.load(found[0]) as file:
        arrays = dict(file)
    lengths = arrays["length"]
    firsts = np.cumsum(lengths + 1) - lengths - 1
    outcomes = np.zeros((len(arrays["obs"]), env.head.outputs + 1))
    is_step = np.ones(len(outcomes), bool)
    is_step[firsts] = False
    outcomes[is_step] = np.column_stack([env.decoder.encode(arrays["action"]), -arrays["reward"]])
    episodes = np.split(np.hstack([arrays["obs"], outcomes]), firsts[1:])
    pairs = zip(episodes, arrays["terminated"].tolist(), strict=True)
    return [trim_rows(rows[:-1] if terminated else rows) for rows, terminated in pairs][::-1]
