"""The base class of the built-in torsos in torch."""

from __future__ import annotations

from torch import nn


class TorsoModule(nn.Module):
    """A module with the attribute `out_features`, whose weights Slipstream initializes."""

    out_features: int

    def prepare_export(self, compiled: bool) -> None:
        """Prepare for tracing; `compiled` says that the kernels compute the original."""
