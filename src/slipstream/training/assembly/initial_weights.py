"""The weights that every run of a seed begins with, and what the store must know of its network."""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np

from slipstream.config.run import Run
from slipstream.nets.kernels.policy import CompiledPolicy
from slipstream.rollout import Environment
from slipstream.training.assembly.architecture import weights_seed
from slipstream.training.assembly.network import Compiled, FlatNetwork


@dataclass(frozen=True)
class Traits:
    """Whether a network has an MLP torso and convolutions, and the spans of its weights that decay."""

    mlp: bool
    images: bool
    decaying: tuple[tuple[int, int], ...]


def initialize(run: Run, flat: FlatNetwork, env: Environment) -> Traits:
    """Fill the weights; a CNN's background comes from the first observations of an episode."""
    network = flat.network
    background = not run.normalize_observations and any(piece.name.endswith("background") for piece in flat.pieces)
    if isinstance(network, Compiled):
        network.flat.initialize(weights_seed(run), network.initial_log_std)
        convolutions = network.convolutions if isinstance(network, CompiledPolicy) else None
        if convolutions is not None and background:
            convolutions.background[:] = np.rint(convolutions.planar(env.reset()[0]).mean(0))
        decaying = tuple((piece.offset, piece.end) for piece in flat.pieces if piece.decays)
        return Traits(mlp=convolutions is None, images=convolutions is not None, decaying=decaying)

    from slipstream.nets.policy import decaying as decaying_of
    from slipstream.nets.torsos import MLP, Joined
    from slipstream.training.assembly.torch_network import has_torso, show_first

    if background:  # a torch module has its other weights from the start
        show_first(network, env.reset()[0])
    return Traits(has_torso(network, MLP, Joined), not has_torso(network, MLP), decaying_of(network))
