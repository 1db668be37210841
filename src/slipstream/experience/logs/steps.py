"""A log with one row for each step, checked against an environment's spaces and divided into episodes."""

from __future__ import annotations

import math
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import numpy as np
from gymnasium import spaces

from slipstream.envs.columns import join_columns, name_columns
from slipstream.envs.core.spaces import Actions, Observations, find_bounded_components, is_text, list_leaves
from slipstream.errors import ConfigError, explain_read_errors, format_one_line
from slipstream.experience.logs import array_file, csv_file, data_frames
from slipstream.experience.logs.column_names import ExpectedColumns
from slipstream.rollout import Array

SUFFIXES = (".csv", ".tsv", ".txt", ".xlsx", ".xls")  # a workbook gets the advice to save it as CSV
FLAGS = ("terminated", "truncated", "done")
BOUND_TOLERANCE = 1e-3  # the fraction of its range by which a logged action may exceed its bounds
LARGEST = float(np.finfo(np.float32).max)


@dataclass(frozen=True)
class LoggedSteps:
    """N steps in the order of their episodes.

    Attributes:
        obs: encoded.
        action: as the environment takes them; the parts of a Dict or Tuple lie side by side.
        reward: None if it was not asked for.
        ends: the next row, if there is one, does not follow from this step.
    """

    obs: Array
    action: Array
    reward: Array | None
    terminated: Array
    ends: Array


def is_table(name: str) -> bool:
    """Tell whether a path names a file with one row for each step: CSV, a stored DataFrame, or arrays."""
    if name.lower().endswith(".npz"):
        return array_file.has_rows_of_steps(Path(name))
    return name.lower().endswith(SUFFIXES) or Path(name).name == data_frames.FILE


@contextmanager
def collect_guesses(messages: list[str]) -> Iterator[None]:
    """Add what the readers of logs warn of to `messages`, since Python's warnings in a worker reach no terminal."""
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always", UserWarning)
        yield
    messages += [str(each.message) for each in caught if csv_file.LEFT_OUT in str(each.message)]


def read_steps(file: Path, encoder: Observations, decoder: Actions, option: str, rewards: bool) -> LoggedSteps:
    """Read the log that `option` names.

    Raises:
        ConfigError: it cannot be read, or does not fit the spaces.
    """
    if not file.is_file():
        raise ConfigError(f"{option}: there is no file {file}")
    subject = f"{option}: {'the DataFrame' if file.name == data_frames.FILE else file}"
    with explain_read_errors(f"{subject} cannot be read"):
        try:
            return _read_steps(file, encoder, decoder, rewards)
        except ConfigError as error:
            raise ConfigError(f"{subject}: {str(error).removeprefix('env: ')}") from None


def _read_steps(file: Path, encoder: Observations, decoder: Actions, rewards: bool) -> LoggedSteps:
    observations, actions = name_columns("obs", encoder.space), name_columns("action", decoder.space)
    kinds = (is_text(leaf) for leaf in list_leaves(encoder.space) for _ in range(math.prod(leaf.shape or ())))
    texts = ("episode", *(name for name, text in zip(observations, kinds, strict=True) if text))
    required = (*observations, *actions, "reward") if rewards else (*observations, *actions)
    expected = ExpectedColumns(required, ("episode", "step", *FLAGS), texts)
    read, unit = csv_file.read_columns, "line"
    if file.name == data_frames.FILE:
        read, unit = data_frames.read_columns, "row"
    elif file.suffix.lower() == ".npz":
        read, unit = array_file.read_columns, "row"
    columns, lines = read(file, expected)
    for name in [name for name in columns if name not in texts]:
        columns[name] = np.nan_to_num(columns[name]) if name in FLAGS else columns[name]
        valid = np.isin(columns[name], (0, 1)) if name in FLAGS else np.abs(columns[name]) < LARGEST
        if not valid.all():
            problem = "is neither 0 nor 1" if name in FLAGS else "is empty or not finite"
            raise ConfigError(f"{unit} {lines[valid.argmin()]:,}: {name} {problem}")
    action = np.stack([columns[name] for name in actions], -1)
    if len(outside := find_outside(action, decoder)):
        shown = f"the action {format_one_line(action[outside[0]])} is not in {format_one_line(decoder.space)}"
        raise ConfigError(f"{unit} {lines[outside[0]]:,}: {shown}; log actions as the environment executes them")
    order, ends = _order_steps(columns, len(lines))
    obs = encoder.encode(join_columns(encoder.space, [columns[name][order] for name in observations]), (len(order),))
    action = action[order] if decoder.parts else action[order].reshape(-1, *(decoder.space.shape or ()))
    terminated = columns.get("terminated", np.zeros(len(order)))[order] > 0
    return LoggedSteps(obs, action, columns["reward"][order] if rewards else None, terminated, ends)


def _order_steps(columns: dict[str, Array], rows: int) -> tuple[Array, Array]:
    """Return the order of the rows by episode and step, and which of them, in that order, end an episode."""
    order, breaks = np.arange(rows), np.zeros(rows - 1, bool)
    if "episode" in columns:
        labels, numbers = columns["episode"], dict[object, int]()
        named = (labels != "") if labels.dtype.kind != "f" else ~np.isnan(labels)
        labels = labels[np.maximum.accumulate(order * named)]  # as of merged cells
        episode = np.array([numbers.setdefault(label, len(numbers)) for label in labels.tolist()])
        order = np.argsort(episode, kind="stable")
        if "step" in columns:
            by_step = np.lexsort((columns["step"], episode))
            # Logs that were joined may number their episodes alike.
            distinct = (np.diff(columns["step"][by_step]) != 0) | (np.diff(episode[by_step]) != 0)
            order = by_step if distinct.all() else order
        breaks = np.diff(episode[order]) != 0
    if "step" in columns and rows > 1:
        advance = np.diff(columns["step"][order])
        usual = np.median(advance[advance > 0]) if (advance > 0).any() else 0
        breaks |= (advance <= 0) | (advance > 1.5 * usual)  # a restart, or a gap
    flagged = np.any([np.zeros(rows), *(columns[name][order] for name in FLAGS if name in columns)], 0)
    return order, np.append(breaks, True) | flagged


def find_outside(action: Array, decoder: Actions) -> Array:
    """Return the indices of the logged actions `[N, ...]` that are not in their space."""
    flat, inside = action.reshape(len(action), -1).astype(np.float64), []
    for part in decoder.parts or (decoder,):
        own, flat = np.split(flat, [len(part.head.sizes)], -1)
        if isinstance(space := part.space, spaces.Box):
            low, high = (bound.ravel().astype(np.float64) for bound in (space.low, space.high))
            slack = np.where(find_bounded_components(space), BOUND_TOLERANCE * (high - low), 0)
            inside.append((own >= low - slack) & (own <= high + slack))
        else:
            index = part.encode(own)
            inside.append((index >= 0) & (index < part.head.sizes) & (index % 1 == 0))
    return np.flatnonzero(~np.hstack(inside).all(1))
