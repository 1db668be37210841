"""Decides from the spaces and from random play whether 2-D observations are tables, and which action is which row's."""

from __future__ import annotations

from dataclasses import dataclass, field

import numpy as np
from gymnasium import spaces

from slipstream.config.facts import TableFacts
from slipstream.config.options import Net
from slipstream.envs.core.sequences import Padded
from slipstream.envs.core.spaces import list_leaves
from slipstream.envs.description import Description
from slipstream.envs.tables import layout
from slipstream.rollout import Array, Step

MIN_ROWS = 3  # with fewer, equal sizes are chance, and an MLP has little to learn twice
MIN_STEPS = 30  # of random play, from which it is evidence
MAX_SAMPLED_FEATURES = 2_000_000  # bounds the memory and the time of the tests
CLEAR_SCORE = 40.0  # each score is about chi-squared, with a degree of freedom for each column, if rows do not matter


@dataclass
class Samples:
    """The first agent's steps within episodes of random play: flattened observations, raw actions and masks."""

    before: list[Array] = field(default_factory=list)
    after: list[Array] = field(default_factory=list)
    actions: list[Array] = field(default_factory=list)
    rewards: list[float] = field(default_factory=list)
    masks: list[Array] = field(default_factory=list)

    def add_step(self, obs: Array, mask: Array | None, action: Array, step: Step, following: Array) -> None:
        """Keep a step, unless it is a reset or there are enough."""
        if not step.valid[0] or step.final is not None or len(self.before) * obs.size > MAX_SAMPLED_FEATURES:
            return
        self.before.append(obs)
        self.after.append(following)
        self.actions.append(action[0].ravel())
        self.rewards.append(float(step.reward[0]))
        if mask is not None:
            self.masks.append(mask[0].copy())


def may_have_tables(env: Description) -> bool:
    """Tell whether a network for tables could take the observations."""
    return not (env.images or env.dtype == np.uint8 or env.has_levels or env.two_players) and len(env.groups) == 1


def find_tables(env: Description, samples: Samples, net: Net) -> TableFacts:
    """Collect the facts about the tables that `net` names, or else about all 2-D Boxes."""
    if not may_have_tables(env):
        return TableFacts()
    space = env.observation_space
    names = net.tables or layout.name_tables(space)
    cells = {name: layout.locate_cells(name, space) for name in names}
    if not net.has_tables:
        cells = {name: own for name, own in cells.items() if not _is_window(own, samples)}
    if not cells:
        return TableFacts()
    tables = list(cells.values())
    links = layout.link_actions(env.action_space, [len(own) for own in tables])
    is_certain = any(isinstance(leaf, Padded) for leaf in list_leaves(space))
    is_certain |= any(_is_clear_sign(link, tables[link.table], env, samples) for link in links)

    first_row_action = 0
    is_tested = True
    for link in links:
        if link.further:
            scores = [_score_rows(link, tables[link.table], first, env, samples) for first in (0, link.further)]
            first_row_action = link.further * (scores[1] > scores[0] + CLEAR_SCORE)
            is_tested = abs(scores[1] - scores[0]) > CLEAR_SCORE
    return TableFacts(
        names=tuple(cells),
        rows=tuple(len(own) for own in tables),
        is_certain=is_certain and not (env.turns or env.goals),
        has_row_actions=bool(links),
        further_actions=max((link.further for link in links), default=0),
        first_row_action=first_row_action,
        is_order_tested=is_tested,
        padding=_find_padding(tables, samples),
    )


def _is_window(cells: Array, samples: Samples) -> bool:
    """Tell whether the rows are time steps: at most steps, they all move on by one."""
    if len(samples.before) < MIN_STEPS or len(cells) < 2:
        return False
    before = np.array(samples.before)[:, cells]
    after = np.array(samples.after)[:, cells]
    tolerance = 1e-4 * np.abs(before).max((0, 1))
    has_changed = (np.abs(after - before) > tolerance).any((1, 2))
    moves_up = (np.abs(after[:, :-1] - before[:, 1:]) <= tolerance).all((1, 2))
    moves_down = (np.abs(after[:, 1:] - before[:, :-1]) <= tolerance).all((1, 2))
    return bool(has_changed.any() and max(moves_up[has_changed].mean(), moves_down[has_changed].mean()) > 0.9)


def _is_clear_sign(link: layout.RowAction, cells: Array, env: Description, samples: Samples) -> bool:
    """Tell whether an action's size marks a table. If it equals the number of columns too, random play decides."""
    rows, columns = cells.shape
    if rows < MIN_ROWS or 2 * link.further > rows:
        return False
    if columns not in (rows, rows + link.further):
        return True
    if not isinstance(list_leaves(env.action_space)[link.leaf], spaces.Discrete):
        return True
    by_rows = max(_score_rows(link, cells, first, env, samples) for first in (0, link.further))
    return by_rows > CLEAR_SCORE + 3 * _score_rows(link, cells.T, 0, env, samples)


def _score_rows(link: layout.RowAction, cells: Array, first: int, env: Description, samples: Samples) -> float:
    """Score the hypothesis that action `first` + i means row i, by the masks, the rewards and the rows that change."""
    if len(samples.before) < MIN_STEPS:
        return 0.0
    before = np.nan_to_num(np.array(samples.before, np.float64)[:, cells])
    after = np.nan_to_num(np.array(samples.after, np.float64)[:, cells])
    centred = before - before.mean(1, keepdims=True)
    score = 0.0
    if len(samples.masks) == len(before):
        allowed = np.array(samples.masks, np.float64)[:, link.start + first :][:, : len(cells)]
        allowed -= allowed.mean(1, keepdims=True)
        score += len(before) * _measure_explained(centred.reshape(-1, cells.shape[1]), allowed.ravel())

    earlier = list_leaves(env.action_space)[: link.leaf]
    component = sum(max(1, int(np.prod(leaf.shape or ()))) for leaf in earlier if not isinstance(leaf, spaces.Box))
    row = np.array(samples.actions)[:, component].astype(np.int64) - first
    steps = np.flatnonzero((row > 0) & (row < len(cells)))
    if len(steps) < MIN_STEPS:
        return score
    row = row[steps]
    score += len(steps) * _measure_explained(centred[steps, row], np.array(samples.rewards)[steps])
    # The row above is the control: it stays as it is even where a list closes the gap of the chosen row.
    change = (np.abs(after - before) / np.maximum(before.std((0, 1)), 1e-30)).clip(max=3).sum(-1)
    excess = change[steps, row] - change[steps, row - 1]
    if excess.mean() > 0:
        score += len(steps) * excess.mean() ** 2 / np.mean(excess**2)
    return float(score)


def _measure_explained(features: Array, target: Array) -> float:
    """Return R^2 of a linear regression."""
    target = np.nan_to_num(target - target.mean())
    if not target.any():
        return 0.0
    features = (features - features.mean(0)) / np.maximum(features.std(0), 1e-30)
    fitted = features @ np.linalg.lstsq(features, target, rcond=1e-6)[0]
    return float(fitted @ fitted / (target @ target))


def _find_padding(tables: list[Array], samples: Samples) -> float:
    """Return -1 if rows of that value occur and rows of zeros do not; else 0."""
    if not samples.before:
        return 0.0
    seen = np.array(samples.before)
    has_zeros = any((np.abs(seen[:, cells]) < 1e-4).all(-1).any() for cells in tables)
    has_minus_ones = any((np.abs(seen[:, cells] + 1) < 1e-4).all(-1).any() for cells in tables)
    if has_minus_ones and not has_zeros:
        return -1.0
    return 0.0
