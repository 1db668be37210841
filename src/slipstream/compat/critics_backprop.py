"""The hand-written backward pass of `ActorCritic`.

An update's time is dominated by its sixteen matrix multiplications. So inputs to the same layers are batched, and the
backward pass skips rows and units with zero gradient. Gradients agree with autograd's to 1e-5.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, cast

import numpy as np
import torch
from torch import Tensor

from slipstream.nets.actor_critic import ActorCritic
from slipstream.nets.torsos.mlp.module import MLP
from slipstream.rollout import Array

Room = dict[int, list[Array]]  # buffers for the hidden activations, by batch size
Gradients = list[tuple[Tensor, Tensor]]  # by weights and biases of each layer
MIN_SPARSE_LAYER_SIZE = 192 * 192  # the layer size from which skipping inactive units pays,
GATHER_COST_ROWS = 180  # and the cost of gathering the active ones, in rows of the matrix multiplication
THROUGH_RELU, THROUGH_TANH = torch.ops.aten.threshold_backward.grad_input, torch.ops.aten.tanh_backward.grad_input
SILU, THROUGH_SILU = torch.ops.aten.silu.out, torch.ops.aten.silu_backward.grad_input


class DenseLayers:
    """Fully connected layers with an activation between them; `weights [inputs, outputs]` may be turned views."""

    def __init__(self, weights: list[Tensor], biases: list[Tensor], gradients: Gradients, activation: str) -> None:
        self.steps, self.gradients = list(zip(weights, biases, strict=True)), gradients
        self.relu, self.silu = activation == "relu", activation == "silu"
        self.turned = [w.t() for w in weights]
        self.widths = [w.shape[0] for w in weights]
        self.results: Room = {}
        self.folds = (
            self.relu
            and len(weights) > 2
            and weights[-1].shape[1] == 1
            and weights[-2].numel() >= MIN_SPARSE_LAYER_SIZE
        )
        self.seen: list[Array] = []  # what went into each layer
        self.sums: list[Tensor] = []  # the pre-activations, which SiLU's derivative needs

    def _begin(self, inputs: Array) -> None:
        rows = len(inputs)
        if rows not in self.results:
            self.results[rows] = [torch.empty(rows, width).numpy() for width in self.widths[1:]]
        self.seen, self.sums = [inputs, *self.results[rows]], []

    def forward(self, inputs: Array) -> Array:
        """`[N, outputs]`."""
        self._begin(inputs)
        x, *results = map(torch.from_numpy, self.seen)
        for (w, b), out in zip(self.steps, results, strict=False):
            if self.silu:
                self.sums.append(torch.addmm(b, x, w))
                x = SILU(self.sums[-1], out=out)
            else:
                x = torch.addmm(b, x, w, out=out)
                x = x.relu_() if self.relu else x.tanh_()
        w, b = self.steps[-1]
        return torch.addmm(b, x, w).numpy()

    def backward(self, grad: Array, first: int, learned: int) -> Array:
        """Fill the gradients; returns the gradient with respect to the sums of the first layer, `[M, units]`.

        Args:
            grad: `[M, outputs]`, the gradient with respect to M of the rows that came out.
            first: the first of these.
            learned: of these, how many from the first on the layers learn from.
        """
        seen = [torch.from_numpy(x[first : first + len(grad)]) for x in self.seen]
        found, layer = torch.from_numpy(grad), len(seen) - 1
        while True:
            self._fill(layer, seen[layer][:learned], found[:learned])
            if not layer:
                return found.numpy()
            if (
                self.folds
                and layer == len(seen) - 1
                and (two := self._backpropagate_last_layers(found, seen, learned)) is not None
            ):
                found, layer = two, layer - 1
            else:  # of one column the product is quicker without the library's
                found = found * self.turned[layer] if found.shape[1] == 1 else found @ self.turned[layer]
            if self.relu:
                THROUGH_RELU(found, seen[layer], 0, grad_input=found)
            elif self.silu:
                THROUGH_SILU(found, self.sums[layer - 1][first : first + len(grad)], grad_input=found)
            else:
                THROUGH_TANH(found, seen[layer], grad_input=found)
            layer -= 1

    def backpropagate_split(self, grad: Array, learned: int, first: int) -> Array:
        """Backpropagate: weight gradients from the first rows, input gradients (from input `first` on) for the others.

        Rows with zero gradient are skipped: only the minimum critic passes a gradient to the policy.
        """
        found = np.zeros((len(grad) - learned, self.widths[0] - first), np.float32)
        telling = np.flatnonzero(grad[learned:].any(1))
        if len(telling) < len(found):
            rows, end = telling + learned, learned + len(telling)
            for seen in [x.numpy() for x in self.sums] or self.seen[1:]:
                seen[learned:end] = seen.take(rows, 0)
            grad = np.concatenate([grad[:learned], grad[rows]])
        sums = self.backward(grad, 0, learned)
        found[telling] = sums[learned:] @ self.turned[0].numpy()[:, first:]
        return found

    def _fill(self, layer: int, seen: Tensor, grad: Tensor) -> None:
        w, b = self.gradients[layer]
        if layer or w.is_contiguous():
            torch.mm(seen.t(), grad, out=w)
        else:  # straight into a turned view of a few rows takes five times as long
            w.copy_(seen.t() @ grad)
        torch.sum(grad, 0, out=b)

    def _backpropagate_last_layers(self, grad: Tensor, seen: list[Tensor], learned: int) -> Tensor | None:
        """Fill the last hidden layer's gradients and return its input gradient; None if that saves nothing.

        With one output, a unit's gradient is the output's times the unit's weight where the unit is active. So units
        that are active in all rows share one column, as do those that are never active: often half of a critic's units.
        """
        rows = len(grad) + learned  # of both products
        if rows < 2 * GATHER_COST_ROWS:
            return None
        *_, before, units = seen
        always = units.amin(0).numpy() > 0
        (others,) = ((units.amax(0).numpy() > 0) ^ always).nonzero()
        if rows * (1 - len(others) / len(always)) < GATHER_COST_ROWS:
            return None
        # columns: off, on, the others, and some more for a width that the library is quick with
        picked, column = np.zeros(-(-(2 + len(others)) // 8) * 8, np.int64), always.astype(np.int64)
        picked[2 : 2 + len(others)], column[others] = others, np.arange(2, 2 + len(others))
        pick, spread = torch.from_numpy(picked), torch.from_numpy(column)
        w, out = self.steps[-2][0], self.turned[-1][0]
        on = units.index_select(1, pick).sign_()
        on.numpy()[:, :2] = 0, 1
        on *= grad
        dw, db = self.gradients[-2]
        torch.index_select(before[:learned].t() @ on[:learned], 1, spread, out=dw).mul_(out)
        np.multiply(on[:learned].sum(0).numpy()[column], out.numpy(), out=db.numpy())
        weights = out.numpy()[picked]
        weights[2 + len(others) :] = 0
        back = w.index_select(1, pick).mul_(torch.from_numpy(weights))
        back.numpy()[:, 1] = w.numpy() @ (out.numpy() * always)
        return on @ back.t()


class ActorCriticDerivative:
    """The forward and backward pass of `ActorCritic`, on arrays, as NumPy has less overhead than torch."""

    def __init__(self, policy: ActorCritic, learns: bool = True, layers: type[DenseLayers] = DenseLayers) -> None:
        """`policy` has been flattened, so that its gradients are there; one that does not learn needs less memory."""
        self.policy, self.inputs, activation = policy, policy.torso.prepare_numpy_inputs, policy.net.activation
        linear: list[Any] = [*cast(Any, policy.torso).layers, policy.pi]
        self.actor = layers(
            [layer.weight.detach().t() for layer in linear],
            [layer.bias.detach() for layer in linear],
            [(layer.weight.grad.t(), layer.bias.grad) for layer in linear],
            activation,
        )
        pairs: list[Any] = list(zip(policy.weights, policy.biases, strict=True))
        self.critics = [
            layers(
                [w.detach()[c] for w, _ in pairs],
                [b.detach()[c, 0] for _, b in pairs],
                [(w.grad[c], b.grad[c, 0]) for w, b in pairs],
                activation,
            )
            for c in range(policy.critics.count)
        ]
        if not learns:
            for critic in self.critics:  # one critic at a time, so that its buffers stay in the CPU cache
                critic.results = self.critics[0].results
        self.log_temperature = policy.log_temperature

    def act(self, obs: Array) -> Array:
        """The policy network's outputs `[N, outputs]`."""
        return self.actor.forward(self.inputs(obs))

    def improve(self, grad: Array, first: int) -> None:
        """Fill the policy's gradients from the gradient of its last outputs, from row `first` on."""
        self.actor.backward(grad, first, len(grad))

    def q_values(self, obs: Array, action: Array) -> Array:
        """Values `[critics, N, quantiles]`."""
        return np.stack(self.judge_each(obs, action, len(obs)))

    judge = q_values  # as in `ActorCritic`

    def judge_each(self, obs: Array, action: Array, others: int) -> list[Array]:
        """Values `[N, quantiles]` of the first critic, and `[others, quantiles]`, of the first rows, of the others."""
        x = np.concatenate([self.inputs(obs), action], -1)
        return [critic.forward(x if c == 0 else x[:others]) for c, critic in enumerate(self.critics)]

    def learn(self, grads: Sequence[Array] | Array, learned: int) -> Array:
        """Fill the critics' gradients from the first rows of the gradient with respect to the last Q-values.

        Returns the action gradient of the other rows, `[N - learned, components]`.
        """
        at = self.critics[0].widths[0] - self.policy.head.action_shape[0]
        each = reversed(list(zip(self.critics, grads, strict=True)))
        found = [critic.backpropagate_split(grad, learned, at) for critic, grad in each]
        return np.asarray(sum(f for f in found if len(f)))


def make_derivative(
    policy: ActorCritic, learns: bool = True, layers: type[DenseLayers] = DenseLayers
) -> ActorCriticDerivative | None:
    """The derivative where torso and critics are plain layers; None for any other."""
    plain = type(policy.torso) is MLP and policy.encoder is None and not policy.critics.layer_norm
    return ActorCriticDerivative(policy, learns, layers) if plain else None
