"""Builds a run's network from the user's module, in the kernels or in torch."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, cast

import numpy as np
from gymnasium import spaces

from slipstream.assembly.networks.architecture import derive_weights_seed, describe_critics, is_value_based
from slipstream.assembly.networks.network_source import ROLES, NetworkSource, PairSource, make_source
from slipstream.config.run import Run
from slipstream.config.user_code.arguments import External
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.config.values import Json
from slipstream.envs.core.environment import Environment
from slipstream.envs.core.spaces import find_bounded_components, get_action_range, is_image
from slipstream.envs.description import Description
from slipstream.envs.identity import module_state
from slipstream.errors import ConfigError, abbreviate_value, format_one_line
from slipstream.nets.distributions import Head
from slipstream.nets.kernels import library
from slipstream.nets.kernels.library import Library
from slipstream.nets.own.compiled import TracedPolicy
from slipstream.nets.own.plan import Plan
from slipstream.nets.own.task import Task
from slipstream.nets.parameter_roles import OWN_ROLES, ParameterRoles
from slipstream.rollout import Array

if TYPE_CHECKING:
    from torch import nn

    from slipstream.nets.own.roles import Probe
    from slipstream.nets.policy import Policy

SIGNATURE_TOLERANCE = 0.01


def get_source(run: Run, objects: UserObjects) -> NetworkSource:
    """Return what the run was given; raise ConfigError if it has only a name that cannot be imported."""
    return objects.torso if isinstance(objects.torso, NetworkSource) else make_source(run.network)


def describe_task(run: Run, env: Description) -> Task:
    """Describe the spaces; raise ConfigError if no whole network of the user's can have them."""
    if env.has_levels:  # it is the low level, which has the environment's own spaces
        env = replace(env, team=None, shape=env.groups[-1].shape, head=env.groups[-1].head)
    if len(env.groups) > 1:
        raise ConfigError("network: the agents have networks of their own; use policies='shared', or torso=")
    (group,) = env.groups
    actions = env.action_space
    is_plain = group.head.kind == "categorical" or not (
        is_value_based(run) or isinstance(actions, spaces.Dict | spaces.Tuple)
    )
    if not is_plain:
        raise ConfigError(f"network: with {run.algorithm} it cannot have the actions {format_one_line(actions)}")
    correction = ""
    if env.plant is not None:
        correction = "input" if env.shape == env.plant.shape else "output"
    if correction and isinstance(actions, spaces.Box):  # its true range may be far too small for a learning rate
        actions = spaces.Box(-1, 1, actions.shape)
    middle, stretch = np.zeros(0), np.ones(0)
    if isinstance(actions, spaces.Box) and not group.head.choices:
        is_bounded = find_bounded_components(actions).ravel()
        low, high = (
            np.where(is_bounded, bound.ravel(), end)
            for bound, end in zip(get_action_range(actions), (-1, 1), strict=True)
        )
        middle, stretch = low / 2 + high / 2, np.where(high > low, high / 2 - low / 2, 1)
    observations = env.observation_space
    if env.team is not None and (observations.shape or ()) != tuple(group.shape):
        observations = spaces.Box(-np.inf, np.inf, group.shape)
    entries = observations.spaces if isinstance(observations, spaces.Dict) else {}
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
        images=tuple(name for name, leaf in entries.items() if is_image(leaf)),
        correction=correction,
    )


def _describe_call(run: Run, source: NetworkSource, env: Description) -> Task:
    """Add the function of the option `forward` to the task."""
    forward = source.forward or (NetworkSource(run.forward, "forward") if run.forward else None)
    return replace(describe_task(run, env), forward=forward and forward())


