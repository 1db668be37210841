"""Recognizes episodes that repeat each other, as in an environment that owns its generator or cycles through its data.

Independent episodes may also be equal, as two hands of blackjack are. Dropping those would bias the mean, so only
repeats that follow a pattern are dropped.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Sequence

from slipstream.verdict.episode import PlayedEpisode

MAX_CHANCE = 0.01  # that independent episodes show the pattern
FEW_EPISODES = 100  # that an environment has in all, such as the weeks of a year; any training meets each often


def count_distinct(episodes: Sequence[PlayedEpisode]) -> int:
    """Count the episodes that differ in an observation or in their return."""
    return len({episode.checksum for episode in episodes})


def is_listed(episodes: Sequence[PlayedEpisode]) -> bool:
    """Tell whether each episode is another scenario of the user's list, and so counts whatever it repeats."""
    return len(episodes) > 1 and len({episode.scenario for episode in episodes}) == len(episodes)


def is_one_episode(episodes: Sequence[PlayedEpisode]) -> bool:
    """Tell whether a player has met one episode, again and again."""
    return len(episodes) > 1 and count_distinct(episodes) == 1


def draws_from_few(episodes: Sequence[PlayedEpisode]) -> bool:
    """Tell whether most of these episodes recur, and the environment has few by the estimate of Chao (1984)."""
    frequencies = Counter(Counter(episode.checksum for episode in episodes).values())
    once = frequencies[1]
    unseen = once * (once - 1) / (2 * (frequencies[2] + 1))
    return 2 * once < len(episodes) and frequencies.total() + unseen <= FEW_EPISODES


def do_copies_repeat(episodes: Sequence[PlayedEpisode]) -> bool:
    """Tell whether the n-th episodes of all environment objects are the same.

    The first observations show that also where the player samples its actions.
    """
    if _follows_pattern((episode.origin[0], episode.checksum) for episode in episodes):
        return True
    return _follows_pattern((episode.origin[0], episode.start) for episode in episodes if episode.start is not None)


def drop_repeats(episodes: Sequence[PlayedEpisode]) -> list[PlayedEpisode]:
    """Keep one of the episodes that the copies of an environment share, and one turn of a cycle."""
    if is_listed(episodes):
        return sorted(episodes, key=lambda episode: episode.key)
    kept = sorted(episodes, key=lambda episode: episode.origin)
    if do_copies_repeat(kept):
        kept = list({episode.origin[0]: episode for episode in reversed(kept)}.values())[::-1]
    checksums = {episode.origin: episode.checksum for episode in kept}
    successors = [
        (checksum, checksums[number + 1, index])
        for (number, index), checksum in checksums.items()
        if (number + 1, index) in checksums
    ]
    if _follows_pattern(successors):
        kept = list({episode.checksum: episode for episode in reversed(kept)}.values())
    return sorted(kept, key=lambda episode: episode.key)


def _follows_pattern(pairs: Iterable[tuple[Hashable, Hashable]]) -> bool:
    """Tell whether the first item of each pair determines the second, more often than chance would have it."""
    groups: dict[Hashable, list[Hashable]] = defaultdict(list)
    for cause, value in pairs:
        groups[cause].append(value)
    if not groups or any(len(set(values)) > 1 for values in groups.values()):
        return False
    frequencies = Counter(value for values in groups.values() for value in values)
    count = frequencies.total()
    coincidence = sum((frequency / count) ** 2 for frequency in frequencies.values())
    return bool(coincidence ** (count - len(groups)) < MAX_CHANCE)
