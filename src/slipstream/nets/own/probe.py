"""Finds the form of a `forward` of the user's by calling it."""

from __future__ import annotations

import inspect
import math
import re
import warnings
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import numpy as np
import torch
from gymnasium import spaces
from torch import Tensor, distributions, nn

from slipstream.errors import USER_ERRORS, ConfigError, format_one_line
from slipstream.nets.frozen import set_module_mode
from slipstream.nets.own import inputs
from slipstream.nets.own.form import Form, call_module, make_arguments
from slipstream.nets.own.keras_model import KerasModule
from slipstream.nets.own.outputs import ROWS, Unclear, describe_outputs, read_gaussian, read_outputs
from slipstream.nets.own.task import Task

COLOURS = re.compile(r"\x1b\[\d*m")  # in the messages of Keras
SIGNATURE_SIZE = 32
TOLERANCE = 2e-3  # of a difference, relative to the size of what is compared


def draw_weights(module: nn.Module) -> None:
    """Overwrite the weights, as biases of 0 and small heads would hide what a module computes."""
    rng = np.random.default_rng(0)
    with torch.no_grad():
        for name, parameter in module.named_parameters():
            inputs_first = isinstance(module, KerasModule)
            fan_in = math.prod(parameter.shape[:-1] if inputs_first else parameter.shape[1:])
            drawn = 2 * rng.random(parameter.shape, np.float32) - 1
            drawn *= math.sqrt(3 / fan_in) if parameter.dim() > 1 and fan_in > 1 else 0.3
            is_variance = parameter.dim() == 1 and "var" in name
            parameter.copy_(torch.as_tensor(1 + drawn if is_variance else drawn))


