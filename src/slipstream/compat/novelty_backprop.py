"""Random network distillation without autograd: `Novelty` written out in NumPy, where its networks are plain layers."""

from __future__ import annotations

from typing import cast

import numpy as np

from slipstream.compat.numpy_backprop import MlpLayers, view_linear_layer
from slipstream.nets.novelty import Novelty
from slipstream.nets.torsos.mlp.module import MLP
from slipstream.rollout import Array


class NoveltyDerivative:
    """The forward and backward pass of `Novelty`, on its own weights and gradients."""

    def __init__(self, novelty: Novelty) -> None:
        """`novelty` is part of a policy that has been flattened, so that its gradients are there."""
        self.fixed_torso, self.torso = (MlpLayers(cast(MLP, t)) for t in (novelty.fixed_torso, novelty.torso))
        self.inputs = cast(MLP, novelty.torso).prepare_numpy_inputs
        self.fixed, self.guess, self.value = (
            view_linear_layer(layer) for layer in (novelty.fixed, novelty.guess, novelty.value)
        )

    def _compute_error(self, seen: Array) -> tuple[Array, Array]:
        """The prediction error `[N, outputs]`, and the predictor's features `[N, F]`."""
        x = self.inputs(seen)
        features = self.torso.forward(x)
        wrong = self.guess.forward(features)
        wrong -= self.fixed.forward(self.fixed_torso.forward(x))
        return wrong, features

    def predict(self, seen: Array) -> tuple[Array, Array]:
        """As `Novelty.predict`."""
        wrong, features = self._compute_error(seen)
        return np.einsum("nk,nk->n", wrong, wrong) / np.float32(wrong.shape[1]), self.value.forward(features)[:, 0]

    def learn(self, seen: Array, target: Array, weight: Array) -> float:
        """As `Novelty.learn`."""
        wrong, features = self._compute_error(seen)
        error = self.value.forward(features)[:, 0] - target
        self.value.backward(features, (error * weight / np.float32(len(seen)))[:, None])
        loss = float(np.vdot(wrong, wrong)) / wrong.size
        wrong *= np.float32(2 / wrong.size)
        self.guess.backward(features, wrong)
        self.torso.backward(wrong @ self.guess.w)
        return loss


def make_derivative(novelty: Novelty) -> NoveltyDerivative | None:
    """The derivative where observations go through plain layers; None for others."""
    return NoveltyDerivative(novelty) if type(novelty.torso) is MLP else None
