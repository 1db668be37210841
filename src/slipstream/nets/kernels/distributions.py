"""Samples, log-probabilities and entropies of action distributions; `nets/heads.py` defines them."""

from __future__ import annotations

import math

import numpy as np

from slipstream.nets.distributions import Head
from slipstream.nets.kernels.layers import ACTIVATIONS
from slipstream.nets.kernels.library import Library
from slipstream.nets.kernels.parameters import F32
from slipstream.rollout import Array


class Distribution:
    """The distribution of a head, with parameters `[N, P]`."""

    def __init__(self, library: Library, head: Head) -> None:
        self.library, self.kind = library, head.kind
        self.sizes = np.array(head.sizes if head.choices else (), np.int64)
        self.components = math.prod(head.action_shape)
        self.identity = np.zeros(self.components, F32), np.ones(self.components, F32)  # a mean and a scale

    def sample(self, params: Array, rng: np.random.Generator, mask: Array | None = None) -> Array:
        """Actions `[N, ...]`, as `nets.distributions.sample`; takes one number of `rng`."""
        return self.as_actions(self.draw(params, rng.bit_generator.random_raw(), None, mask))

    def draw(self, params: Array, key: int, counter: Array | None, mask: Array | None = None) -> Array:
        """Sample floats `[N, components]` with kernels alone; `counter` adds to the key."""
        if self.kind == "squashed":
            return self.squash(params, key, counter)[0]
        action = np.empty((len(params), self.components), F32)
        if self.kind == "noisy":
            return self._add_action_noise(params, key, counter, action)
        self.library.sample(self.sizes, params, _to_contiguous_mask(mask), key, counter, action)
        return action

    def as_actions(self, drawn: Array) -> Array:
        """Give the result of `draw` the dtype and the shape of actions."""
        if self.kind == "categorical":
            return drawn.astype(np.int64).reshape(-1)
        return drawn.astype(np.int64) if self.kind == "multi" else drawn

    def _add_action_noise(self, params: Array, key: int, counter: Array | None, action: Array) -> Array:
        library = self.library
        library.assign(params[:, : self.components], False, action)
        library.activate(ACTIVATIONS["tanh"], 0.0, action, action)
        squashed = np.empty(params.shape, F32)
        library.assign(params, False, squashed)
        library.assign(action, False, squashed[:, : self.components])
        library.sample(self.sizes, squashed, None, key, counter, action)
        library.standardize(action, *self.identity, 1.0, action)  # clips
        return action

    def tanh(self, x: Array) -> Array:
        """tanh with the same bits on every CPU, which NumPy's does not have."""
        y = np.array(x, order="C")
        self.library.activate(ACTIVATIONS["tanh"], 0.0, y, y)
        return y

    def squash(self, params: Array, key: int, counter: Array | None = None) -> tuple[Array, Array, Array]:
        """Reparameterized actions in (-1, 1), their scaled noise and log-probabilities; `counter` adds to the key."""
        shape = len(params), self.components
        action, spread, log_prob = np.empty(shape, F32), np.empty(shape, F32), np.empty(shape[0], F32)
        self.library.squash(params, key, counter, action, spread, log_prob)
        return action, spread, log_prob

    def evaluate(self, params: Array, action: Array, mask: Array | None = None) -> tuple[Array, Array, Array]:
        """log pi(a|s) and the entropy, both `[N]`, and the derivatives that `backward` needs."""
        n, width = params.shape
        log_prob, entropy, kept = np.empty(n, F32), np.empty(n, F32), np.empty((n, 2 * width), F32)
        actions = np.ascontiguousarray(action, F32).reshape(n, self.components)
        self.library.evaluate(self.sizes, params, _to_contiguous_mask(mask), actions, log_prob, entropy, kept)
        return log_prob, entropy, kept

    def backward(self, kept: Array, by_log_prob: Array, by_entropy: Array) -> Array:
        """The gradient `[N, P]` of the parameters."""
        by_params = np.empty((len(kept), kept.shape[1] // 2), F32)
        self.library.evaluate_backward(kept, by_log_prob, by_entropy, by_params)
        return by_params

    def log_prob(self, params: Array, action: Array, mask: Array | None = None) -> Array:
        """log pi(a|s), `[...]`, for parameters `[..., P]`."""
        return self.evaluate(params.reshape(-1, params.shape[-1]), action, mask)[0].reshape(params.shape[:-1])


def _to_contiguous_mask(mask: Array | None) -> Array | None:
    return None if mask is None else np.ascontiguousarray(mask, bool)
