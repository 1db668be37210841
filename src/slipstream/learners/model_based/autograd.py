"""The gradients of an algorithm's `Losses` by torch."""

from __future__ import annotations

from functools import partial

import numpy as np
import torch
from torch import Tensor, from_numpy

from slipstream.algos.mbpg import Imagined, Losses, Networks, Plant, Sequences
from slipstream.config.machine import set_torch_threads
from slipstream.config.run import Run
from slipstream.nets.skip_mlp import SkipMLP, apply_layers
from slipstream.rollout import Array

ACTIVATIONS = {"relu": torch.relu, "tanh": torch.tanh, "silu": torch.nn.functional.silu}


class TorchGradients:
    """See `gradients.Gradients`. Its tensors share the memory of the weights."""

    def __init__(self, run: Run, sizes: Networks[SkipMLP], weights: Networks[Array], plant: Plant[Array]) -> None:
        assert run.traits.Losses is not None
        set_torch_threads(1)
        layers = []
        nets = []
        for size, flat in zip(sizes, weights, strict=True):
            layers.append([from_numpy(layer).requires_grad_() for layer in size.view_layers(flat)])
            nets.append(partial(apply_layers, layers[-1], ACTIVATIONS[size.activation]))
        self.layers = Networks(*layers)
        tensors: Plant[Tensor] = Plant._make(
            from_numpy(each) if isinstance(each, np.ndarray) else each for each in plant
        )
        self.losses: Losses = run.traits.Losses(run.algo, Networks(*nets), tensors)

    def predict_changes(self, start: Array, actions: Array, given: Array) -> Array:
        """Predict the changes `[T, B, features]` under given actions."""
        z = from_numpy(start)
        changes = []
        with torch.no_grad():
            for action, exogenous in zip(from_numpy(actions), from_numpy(given), strict=True):
                changes.append(self.losses.predict_change(z, action, exogenous))
                z = self.losses.advance_state(z, action, changes[-1])
        return torch.stack(changes).numpy()

    def estimate_values(self, states: Array) -> Array:
        """Estimate V of `[N, Z]`."""
        with torch.no_grad():
            return self.losses.estimate_value(from_numpy(states)).numpy()

    @torch.enable_grad()
    def differentiate_model(self, real: Sequences[Array]) -> tuple[float, Array]:
        """See `Losses.compute_model_loss`."""
        return _differentiate(self.losses.compute_model_loss(Sequences(*map(from_numpy, real))), self.layers.model)

    @torch.enable_grad()
    def differentiate_reward(self, outcomes: Array, rewards: Array, terminated: Array) -> tuple[float, Array]:
        """See `Losses.compute_reward_loss`."""
        loss = self.losses.compute_reward_loss(*map(from_numpy, (outcomes, rewards, terminated)))
        return _differentiate(loss, self.layers.reward)

    @torch.enable_grad()
    def differentiate_policy(self, real: Sequences[Array], noise: Array) -> tuple[float, Array, Imagined[Array]]:
        """See `Losses.compute_policy_loss`."""
        loss, imagined = self.losses.compute_policy_loss(Sequences(*map(from_numpy, real)), from_numpy(noise))
        return *_differentiate(loss, self.layers.policy), Imagined(*(each.detach().numpy() for each in imagined))

    @torch.enable_grad()
    def differentiate_critic(self, states: Array, targets: Array, weights: Array) -> tuple[float, Array]:
        """See `Losses.compute_critic_loss`."""
        loss = self.losses.compute_critic_loss(*map(from_numpy, (states, targets, weights)))
        return _differentiate(loss, self.layers.critic)

    @torch.enable_grad()
    def differentiate_clone(self, obs: Array, advice: Array) -> tuple[float, Array]:
        """See `Losses.compute_clone_loss`."""
        return _differentiate(self.losses.compute_clone_loss(from_numpy(obs), from_numpy(advice)), self.layers.policy)


def _differentiate(loss: Tensor, layers: list[Tensor]) -> tuple[float, Array]:
    gradients = torch.autograd.grad(loss, layers)
    return loss.item(), torch.cat([gradient.ravel() for gradient in gradients]).numpy()
