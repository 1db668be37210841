"""`nets.small.batched.SmallNetwork.compute_outputs` in kernels, for a small policy that reads the observation alone."""

from __future__ import annotations

from copy import copy

import numpy as np

from slipstream.nets.kernels.library import Library
from slipstream.nets.kernels.parameters import F32
from slipstream.nets.small.batched import SmallNetwork
from slipstream.rollout import Array


class CompiledSmallPolicy:
    """A row's outputs depend on no other row, and have the same bits on every CPU."""

    def __init__(self, library: Library, network: SmallNetwork) -> None:
        self.library = copy(library)  # its own, for `Library.record_calls`
        self.blocks = network.blocks

    @staticmethod
    def covers(network: SmallNetwork) -> bool:
        """Tell whether a network has no tables, memory, base or feedback."""
        return not (network.blocks.tables.each or network.state_size or network.frozen or network.feedback)

    def compute_outputs(self, obs: Array, weights: Array) -> Array:
        """Return the outputs `[B, outputs]` of the policies with `weights [B, size]`."""
        blocks = self.blocks
        (block,) = blocks.each
        own = np.empty((len(obs), block.outputs), F32)
        offsets = block.first.offset, block.bias.offset, block.second.offset
        self.library.small_policy(obs.reshape(len(obs), -1), weights, *offsets, blocks.units, own)
        if blocks.expansion is None:
            return own
        outputs = np.empty((len(obs), blocks.head.outputs), F32)
        self.library.product(own, blocks.expansion, blocks.offsets, False, outputs)
        return outputs