def draw_observations(task: Task, rows: int) -> Tensor:
    """Draw encoded observations. Images share most of their pixels, as those of a game do."""
    rng = np.random.default_rng(1)
    if isinstance(task.observation_space, spaces.Discrete) and not task.is_normalized:
        return torch.eye(task.shape[0])[np.arange(rows) % task.shape[0]]
    if not task.has_bytes:
        return torch.from_numpy(rng.standard_normal((rows, *task.shape), np.float32))
    drawn = rng.integers(256, size=(rows, *task.shape), dtype=np.uint8)
    if len(task.shape) == 3:
        drawn[1::2, :, : task.shape[1] // 2] = drawn[0, :, : task.shape[1] // 2]
    return torch.from_numpy(drawn)


def draw_state(form: Form, rows: int) -> Tensor:
    """Draw a recurrent state."""
    size = sum(map(inputs.count_state, form.state_shapes))
    return torch.from_numpy(np.random.default_rng(2).uniform(-0.5, 0.5, (rows, size)).astype(np.float32))


def are_close(first: Any, second: Any) -> bool:
    """Compare two arrays or tensors within the rounding of float32."""
    one, other = (np.asarray(each, np.float64).ravel() for each in (first, second))
    return one.shape == other.shape and bool(np.linalg.norm(one - other) <= TOLERANCE * np.linalg.norm(other) + 1e-6)


def _describe_error(error: BaseException) -> str:
    return f"raised {type(error).__name__} ({format_one_line(COLOURS.sub('', str(error)))})"


def describe_input(layout: str, task: Task) -> str:
    """Say what the module gets for a batch of observations."""

    def describe_shape(x: Tensor) -> str:
        return f"[{', '.join(['B', *map(str, x.shape[1:])])}]"

    x = inputs.LAYOUTS[layout](torch.zeros(2, *task.shape), task)
    if layout == inputs.DICTIONARY:
        return "a dictionary of " + ", ".join(f"{key} {describe_shape(part)}" for key, part in x.items())
    return f"{'whole numbers' if layout == inputs.INDEX else 'floats'} {describe_shape(x)}"


def _list_candidates(module: nn.Module, layout: str) -> Iterator[Form]:
    state = inputs.list_state_shapes(module)
    has_sequences = isinstance(module, KerasModule) or any(isinstance(each, nn.RNNBase) for each in module.modules())
    takes_steps = bool(state) and has_sequences and layout != inputs.DICTIONARY
    for axis in (None, 1, 0) if takes_steps else (None,):
        for call in inputs.CALLS if state else ():
            if call != inputs.STATELESS:
                yield Form(layout, call, axis, state)
    yield Form(layout, inputs.STATELESS)


def _accepts(module: nn.Module, arguments: tuple[Any, ...]) -> bool:
    with suppress(TypeError):
        inspect.signature(module.forward).bind(*arguments)
        return True
    return False


class _Search:
    """Tries forms, and keeps what went wrong with the most promising one."""

    def __init__(self, module: nn.Module, task: Task) -> None:
        self.module = module
        self.task = task
        self.obs = draw_observations(task, ROWS)
        self.unclear = ""
        self.raised = ""

    def try_layout(self, layout: str) -> Form | None:
        for form in _list_candidates(self.module, layout):
            state = draw_state(form, ROWS)
            if not _accepts(self.module, make_arguments(form, self.task, self.obs, state)):
                continue
            try:
                outputs = call_module(self.module, form, self.task, self.obs, state)
            except USER_ERRORS as error:
                given = describe_input(layout, self.task).replace("[B", f"[{ROWS}")
                self.raised = self.raised or f"{_describe_error(error)} for {given}"
                continue
            try:
                return read_outputs(outputs, form, self.task, self.module)
            except Unclear as error:
                self.unclear = self.unclear or f"returns {describe_outputs(outputs)}, and {error}"
        return None


def find_form(module: nn.Module, task: Task, name: str) -> Form:
    """Find the only form that fits a module with drawn weights.

    Raises:
        ConfigError: there is none, or there are several; shows the lines to write.
    """
    search = _Search(module, task)
    problem = ""
    if type(module).forward is nn.Module.forward:
        problem = "is not defined"
    with torch.no_grad(), warnings.catch_warnings():
        warnings.simplefilter("ignore")  # of the forms that do not fit
        for layouts in () if problem else inputs.list_layouts(task):
            forms = [form for layout in layouts if (form := search.try_layout(layout))]
            if len(forms) == 1:
                problem = _check_rows(module, forms[0], task) or _check_training_mode(module, forms[0], task)
            elif forms:
                problem = f"takes an observation both {forms[0].layout} and {forms[1].layout}; let it take one of them"
            if len(forms) == 1 and not problem:
                return forms[0]
            if forms or search.unclear:
                break
    if search.raised and not (problem or search.unclear):
        problem = f"{search.raised}. If its layers have other sizes, give an instance that has these"
    problem = problem or search.unclear or "takes other arguments than an observation and a state"
    raise ConfigError(f"network: the forward of {name} {problem}. This form works:\n{write_example(module, task)}")


def _gather_numbers(outputs: list[Any], form: Form, task: Task, rows: int) -> Tensor:
    policy = outputs[form.policy]
    if isinstance(policy, distributions.Distribution):
        policy = read_gaussian(policy)[0] if task.is_continuous else policy.logits  # type: ignore[attr-defined]
    values = [] if form.value is None else [outputs[form.value]]
    return torch.cat([each.reshape(rows, -1) for each in (policy, *values)], 1)


def _check_rows(module: nn.Module, form: Form, task: Task) -> str:
    """Say why an output is no function of its own row's observation and state; the text is empty if it is one."""
    obs, state = draw_observations(task, ROWS), draw_state(form, ROWS)

    def compute(first: int) -> Tensor:
        return _gather_numbers(call_module(module, form, task, obs[first:], state[first:]), form, task, ROWS - first)

    whole = compute(0)
    if not whole.isfinite().all():
        return "returns numbers that are not finite"
    try:
        if not are_close(compute(0), whole):
            return "gives other outputs each time: it samples, always has dropout, or keeps a state of its own"
        if not are_close(compute(ROWS - 1), whole[-1]):
            return "mixes the observations of a batch, which are of different environments"
    except USER_ERRORS as error:
        return f"{_describe_error(error)} for a batch of one observation"
    return ""


def compute_outputs(module: nn.Module, form: Form, task: Task, is_training: bool = False) -> Tensor:
    """Compute the policy's outputs and the values for drawn inputs."""
    set_module_mode(module, is_training)
    try:
        with torch.no_grad():
            outputs = call_module(module, form, task, draw_observations(task, ROWS), draw_state(form, ROWS))
    finally:
        module.eval()
    if is_training and read_outputs(outputs, form, task, module) != form:
        raise Unclear
    return _gather_numbers(outputs, form, task, ROWS)


def compute_signature(module: nn.Module, form: Form, task: Task) -> list[float]:
    """Return some outputs, which tell a module with drawn weights from one that computes something else."""
    return compute_outputs(module, form, task).flatten()[-SIGNATURE_SIZE:].tolist()


def _check_training_mode(module: nn.Module, form: Form, task: Task) -> str:
    """Noise such as dropout may change the outputs, but nothing else, as the module acts in `eval()` mode."""
    problem = "gives other outputs in train() mode than in eval() mode, in which it acts"
    try:
        first, second = (compute_outputs(module, form, task, is_training=True) for _ in range(2))
    except Unclear:
        return problem
    except ConfigError:
        raise
    except USER_ERRORS as error:
        return f"{_describe_error(error)} in train() mode"
    return problem if first.equal(second) and not are_close(first, compute_outputs(module, form, task)) else ""


def write_example(module: nn.Module, task: Task) -> str:
    """Write the lines of a `forward` for this task."""
    is_recurrent = bool(inputs.list_state_shapes(module)) and not task.by_value
    if isinstance(module, KerasModule):
        outputs = "q_values" if task.by_value else "[policy_outputs, value]"
        return f"    x = keras.Input({task.shape})\n    ...\n    model = keras.Model(x, {outputs})"
    lines = [f"def forward(self, x{', hx, cx' if is_recurrent else ''}):  # x: floats {['B', *task.shape]}"]
    lines[0] = lines[0].replace("'", "")
    features = "hx" if is_recurrent else "x"
    if is_recurrent:
        lines.append("hx, cx = self.lstm(self.body(x), (hx, cx))  # a GRU has only hx")
    policy = f"self.actor({features})"
    if task.is_continuous:
        policy = f"torch.distributions.Normal({policy}, self.log_std.exp())"
    if task.by_value:
        lines.append(f"return self.layers(x)  # Q-values [B, {task.head.outputs}]")
    else:
        lines.append(f"return {policy}, self.critic({features}){', (hx, cx)' if is_recurrent else ''}")
    return "    " + "\n        ".join(lines)
