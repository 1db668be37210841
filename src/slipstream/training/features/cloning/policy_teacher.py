"""A trained policy as the teacher of a clone, where the new run's network cannot take its weights."""

from __future__ import annotations

from slipstream.policies.policy import Policy
from slipstream.rollout import Array


class PolicyTeacher:
    """A controller. Its copies, one for each episode, share the policy and have their own hidden states."""

    def __init__(self, policy: Policy) -> None:
        self.policy = policy
        self.state: Array | None = None

    def __deepcopy__(self, memo: dict[int, object]) -> PolicyTeacher:
        return PolicyTeacher(self.policy)

    def __call__(self, obs: object, action_mask: Array | None = None) -> object:
        """Return the policy's action."""
        policy = self.policy
        policy.reset()
        policy.state = self.state
        action = policy.act(obs, action_mask=action_mask, batched=False)
        assert policy.state is not None
        self.state = policy.state.copy()
        return action
