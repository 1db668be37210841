"""Chooses the weights that Muon trains: those of the hidden layers."""

from __future__ import annotations

import math
from collections.abc import Sequence

from slipstream.config.run import Run
from slipstream.nets.pieces import Piece
from slipstream.store.muon import HiddenMatrix

HIDDEN_PARTS = {"torso", "value_torso", "encoder", "core"}
OF_CRITICS = "weights"  # their layers are `[critics, inputs, outputs]`


def list_hidden_matrices(run: Run, pieces: Sequence[Piece]) -> tuple[HiddenMatrix, ...]:
    """Return `Layout.matrices`. A convolution has a row for each output channel."""
    if run.algo.optimizer != "muon":
        return ()
    names = {piece.name for piece in pieces}
    matrices = []
    for piece in pieces:
        *path, leaf = piece.name.split(".")
        if len(piece.shape) < 2 or "novelty" in path or run.net.freezes(piece.name):
            continue
        if HIDDEN_PARTS.intersection(path) and "weight" in leaf:
            matrices.append(HiddenMatrix(piece.offset, piece.shape[0], math.prod(piece.shape[1:])))
        elif path[-1:] == [OF_CRITICS] and len(piece.shape) == 3 and _name_next_layer(piece) in names:
            _, rows, columns = piece.shape
            matrices += [HiddenMatrix(first, rows, columns) for first in range(piece.offset, piece.end, rows * columns)]
    return tuple(matrix for matrix in matrices if min(matrix.rows, matrix.columns) > 1)


def _name_next_layer(piece: Piece) -> str:
    layers, _, index = piece.name.rpartition(".")
    return f"{layers}.{int(index) + 1}" if index.isdecimal() else ""
