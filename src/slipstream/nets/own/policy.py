"""A module of the user's with the interface of `nets.policy.Policy`."""

from __future__ import annotations

from contextlib import nullcontext
from dataclasses import replace
from typing import Any

import torch
from torch import Tensor, nn

from slipstream.config.options import Net
from slipstream.nets.own.examination.draws import draw_observations, draw_state
from slipstream.nets.own.family import Family
from slipstream.nets.own.form import DISTRIBUTION, MEANS, Form, call_module, join_state
from slipstream.nets.own.keras_model import KerasModule
from slipstream.nets.own.parameters import read_gaussian, read_log_std, read_logits
from slipstream.nets.own.task import Task
from slipstream.nets.own.unrolling import act_in_kernels, has_plain_cells, unroll_cells
from slipstream.nets.policy import Policy
from slipstream.nets.transfers import move
from slipstream.nets.user_modules.buffers import Roles, assign_roles, store_buffers
from slipstream.nets.user_modules.frozen import set_module_mode


class DrawnNoise(nn.Module):
    """The standard normal numbers that a module's `forward` gets in the place of those that it draws."""

    values: Tensor

    def __init__(self, count: int) -> None:
        super().__init__()
        self.register_buffer("values", torch.zeros(count))
        store_buffers(self)
        assign_roles(self, Roles(noise=["values"], redraws={"": "draw"}))

    def draw(self) -> None:
        """Draw new ones."""
        self.values.normal_()


def set_up_policy(policy: Any, task: Task, form: Form, net: Net) -> None:
    """Give a policy of the user's modules the attributes that `Policy` has for its own parts."""
    nn.Module.__init__(policy)
    policy.shape = task.shape
    policy.head = task.head
    policy.net = net
    policy.task = task
    policy.form = form
    policy.precision = "float32"
    policy.auxiliary_losses = None
    policy.torso = policy.value_torso = policy.core = policy.own = None
    policy.spread = policy.ensemble = policy.novelty = policy.log_std = None
    policy.register_buffer("middle", torch.from_numpy(task.middle.copy()), persistent=False)
    policy.register_buffer("stretch", torch.from_numpy(task.stretch.copy()), persistent=False)
    policy.drawn_noise = DrawnNoise(form.noise) if form.noise else None


def call_network(policy: Any, module: nn.Module, obs: Tensor, state: Tensor) -> list[Any]:
    """Call the module with the policy's noise, and keep the loss that it adds while a gradient is computed."""
    form = policy.form
    noise = None if policy.drawn_noise is None else policy.drawn_noise.values
    outputs = call_module(module, form, policy.task, obs, state, noise=noise)
    if torch.is_grad_enabled() and policy.auxiliary_losses is not None:
        losses = [] if form.loss is None else [outputs[form.loss].float().mean()]
        losses += module.penalties if isinstance(module, KerasModule) else []
        policy.auxiliary_losses += [sum(losses)] if losses else []
    return outputs


class OwnPolicy(Policy):
    """`network` is the user's module. Its continuous actions are in the environment's units, as in the user's loop."""

    middle: Tensor
    stretch: Tensor
    task: Task
    form: Form
    family: Family | None

    def __init__(self, network: nn.Module, task: Task, form: Form, net: Net, has_kernels: bool = False) -> None:
        set_up_policy(self, task, form, net)
        self.has_kernels = has_kernels
        if form.meaning == MEANS and not form.log_std and form.spread is None:
            self.log_std = nn.Parameter(net.log_std + self.stretch.log())
        self.network = network
        self.family = self._find_family()
        if self.family is not None:
            self.head = replace(task.head, family=self.family)

    def _find_family(self) -> Family | None:
        if not self.form.is_any_distribution:
            return None
        examples = []
        with torch.no_grad():
            for rows in (2, 3):
                obs, state = draw_observations(self.task, rows), draw_state(self.network, self.form, rows)
                examples.append(call_network(self, self.network, obs, state)[self.form.policy])
        return Family(examples[0], examples[1], self.task)

    @property
    def state_size(self) -> int:
        """Width of the recurrent state of one row."""
        return self.form.state_size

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
        with torch.autocast(obs.device.type, torch.bfloat16) if is_half else nullcontext():
            if not self.state_size:
                params, value, _ = self._compute_rows(obs.reshape(T * B, *self.shape), state)
            elif self.form.unrolls and not carry and (starts.is_cpu or has_plain_cells(self.network)):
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
            own_params, value, outputs = self._compute_rows(obs[t], before)
            state = join_state(self.form, outputs)
            params.append(own_params)
            values.append(value)
        return torch.cat(params), torch.cat(values), state

    def _compute_rows(self, obs: Tensor, state: Tensor) -> tuple[Tensor, Tensor, list[Any]]:
        form = self.form
        outputs = call_network(self, self.network, obs, state)
        params = self.read_parameters(outputs, obs.shape[0])
        value = torch.zeros_like(params[:, 0]) if form.value is None else outputs[form.value].float().reshape(-1)
        return params, value, outputs

    def read_parameters(self, outputs: list[Any], rows: int) -> Tensor:
        """Return the parameters of the head, `[rows, P]`."""
        form = self.form
        output = outputs[form.policy]
        if not self.task.is_continuous:
            return read_logits(outputs[form.policy : form.policy + form.policies], form.meaning, self.task)
        if self.family is not None:
            return self.family.pack(output, rows)
        output = read_gaussian(output)[0] if form.meaning == DISTRIBUTION else output
        mean = (output.float().reshape(-1, self.task.width) - self.middle) / self.stretch
        return torch.cat([mean, (self.read_log_std(outputs) - self.stretch.log()).expand_as(mean)], 1)

    def read_log_std(self, outputs: list[Any]) -> Tensor:
        """Return the log standard deviations of a Gaussian, in the environment's units."""
        if self.form.meaning == DISTRIBUTION or self.form.spread is not None:
            return read_log_std(outputs, self.form, self.task.width)
        own = self.network.get_parameter(self.form.log_std) if self.log_std is None else self.log_std
        return own.reshape(1, -1)
