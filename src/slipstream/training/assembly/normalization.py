"""The normalizer of a run, and the layout of the statistics that its workers share."""

from __future__ import annotations

import numpy as np

from slipstream.config.run import Run
from slipstream.envs.core.goals import locate_goals
from slipstream.envs.description import describe
from slipstream.errors import ConfigError
from slipstream.experience.normalizer import Normalizer, Normalizers
from slipstream.training.assembly.environment import Described, describe_critics
from slipstream.training.assembly.exploration import make_exploration


def make_normalizer(run: Run, source: Described) -> Normalizer | Normalizers:
    """The run's normalizer of observations and rewards; multi-agent runs keep statistics per network."""
    env = describe(source)
    if run.normalize_observations and env.dtype == np.uint8:
        what = "8-bit images" if len(env.shape) > 1 else "images and numbers, or bytes"
        raise ConfigError(f"normalize_observations: the observations are {what}, scaled by 255 instead")
    options = env.shape, run.normalize_observations, run.normalize_rewards, run.algo.gamma, run.normalize_epsilon
    invariant, whole = run.unit_invariant, bool(run.whole_signal)
    support = critics.support if (critics := describe_critics(run)) is not None else 0.0
    if env.team is not None:
        network, frozen = np.array(env.team.network), run.hierarchy.frozen
        return Normalizers(
            *options[:-1], network, run.normalize_epsilon, frozen, invariant=invariant, whole=whole, support=support
        )
    # the achieved goal takes the place of the desired one
    alike = locate_goals(env) if env.relabels and uses_hindsight(run) else None
    if run.net.relative_goals:  # otherwise the offset would not be 0 at the goal
        alike = locate_goals(env)
    return Normalizer(*options, alike, invariant=invariant, whole=whole, support=support)


def uses_hindsight(run: Run) -> bool:
    """Whether the run uses hindsight experience replay (HER) where the environment has goals."""
    return run.replay.hindsight != "none" if run.has_replay else bool(getattr(run.algo, "hindsight", 0))


def get_moment_sizes(run: Run, env: Described) -> tuple[int, ...]:
    """Return the sizes of a slot's moments: the observations of every network, then the rewards."""
    return (*get_normalizer_sizes(make_normalizer(run, env)), *make_exploration(run, env).sizes)


def get_normalizer_sizes(n: Normalizer | Normalizers) -> tuple[int, ...]:
    """Return the sizes of the normalizer's moments, which come first in `get_moment_sizes`."""
    count = len(n.each) if isinstance(n, Normalizers) else 1
    return tuple(s for s in (n.obs_size // count, (n.size - n.obs_size) // count) for _ in range(count) if s)
