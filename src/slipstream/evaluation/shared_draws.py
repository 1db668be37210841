"""The copies of a user's batch may share a draw, such as the weather. Their episodes are then not independent.

A test therefore plays several rounds, and keeps only so many episodes of each that they count as independent.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import combinations

import numpy as np

from slipstream.config.run import Run, UserObjects
from slipstream.envs import registry
from slipstream.envs.core.native_vector import find_functional, find_native
from slipstream.planning import allotment
from slipstream.rollout import Environment
from slipstream.verdict.episode import PlayedEpisode

ROUNDS, MIN_ROUNDS = 8, 4  # with fewer than the least, the variance between the rounds is unknown
MAX_DESIGN_EFFECT = 1.1  # the variance of the mean over that of independent episodes, which may remain
# An interval that decides nothing keeps all episodes up to this estimate. Independent ones exceed it in 3 %.
MAX_UNDISPUTED_EFFECT = 2.3
SHARED = (
    "the copies of the batch may share a random draw, as the returns differ between its resets; so only {} of its "
    "episodes count. More episodes give more resets"
)


Key = tuple[int, int]


def may_share_draws(env: Environment, run: Run, objects: UserObjects) -> bool:
    """Tell whether a batch is the user's own. A seed for each copy does not keep its copies from sharing an object."""
    native = find_native(env)
    if native is None or find_functional(env) is not None:
        return False
    family = registry.find_family(objects.env or run.env).name
    if family == "gymnasium":  # the user may have registered it
        return not type(native.env.unwrapped).__module__.startswith("gymnasium.envs.")
    return family == "python"


def needs_several_rounds(run: Run, objects: UserObjects) -> bool:
    """Tell whether the test of a batched simulator is planned for copies that share a draw."""
    return run.vector_size > 1 and registry.is_python(objects.env or run.env)


def makes_claim(run: Run, has_opponents: bool) -> bool:
    """Tell whether a verdict holds the policy against another player, a target or a limit."""
    return has_opponents or bool(run.constraints) or run.target_return is not None


def count_round_width(episodes: int) -> int:
    """Count the most episodes of one round, so that a test of so many has enough rounds."""
    return math.ceil(episodes / ROUNDS)


def count_round_episodes(run: Run, objects: UserObjects, has_claim: bool) -> int:
    """Count the episodes that a verdict takes from one round of a batched simulator; 1 for any other."""
    size = max(1, run.vector_size)
    if not needs_several_rounds(run, objects):
        return size
    if has_claim:  # the longest test then has twice the rounds
        return min(size, max(1, allotment.MANY_EPISODES // (2 * ROUNDS)))
    return min(size, count_round_width(allotment.POLICY_EPISODES))


def _measure_design_effect(rounds: Sequence[Sequence[float]]) -> float:
    """Return F of the analysis of variance, which estimates 1 + (m - 1) ρ for m values with the correlation ρ."""
    groups = [np.array(values) for values in rounds if len(values)]
    count = sum(map(len, groups))
    if len(groups) < MIN_ROUNDS or count == len(groups):
        return math.inf
    mean = np.concatenate(groups).mean()
    between = sum(len(group) * (group.mean() - mean) ** 2 for group in groups) / (len(groups) - 1)
    within = sum(((group - group.mean()) ** 2).sum() for group in groups) / (count - len(groups))
    if between <= (1e-6 * mean) ** 2:
        return 1.0
    return float(between / within) if within else math.inf


def keep_independent(
    played: Mapping[str, list[PlayedEpisode]], compared: Collection[str], has_claim: bool = True
) -> dict[str, list[PlayedEpisode]]:
    """Keep the first episodes of each round, by the returns of the `compared` players and by their differences.

    Any other player, such as a baseline, keeps fewer still if its own rounds differ. Without `has_claim` the episodes
    serve only an interval, so it takes evidence of a shared draw to drop some.
    """
    tested = [played[name] for name in compared]
    dropped = _find_dependent(tested, MAX_DESIGN_EFFECT if has_claim else MAX_UNDISPUTED_EFFECT)
    kept = {}
    for name, own in played.items():
        lost = dropped
        if name not in compared and len({each.round for each in own}) >= MIN_ROUNDS:
            keys = {each.key for each in own}
            beside = [[each for each in episodes if each.key in keys] for episodes in tested]
            lost = dropped | _find_dependent([own, *beside], MAX_UNDISPUTED_EFFECT)
        kept[name] = [each for each in own if each.key not in lost]
    return kept


def _find_dependent(players: Sequence[Sequence[PlayedEpisode]], tolerated_effect: float) -> set[Key]:
    """Find the episodes that do not count. A round in which a player has failed keeps a failure."""
    rounds: dict[Key, list[Key]] = {}
    for key, own in sorted({each.key: each.round for episodes in players for each in episodes if each.round}.items()):
        rounds.setdefault(own, []).append(key)
    if not rounds:
        return set()
    effect = max(
        _measure_design_effect([[values[key] for key in keys if key in values] for keys in rounds.values()])
        for values in _list_figures(players)
    )
    if effect <= tolerated_effect:
        return set()
    size = max(map(len, rounds.values()))
    count = 1 + int((size - 1) * (MAX_DESIGN_EFFECT - 1) / (effect - 1))
    dropped = {key for keys in rounds.values() for key in keys[count:]}
    for episodes in players:
        dropped -= _find_first_failures(episodes, rounds.values())
    return dropped


def _list_figures(players: Sequence[Sequence[PlayedEpisode]]) -> list[dict[Key, float]]:
    """List the values of which a test takes means: each player's returns, and their differences."""
    returns = [{each.key: each.total for each in episodes if not each.error} for episodes in players]
    return returns + [{key: a[key] - b[key] for key in a.keys() & b.keys()} for a, b in combinations(returns, 2)]


def _find_first_failures(episodes: Sequence[PlayedEpisode], rounds: Iterable[Sequence[Key]]) -> set[Key]:
    failed = {each.key for each in episodes if each.error}
    return {min(failed.intersection(keys)) for keys in rounds if not failed.isdisjoint(keys)}
