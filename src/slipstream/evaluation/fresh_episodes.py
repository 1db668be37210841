"""Chooses the players of a verdict, sizes their rounds, and plays them.

All players first play a few episodes. Then the delivered policy and the user's rules go on alone, if more episodes are
worth their time.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial

import numpy as np

from slipstream.assembly.architecture import is_value_based
from slipstream.assembly.environment import find_spare_index
from slipstream.assembly.user_objects import find_unsendable
from slipstream.config.facts import DEAR_SECONDS
from slipstream.config.machine import count_usable_cores
from slipstream.envs import registry
from slipstream.envs.controllers import is_copyable
from slipstream.evaluation import players
from slipstream.evaluation.finished_run import FinishedRun
from slipstream.evaluation.observers import Details
from slipstream.evaluation.scheduler import PlayedEpisodes, Quota, Scheduler
from slipstream.evaluation.traces import MAX_PLOTTED_STEPS
from slipstream.store.checkpoint import SavedPolicy
from slipstream.system.processes import START_SECONDS

DETERMINISTIC = "deterministic"
SAMPLED = "sampled"
CLONE = "clone"
PEAK = "peak"
POLICY_EPISODES = 100
BASELINE_EPISODES = 32  # random play and constant actions are far from a useful policy
MANY_EPISODES = 1_000  # these show a catastrophe that happens once in 300 with a probability of 96 %
MIN_SAMPLED_EPISODES, MIN_BASELINE_EPISODES = 8, 24  # of a process, below which those players are left out
MAX_COPIES = 16  # a larger round would lose more to the deadline than batching gains
MAX_PROCESSES = 64
MAX_EPISODE_STEPS = 100_000
MIN_SECONDS = 0.3  # less would not even start the workers
ASSURED_SECONDS = 1.0  # of the first rounds, which a slow start of the workers does not shorten
MAX_TESTED_STEPS = 200  # of the test whether a seed determines an episode
MIN_ROUNDS_FOR_TEST = 6  # the test resets each environment twice, which fewer rounds cannot afford


@dataclass(frozen=True)
class VerdictLimits:
    """The resources that a verdict may use.

    Attributes:
        seconds: the limit of wall time.
        refusal: why no fresh episode is to be played at all.
        parallel_runs: like this one, whose environments were open at the same time.
        reserved: the time is set aside anyway, so the policy plays `MANY_EPISODES`.
        has_own_start: `init` is a policy that the same call has trained from random play.
    """

    seconds: float
    refusal: str = ""
    parallel_runs: int = 1
    reserved: bool = False
    should_stop: Callable[[], bool] = lambda: False
    has_own_start: bool = False


def list_own_players(finished: FinishedRun) -> dict[str, players.StoredPolicy]:
    """List the players among which a run's policy is chosen."""
    saved = {DETERMINISTIC: finished.final_policy, CLONE: finished.clone, PEAK: finished.peak}
    own = {name: _make_player(finished, policy) for name, policy in saved.items() if policy is not None}
    # The samples of a value-based clone are epsilon-greedy, and those of a correction only explore.
    if (finished.clone is None or not is_value_based(finished.run)) and not finished.run.base:
        own[SAMPLED] = replace(own[DETERMINISTIC], deterministic=False)
    return own


def _make_player(finished: FinishedRun, saved: SavedPolicy) -> players.StoredPolicy:
    return players.StoredPolicy(finished.run, finished.objects, saved, deterministic=True)


def list_quotas(finished: FinishedRun, limits: VerdictLimits) -> dict[str, Quota]:
    """List the players of the first rounds, the most important first."""
    run = finished.run
    own = list_own_players(finished)
    makers: dict[str, players.MakePlayer] = {name: make for name, make in own.items() if name != SAMPLED}
    makers |= {name: rule.make for name, rule in finished.rules.items()}
    makers |= own
    makers |= {name: _make_player(finished, saved) for name, saved in finished.kept_policies.items()}
    assert finished.env is not None
    details = Details(trace_first=0 if finished.env.images else MAX_PLOTTED_STEPS)
    quotas = {name: Quota(make, POLICY_EPISODES, details) for name, make in makers.items()}
    episodes = _count_affordable_episodes(finished, limits)
    if episodes < MIN_SAMPLED_EPISODES:
        quotas.pop(SAMPLED, None)
    # Random actions may harm what is being fine-tuned, and dear episodes say more of the policy and of the rules.
    if (limits.has_own_start or not run.has_start) and episodes >= MIN_BASELINE_EPISODES:
        quotas[players.RANDOM_PLAY] = Quota(players.Player, BASELINE_EPISODES)
        for name, action in players.list_constant_actions(finished.env).items():
            quotas[name] = Quota(partial(players.ConstantPlayer, action), BASELINE_EPISODES)
    return quotas


