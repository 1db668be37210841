"""Upper confidence bounds (UCB): an action is favoured by the standard deviation of an ensemble about it.

DQN adds that to its Q-values (Chen et al. 2017, arXiv 1706.01502, sec. 5.1). A policy gradient must sample its own
policy, so there it is an intrinsic reward, whose return is added to the advantages (cf. O'Donoghue et al. 2018, arXiv
1709.05380).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Literal

import numpy as np

from slipstream.exploration.interface import ActionSelector, Exploration, Predictor, Sample
from slipstream.exploration.intrinsic_returns import add_intrinsic_rewards
from slipstream.exploration.rnd_inputs import InputStatistics
from slipstream.nets.distributions import Head
from slipstream.rollout import Array, Drawn, Forward, MetricSink, Rollout, Sequences

AddedTo = Literal["advantages", "q_values", "rewards"]
KNOTS = np.linspace(-1, 1, 5)  # of a continuous action; its uncertainty is interpolated between them


class UCB(Exploration):
    """Actions maximize mean Q + `weight` * std Q over an ensemble of Q-functions. It has no shared state."""

    def __init__(self, actions: int, weight: float, starts: Sequence[int] = (0,)) -> None:
        """`starts` are the first outputs of the components of an action."""
        self.starts = np.array(starts)
        self.actions, self.weight = actions, np.float32(weight)

    def selector(self, sample: Sample, steps: int, envs: int, deferred: bool) -> ActionSelector:
        """See `Exploration.selector`."""
        return _Selector(sample, self)


class EnsembleUCB(Exploration):
    """The bonus comes from an ensemble beside the policy, so it suits any network; see `nets.novelty.Uncertainty`."""

    has_loss = True

    def __init__(self, head: Head, weight: float, added_to: AddedTo, inputs: InputStatistics | None = None) -> None:
        """`inputs` standardizes observations.

        Q-values get the bonus in acting and in their targets, which lead the agent to uncertain actions in other states
        (Rashid et al. 2020, arXiv 2002.12174).
        """
        self.head = head
        self.weight = np.float32(weight)
        self.added_to = added_to
        self.inputs = inputs
        self.sizes = () if inputs is None else (inputs.size,)

    def use(self, shared: Array) -> None:
        """See `Exploration.use`."""
        if self.inputs is not None:
            self.inputs.pulled = shared

    def adapt_acting(self, act: Forward, networks: Predictor) -> Forward:
        """See `Exploration.adapt_acting`."""

        def act_optimistically(obs: Array, state: Array, starts: Array) -> tuple[Array, Array]:
            q, state = act(obs, state, starts)
            return q + self._compute_optimism(networks, obs), state

        return act_optimistically if self.added_to == "q_values" else act

    def before_update(self, experience: Rollout | Drawn, statistics: Array, metrics: MetricSink) -> dict[str, Array]:
        """See `Exploration.before_update`."""
        seen, taken = self._gather_inputs(experience)
        if self.inputs is not None:
            seen, statistics[-self.size :] = self.inputs.standardize(seen)
        target = weight = np.zeros(len(seen), np.float32)
        if isinstance(experience, Rollout):
            columns = experience.valid.shape[1]
            variance, value = (x.reshape(-1, columns) for x in self.networks.predict(seen=seen, taken=taken))
            bonus = self.weight * np.sqrt(variance[:-1])
            target, weight = add_intrinsic_rewards(experience, bonus, value, self.added_to == "advantages")
            bonus = bonus[experience.valid]
        elif self.added_to == "q_values":
            bonus = experience.bonus = self._compute_optimism(self.networks, experience.flat_next_obs)
        else:
            bonus = self.weight * np.sqrt(self.networks.predict(seen=seen, taken=taken)[0])
            experience.reward += bonus.reshape(experience.reward.shape)
        metrics.add("exploration_bonus", float(bonus.mean()))
        return {"seen": seen, "taken": taken, "target": target, "weight": weight}

    def _gather_inputs(self, experience: Rollout | Drawn) -> tuple[Array, Array]:
        """Return observations, and the features of their actions. These are 0 where none was taken."""
        taken = encode_actions(self.head, experience.action.reshape(experience.reward.size, -1))
        if isinstance(experience, Rollout | Sequences):
            taken *= experience.valid.reshape(-1, 1)
        if not isinstance(experience, Rollout):
            return experience.flat_obs, taken
        obs = experience.observations()
        return obs.reshape(-1, *obs.shape[2:]), np.pad(taken, [(0, obs.shape[1]), (0, 0)])

    def _compute_optimism(self, networks: Predictor, obs: Array) -> Array:
        """Compute the bonus of each discrete action, `[N, actions]`."""
        seen = obs if self.inputs is None else self.inputs.standardize(obs)[0]
        return np.asarray(self.weight * np.sqrt(networks.predict(seen=seen)[0]))


def count_action_features(head: Head) -> int:
    """Count the features that `encode_actions` gives an action."""
    return head.choices + len(KNOTS) * (head.numbers if head.choices else len(head.sizes))


def encode_actions(head: Head, action: Array) -> Array:
    """Encode actions `[N, components]` as vectors of length 1: a choice is one-hot, a number weights two knots."""
    sizes = head.sizes if head.choices else ()
    columns = [action[:, [index]] == np.arange(size) for index, size in enumerate(sizes)]
    distances = np.abs(np.clip(action[:, len(sizes) :, None], -1, 1) - KNOTS) / (KNOTS[1] - KNOTS[0])
    columns.append(np.maximum(1 - distances, 0).reshape(len(action), -1))
    features = np.concatenate(columns, 1, dtype=np.float32)
    return np.asarray(features / np.linalg.norm(features, axis=1, keepdims=True))


class _Selector(ActionSelector):
    def __init__(self, sample: Sample, ucb: UCB) -> None:
        super().__init__(sample)
        self.ucb = ucb
        self.bonus, self.taken = 0.0, 0  # sum of the bonuses of the actions taken, and their number

    def select(self, t: int, params: Array, obs: Array, rng: np.random.Generator, mask: Array | None) -> Array:
        n = self.ucb.actions  # `params` holds the Q-values, then each member's difference from them
        bonus = self.ucb.weight * params[:, n:].reshape(len(params), n, -1).std(-1)
        action = self.sample(params[:, :n] + bonus, rng, mask)
        self.bonus += float(
            np.take_along_axis(bonus, action.reshape(len(bonus), -1) + self.ucb.starts, 1).mean(1).sum()
        )
        self.taken += len(params)
        return action

    def after_rollout(self, rollout: Rollout, obs: Array, metrics: MetricSink) -> Array:
        metrics.add("exploration_bonus", self.bonus, self.taken)
        self.bonus, self.taken = 0.0, 0
        return np.zeros(0)
