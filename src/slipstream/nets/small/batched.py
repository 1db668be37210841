"""A small policy in NumPy, with other weights for each environment of a batch; `module.py` exports it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace

import numpy as np

from slipstream.nets.numpy_network import NumpyNetwork
from slipstream.nets.pieces import Piece, lay_out_parameters
from slipstream.nets.small.blocks import LOG_STD, Blocks
from slipstream.nets.small.feedback import Feedback, FeedbackViews, clip_actions
from slipstream.rollout import Array, allocate_aligned
from slipstream.twins import compiled_twin

Views = list[tuple[Array, Array, Array]]


@dataclass(frozen=True)
class FrozenNetwork:
    """The frozen network that a small policy corrects: its weights, and `act(obs, state, starts)`, which reads them."""

    weights: Array
    pieces: list[Piece]
    state_size: int
    act: Callable[[Array, Array, Array], tuple[Array, Array]]


class SmallNetwork(NumpyNetwork):
    """`weights` are those of the frozen network and of the feedback, if there are any, and then the blocks' `own`.

    A row's result depends on no other row.
    The hidden state is the frozen network's or the averages, and then the feedback's.
    """

    def __init__(self, blocks: Blocks, frozen: FrozenNetwork | None, feedback: Feedback | None = None) -> None:
        self.blocks = blocks
        self.frozen = frozen
        self.head = blocks.head
        self.state_size = blocks.state_size
        self.pieces: list[Piece] = []
        start = 0
        if frozen is not None:
            self.state_size += frozen.state_size  # they exclude each other
            self.pieces += frozen.pieces
            start = len(frozen.weights)
        self.feedback = feedback
        feedback_start = start
        self.inner_state_size = self.state_size
        if feedback is not None:
            self.state_size += feedback.state_size
            self.pieces += [replace(piece, offset=start + piece.offset) for piece in feedback.pieces]
            start += feedback.size
        self.pieces += [replace(piece, offset=start + piece.offset) for piece in lay_out_parameters(blocks.shapes)[0]]
        self.weights = allocate_aligned((start + blocks.size,), np.dtype(np.float32))
        self.own = self.weights[start:]
        self.views = self.view_weights(self.own[None])
        self.feedback_views = None if feedback is None else feedback.view_weights(self.weights[None, feedback_start:])

    def view_weights(self, weights: Array) -> Views:
        """View the weights `[B, size]` of a batch, or `[1, size]` for all of it, as `compute_outputs` takes them."""
        views = []
        for block in self.blocks.each:
            first, bias, second = block.view_weights(weights)
            views.append((first.transpose(0, 2, 1), bias[:, None], second.transpose(0, 2, 1)))
        return views

    def update_frozen(self) -> None:
        """Give the frozen network its part of `weights`."""
        if self.frozen is not None:
            self.frozen.weights[:] = self.weights[: len(self.frozen.weights)]

    def compute_inputs(self, obs: Array, state: Array) -> tuple[list[Array], Array]:
        """Return the inputs `[B, rows, inputs]` of each block, and the next moving averages."""
        blocks = self.blocks
        x = obs.reshape(len(obs), -1)
        if not (blocks.tables.each or blocks.state_size):
            return [x[:, None]], state
        plain = x[:, blocks.plain]
        parts = [plain]
        if blocks.state_size:
            decays = state[:, -1:, None] * blocks.decays[:, None]
            averages = decays * state[:, :-1].reshape(len(x), len(blocks.decays), -1) + (1 - decays) * plain[:, None]
            parts.append((averages - plain[:, None]).reshape(len(x), -1))
            state = np.concatenate([averages.reshape(len(x), -1), np.ones_like(state[:, -1:])], -1)
        rows = {}
        for table in blocks.tables.each:
            cells = x.take(table.cells, 1)
            is_present = (cells[..., : table.tested] != np.float32(blocks.tables.padding)).any(-1, keepdims=True)
            rows[table] = np.concatenate([cells * is_present, is_present], -1)
            sums = np.ones((1, table.rows), np.float32) @ rows[table]
            count = sums[:, 0, -1:]
            parts += [sums[:, 0, :-1] / np.maximum(count, 1), np.log(1 + count)]
        context = np.concatenate(parts, -1)[:, None]

        inputs = []
        for block in blocks.each:
            if block.table is None:
                inputs.append(context)
            else:
                inputs.append(np.concatenate([rows[block.table], context.repeat(block.table.rows, 1)], -1))
        return inputs, state

    @compiled_twin("nets/kernels/small.py")
    def compute_outputs(self, inputs: list[Array], views: Views) -> Array:
        """Return the small policy's own outputs `[B, outputs]`."""
        blocks = self.blocks
        outputs = np.empty((len(inputs[0]), self.head.outputs), np.float32)
        for block, z, (first, bias, second) in zip(blocks.each, inputs, views, strict=True):
            sums = z @ first
            sums += bias
            y = np.tanh(sums[..., block.outputs :]) @ second
            y += sums[..., : block.outputs]
            if block.table is not None:
                outputs[:, block.table.outputs] = y
                continue
            y = y[:, 0]
            if blocks.expansion is not None:  # each sum has one term, so the batch's size changes no bit
                y = np.dot(y, blocks.expansion)
                y += blocks.offsets
            if len(blocks.each) == 1:
                return np.asarray(y)
            outputs[:, blocks.others] = y
        return outputs

    def add_frozen(self, outputs: Array, obs: Array, state: Array) -> tuple[Array, Array]:
        """Return the distribution parameters `[B, P]` for these outputs, and the frozen network's next state."""
        if self.frozen is None:
            if not self.head.deviations:
                return outputs, state
            params = np.full((len(obs), self.head.parameters), LOG_STD, np.float32)
            params[:, : self.head.outputs] = outputs
            return params, state
        params, after = self.frozen.act(obs, state[:, : self.frozen.state_size], np.zeros(len(obs), bool))
        params = np.array(params)
        params[:, : self.head.outputs] += outputs
        if self.frozen.state_size:
            return params, after
        return params, state

    def act(self, obs: Array, state: Array, starts: Array) -> tuple[Array, Array]:
        """Compute the distribution parameters `[B, P]` of one step under `weights`, and the next state."""
        self.update_frozen()
        if self.state_size:
            state = np.where(starts[:, None], np.float32(0), state)
        inputs, inner = self.compute_inputs(obs, state[:, : self.inner_state_size])
        outputs = self.compute_outputs(inputs, self.views)
        if self.feedback_views is None:
            return self.add_frozen(outputs, obs, inner)
        return self.add_feedback(outputs, obs, inner, state[:, self.inner_state_size :], self.feedback_views)

    def add_feedback(
        self, outputs: Array, obs: Array, inner: Array, state: Array, views: FeedbackViews
    ) -> tuple[Array, Array]:
        """As `add_frozen`, with the feedback and its `state`. Its window gets the executed correction."""
        assert self.feedback is not None
        own, window = self.feedback.compute_outputs(obs.reshape(len(obs), -1), state, views)
        own += outputs
        params, inner = self.add_frozen(own, obs, inner)
        total = params[:, : self.head.outputs]
        executed = clip_actions(total, views.slack) - (0 if self.frozen is None else total - own)
        return params, np.concatenate([inner, self.feedback.advance(window, state, executed)], 1)
