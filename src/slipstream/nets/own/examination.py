"""Examines a module of the user's: its form, and the faster ways to compute it that agree with its own."""

from __future__ import annotations

from dataclasses import asdict, replace

import numpy as np
import torch
from torch import Tensor, nn

from slipstream.config.options import Net
from slipstream.config.values import Json
from slipstream.errors import USER_ERRORS, ConfigError
from slipstream.nets.kernels.library import Library
from slipstream.nets.own import inputs, tracing
from slipstream.nets.own.compiled import TracedPolicy, find_uncovered_layer
from slipstream.nets.own.form import MEANS, Form
from slipstream.nets.own.keras_model import KerasModule
from slipstream.nets.own.plan import Plan
from slipstream.nets.own.policy import OwnPolicy
from slipstream.nets.own.probe import (
    are_close,
    compute_outputs,
    compute_signature,
    describe_input,
    draw_observations,
    draw_state,
    draw_weights,
    find_form,
)
from slipstream.nets.own.task import Task
from slipstream.nets.policy import flatten, locate_parameters
from slipstream.rollout import Array

TIMESTEPS, COLUMNS = 3, 2
LARGE_INPUT = 8  # an image with larger values has not been scaled


class Comparison:
    """A short rollout with an episode's start in it, and the outputs and the gradient of the plain loop over it."""

    def __init__(self, policy: OwnPolicy) -> None:
        self.policy = policy
        self.weights, self.gradient = flatten(policy)
        self.pieces = locate_parameters(policy)[0]
        self.obs = draw_observations(policy.task, TIMESTEPS * COLUMNS).reshape(TIMESTEPS, COLUMNS, *policy.shape)
        self.state = draw_state(policy.form, COLUMNS)
        self.starts = torch.zeros(TIMESTEPS, COLUMNS, dtype=torch.bool)
        self.starts[1, 0] = True
        self.outputs, self.expected = self.differentiate_in_torch()

    def _read_outputs(self, params: Tensor, value: Tensor) -> Tensor:
        """Logits mean the same after any shift."""
        task = self.policy.task
        params = params.reshape(TIMESTEPS * COLUMNS, -1)
        if not (task.is_continuous or task.by_value):
            params = torch.cat([part.log_softmax(1) for part in torch.split(params, list(task.head.sizes), 1)], 1)
        return torch.cat([params, value.reshape(-1, 1)], 1)

    def _backpropagate(self, params: Tensor, value: Tensor) -> Array:
        outputs = self._read_outputs(params, value)
        outputs.backward(torch.from_numpy(np.random.default_rng(3).standard_normal(outputs.shape, np.float32)))  # type: ignore[no-untyped-call]
        return outputs.detach().numpy()

    def differentiate_in_torch(self) -> tuple[Array, Array]:
        """Return the outputs and the gradient of the policy in its present form."""
        self.gradient[:] = 0
        with torch.enable_grad():
            outputs = self._backpropagate(*self.policy(self.obs, self.state, self.starts, carry=False)[0])
        return outputs, self.gradient.copy()

    def differentiate_in_kernels(self, twin: TracedPolicy) -> tuple[Array, Array]:
        """Return the same of its twin."""
        twin.flat.weights[:] = self.weights
        arrays = twin.evaluate(self.obs.numpy(), TIMESTEPS * COLUMNS, self.state.numpy(), self.starts.numpy())
        params, value = (torch.tensor(each, requires_grad=True) for each in arrays)
        with torch.enable_grad():
            outputs = self._backpropagate(params, value)
        assert params.grad is not None
        assert value.grad is not None
        twin.backward(params.grad.numpy(), None if self.policy.task.by_value else value.grad.numpy())
        return outputs, twin.flat.gradient

    def agrees(self, outputs: Array, gradient: Array) -> bool:
        """Compare each output, and the gradient of each parameter."""
        pairs = [*zip(outputs.T, self.outputs.T, strict=True)]
        pairs += [(piece.view_in(gradient), piece.view_in(self.expected)) for piece in self.pieces]
        return all(are_close(*pair) for pair in pairs)

    def agrees_in_acting(self, twin: TracedPolicy) -> bool:
        """Compare the state after one step, whose layout a stored rollout and an export share."""
        _, state = twin.act(self.obs[0].numpy(), self.state.numpy(), self.starts[0].numpy())
        with torch.no_grad():
            return are_close(state, self.policy(self.obs[:1], self.state, self.starts[:1])[1])


