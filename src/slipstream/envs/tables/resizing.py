"""The spaces and options of a trained policy, for tables with other numbers of rows."""

from __future__ import annotations

import math
from dataclasses import replace
from typing import Any

import numpy as np
from gymnasium import spaces

from slipstream.config.options import Net
from slipstream.envs.core.infos import MASK
from slipstream.envs.core.sequences import Padded, replace_leaves
from slipstream.envs.core.spaces import (
    Space,
    count_features,
    list_leaves,
    make_action_decoder,
    make_observation_encoder,
)
from slipstream.envs.description import Description
from slipstream.envs.tables import layout
from slipstream.errors import ConfigError


class Resizer:
    """Knows which entries and actions of a trained policy grow with which table."""

    def __init__(self, net: Net, trained: Description) -> None:
        self.trained = trained
        self.entries = layout.list_entries(trained.observation_space)
        names = net.tables or layout.name_tables(trained.observation_space)
        self.net = replace(net, tables=names)
        self.parts = [layout.split_parts(name, self.entries) for name in names]
        shapes = [layout.locate_cells(name, trained.observation_space).shape for name in names]
        self.rows = tuple(shape[0] for shape in shapes)
        self.links = layout.link_actions(trained.action_space, list(self.rows))
        # The length of a flat vector tells the rows of one table, but not those of several.
        self.flat_columns = 0
        if list(self.entries) == [layout.WHOLE] and self.parts[0] != [layout.WHOLE] and len(names) == 1:
            self.flat_columns = shapes[0][1]

    def count_rows(self, obs: Any, batched: bool) -> tuple[int, ...]:
        """Count the rows of each table in an observation. One that cannot be read has those of training."""
        if self.flat_columns:
            return self.count_flat_rows(np.shape(obs)[-1])
        rows = list(self.rows)
        for t, parts in enumerate(self.parts):
            if parts[0] in self.entries:
                rows[t] = _count_entry_rows(self.entries[parts[0]], obs, batched)
        return tuple(rows)

    def count_flat_rows(self, features: int) -> tuple[int, ...]:
        """Count the rows of the table in a flat vector."""
        more, left = divmod(features - math.prod(self.trained.shape), self.flat_columns)
        if left or self.rows[0] + more < 1:
            return self.rows
        return (self.rows[0] + more,)

    def resize_options(self, features: int) -> Net:
        """Return the options that name the same tables in an observation of this size."""
        if not self.flat_columns:
            return self.net
        (rows,) = self.count_flat_rows(features)
        stretches = []
        for part in self.parts[0]:
            match = layout.STRETCH.fullmatch(part)
            assert match is not None
            stretches.append((int(match[2]), int(match[3] or 0)))
        parts = []
        for columns, start in stretches:
            columns_before = sum(other for other, earlier in stretches if earlier < start)
            parts.append(f"{rows}x{columns}@{start + (rows - self.rows[0]) * columns_before}")
        return replace(self.net, tables=("+".join(parts),))

    def resize_description(self, rows: tuple[int, ...]) -> Description:
        """Describe a single agent's environment whose tables have these numbers of rows.

        Raises:
            ConfigError: the rows' actions have different bounds, so that those of a new row are unknown.
        """
        leaves = list_leaves(self.trained.action_space)
        for link in self.links:
            leaves[link.leaf] = _resize_action(leaves[link.leaf], rows[link.table] + link.further)
        actions = replace_leaves(self.trained.action_space, iter(leaves))
        head = make_action_decoder(actions).head

        seen = {name: entry.space for name, entry in self.entries.items()}
        for count, parts in zip(rows, self.parts, strict=True):
            for name in seen.keys() & parts:
                seen[name] = _resize_leaf(seen[name], count)
        if self.flat_columns:
            features = math.prod(self.trained.shape) + (rows[0] - self.rows[0]) * self.flat_columns
            seen[layout.WHOLE] = spaces.Box(-np.inf, np.inf, (features,))
        if MASK in seen and count_features(seen[MASK]) == self.trained.head.choices:
            seen[MASK] = spaces.Box(0, 1, (head.choices,))
        observations = replace_leaves(self.trained.observation_space, iter(seen.values()))
        shape = make_observation_encoder(observations).shape
        return replace(self.trained, observation_space=observations, action_space=actions, shape=shape, head=head)


def _count_entry_rows(entry: layout.Entry, obs: object, batched: bool) -> int:
    value = entry.select(obs)
    if isinstance(entry.space, Padded):
        return max(entry.rows, *map(len, value if batched else [value]))
    shape = np.shape(value)[batched:]
    expected = entry.space.shape or ()
    if len(shape) == len(expected) and shape[0] and shape[1:] == expected[1:]:
        return int(shape[0])
    return entry.rows


def _resize_leaf(leaf: Space, rows: int) -> Space:
    """Return a space that has this many copies of the first row of another."""
    shape = (rows, *(leaf.shape or ())[1:])
    if isinstance(leaf, Padded):
        return Padded(leaf.element, rows)
    if isinstance(leaf, spaces.Box):
        low, high = (np.broadcast_to(bound[0], shape) for bound in (leaf.low, leaf.high))
        return spaces.Box(low, high, shape, leaf.dtype.type)
    if isinstance(leaf, spaces.MultiDiscrete):
        sizes, start = (np.broadcast_to(each[0], shape) for each in (leaf.nvec, leaf.start))
        return spaces.MultiDiscrete(sizes, leaf.dtype.type, start=start)
    return spaces.MultiBinary(shape)


def _resize_action(leaf: Space, size: int) -> Space:
    if isinstance(leaf, spaces.Discrete):
        return spaces.Discrete(size, start=leaf.start)
    if size == (leaf.shape or ())[0]:
        return leaf
    if isinstance(leaf, spaces.Box) and ((leaf.low != leaf.low[0]) | (leaf.high != leaf.high[0])).any():
        raise ConfigError(
            f"the table has {size} rows, whose actions are unknown, as those of training differ in bounds"
        )
    return _resize_leaf(leaf, size)
