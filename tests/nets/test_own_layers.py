"""The kernels compute the layers that users bring as torch does, or leave the network to torch with the reason."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any
from unittest.mock import patch

import numpy as np
import pytest
import torch
from gymnasium import spaces
from kernels import assert_same_gradients, floats, kernels, needs_kernels
from own_tasks import examine, make_task
from torch import Tensor, nn
from torch.nn import functional as F

from slipstream.config.options import Net
from slipstream.nets import compiled_lstm
from slipstream.nets.own.compiled import TracedPolicy
from slipstream.nets.own.construction import make_module
from slipstream.nets.own.form import Form
from slipstream.nets.own.plan import Plan
from slipstream.nets.own.policy import OwnPolicy
from slipstream.nets.own.task import Task
from slipstream.nets.policy import flatten

pytestmark = needs_kernels
VECTORS = make_task()
IMAGES = make_task(spaces.Box(0, 255, (2, 37, 42), np.uint8))


class Call(nn.Module):
    def __init__(self, function: Callable[[Tensor], Tensor]) -> None:
        super().__init__()
        self.function = function

    def forward(self, x: Tensor) -> Tensor:
        return self.function(x)


ACTIVATIONS: list[Callable[[], nn.Module]] = [
    *(nn.ELU, nn.LeakyReLU, nn.GELU, nn.ReLU6, nn.SELU, nn.Sigmoid, nn.SiLU, nn.ReLU, nn.Tanh),
    partial(nn.ELU, 1.001, inplace=True),
    partial(nn.LeakyReLU, 0.2, inplace=True),
    partial(nn.LeakyReLU, 0),
    partial(nn.GELU, "tanh"),
    partial(nn.ReLU6, inplace=True),
    partial(Call, lambda x: F.elu(x, 0.3, True)),
    partial(Call, lambda x: F.elu_(x, 2.0)),
    partial(Call, lambda x: F.leaky_relu_(x, 1.5)),
    partial(Call, F.relu6),
]


class Stack(nn.Module):
    """Shared layers, and two heads that each begin with the layers of `make_own`."""

    def __init__(self, shared: list[nn.Module], width: int, make_own: Callable[[], list[nn.Module]] = list) -> None:
        super().__init__()
        self.shared = nn.Sequential(*shared)
        self.actor, self.critic = (nn.Sequential(*make_own(), nn.Linear(width, outputs)) for outputs in (3, 1))

    def forward(self, x: Tensor) -> Any:
        x = self.shared(x)
        return self.actor(x), self.critic(x)


class Recurrent(Stack):
    def __init__(self, shared: list[nn.Module], cell: nn.Module, after: list[nn.Module]) -> None:
        super().__init__(shared, cell.hidden_size)
        self.cell = cell
        self.after = nn.Sequential(*after)

    def forward(self, x: Tensor, state: Any) -> Any:
        x = self.shared(x)
        if isinstance(self.cell, nn.RNNBase):
            x, state = self.cell(x.unsqueeze(int(self.cell.batch_first)), state)
        else:
            state = self.cell(x, state)
            x = state[0] if isinstance(state, tuple) else state
        x = self.after(x.reshape(-1, self.cell.hidden_size))
        return self.actor(x), self.critic(x), state


def compare_with_autograd(network: nn.Module, task: Task, rng: np.random.Generator) -> None:
    """Use other values than the examination: they saturate the activations, and only the first steps are learned."""
    findings = examine(network, task)
    assert findings["uncovered"] == ""
    policy = OwnPolicy(make_module(network, task, 0, "Mine"), task, Form(**findings["form"]), Net())
    weights, gradient = flatten(policy)
    twin = TracedPolicy(kernels(), Plan.from_dict(findings["plan"]), task, weights.copy)
    for piece in twin.flat.pieces:
        size = 2 / np.sqrt(np.prod(piece.shape[1:]))
        piece.view_in(weights)[:] = floats(rng, *piece.shape) * size
    twin.flat.weights[:] = weights
    twin.flat.gradient[:] = 7  # it is set, and not added to
    T, B = int(rng.integers(2, 7)), int(rng.integers(1, 4 if task.has_bytes else 30))
    obs = 2 * floats(rng, T, B, *task.shape)
    if task.has_bytes:  # a background with a few other pixels, also at its edges
        obs = rng.integers(256, size=obs.shape, dtype=np.uint8)
        obs = np.where(rng.random(obs.shape) < rng.choice([0.002, 0.02, 1]), obs, obs[0, 0])
    state, starts = floats(rng, B, policy.state_size), rng.random((T, B)) < 0.3
    (params, value), _ = policy(*map(torch.from_numpy, (obs, state, starts)))
    expected = params.flatten(0, 1), value.flatten()
    for keep in (False, True):
        found = tuple(map(torch.from_numpy, twin.evaluate(obs, T * B, state, starts, keep)))
        torch.testing.assert_close(found, expected, rtol=1e-4, atol=2e-4)
    learned = (T - 1) * B
    by_outputs = floats(rng, learned, 3), floats(rng, learned)
    torch.autograd.backward([each[:learned] for each in expected], [*map(torch.from_numpy, by_outputs)])
    twin.backward(*by_outputs)
    assert_same_gradients(twin, gradient)


@pytest.mark.parametrize("seed", range(len(ACTIVATIONS)))
def test_an_activation_has_the_gradient_of_autograd(seed: int) -> None:
    rng = np.random.default_rng(seed)
    first, second = rng.choice([5, 16, 70, 130], 2).tolist()
    make = ACTIVATIONS[seed]
    network = Stack([nn.Linear(4, first), make()], second, lambda: [nn.Linear(first, second), make()])
    compare_with_autograd(network, VECTORS, rng)


@pytest.mark.parametrize("seed", range(len(ACTIVATIONS)))
def test_a_layer_normalization_has_the_gradient_of_autograd(seed: int) -> None:
    rng = np.random.default_rng(seed)
    width = int(rng.choice([7, 32, 64, 100]))

    def make_norm(size: int) -> nn.Module:
        norm = nn.LayerNorm(size, rng.choice([1e-5, 1e-3, 0.5]), rng.random() < 0.7, rng.random() < 0.7)
        if rng.random() < 0.2:
            norm.weight = None
        return norm

    def make_block(inputs: int) -> list[nn.Module]:
        rest = [make_norm(width), ACTIVATIONS[seed]()]
        return [nn.Linear(inputs, width, rng.random() < 0.7), *(rest if rng.random() < 0.6 else rest[::-1])]

    shared = [make_norm(4), *make_block(4)] if seed % 3 == 0 else make_block(4)
    network = Stack(shared, width, lambda: [make_norm(width)] if seed % 4 == 1 else make_block(width))
    compare_with_autograd(network, VECTORS, rng)


@pytest.mark.parametrize("seed", range(12))
def test_a_recurrent_layer_has_the_gradient_of_autograd(seed: int) -> None:
    rng = np.random.default_rng(seed)
    inputs, size = rng.choice([5, 16, 70], 2).tolist()
    make = [nn.GRUCell, nn.GRU, partial(nn.GRU, batch_first=True), nn.LSTMCell][seed % 4]
    after = [[], [nn.LayerNorm(size)], [nn.ELU(), nn.Linear(size, size), nn.Tanh()]][seed % 3]
    compare_with_autograd(Recurrent([nn.Linear(4, inputs), nn.Tanh()], make(inputs, size), after), VECTORS, rng)


@pytest.mark.parametrize("seed", range(4))
def test_the_kernels_compute_a_gru_within_a_network_of_torch(seed: int) -> None:
    rng = np.random.default_rng(seed)
    network = Recurrent([nn.Linear(4, 9), nn.Mish()], [nn.GRUCell, nn.GRU][seed % 2](9, 20), [])
    form = Form(**examine(network, VECTORS)["form"])
    assert form.unrolls
    given = [*map(torch.from_numpy, (floats(rng, 7, 5, 4), floats(rng, 5, 20), rng.random((7, 5)) < 0.3))]
    gradients = []
    for unrolls in (False, True):
        policy = OwnPolicy(network, VECTORS, replace(form, unrolls=unrolls), Net(), has_kernels=True)
        with patch.object(compiled_lstm, "learn", wraps=compiled_lstm.learn) as learn:
            (params, value), _ = policy(*given, carry=False)
        assert learn.called == unrolls
        loss = params.square().sum() + value.sum()
        gradients.append(torch.autograd.grad(loss, [*network.parameters()], retain_graph=True))
        torch.testing.assert_close(torch.autograd.grad(loss, [*network.parameters()]), gradients[-1])
    torch.testing.assert_close(*gradients, rtol=1e-4, atol=1e-4)


@pytest.mark.parametrize("seed", range(9))
def test_padded_convolutions_have_the_gradient_of_autograd(seed: int) -> None:
    rng = np.random.default_rng(seed)
    layers: list[nn.Module] = [Call(lambda x: x / 255)]
    for inputs, outputs in ((2, 16), (16, 16), (16, 5)):
        side, stride = int(rng.choice([1, 3, 3, 4, 5])), int(rng.integers(1, 3)) + (inputs == 2)
        padding = "same" if stride == 1 and side % 2 else int(rng.integers(inputs == 16, 4))
        layers += [nn.Conv2d(inputs, outputs, side, stride, padding, bias=rng.random() < 0.8)]
        layers += [ACTIVATIONS[seed]()] * (rng.random() < 0.9)
    features = nn.Sequential(*layers)(torch.zeros(1, *IMAGES.shape)).numel()
    compare_with_autograd(Stack([*layers, nn.Flatten()], features), IMAGES, rng)


@pytest.mark.parametrize(
    ("layers", "uncovered"),
    [
        ([nn.LeakyReLU(-1e-4)], "leaky_relu in the layer shared.1 (LeakyReLU)"),
        ([nn.ELU(-1)], "elu in"),
        ([Call(lambda x: torch._C._nn.elu(x, 1, 1.0001))], "elu in"),
        ([Call(lambda x: F.elu_(x, input_scale=1.0001))], "elu in"),
        ([nn.Hardtanh(0, 7)], "hardtanh in"),
        ([nn.ReLU(), nn.ReLU6()], "hardtanh in"),
        ([Call(lambda x: F.relu6(x / 0.9) / (1 / 0.9))], "arithmetic before relu6"),
        ([Call(lambda x: x / 2), nn.LayerNorm(8)], "arithmetic before layer_norm"),
        ([Call(lambda x: x / 2), nn.Linear(8, 8, bias=False), nn.LayerNorm(8)], "arithmetic before layer_norm"),
        ([Call(lambda x: F.layer_norm(x, (8,), torch.full((8,), 1.0001)))], "layer_norm in"),
        ([Call(lambda x: F.layer_norm(x.view(-1, 2, 4), (2, 4)).flatten(1))], "layer_norm in"),
        ([Call(lambda x: F.layer_norm(x.view(-1, 2, 4), (4,)).flatten(1))], "joins its layers"),
    ],
)
def test_an_argument_that_the_kernels_lack_leaves_the_network_to_torch(layers: list[nn.Module], uncovered: str) -> None:
    findings = examine(Stack([nn.Linear(4, 8), *layers], 8), VECTORS)
    assert uncovered in findings["uncovered"]
    assert findings["plan"] is None


@pytest.mark.filterwarnings("ignore:Using padding='same'")
@pytest.mark.parametrize(
    ("arguments", "uncovered"),
    [
        ({"padding": (1, 0)}, "conv2d in"),
        ({"padding": "same", "kernel_size": 2}, "conv2d in"),
        ({"padding": 2, "dilation": 2}, "conv2d in"),
        ({"padding": 1, "padding_mode": "replicate"}, "pad in"),
    ],
)
def test_other_padding_is_left_to_torch(arguments: dict[str, Any], uncovered: str) -> None:
    layers = [nn.Conv2d(2, 2, **{"kernel_size": 3} | arguments), nn.Flatten()]
    features = nn.Sequential(*layers)(torch.zeros(1, *IMAGES.shape)).numel()
    assert uncovered in examine(Stack(layers, features), IMAGES)["uncovered"]
