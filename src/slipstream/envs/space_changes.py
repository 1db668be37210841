"""Differences in meaning between the spaces that a policy was trained with and others of the same sizes."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np
from gymnasium import spaces

from slipstream.envs.core.spaces import Space, count_features, list_leaf_paths
from slipstream.envs.description import Description
from slipstream.errors import ConfigError, format_one_line


def list_space_changes(trained: Description, env: Description) -> list[str]:
    """A warning for each change that may be intended: renamed entries, other kinds of space, other action bounds.

    Raises:
        ConfigError: the policy would take one entry of a Dict for another.
    """
    warnings: list[str] = []
    for before, now in zip(_list_spaces(trained), _list_spaces(env), strict=False):
        for what, old, new in zip(("observation", "action"), before, now, strict=True):
            warnings += _compare_spaces(what, old, new)
    return list(dict.fromkeys(warnings))[:5]


def differs_in_rows(trained: Description, env: Description) -> bool:
    """Tell whether the observations have the same entries, of other sizes."""
    entries = [list(_locate_entries(each.observation_space)) for each in (trained, env)]
    return entries[0] == entries[1] and trained.shape != env.shape


def _list_spaces(env: Description) -> list[tuple[Space, Space]]:
    """The observation and action space of each network."""
    if env.team is None or env.team.levels:
        return [(env.observation_space, env.action_space)]
    return [env.team.spaces[env.team.network.index(group)] for group in range(len(env.team.groups))]


def _locate_entries(space: Space) -> dict[str, tuple[int, Space]]:
    """The position of each entry's first number and the entry's space, by its keys."""
    entries, start = {}, 0
    for path, leaf in list_leaf_paths(space):
        entries["".join(f"[{key!r}]" for key in path)] = start, leaf
        start += count_features(leaf)
    return entries


def _compare_spaces(what: str, old: Space, new: Space) -> Iterator[str]:
    before, now = _locate_entries(old), _locate_entries(new)
    old_names, new_names = (format_one_line(", ".join(entries)) or "one array" for entries in (before, now))
    entries = f"the {what} space has {new_names}, but the policy was trained with {old_names}"
    if moved := [name for name in now if name in before and now[name][0] != before[name][0]]:
        raise ConfigError(f"env: {entries}; {moved[0]} is at another position, where the policy expects another entry")
    if list(before) != list(now):
        yield f"{entries}; they are matched by their order"
    for (_, was), (name, (_, leaf)) in zip(before.values(), now.items(), strict=False):
        if not _has_same_meaning(was, leaf, bounds=what == "action"):
            effect = "; its actions are mapped onto the new range" if what == "action" else ""
            yield (
                f"the {what} space{name} is {format_one_line(leaf)}, "
                f"but the policy was trained with {format_one_line(was)}{effect}"
            )


def _has_same_meaning(old: Space, new: Space, bounds: bool) -> bool:
    if isinstance(old, spaces.Box) and isinstance(new, spaces.Box):
        if np.squeeze(old.low).shape != np.squeeze(new.low).shape:
            return False
        ends = ((old.low, new.low), (old.high, new.high)) if bounds else ()
        return all(np.allclose(a.ravel(), b.ravel(), atol=0) for a, b in ends)
    if isinstance(old, spaces.Discrete) and isinstance(new, spaces.Discrete):
        return bool((old.n, old.start) == (new.n, new.start))
    return isinstance(old, spaces.Text) or bool(old == new)