def _count_affordable_episodes(finished: FinishedRun, limits: VerdictLimits) -> float:
    """Count the episodes of all players that one process can play, if steps are dear; else there is no limit."""
    step_seconds = finished.summary.get("step_seconds", 0.0)
    if step_seconds < DEAR_SECONDS or not finished.state["lengths"]:
        return math.inf
    return float(limits.seconds / step_seconds / np.mean(finished.state["lengths"]))


def plan_rounds(finished: FinishedRun, limits: VerdictLimits, quotas: dict[str, Quota]) -> Scheduler | None:
    """Size the rounds by the cost of training's steps; None if the time does not allow one episode."""
    assert finished.env is not None
    run = replace(finished.run, env_kwargs=finished.run.env_kwargs | finished.run.evaluate_env_kwargs)
    objects = replace(finished.objects, spare_index=find_spare_index(run, finished.directory))
    lengths = finished.state["lengths"]
    usual_length = float(np.mean(lengths or 0))
    step_seconds = max(1e-6, finished.summary.get("step_seconds", 0.0) * finished.env.agents)
    affordable_steps = limits.seconds / step_seconds  # of one process
    if limits.seconds < MIN_SECONDS or affordable_steps < usual_length:
        return None
    environments = run.worker_count * run.copies * limits.parallel_runs  # no more are opened than in training
    rules = [finished.rules[name] for name in quotas if name in finished.rules]
    if any(rule.controller and not is_copyable(rule.controller) for rule in rules):
        environments = 1
    if find_unsendable(objects, rules=rules):
        run = replace(run, backend="thread")
    processes = _count_processes(run.backend, bool(run.waits), environments)
    steps_of_player = affordable_steps / len(quotas) / 2
    wanted_copies = steps_of_player / usual_length if usual_length else 4 / processes
    copies = int(np.clip(wanted_copies, 1, min(run.copies, environments // processes, MAX_COPIES)))
    max_steps = min(MAX_EPISODE_STEPS, max(2 * max(lengths, default=1), int(steps_of_player / copies)))
    tested_steps = 0
    is_users_code = registry.find_family(objects.env or run.env).wraps
    if is_users_code and affordable_steps >= MIN_ROUNDS_FOR_TEST * copies * usual_length:
        tested_steps = int(np.clip(steps_of_player / copies / 4, 1, min(max_steps, MAX_TESTED_STEPS)))
    return Scheduler(
        run,
        objects,
        processes,
        copies,
        max_steps,
        deadline=time.monotonic() + limits.seconds + START_SECONDS * (run.backend == "process"),
        should_stop=limits.should_stop,
        tested_steps=tested_steps,
        least_seconds=min(limits.seconds, ASSURED_SECONDS),
    )


def _count_processes(backend: str, waits: bool, environments: int) -> int:
    if waits:  # a simulator that waits needs no core
        return min(environments, MAX_PROCESSES)
    if backend == "thread":
        return 1
    return min(environments, count_usable_cores(), MAX_PROCESSES)


def play_first_rounds(scheduler: Scheduler, quotas: dict[str, Quota]) -> PlayedEpisodes:
    """Play every player's quota; raises SlipstreamError if the environment or the policy fails."""
    played = scheduler.play(quotas)
    return scheduler.play_apart(quotas) if played.order == "in order" else played


def play_further_rounds(scheduler: Scheduler, quotas: dict[str, Quota], played: PlayedEpisodes) -> None:
    """Add episodes of these players to `played`, up to `MANY_EPISODES`; raises as `play_first_rounds`."""
    is_complete = all(len(played.episodes.get(name, ())) >= quota.episodes for name, quota in quotas.items())
    if not is_complete or scheduler.deadline - time.monotonic() < MIN_SECONDS or scheduler.should_stop():
        return
    further = {name: replace(quota, episodes=MANY_EPISODES) for name, quota in quotas.items()}
    if played.order == "in order":  # a new environment begins with the first episode again
        again = scheduler.play_apart(further)
        count = min(len(again.episodes.get(name, ())) for name in quotas)
        if count > POLICY_EPISODES:
            played.episodes |= {name: again.episodes[name][:count] for name in quotas}
        return
    more = replace(scheduler, tested_steps=0, least_seconds=0.0).play(further, POLICY_EPISODES)
    played.errors |= more.errors
    for name in quotas:
        played.episodes[name] += more.episodes.get(name, [])