def _make_module(run: Run, objects: UserObjects, task: Task, role: str, seed: int) -> nn.Module:
    """Construct the network, or its `role` in a pair, with `network_kwargs`."""
    from slipstream.nets.own.construction import is_instance, make_module

    module_state.apply(objects.module_state)
    source = get_source(run, objects)
    source = source.sources[role] if isinstance(source, PairSource) else source
    given = source()
    kwargs = {} if is_instance(given) else _join_kwargs(run, objects, given, role)
    critics = describe_critics(run)
    return make_module(given, task, seed, source.title, kwargs, critics.quantiles if critics else 1)


def _join_kwargs(run: Run, objects: UserObjects, factory: object, role: str) -> Json:
    bound = factory.keywords if isinstance(factory, partial) else {}
    kwargs = {}
    for name, value in run.network_kwargs.items():
        if name in bound or (role and name in ROLES and name != role):
            continue
        if isinstance(value, External) and value.key not in objects.arguments:
            raise ConfigError(
                f"network_kwargs.{name}: it was a {value.kind}, which is not stored with the policy; give an instance "
                "as network=, or a functools.partial of its class with that argument"
            )
        kwargs[name] = objects.arguments[value.key] if isinstance(value, External) else value
    own: Json = kwargs.pop(role, {})
    return kwargs | own


def get_findings(run: Run, objects: UserObjects, env: Description) -> Json:
    """Examine the module, unless another process has. Raises ConfigError if it does not suit the run."""
    source, critics = get_source(run, objects), describe_critics(run)
    key = repr((describe_task(run, env).key, critics, abbreviate_value(run.network_kwargs)))
    if source.findings.get("key") != key:
        import torch

        from slipstream.nets.own.examination.module import examine_module
        from slipstream.nets.own.examination.pair import examine_pair
        from slipstream.nets.user_modules.torch_defaults import use_float32

        task = _describe_call(run, source, env)
        make = partial(_make_module, run, objects, task)
        with use_float32(), torch.random.fork_rng(devices=[]), _explain_correction(task):  # dropout draws
            if isinstance(source, PairSource) and critics is not None:
                findings = examine_pair(make, task, critics, {role: source.sources[role].title for role in ROLES})
            else:
                findings = examine_module(partial(make, ""), task, source.title, library.get_library())
        if task.correction:
            findings["description"] += f". {_describe_correction(task)}"
        source.findings = findings | {"key": key}
    if uncovered := objects.recorded_findings.get("uncovered"):  # the kernels may cover more than they did then
        return source.findings | {"plan": None, "uncovered": uncovered}
    return source.findings


def _describe_correction(task: Task) -> str:
    """Say how `base` changes what the network gets and returns."""
    if task.correction == "input":
        return "With residual.form input it returns a shift from -1 to 1 of each number that the controller observes"
    place = "the last entry (base_action)" if isinstance(task.observation_space, spaces.Dict) else "the last features"
    inputs = f"With base it also gets the controller's action, as {place}"
    if task.is_continuous:
        return f"{inputs}, and returns a correction from -1 to 1"
    further = " with further inputs after it" if task.correction == "choice" else ""
    return f"{inputs} (one-hot){further}, and has one more action, the first, which follows the controller"


@contextmanager
def _explain_correction(task: Task) -> Iterator[None]:
    """A network that suits the plain environment has the wrong sizes for a correction."""
    try:
        yield
    except ConfigError as error:
        if not task.correction:
            raise
        raise ConfigError(f"{error}\n{_describe_correction(task)}") from error


def check_trainable(run: Run, objects: UserObjects, findings: Json, has_ratio: bool) -> None:
    """Raise ConfigError if the module would not be trained whole, or would not come back whole."""
    source = get_source(run, objects)
    if findings["problem"]:
        raise ConfigError(f"network: {findings['problem']}")
    untrained = findings["untrained"]["always"] | (findings["untrained"]["in_eval_mode"] if has_ratio else {})
    for name, reason in untrained.items():
        if not run.net.freezes(name):
            raise ConfigError(f"network: the parameter {name} of {source.title} {reason}")


