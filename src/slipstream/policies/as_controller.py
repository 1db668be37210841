"""A trained policy with the interface of a controller: the teacher of a clone, or what `serve` asks for each client."""

from __future__ import annotations

from slipstream.config.values import Json
from slipstream.policies.corrected import CorrectedEpisode
from slipstream.policies.policy import Policy
from slipstream.rollout import Array


class PolicyAsController:
    """A controller. Its copies, one for each episode, share the policy and have their own hidden states."""

    def __init__(self, policy: Policy, deterministic: bool | None = None) -> None:
        self.policy = policy
        self.deterministic = deterministic
        self.state: Array | None = None
        self.corrected_episode: CorrectedEpisode | None = None

    def __deepcopy__(self, memo: dict[int, object]) -> PolicyAsController:
        return PolicyAsController(self.policy, self.deterministic)

    def __call__(
        self, obs: object, action_mask: Array | None = None, info: Json | None = None, env: object = None
    ) -> object:
        """Return the policy's action."""
        policy = self.policy
        policy.reset()
        policy.state = self.state
        policy.corrected_episode = self.corrected_episode
        action = policy.act(obs, self.deterministic, action_mask, batched=False, info=info, env=env)
        self.state = None if policy.state is None else policy.state.copy()
        self.corrected_episode = policy.corrected_episode
        return action
