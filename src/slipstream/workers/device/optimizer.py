"""The counterpart of `SharedOptimizer` on a device: no operation here makes the host wait."""

from __future__ import annotations

import math
from collections.abc import Sequence

import numpy as np
import torch
from torch import Tensor

from slipstream.nets.device import DeviceCopy
from slipstream.nets.transfers import upload
from slipstream.rollout import Array
from slipstream.store.layout import Header, Slot
from slipstream.store.muon import list_spans_between
from slipstream.store.optimizer import STATE, SharedOptimizer
from slipstream.store.torch_arithmetic import TorchArithmetic, compute_muon_direction, follow_muon_direction


class DeviceOptimizer:
    """Holds the weights, the optimizer's moments and the target network on the device, and updates them there.

    Attributes:
        state: these, and last the number of the optimizer's steps.
        version, target_version: as the host counts them, ahead of the device.
    """

    def __init__(self, shared: SharedOptimizer, networks: Sequence[DeviceCopy], max_norm: float) -> None:
        """`shared` has the settings. `networks` are the online network and, if any, the target network or magnet."""
        self.shared, self.max_norm = shared, max_norm
        self.arithmetic = TorchArithmetic(shared.kind, shared.epsilon, shared.decay, flush=False)
        self.weights, self.gradient = networks[0].weights, networks[0].gradient
        self.moments = [torch.zeros_like(self.weights) for _ in STATE[shared.kind]]
        self.targets = [network.weights for network in networks[1:]]
        self.counter = self.weights.new_zeros(1)
        self.state = [self.weights, *self.moments, *self.targets, self.counter]
        self.gradient_parts = self.gradient.tensor_split(shared.networks)
        self.elementwise_parts = list_spans_between((each.span for each in shared.matrices), len(self.weights))
        self.version = self.target_version = 0
        decays = np.zeros(len(self.weights) if shared.weight_decay else 0, np.float32)
        for first, end in shared.decaying:
            decays[first:end] = shared.weight_decay
        self.decays = upload(decays, self.weights.device)

    def _list_arrays(self, slot: Slot) -> list[Array]:
        """List a slot's counterparts of `state`."""
        names = (*STATE[self.shared.kind], *("target" for _ in self.targets), "step")
        return [slot.weights, *(slot.optimizer[name] for name in names)]

    def load_state(self, slot: Slot) -> None:
        """Continue from a published version."""
        for tensor, array in zip(self.state, self._list_arrays(slot), strict=True):
            tensor.copy_(torch.from_numpy(array))
        self.version, self.target_version = slot.version, int(slot.numbers[Header.TARGET])

    def store_state(self, slot: Slot, downloaded: Sequence[Array], version: int) -> None:
        """Write the downloaded `state` of a version into a slot that is about to be published."""
        for array, new in zip(self._list_arrays(slot), downloaded, strict=True):
            array[:] = new
        slot.numbers[Header.VERSION] = version
        slot.numbers[Header.TARGET] = min(version, self.target_version)

    def count_update(self) -> float:
        """Count the next update, and return its Polyak coefficient of the target network."""
        self.version += 1
        tau = self.shared.target_update(self.version - self.target_version) if self.shared.target_update else 0.0
        if tau:
            self.target_version = self.version
        return tau

    def clip_gradient(self) -> list[Tensor]:
        """Scale each network's gradient to a norm of at most `max_norm`, and return the norms before that."""
        norms = [torch.linalg.vector_norm(part) for part in self.gradient_parts]
        if self.max_norm:
            for part, norm in zip(self.gradient_parts, norms, strict=True):
                part.div_((norm / self.max_norm).clamp_(min=1))
        return norms

    def apply_gradient(self, learning_rate: Tensor | float, tau: Tensor | float) -> None:
        """Make the next version."""
        spans = [slice(*span) for span in self.shared.resting]
        before = [[(tensor[span], tensor[span].clone()) for tensor in (self.weights, *self.moments)] for span in spans]
        if self.shared.weight_decay:
            self.weights.mul_(1 - learning_rate * self.decays)
        self.weights.add_(self._compute_unit_step().mul_(learning_rate))
        for span, pairs in zip(spans, before, strict=True):  # such as TD3's actor between its updates
            has_gradient = self.gradient[span].any()
            for new, old in pairs:
                torch.where(has_gradient, new, old, out=new)
        for first, *shape in self.shared.unit_columns:
            matrices = self.weights[first : first + math.prod(shape)].view(shape)
            matrices.div_(torch.linalg.vector_norm(matrices, dim=1, keepdim=True))
        if self.targets and (isinstance(tau, Tensor) or tau):
            self.targets[0].lerp_(self.weights, tau)

    def _compute_unit_step(self) -> Tensor:
        """Update the moments, and return the step for a learning rate of 1. Not every optimizer takes a tensor."""
        step = torch.zeros_like(self.weights)
        self.counter.add_(1)
        for part in self.elementwise_parts:
            tensors = [tensor[part] for tensor in (step, *self.moments)]
            count = self.counter[0].clone() if self.shared.kind == "rmsprop" else self.counter[0]  # which counts too
            self.arithmetic.step_tensors(self.gradient[part], tensors, count, 1.0)
        for matrix in self.shared.matrices:
            gradient, own_step, momentum = map(matrix.view_in, (self.gradient, step, self.moments[0]))
            follow_muon_direction(gradient, compute_muon_direction(gradient, momentum), own_step, momentum, 1.0)
        return step
