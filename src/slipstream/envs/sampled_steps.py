"""The steps of an examination from which tables and ordered actions are recognized."""

from __future__ import annotations

from dataclasses import dataclass, field

from slipstream.rollout import Array, Step

MAX_SAMPLED_FEATURES = 2_000_000  # bounds the memory and the time of the tests


@dataclass
class Samples:
    """The first agent's steps within episodes: flattened observations, raw actions and masks.

    Attributes:
        terminated: the observation `after` such a step may be a placeholder.
        masks: None where a step had none.
        is_stopped: a deadline has come before the last step.
    """

    before: list[Array] = field(default_factory=list)
    after: list[Array] = field(default_factory=list)
    actions: list[Array] = field(default_factory=list)
    rewards: list[float] = field(default_factory=list)
    terminated: list[bool] = field(default_factory=list)
    masks: list[Array | None] = field(default_factory=list)
    is_stopped: bool = False

    def add_step(self, obs: Array, mask: Array | None, action: Array, step: Step, following: Array) -> None:
        """Keep a step, unless it is a reset or there are enough."""
        if not step.valid[0] or step.final is not None or len(self.before) * obs.size > MAX_SAMPLED_FEATURES:
            return
        self.before.append(obs)
        self.after.append(following)
        self.actions.append(action[0].ravel())
        self.rewards.append(float(step.reward[0]))
        self.terminated.append(bool(step.terminated[0]))
        self.masks.append(None if mask is None else mask[0].copy())
