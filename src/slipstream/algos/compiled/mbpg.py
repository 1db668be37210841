"""The gradients of `algos/mbpg.py` in kernels."""

from __future__ import annotations

import numpy as np

from slipstream.algos import mbpg
from slipstream.algos.mbpg import Hyperparameters, Imagined, Networks, Plant, Sequences
from slipstream.nets.kernels.skip_mlp import TO_INPUTS, TO_WEIGHTS, CompiledSkipMLP
from slipstream.rollout import Array

MIN_WEIGHT = 1e-10  # the gradients of less would become denormal numbers, which are slow


def accumulate_returns(rewards: Array, discounts: Array, last: Array) -> Array:
    """Compute R_t = r_t + discount_t R_t+1 for t = 0 to T, where R_T is `last`."""
    returns = np.concatenate([rewards, last[None]])
    for t in reversed(range(len(rewards))):
        returns[t] += discounts[t] * returns[t + 1]
    return returns


def _compute_termination(logit: Array) -> Array:
    return np.asarray(0.5 + 0.5 * np.tanh(0.5 * (logit + mbpg.TERMINATION_PRIOR)))


class CompiledGradients:
    """See `learners.model_based.gradients.Gradients`."""

    def __init__(self, hyper: Hyperparameters, nets: Networks[CompiledSkipMLP], plant: Plant[Array]) -> None:
        self.hyper = hyper
        self.nets = nets
        self.plant = plant
        self.library = nets.model.library
        self.features = len(plant.ratio)
        self.state_size = nets.critic.sizes.inputs

    def predict_changes(self, start: Array, actions: Array, given: Array) -> Array:
        """Predict the changes `[T, B, features]` under given actions."""
        if len(actions) == 1:  # the whole replay buffer needs no tape
            outputs = self.nets.model.forward(np.hstack([start, actions[0], given[0]]))
            return np.asarray(outputs * self.plant.modelled + given)
        _, outcomes, _ = self._roll_out(start, actions, given, None)
        return outcomes[..., self.features : 2 * self.features]

    def estimate_values(self, states: Array) -> Array:
        """Estimate V of `[N, Z]`."""
        return self.nets.critic.forward(states)[:, 0] / (1 - self.hyper.gamma)

    def differentiate_model(self, real: Sequences[Array]) -> tuple[float, Array]:
        """See `Losses.compute_model_loss`."""
        changes = slice(self.features, 2 * self.features)
        x, outcomes, _ = self._roll_out(real.start, real.actions, real.given, None)
        drift = outcomes[..., changes] - real.changes
        for t in range(1, len(drift)):
            drift[t] += drift[t - 1]
        size = np.sqrt(drift * drift + mbpg.MODEL_CORNER**2)
        weights = real.valid / size.size
        d_changes = drift / size * weights
        for t in reversed(range(1, len(drift))):
            d_changes[t - 1] += d_changes[t]
        d_outcomes = np.zeros_like(outcomes)
        d_outcomes[..., changes] = d_changes
        return float((size * weights).sum()), self._backpropagate(x, d_outcomes, None)

    def differentiate_reward(self, outcomes: Array, rewards: Array, terminated: Array) -> tuple[float, Array]:
        """See `Losses.compute_reward_loss`."""
        out = self.nets.reward.forward(outcomes, TO_WEIGHTS)
        error = np.where(terminated, out[:, 1], out[:, 0]) - rewards
        size = np.sqrt(error * error + mbpg.MODEL_CORNER**2)
        logit = out[:, 2] + mbpg.TERMINATION_PRIOR
        losses = size + np.logaddexp(logit, 0) - terminated * logit
        slope = error / size
        out[:, 1] = terminated * slope
        out[:, 0] = slope - out[:, 1]
        out[:, 2] = _compute_termination(out[:, 2]) - terminated
        return float(losses.sum()) / len(out), self.nets.reward.backward_to_weights(outcomes, out / len(out))

    def differentiate_policy(self, real: Sequences[Array], noise: Array) -> tuple[float, Array, Imagined[Array]]:
        """See `Losses.compute_policy_loss`."""
        nets = self.nets
        plant = self.plant
        gamma = self.hyper.gamma
        steps, count, _ = noise.shape
        x, outcomes, saturation = self._roll_out(real.start, noise, real.given, real.errors)
        states = x[..., : self.state_size]
        rows = outcomes.reshape(steps * count, -1)
        usual, last, logit = nets.reward.forward(rows, TO_INPUTS).T.reshape(3, steps, count)
        ends = plant.can_terminate * _compute_termination(logit)
        terminal = plant.terminal_reward + plant.terminal_scale * last
        rewards = (1 - ends) * usual + ends * terminal
        discounts = gamma * (1 - ends)
        weights = np.concatenate([np.ones((1, count), np.float32), discounts.cumprod(0)])
        weights[weights < MIN_WEIGHT] = 0
        returns = accumulate_returns(rewards, discounts, nets.critic.forward(states[-1], TO_INPUTS)[:, 0] / (1 - gamma))

        d_usual = weights[:-1] * (ends - 1) / count
        d_terminal = weights[:-1] * ends * (-plant.terminal_scale / count)
        d_logit = d_usual * ends * (terminal - usual - gamma * returns[1:])
        d_outcomes = nets.reward.backward_to_inputs(rows, np.stack([d_usual, d_terminal, d_logit], -1).reshape(-1, 3))
        d_last = nets.critic.backward_to_inputs(states[-1], weights[-1, :, None] / (count * (gamma - 1)))
        gradient = self._backpropagate(x, d_outcomes.reshape(outcomes.shape), d_last)
        loss = (mbpg.SATURATION_PENALTY * saturation - float(returns[0].sum())) / count
        return loss, gradient, Imagined(states, weights, rewards, discounts)

    def differentiate_critic(self, states: Array, targets: Array, weights: Array) -> tuple[float, Array]:
        """See `Losses.compute_critic_loss`."""
        error = self.nets.critic.forward(states, TO_WEIGHTS)[:, 0] - (1 - self.hyper.gamma) * targets
        size = np.sqrt(error * error + mbpg.CRITIC_CORNER**2)
        weights = weights / len(states)
        gradient = self.nets.critic.backward_to_weights(states, (weights * error / size)[:, None])
        return float((weights * size).sum()), gradient

    def differentiate_clone(self, obs: Array, advice: Array) -> tuple[float, Array]:
        """See `Losses.compute_clone_loss`."""
        action = np.tanh(self.nets.policy.forward(obs, TO_WEIGHTS))
        error = action - mbpg.CLONE_RANGE * advice
        size = np.sqrt(error * error + mbpg.CLONE_CORNER**2)
        slope = error / size * (1 - action * action) / size.size
        return float(size.mean()), self.nets.policy.backward_to_weights(obs, slope)

    def _list_common_arguments(self, rows: int, has_policy: bool) -> list[object]:
        model = self.nets.model
        policy = self.nets.policy
        of_model = [model.weights, model.sizes.width, model.reserve_tape(rows)]
        of_policy = [policy.weights if has_policy else None, policy.sizes.width, policy.reserve_tape(rows)]
        plant = self.plant
        return [*of_model, *of_policy, plant.ratio, plant.modelled, plant.sources, plant.coefficients]

    def _roll_out(self, start: Array, actions: Array, given: Array, errors: Array | None) -> tuple[Array, Array, float]:
        """With `errors` the policy acts, and `actions` are its noise."""
        steps, count, _ = actions.shape
        x = np.empty((steps + 1, count, self.nets.model.sizes.inputs), np.float32)
        x[0, :, : self.state_size] = start
        outcomes = np.empty((steps, count, self.state_size), np.float32)
        common = self._list_common_arguments(steps * count, errors is not None)
        ranges = self.plant.low, self.plant.high
        inputs = actions, given, given if errors is None else errors
        return x, outcomes, self.library.imagine(*common, *ranges, self.hyper.trace_decay, *inputs, x, outcomes)

    def _backpropagate(self, x: Array, d_outcomes: Array, d_last: Array | None) -> Array:
        """With a gradient of the last states, return the policy's gradient, and else the model's."""
        steps, count, _ = d_outcomes.shape
        common = self._list_common_arguments(steps * count, d_last is not None)
        gradient = self.nets.model.gradient if d_last is None else self.nets.policy.gradient
        d_state = np.zeros_like(d_outcomes[0]) if d_last is None else d_last
        constants = self.hyper.trace_decay, mbpg.SATURATION_PENALTY / count, mbpg.MAX_GRADIENT_RATIO
        self.library.imagine_backward(*common, *constants, x, d_outcomes, d_state, gradient)
        return gradient