def examine_module(module: nn.Module, task: Task, name: str, library: Library | None) -> Json:
    """Return the findings about a module, whose weights are overwritten.

    They are its `form`; its `plan`, or what is `uncovered` by the kernels; a `signature` of some outputs, which changes
    with what it computes; and a `description` and `warnings` for the user.

    Raises:
        ConfigError: it has no form, or several.
    """
    draw_weights(module)
    form = find_form(module, task, name)
    if form.state and task.by_value:
        raise ConfigError(f"network: {name} is recurrent, which only a3c, a2c, ppo, impala and appo take")
    policy = OwnPolicy(module, task, form, Net(), has_kernels=library is not None)
    if policy.log_std is not None:
        policy.log_std.data = torch.linspace(-0.7, -0.4, len(policy.log_std))  # unlike any other parameter
    tracer, outputs = tracing.trace_module(policy)
    findings: Json = {"key": task.key, "plan": None, "uncovered": "", "warnings": []}
    if task.has_bytes and (tracer.first_input or 0) > LARGE_INPUT:
        findings["warnings"].append(
            f"network: the first layer of {name} gets values up to 255. If your own loop scales them, begin forward "
            "with x = x / 255"
        )
    try:
        comparison = Comparison(policy)
    except USER_ERRORS as error:
        raise ConfigError(f"network: {name} has no gradient ({type(error).__name__}: {error})") from error
    findings["signature"] = compute_signature(module, form, task)
    findings["description"] = describe_form(form, task, name)
    try:
        if library is not None:
            plan = tracing.make_plan(policy, tracer, outputs)
            _verify_plan(plan, comparison, library)
            findings["plan"] = asdict(plan)
    except tracing.Uncovered as error:
        findings["uncovered"] = str(error)
    return findings | {"form": asdict(replace(form, unrolls=_can_unroll(comparison)))}


def _verify_plan(plan: Plan, comparison: Comparison, library: Library) -> None:
    task = comparison.policy.task
    if layer := find_uncovered_layer(plan, task):
        raise tracing.Uncovered(layer)
    policy = comparison.policy
    if not compute_outputs(policy.network, policy.form, task, True).equal(
        compute_outputs(policy.network, policy.form, task)
    ):
        raise tracing.Uncovered("noise in training, such as dropout")
    try:
        twin = TracedPolicy(library, plan, task, comparison.weights.copy)
        agrees = comparison.agrees(*comparison.differentiate_in_kernels(twin)) and comparison.agrees_in_acting(twin)
    except (ValueError, TypeError, RuntimeError, ConfigError):  # the sizes of its layers do not fit each other
        agrees = False
    if not agrees:
        raise tracing.Uncovered("the way in which the network joins its layers, or an operation outside them")


def _can_unroll(comparison: Comparison) -> bool:
    policy = comparison.policy
    if not policy.form.state or isinstance(policy.network, KerasModule):
        return False
    policy.form = replace(policy.form, unrolls=True)
    try:
        return comparison.agrees(*comparison.differentiate_in_torch())
    except USER_ERRORS:
        return False


def describe_form(form: Form, task: Task, name: str) -> str:
    """Say what the module gets and returns."""
    scale = "standardized" if task.is_normalized else "not normalized"
    if task.has_bytes:
        scale = "from 0 to 255"
    layout = "" if form.layout in (inputs.AS_IT_IS, inputs.INDEX, inputs.DICTIONARY) else f", {form.layout}"
    steps = "" if form.time_axis is None else f", as a sequence of one step on axis {form.time_axis}"
    outputs = {form.policy: form.meaning}
    if form.meaning == MEANS:
        outputs[form.policy] += f" (with {form.log_std or 'a log_std that Slipstream adds'})"
    if form.value is not None:
        outputs[form.value] = "a value"
    text = f"network {name}: {form.call} gets {describe_input(form.layout, task)}, {scale}{layout}{steps}"
    if form.state:
        shapes = ", ".join(
            f"[{layers}, B, {width}]" if layers else f"[B, {width}]" for layers, width in form.state_shapes
        )
        outputs[form.first_state] = f"its state {shapes}, which is zeroed at each episode's start"
    units = "; its actions are in the environment's units" if task.is_continuous else ""
    return f"{text}, and returns {', '.join(outputs[place] for place in sorted(outputs))}{units}"
