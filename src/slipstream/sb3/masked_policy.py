"""The `action_masks` of sb3-contrib's policies, for the module of Stable-Baselines3 where that is not installed."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import torch

from slipstream.sb3.unsupported import Unsupported

MASKED_LOGIT = -1e8  # as in sb3-contrib


class MaskedPolicy:
    """A mixin for an `ActorCriticPolicy`, which has no types here."""

    action_net: torch.nn.Module

    def forward(self, obs: Any, deterministic: bool = False, action_masks: Any = None) -> Any:
        """Return actions among the allowed ones, the values, and the log-probabilities."""
        return self._call_with_masks(action_masks, super().forward, obs, deterministic)  # type: ignore[misc]

    def get_distribution(self, obs: Any, action_masks: Any = None) -> Any:
        """Return the distribution of the allowed actions."""
        return self._call_with_masks(action_masks, super().get_distribution, obs)  # type: ignore[misc]

    def evaluate_actions(self, obs: Any, actions: Any, action_masks: Any = None) -> Any:
        """Return the values, and the log-probabilities and entropies among the allowed actions."""
        return self._call_with_masks(action_masks, super().evaluate_actions, obs, actions)  # type: ignore[misc]

    def _call_with_masks(self, masks: Any, method: Callable[..., Any], *arguments: object) -> Any:
        if masks is None:
            return method(*arguments)
        allowed = torch.as_tensor(masks, dtype=torch.bool)

        def mask_logits(module: object, inputs: object, logits: torch.Tensor) -> torch.Tensor:
            if allowed.numel() != logits.numel():
                raise Unsupported(f"action_masks: it has {allowed.numel()} entries, and needs {logits.numel()}")
            return logits.masked_fill(~allowed.reshape(logits.shape), MASKED_LOGIT)

        with self.action_net.register_forward_hook(mask_logits):
            return method(*arguments)
