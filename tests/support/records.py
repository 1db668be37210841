"""Records of tests, made or drawn without any environment."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import Any

import numpy as np

from benchmarks.learning.false_wins import HORIZON, PID, make_episodes
from slipstream.verdict.decide import decide
from slipstream.verdict.decision import Decision
from slipstream.verdict.metrics import Constraint, Metric, Yardstick
from slipstream.verdict.perturbations import Stress
from slipstream.verdict.record import (
    CLONE,
    FINAL,
    PROOF,
    SAMPLED,
    Conditions,
    Labels,
    Play,
    PlayerId,
    Role,
    TestRecord,
    Training,
)
from slipstream.verdict.staging import Staging
from slipstream.verdict.statistics.claims import Checks

MPC = PlayerId(Role.AGAINST, "the controller MPC")
FULL_POWER = PlayerId(Role.CONSTANT, "the constant action 1")
COST = Metric("cost", "sum", "cost")
SITES = [Conditions({"data": "first"}), Conditions({"data": "second"})]
FAIR = Checks(Staging(), HORIZON)


def limit_cost(limit: float, is_relative: bool = False) -> Yardstick:
    return Yardstick((COST,), (Constraint(COST, limit, is_relative=is_relative),))


def make_play(returns: Iterable[float], costs: Any = None, repeats: int = 0, **fields: Any) -> Play:
    episodes = make_episodes(returns, repeats)
    for episode, cost in zip(episodes, () if costs is None else np.resize(costs, len(episodes)), strict=False):
        episode.metrics = {"cost": float(cost)}
    return Play(episodes, steps=100, **fields)


def make_record(leads: dict[PlayerId, float], count: int = 12, costs: Any = None, **fields: Any) -> TestRecord:
    """Each player has its lead over the scenarios' own returns. The run's policies vary around theirs by 1."""
    checks = fields.pop("checks", FAIR)
    plays = {}
    for player, lead in leads.items():
        noise = 0 if player.is_opponent or player.is_baseline else np.resize([1, -1], count)
        returns = 10 * np.arange(count) + lead + noise
        plays[player] = make_play(
            returns, (costs or {}).get(player), int(checks.listed > 0), is_controller=player.is_opponent
        )
    return TestRecord(plays, checks, **{"weights": "first", "conditions": SITES[0], "labels": Labels("run")} | fields)


def change_play(record: TestRecord, player: PlayerId, **fields: Any) -> TestRecord:
    return replace(record, plays=record.plays | {player: replace(record.plays[player], **fields)})


def change_episodes(record: TestRecord, player: PlayerId, part: slice, **fields: Any) -> TestRecord:
    episodes = list(record.plays[player].episodes)
    episodes[part] = [replace(episode, **fields) for episode in episodes[part]]
    return change_play(record, player, episodes=episodes)


def add_stresses(record: TestRecord, stressed: dict[Stress, TestRecord | None]) -> TestRecord:
    """Take each player's episodes under a stress from another record; None stands for a stress that was not played."""
    for player in record.plays:
        plays = {stress: own.plays[player] for stress, own in stressed.items() if own and player in own.plays}
        record = change_play(record, player, stressed=plays)
    return replace(record, stresses=tuple(stressed))


def pick(rng: np.random.Generator, *values: Any) -> Any:
    return values[rng.integers(len(values))]


def draw_question(rng: np.random.Generator) -> TestRecord:
    """Draw the players, the yardstick and the training of a run."""
    players = [
        FINAL,
        *pick(rng, [PID], [PID], [PID, MPC], [MPC], [MPC, FULL_POWER], [CLONE, MPC], [SAMPLED], [FULL_POWER]),
    ]
    limits = pick(rng, *[Yardstick()] * 4, limit_cost(5), limit_cost(0, is_relative=True))
    flags = "has_met_target", "has_test_data", "is_unchanged", "keeps_best_policy", "has_trials", "needs_policy_format"
    training = Training(
        trend=pick(rng, "improving", "level", "falling"),
        race_seconds=pick(rng, 0, 60),
        model_failure=pick(rng, "", "The model has failed"),
        **{flag: rng.random() < 0.3 for flag in flags},
    )
    yardstick = replace(limits, target=pick(rng, None, 0.0))
    return TestRecord(
        dict.fromkeys(players, Play()),
        FAIR,
        yardstick,
        conditions=SITES[0],
        has_list=rng.random() < 0.5,
        training=training,
    )


def draw_episodes(question: TestRecord, rng: np.random.Generator, count: int = 0) -> TestRecord:
    """Draw a complete test of new weights, with many wins, losses and close results."""
    levels = rng.normal(0, 2, count or pick(rng, 2, 4, 6, 12, 12, 20))
    plays = {}
    for player in question.plays:
        lead = 0 if player.is_opponent else pick(rng, -3, 0, 1, 3, 3)
        costs = rng.normal(pick(rng, 1, 1, 5, 9), 1, len(levels))
        plays[player] = make_play(
            rng.normal(levels + lead), costs, int(question.has_list), is_controller=player.is_opponent
        )
    checks = replace(FAIR, listed=question.has_list * len(levels))
    return replace(question, plays=plays, checks=checks, weights=str(rng.random()))


def damage(record: TestRecord, player: PlayerId, rng: np.random.Generator) -> TestRecord:
    """Take the player, a scenario, the rest of an episode or a value away, or let one of them fail."""
    episodes = record.plays[player].episodes
    index = int(rng.integers(len(episodes)))
    one = slice(index, index + 1)
    ways = [
        lambda: change_play(record, player, episodes=[]),
        lambda: change_play(record, player, episodes=[], error="it has raised"),
        lambda: change_episodes(record, player, slice(None), error="ValueError"),
        lambda: change_episodes(record, player, one, error="ValueError"),
        lambda: change_episodes(record, player, one, cut=True, total=rng.normal(0, 5)),
    ]
    if record.checks.listed:
        ways.append(lambda: change_play(record, player, episodes=episodes[:index]))
    is_limit = player in record.opponents[:1] and any(each.is_relative for each in record.yardstick.constraints)
    if is_limit or (record.yardstick.constraints and player == record.chosen):
        ways.append(lambda: change_episodes(record, player, one, metrics={"cost": np.nan}))
    return pick(rng, *ways)()


def draw_histories(count: int, seed: int) -> Iterator[tuple[TestRecord, Decision | None, Decision]]:
    """Yield the tests of runs that are resumed, judged again and moved, each with the decisions before and after it."""
    rng = np.random.default_rng(seed)
    for index in range(count):
        if not index % 4:
            question = record = draw_question(rng)
            earlier = None
        if rng.random() < 0.25:
            question = replace(question, conditions=pick(rng, *SITES))
        weights = record.weights if earlier and rng.random() < 0.3 else str(index)
        has_older_proof = earlier and earlier.proof and earlier.proof.weights != weights
        players = question.plays | ({PROOF: Play()} if has_older_proof else {})
        record = replace(draw_episodes(replace(question, plays=players), rng), weights=weights)
        if rng.random() < 0.3:
            record = damage(record, pick(rng, *record.plays), rng)
        elif rng.random() < 0.15:
            record = replace(question, weights=weights, checks=Checks(), state=pick(rng, "skipped", "failed"))
        decision = decide(record, earlier)
        yield record, earlier, decision
        earlier = decision


def outline(decision: Decision) -> str:
    """Give what a user acts on, without any name or sentence."""
    steps = [(step.reason.name, step.command, step.options) for step in decision.next_steps]
    return repr([decision.outcome.word, decision.outcome.ground.name, decision.delivery, steps])