def get_head(run: Run, env: Environment | Description, network: object) -> Head:
    """Return the distribution of the actions, which a network of the user's may bring."""
    return cast(Head, vars(network)["head"]) if run.network else env.head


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


def build_own_module(run: Run, objects: UserObjects, env: Description) -> Policy:
    """Build the policy in torch, with the initial weights of the run's seed or of the user's instance."""
    from slipstream.assembly.networks.exploration_networks import add_beside_own_network
    from slipstream.nets.own.form import Form
    from slipstream.nets.own.policy import OwnPolicy
    from slipstream.nets.own.unrolling import keep_grus_in_torch
    from slipstream.nets.user_modules.buffers import Roles, assign_roles
    from slipstream.nets.user_modules.frozen import freeze_parameters

    source, findings = get_source(run, objects), get_findings(run, objects, env)
    task, form = _describe_call(run, source, env), Form(**findings["form"])
    module = _make_module(run, objects, task, "actor" if "critic" in findings else "", derive_weights_seed(run))
    assign_roles(module, Roles(**findings["roles"]))
    if objects.recorded_findings and not objects.recorded_findings.get("compiled_gru"):
        keep_grus_in_torch(module)
    policy: Policy
    if "critic" in findings:
        policy = _add_critics(run, objects, module, task, findings)
    else:
        policy = OwnPolicy(module, task, form, run.net, has_kernels=run.kernels and library.get_library() is not None)
    freeze_parameters(policy.get_submodule("network"), run.net.frozen)
    add_beside_own_network(policy, run, objects, env)
    policy.set_training_mode(False)
    vars(policy)[OWN_ROLES] = ParameterRoles.from_dict(findings["parameters"])
    return policy


def make_probe(run: Run, objects: UserObjects, env: Description, weights: Array) -> Probe:
    """Make a probe of the user's network with a copy of these weights."""
    from slipstream.nets.own.policy import OwnPolicy
    from slipstream.nets.own.roles import Probe
    from slipstream.nets.policy import flatten

    policy = build_own_module(run, objects, env)
    flatten(policy)[0][:] = weights
    return Probe(cast(OwnPolicy, policy))


def _add_critics(run: Run, objects: UserObjects, actor: nn.Module, task: Task, findings: Json) -> Policy:
    from torch import nn

    from slipstream.nets.own.actor_critic import OwnActorCritic
    from slipstream.nets.own.construction import initialize_again
    from slipstream.nets.own.form import Form
    from slipstream.nets.user_modules.buffers import Roles, assign_roles

    found, critics = findings["critic"], describe_critics(run)
    assert critics is not None
    twins: list[nn.Module] = []
    for number in range(critics.count // found["twins"]):
        seed = derive_weights_seed(run) + 1 + number
        twin = _make_module(run, objects, task, "critic", seed)
        if twins and all(map(lambda one, other: one.equal(other), twin.parameters(), twins[0].parameters())):
            initialize_again(twin, seed)
        assign_roles(twin, Roles(**found["roles"]))
        twins.append(twin)
    network = nn.ModuleDict({"actor": actor, "critics": nn.ModuleList(twins)})
    return OwnActorCritic(network, task, Form(**findings["form"]), found["layout"], run.net, critics)


def _make_initial_weights(run: Run, objects: UserObjects, env: Description) -> Array:
    from slipstream.nets.policy import flatten

    return flatten(build_own_module(run, objects, env))[0]


def make_traced_network(kernels: Library, run: Run, objects: UserObjects, env: Description) -> TracedPolicy:
    """Make the twin of a module that the kernels cover; its weights are 0."""
    findings = get_findings(run, objects, env)
    make_weights = partial(_make_initial_weights, run, objects, env)
    network = TracedPolicy(kernels, Plan.from_dict(findings["plan"]), describe_task(run, env), make_weights)
    vars(network)[OWN_ROLES] = ParameterRoles.from_dict(findings["parameters"])
    return network
