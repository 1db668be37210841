"""Gives the last layers of a module of the user's the values with which it has wanted outputs in every state."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

import numpy as np
import torch
from torch import Tensor
from torch.nn.utils import parameters_to_vector

from slipstream.errors import USER_ERRORS
from slipstream.nets.own.roles import Measure, Probe
from slipstream.nets.parameter_roles import Layer
from slipstream.rollout import Array

MAX_STEPS = 40
MAX_HALVINGS = 20
EXACT = 1e-9  # an error at which the search ends
TOLERANCE = 1e-4  # of a raw action, a logit or a log standard deviation


def solve_last_layers(probe: Probe, layers: Sequence[Layer], measure: Measure, wanted: Array) -> dict[str, Array]:
    """Return the new values of the layers' parameters, by their names. The policy stays as it is.

    The result is empty if the outputs would not be the wanted ones, or if the layers could not learn from there.
    """
    weights = {name for layer in layers for name in layer.weights}
    biases = [name for name in probe.parameters if name not in weights and any(name in each.biases for each in layers)]
    target = torch.as_tensor(wanted, dtype=torch.float32)
    with suppress(*USER_ERRORS), probe.try_changes():
        for name in weights:
            probe.parameters[name].zero_()
        trained = [probe.parameters[name] for name in biases if probe.parameters[name].requires_grad]
        for _ in range(MAX_STEPS if trained else 0):
            if not _improve_biases(trained, measure, target):
                break
        can_learn = not weights or not weights.isdisjoint(probe.list_effective_parameters(measure))
        if can_learn and (measure() - target).abs().max() < TOLERANCE:
            return {name: probe.parameters[name].detach().numpy().copy() for name in (*weights, *biases)}
    return {}


def _improve_biases(biases: Sequence[Tensor], measure: Measure, target: Tensor) -> bool:
    """Make a step of Gauss and Newton, as a squashing function may follow a bias. Tell whether the error has fallen."""
    with torch.enable_grad():
        errors = measure()[0] - target
        rows = [torch.autograd.grad(each, biases, retain_graph=True, materialize_grads=True) for each in errors]
    if errors.norm() < EXACT:
        return False
    jacobian = torch.stack([torch.cat([part.flatten() for part in row]) for row in rows]).double().numpy()
    step = torch.from_numpy(np.linalg.lstsq(jacobian, errors.detach().double().numpy(), rcond=1e-6)[0]).float()
    before = parameters_to_vector(biases)
    for halvings in range(MAX_HALVINGS):
        _assign_vector(before - step / 2**halvings, biases)
        with suppress(*USER_ERRORS):  # a distribution refuses a negative scale
            if (measure()[0] - target).norm() < errors.norm():
                return True
    _assign_vector(before, biases)
    return False


def _assign_vector(vector: Tensor, parameters: Sequence[Tensor]) -> None:
    for parameter, part in zip(parameters, torch.split(vector, [each.numel() for each in parameters]), strict=True):
        parameter.copy_(part.reshape(parameter.shape))
