"""Upper confidence bounds (UCB): an action is favoured by the standard deviation of an ensemble about it.

DQN adds that to its Q-values (Chen et al. 2017, arXiv 1706.01502, sec. 5.1). A policy gradient must sample its own
policy, so there it is an intrinsic reward, whose return is added to the advantages (cf. O'Donoghue et al. 2018, arXiv
1709.05380).
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from slipstream.exploration.interface import ActionSelector, Exploration, Predictor, Sample
from slipstream.exploration.rnd import RND
from slipstream.exploration.rnd_inputs import InputStatistics
from slipstream.nets.distributions import Head
from slipstream.rollout import Array, Drawn, Forward, MetricSink, Rollout, Sequences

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


class IntrinsicUCB(RND):
    """The intrinsic reward of a step is the ensemble's standard deviation about its action."""

    def __init__(
        self, head: Head, bonus: float, *, to_advantages: bool, workers: int = 1, inputs: InputStatistics | None = None
    ) -> None:
        super().__init__(bonus, to_advantages=to_advantages, workers=workers, inputs=inputs)
        self.head = head

    def reward(self, error: Array) -> Array:
        """The intrinsic rewards of variances."""
        return np.asarray(self.bonus * np.sqrt(error), np.float32)

    def gather_inputs(self, experience: Rollout | Drawn) -> dict[str, Array]:
        """See `RND.gather_inputs`. A row in which no action was taken has no features of one."""
        action = experience.action.reshape(experience.reward.size, -1)
        taken = encode_actions(self.head, action)
        if isinstance(experience, Rollout | Sequences):
            taken *= experience.valid.reshape(-1, 1)
        if not isinstance(experience, Rollout):
            return {"seen": experience.flat_obs, "taken": taken}
        after = np.zeros((experience.valid.shape[1], taken.shape[1]), np.float32)
        return super().gather_inputs(experience) | {"taken": np.concatenate([taken, after])}

    def align_errors(self, r: Rollout, error: Array) -> tuple[Array, Array]:
        """See `RND.align_errors`."""
        return error[:-1], r.valid


class OptimisticUCB(IntrinsicUCB):
    """Adds the standard deviation about each action to the Q-values of any network, in acting and in the targets.

    The targets lead the agent to uncertain actions in other states (Rashid et al. 2020, arXiv 2002.12174).
    """

    def adapt_acting(self, act: Forward, networks: Predictor) -> Forward:
        """See `Exploration.adapt_acting`."""

        def act_optimistically(obs: Array, state: Array, starts: Array) -> tuple[Array, Array]:
            q, state = act(obs, state, starts)
            return q + self._compute_optimism(networks, obs), state

        return act_optimistically

    def before_update(self, experience: Rollout | Drawn, statistics: Array, metrics: MetricSink) -> dict[str, Array]:
        """See `Exploration.before_update`."""
        if isinstance(experience, Rollout):
            return super().before_update(experience, statistics, metrics)
        experience.bonus = self._compute_optimism(self.networks, experience.flat_next_obs)
        metrics.add("exploration_bonus", float(experience.bonus.mean()))
        inputs = self.prepare_inputs(experience, statistics)
        unused = np.zeros(len(inputs["seen"]), np.float32)  # the Q-values take the place of intrinsic values
        return inputs | {"target": unused, "weight": unused}

    def _compute_optimism(self, networks: Predictor, obs: Array) -> Array:
        seen = obs if self.inputs is None else self.inputs.standardize(obs)[0]
        return self.reward(networks.predict(seen=seen)[0])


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
