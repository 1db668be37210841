"""The base class of the built-in torsos in torch."""

from __future__ import annotations

from torch import nn


class TorsoModule(nn.Module):
    """A module with the attribute `out_features`, whose weights Slipstream initializes."""

    out_features: int
    is_dense = False
    """It has fully connected layers of `net.hidden`, and no convolutions."""

    def make_head(self, repeats: int = 1) -> nn.Module | None:
        """Make the policy's last layer, with `repeats` numbers for each output, if that is no plain linear layer.

        Such a head may read more than the first `out_features` of the torso's result. It has the method
        `scale_logits(choices, factor)`.
        """
        return None

    def prepare_export(self, compiled: bool) -> None:
        """Prepare for tracing; `compiled` says that the kernels compute the original."""
