"""A module of the user's with the interface of `nets.policy.Policy`."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from typing import Any

import torch
from torch import Tensor, nn
from torch.distributions import Distribution

from slipstream.config.options import Net
from slipstream.nets.frozen import set_module_mode
from slipstream.nets.own import inputs
from slipstream.nets.own.form import DISTRIBUTION, MEANS, PROBABILITIES, Form, call_module
from slipstream.nets.own.outputs import read_gaussian
from slipstream.nets.own.task import Task
from slipstream.nets.own.unrolling import act_in_kernels, unroll_cells
from slipstream.nets.policy import Policy
from slipstream.nets.transfers import move

LEAST_PROBABILITY = 1e-30


@contextmanager
def skip_validation() -> Iterator[None]:
    """A distribution checks the values of its arguments, which no trace can follow."""
    before = Distribution._validate_args
    Distribution.set_default_validate_args(False)
    try:
        yield
    finally:
        Distribution.set_default_validate_args(before)


class OwnPolicy(Policy):
    """`network` is the user's module. Its continuous actions are in the environment's units, as in the user's loop."""

    middle: Tensor
    stretch: Tensor

    def __init__(self, network: nn.Module, task: Task, form: Form, net: Net, has_kernels: bool = False) -> None:
        nn.Module.__init__(self)
        self.shape = task.shape
        self.head = task.head
        self.net = net
        self.task = task
        self.form = form
        self.has_kernels = has_kernels
        self.precision = "float32"
        self.compiled = {}
        self.torso = self.value_torso = self.core = self.own = None
        self.spread = self.ensemble = self.novelty = None
        self.register_buffer("middle", torch.from_numpy(task.middle.copy()), persistent=False)
        self.register_buffer("stretch", torch.from_numpy(task.stretch.copy()), persistent=False)
        self.log_std = None
        if form.meaning == MEANS and not form.log_std:
            self.log_std = nn.Parameter(net.log_std + self.stretch.log())
        self.network = network

    @property
    def state_size(self) -> int:
        """Width of the recurrent state of one row."""
        return sum(map(inputs.count_state, self.form.state_shapes))

    def set_training_mode(self, on: bool) -> None:
        """See `Policy.set_training_mode`."""
        set_module_mode(self.network, on)

    def forward(
        self, obs: Tensor, state: Tensor, starts: Tensor, carry: bool = True, whole: bool = False
    ) -> tuple[tuple[Tensor, Tensor], Tensor]:
        """See `Policy.forward`."""
        T, B = obs.shape[:2]
        is_traced = torch.compiler.is_compiling() or torch.jit.is_tracing()  # type: ignore[attr-defined, no-untyped-call]
        is_half = self.precision == "bfloat16" and not carry
        with (
            torch.autocast(obs.device.type, torch.bfloat16) if is_half else nullcontext(),
            skip_validation() if is_traced else nullcontext(),
        ):
            if not self.state_size:
                params, value, _ = self._compute_rows(obs.reshape(T * B, *self.shape), state)
            elif self.form.unrolls and not carry:
                with unroll_cells(self.network, self.form.state, state, starts, self.has_kernels):
                    unused = state.new_zeros(T * B, self.state_size)
                    params, value, _ = self._compute_rows(obs.reshape(T * B, *self.shape), unused)
            else:
                is_acting = self.has_kernels and not is_traced and obs.is_cpu and torch.is_inference_mode_enabled()
                with act_in_kernels(self.network) if is_acting else nullcontext():
                    params, value, state = self._compute_timesteps(obs, state, starts)
        return (params.reshape(T, B, -1), value.reshape(T, B)), state

    def _compute_timesteps(self, obs: Tensor, state: Tensor, starts: Tensor) -> tuple[Tensor, Tensor, Tensor]:
        starts = move(starts, obs.device)
        params, values = [], []
        for t in range(len(obs)):
            # Select rather than multiply: a NaN in an old state must not survive an episode's start.
            before = torch.where(starts[t].unsqueeze(-1), 0.0, state)
            own_params, value, after = self._compute_rows(obs[t], before)
            state = torch.cat(
                [part.transpose(0, 1).flatten(1) if part.dim() == 3 else part for part in after], 1
            ).float()
            params.append(own_params)
            values.append(value)
        return torch.cat(params), torch.cat(values), state

    def _compute_rows(self, obs: Tensor, state: Tensor) -> tuple[Tensor, Tensor, list[Tensor]]:
        form = self.form
        outputs = call_module(self.network, form, self.task, obs, state)
        params = self._read_parameters(outputs[form.policy])
        value = torch.zeros_like(params[:, 0]) if form.value is None else outputs[form.value].float().reshape(-1)
        return params, value, outputs[form.first_state : form.first_state + len(form.state_shapes)]

    def _read_parameters(self, output: Any) -> Tensor:
        meaning, width = self.form.meaning, self.head.outputs
        if not self.task.is_continuous:
            logits = (output.logits if meaning == DISTRIBUTION else output).float().reshape(-1, width)
            return logits.clamp(min=LEAST_PROBABILITY).log() if meaning == PROBABILITIES else logits  # type: ignore[no-any-return]
        if meaning == DISTRIBUTION:
            output, deviation = read_gaussian(output)
            log_std = deviation.float().reshape(-1, width).log()
        else:
            own = self.network.get_parameter(self.form.log_std) if self.log_std is None else self.log_std
            log_std = own.reshape(1, -1)
        mean = (output.float().reshape(-1, width) - self.middle) / self.stretch
        return torch.cat([mean, (log_std - self.stretch.log()).expand_as(mean)], 1)
