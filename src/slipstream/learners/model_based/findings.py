"""What the learner has found out about the environment, by the names of its features."""

from __future__ import annotations

from pathlib import Path

import numpy as np

from slipstream.assembly.builder import Findings
from slipstream.config.files import run_from_dict
from slipstream.config.run import Run
from slipstream.envs.description import Description, read_description
from slipstream.learners.model_based.state import Count, State
from slipstream.policies.linear_weights import name_features
from slipstream.rollout import Array
from slipstream.store import checkpoint

MAX_NAMED = 24


def describe_exogenous_features(run: Run, env: Description, exogenous: Array) -> str:
    """Name the marked features."""
    names = [name for name, is_marked in zip(name_features(run, env), exogenous, strict=True) if is_marked]
    if not names:
        return "no feature is known to be exogenous, so the model predicts all of them"
    further = f" and {len(names) - MAX_NAMED} more" if len(names) > MAX_NAMED else ""
    listed = ", ".join(names[:MAX_NAMED]) + further
    return f"exogenous features, which no action has changed, are replayed from the data: {listed}"


def read_findings(directory: Path) -> Findings:
    """Read them from a run's newest checkpoint; raises ConfigError if there is none."""
    loaded = checkpoint.load_newest(directory)
    run = run_from_dict(loaded.state["config"])
    env = read_description(loaded.state["parts"])
    assert env is not None
    state = State(run, env, {name.removeprefix("optimizer."): array for name, array in loaded.arrays.items()})
    offset, factor = env.encoder.get_affine(slice(None), (-1,)) or (0.0, 1.0)
    values = offset + state.prediction[:, : state.counts[Count.PREDICTED_STEPS]].astype(np.float64) / factor
    predictions = {
        name: values[..., index]
        for index, name in enumerate(name_features(run, env))
        if values.size and np.ptp(values[..., index]) > 0 and not state.exogenous[index]
    }
    return Findings(describe_exogenous_features(run, env, state.exogenous), predictions)
