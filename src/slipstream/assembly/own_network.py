"""Builds a run's network from the user's module, in the kernels or in torch."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING

import numpy as np
from gymnasium import spaces

from slipstream.assembly.architecture import derive_weights_seed, is_value_based
from slipstream.assembly.network_source import NetworkSource
from slipstream.config.run import Run, UserObjects
from slipstream.config.values import Json
from slipstream.envs.core.spaces import find_bounded_components, get_action_range
from slipstream.envs.description import Description
from slipstream.errors import ConfigError, format_one_line
from slipstream.nets.kernels import library
from slipstream.nets.kernels.library import Library
from slipstream.nets.own.compiled import TracedPolicy
from slipstream.nets.own.plan import Plan
from slipstream.nets.own.task import Task
from slipstream.rollout import Array

if TYPE_CHECKING:
    from slipstream.nets.own.policy import OwnPolicy

SIGNATURE_TOLERANCE = 0.01


def get_source(run: Run, objects: UserObjects) -> NetworkSource:
    """Return what the run was given; raise ConfigError if it has only a name that cannot be imported."""
    return objects.torso if isinstance(objects.torso, NetworkSource) else NetworkSource(run.network)


def describe_task(run: Run, env: Description) -> Task:
    """Describe the spaces; raise ConfigError if no whole network of the user's can have them."""
    if len(env.groups) > 1:
        raise ConfigError("network: the agents have networks of their own; use policies='shared', or torso=")
    (group,) = env.groups
    actions = env.action_space
    is_plain = group.head.kind == "categorical" or not (
        is_value_based(run) or isinstance(actions, spaces.Dict | spaces.Tuple)
    )
    if not is_plain:
        raise ConfigError(f"network: with {run.algorithm} it cannot have the actions {format_one_line(actions)}")
    middle, stretch = np.zeros(0), np.ones(0)
    if isinstance(actions, spaces.Box) and group.head.kind == "gaussian":
        is_bounded = find_bounded_components(actions).ravel()
        low, high = (
            np.where(is_bounded, bound.ravel(), end)
            for bound, end in zip(get_action_range(actions), (-1, 1), strict=True)
        )
        middle, stretch = low / 2 + high / 2, np.where(high > low, high / 2 - low / 2, 1)
    observations = env.observation_space
    if env.team is not None and (observations.shape or ()) != tuple(group.shape):
        observations = spaces.Box(-np.inf, np.inf, group.shape)
    return Task(
        observations,
        actions,
        tuple(group.shape),
        has_bytes=env.dtype == np.uint8 and not run.normalize_observations,
        is_normalized=bool(run.normalize_observations),
        head=group.head,
        by_value=is_value_based(run),
        middle=middle.astype(np.float32),
        stretch=stretch.astype(np.float32),
    )


def get_findings(run: Run, objects: UserObjects, env: Description) -> Json:
    """Examine the module, unless another process has. Raises ConfigError if it does not suit the run."""
    source, task = get_source(run, objects), describe_task(run, env)
    if source.findings.get("key") != task.key:
        import torch

        from slipstream.nets.own.construction import make_module
        from slipstream.nets.own.examination import examine_module
        from slipstream.nets.torch_defaults import use_float32

        module = make_module(source(), task, 0, source.title)
        with use_float32(), torch.random.fork_rng(devices=[]):  # dropout draws from the program's generator
            source.findings = examine_module(module, task, source.title, library.get_library())
    return source.findings


def check_same_network(signature: Sequence[float], findings: Json) -> None:
    """Raise ConfigError if a module computes something else than that of a stored run, from the same weights."""
    before, now = np.array(signature), np.array(findings.get("signature", ()))
    if not len(before):
        return
    if before.shape != now.shape or np.linalg.norm(before - now) > SIGNATURE_TOLERANCE * np.linalg.norm(before):
        raise ConfigError(
            "network: from the same weights it computes other outputs than the stored network; give it with the "
            "layers and the forward that it was trained with"
        )


def build_own_module(run: Run, objects: UserObjects, env: Description) -> OwnPolicy:
    """Build the policy in torch, with the initial weights of the run's seed or of the user's instance."""
    from slipstream.nets.frozen import freeze_parameters
    from slipstream.nets.own.construction import make_module
    from slipstream.nets.own.form import Form
    from slipstream.nets.own.policy import OwnPolicy

    source, task = get_source(run, objects), describe_task(run, env)
    form = Form(**get_findings(run, objects, env)["form"])
    module = make_module(source(), task, derive_weights_seed(run), source.title)
    freeze_parameters(module, run.net.frozen)
    return OwnPolicy(module, task, form, run.net, has_kernels=run.kernels and library.get_library() is not None)


def _make_initial_weights(run: Run, objects: UserObjects, env: Description) -> Array:
    from slipstream.nets.policy import flatten

    return flatten(build_own_module(run, objects, env))[0]


def make_traced_network(kernels: Library, run: Run, objects: UserObjects, env: Description) -> TracedPolicy:
    """Make the twin of a module that the kernels cover; its weights are 0."""
    plan = Plan.from_dict(get_findings(run, objects, env)["plan"])
    return TracedPolicy(kernels, plan, describe_task(run, env), partial(_make_initial_weights, run, objects, env))
