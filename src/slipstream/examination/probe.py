"""Facts about an environment without a preset, found by a short random play in a worker process."""

from __future__ import annotations

import dataclasses
import json
import tempfile
import threading
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from weakref import WeakKeyDictionary

import numpy as np
from gymnasium import spaces

from slipstream.algos.compiled import has_kernels
from slipstream.assembly.environment import make_environment, seed_worker
from slipstream.assembly.features import list_features
from slipstream.config.facts import Facts
from slipstream.config.machine import count_usable_cores
from slipstream.config.registry import find_algorithm
from slipstream.config.run import Run, UserObjects
from slipstream.config.seeding import Role, derive_seeds
from slipstream.config.step_cost import CostClass, classify_step_cost
from slipstream.config.values import Json
from slipstream.envs import registry
from slipstream.envs.controllers import Controller
from slipstream.envs.core.batch_types import takes_copy_seeds
from slipstream.envs.core.goals import find_outermost_method
from slipstream.envs.core.kept_envs import KEPT
from slipstream.envs.core.native_vector import FirstOfBatch, find_functional, find_native
from slipstream.envs.core.privileged import find_usual_entries, separate_entries
from slipstream.envs.core.spaces import find_bounded_components, list_leaves
from slipstream.envs.core.sync_vector import Copies
from slipstream.envs.description import Description, describe
from slipstream.envs.families.turn_based.game import MAX_MOVES
from slipstream.envs.remote import Remote
from slipstream.envs.seeding import get_global_generators
from slipstream.errors import AgentSpacesDiffer, ConfigError, RunFailed, SlipstreamError
from slipstream.examination import copy_comparison, history, random_play, same_steps
from slipstream.examination.action_order import is_action_ordered
from slipstream.examination.competition import find_teams
from slipstream.examination.concurrent_copy import ConcurrentCopy
from slipstream.examination.divergence import add_plant_scales
from slipstream.examination.probe_actions import make_act
from slipstream.examination.random_play import RandomPlay
from slipstream.examination.reuse import add_reuse, has_cheap_copies
from slipstream.examination.shared_state import SeededCopy
from slipstream.examination.step_cost import MIN_TIMED_STEPS
from slipstream.examination.tables.evidence import AMPLE_STEPS, find_tables, needs_evidence
from slipstream.nets.images import find_small_image_layout
from slipstream.nets.torsos.board.sizes import is_board
from slipstream.planning.allotment import Span, allot_span
from slipstream.planning.costs import Phase
from slipstream.planning.decisions.algorithms import rank_algorithms
from slipstream.planning.decisions.batches import USUAL_COPIES
from slipstream.planning.throughput import MIN_CORES
from slipstream.planning.time_limits import get_time_limit
from slipstream.planning.timeline import allot_preparations
from slipstream.processes.jobs import get_loading_seconds
from slipstream.processes.launcher import Launcher, announce_torch
from slipstream.processes.loan import plan_loan
from slipstream.processes.process_pool import ProcessPool, ThreadPool
from slipstream.processes.simulator_pool import PooledJobs, find_pool
from slipstream.processes.waiting import wait_for
from slipstream.rollout import Environment
from slipstream.store.checkpoint import write_file
from slipstream.system.resources import measure_own_mib, read_own_clock
from slipstream.workers.entry_points import use_heartbeat_file

MAX_STEPS, MAX_EPISODES = 2_000, 300  # limits of random play; it also takes at most a twentieth of the budget
MAX_GAME_SECONDS = 10.0  # seconds for which a game with expensive moves is played to its end
MIN_SPARSE_STEPS = 100  # steps of random play from which equal returns mean sparse rewards
EPISODES_PER_LUCKY_GOAL = 20  # episodes for each one that finds a goal, from which that is luck
MAX_STORED_RANGES = 512  # the most features whose ranges the configuration stores
MAX_DISTINCT_COSTS = 3  # the most distinct rewards that count as fixed costs
MAX_CATEGORIES = 32  # distinct bytes in a small grid up to which they are not brightness
MAX_EXPENSIVE_STEPS, MAX_EXPENSIVE_SECONDS = 200, 3.5  # of random play
EXPENSIVE_COUNTS = (MIN_TIMED_STEPS, 25, 50, 100)  # only these, so that a slightly slower step gives the same count
MIN_HURRIED_STEPS = 3  # of random play, however short the limit of time
MIN_HISTORY_STEPS = 100  # from which finding no use for the history is evidence
MAX_MEAN_TO_RANGE = 1e3  # mean / range of a feature beyond which float32 keeps fewer than four digits of it
RETIMED_STEPS, MAX_RETIMED_SECONDS = 200, 5e-4
BATCH_CALL_SECONDS = 15e-6  # of a step that many environments would share
_costs = WeakKeyDictionary[Environment, tuple[float, float]]()  # the MiB and the seconds that making it has taken


def open_environment(run: Run, objects: UserObjects) -> tuple[Run, Environment]:
    """Open one copy of the environment. Agents whose spaces differ get a network per kind or per agent."""
    run = replace(run, robust={}, plant_scales=None, random_opening=0)  # the facts are of the unchanged environment
    run = replace(run, vector_size=USUAL_COPIES if run.copies == Run.copies else run.copies)  # of a functional one
    if run.privileged:  # and of what the policy sees
        run = replace(run, net=replace(run.net, critic="auto"))
    *others, last = ("shared", "per-kind", "per-agent") if run.policies == "shared" else (run.policies,)
    for policies in others:
        try:
            return _make_one_copy(replace(run, policies=policies), objects)
        except AgentSpacesDiffer:
            continue
    return _make_one_copy(replace(run, policies=last), objects)


def _make_one_copy(run: Run, objects: UserObjects) -> tuple[Run, Environment]:
    before = measure_own_mib()
    begun = read_own_clock()
    env = make_environment(run, objects, 1, derive_seeds(run, Role.EVALUATION, 3), training=True, is_examined=True)
    _costs[env] = max(0.0, measure_own_mib() - before), read_own_clock() - begun + get_loading_seconds()
    if not isinstance(env, FirstOfBatch):
        return replace(run, vector_size=0), env
    if run.privileged is None and (names := find_usual_entries(env.encoder.space)):
        run = replace(run, privileged=names, net=replace(run.net, critic="auto"))
        env.use_encoder(separate_entries(env.encoder, names, has_critic=False))
    return run, env


def play(
    run: Run, objects: UserObjects, env: Environment, follow: Callable[[RandomPlay], None] = lambda _: None
) -> RandomPlay:
    """Play the steps from which a run's configuration is derived.

    `follow` gets the record before each random step.
    """

    seconds = allot_preparations(run)[Phase.RANDOM_PLAY].seconds
    seconds_of_episodes = allot_span(Span.FINISHED_RANDOM_PLAY, get_time_limit(run))

    def is_enough(played: RandomPlay) -> bool:
        follow(played)
        return _stop_if_late(played, seconds) or _costs_too_much(run, played, seconds_of_episodes)

    rng = np.random.default_rng(derive_seeds(run, Role.EVALUATION, 4))
    if _rules_out_random_play(run, describe(env)):
        return _follow_start(run, objects, env, seconds)
    steps = max(min(MAX_STEPS, run.total_steps // 20), 2 * MIN_TIMED_STEPS * env.agents) if run.total_steps else 0
    if steps and needs_evidence(describe(env)) and not run.exclusive:
        steps = max(steps, AMPLE_STEPS * env.agents)
    played = random_play.play(env, steps, MAX_EPISODES, rng, is_enough)
    if (played.description.turns or played.description.two_players) and not played.returns and not run.exclusive:
        return _finish_one_game(run, env, rng)
    return played


def _rules_out_random_play(run: Run, env: Description) -> bool:
    """Random actions may harm a real machine, which a game in turns is only if it exists once."""
    is_harmless = (env.turns or env.two_players) and not (run.exclusive or run.base)
    return run.has_start and not is_harmless


def _finish_one_game(run: Run, env: Environment, rng: np.random.Generator) -> RandomPlay:
    """Play on, so that a game that never ends is rejected now. Only a game with expensive moves is given up."""

    def is_too_slow(played: RandomPlay) -> bool:
        return played.seconds > MAX_GAME_SECONDS and _is_expensive(run, played) and _has_cost(played, MAX_GAME_SECONDS)

    played = random_play.play(env, MAX_MOVES + 1, 1, rng, is_too_slow)
    if not played.returns and is_too_slow(played):
        played.unfinished = f"no game of random play ended within {played.steps:,} moves, so the game may never end"
    return played


def _follow_start(run: Run, objects: UserObjects, env: Environment, seconds: float) -> RandomPlay:
    """Examine the environment with the actions of what `init` names."""
    played = RandomPlay.from_environment(env)
    features = list_features(run)
    rng = np.random.default_rng(derive_seeds(run, Role.EVALUATION, 4))
    is_safe = not run.exclusive or any(feature.may_step_exclusive_environment() for feature in features)
    with suppress(ConfigError):  # it is reported when the source's weights are taken, or the controller is calibrated
        if run.total_steps and is_safe:
            act = make_act(run, objects, env)
            is_late = partial(_stop_if_late, seconds=seconds)
            played = random_play.measure_step_cost(
                env, lambda obs, mask: act(obs, mask, rng), 2 * MIN_TIMED_STEPS, is_late
            )
        if needs_evidence(played.description):
            costs = Facts("", step_seconds=played.cost.seconds or 0.0, action_seconds=played.action_seconds)
            for feature in features:
                played.samples = feature.sample_steps(objects, env, costs) or played.samples
    return played


def _stop_if_late(played: RandomPlay, seconds: float) -> bool:
    """Tell whether the deadline has come. The few steps until then must do for the cost of a step."""
    if len(played.cost.samples) >= MIN_HURRIED_STEPS and played.seconds > seconds:
        played.cost.min_steps = MIN_HURRIED_STEPS
        played.is_stopped = True
    return played.is_stopped


def _costs_too_much(run: Run, played: RandomPlay, seconds_of_episodes: float) -> bool:
    """Tell whether random play has had its share of expensive steps; a warm-up does not count."""
    steps = len(played.cost.samples)
    if played.cost.reopening_seconds > MAX_EXPENSIVE_SECONDS and played.steps >= 2 * MIN_TIMED_STEPS:
        return True
    if played.returns and steps >= MAX_EXPENSIVE_STEPS and played.seconds > seconds_of_episodes:
        return True
    if steps in EXPENSIVE_COUNTS:  # the next count would take too long
        return _has_cost(played, MAX_EXPENSIVE_SECONDS / 2) and _is_expensive(run, played)
    return steps > 0 and steps % MAX_EXPENSIVE_STEPS == 0 and _is_expensive(run, played)


def _has_cost(played: RandomPlay, seconds: float) -> bool:
    """Tell whether its steps are worth so much time, without the time in which they have waited for a core."""
    return len(played.cost.samples) * (played.cost.seconds or 0.0) >= seconds


def _is_expensive(run: Run, played: RandomPlay) -> bool:
    return bool(played.cost.expensive) if run.step_cost is None else run.step_cost == "expensive"


def _add_batch_facts(run: Run, env: Environment, facts: Facts) -> Facts:
    """Random play has timed calls, each of which steps all copies of a vectorized environment."""
    native = find_native(env)
    if native is None:
        return facts
    seconds = facts.step_seconds / native.copies
    is_expensive = classify_step_cost(seconds) is CostClass.EXPENSIVE if run.step_cost is None else facts.expensive
    return replace(
        facts,
        step_seconds=seconds,
        batched_step_seconds=seconds,
        expensive=is_expensive,
        is_resizable=find_functional(env) is not None,
        has_one_seed=not takes_copy_seeds(native.env),
        is_on_device=native.is_on_device,
    )


def time_batched_step(run: Run, objects: UserObjects, env: Environment, facts: Facts) -> float:
    """Estimate `Facts.batched_step_seconds`. The bookkeeping of random play would dwarf a step of microseconds."""
    if run.exclusive or facts.waits or not 0 < facts.step_seconds < MAX_RETIMED_SECONDS:
        return facts.step_seconds
    act = make_act(run, objects, env)
    rng = np.random.default_rng(0)
    seconds = random_play.measure_step_cost(env, lambda obs, mask: act(obs, mask, rng), RETIMED_STEPS).cost.seconds
    assert seconds is not None
    return max(seconds - BATCH_CALL_SECONDS, seconds / 4)


def add_copy_costs(run: Run, objects: UserObjects, env: Environment, played: RandomPlay, facts: Facts) -> Facts:
    """Add what the first copy tells about the costs of further ones."""
    takes_index = registry.takes_index(objects.env or run.env)
    mib, seconds = _costs.get(env, (0.0, 0.0))
    first_step = sum(played.cost.samples[0]) if played.cost.samples else 0.0
    seconds += played.reset_seconds + max(0.0, first_step - facts.step_seconds)
    return replace(facts, copy_mib=mib, open_seconds=seconds, costly_copies=takes_index, takes_index=takes_index)


def collect_facts(run: Run, played: RandomPlay, relabels: bool) -> Facts:
    """Collect the facts for the derived configuration; `relabels` says that the environment has `compute_reward`."""
    d = played.description
    boxes = [leaf for leaf in list_leaves(d.action_space) if isinstance(leaf, spaces.Box)]
    space = d.observation_space
    grid = d.images and isinstance(space, spaces.Box) and bool(space.low.min() >= -1 and space.high.max() <= 1)
    hidden = history.detect_hidden_state(played.transitions) if played.transitions is not None else ""
    problems = [
        played.raised,
        played.not_finite,
        played.blind,
        played.describe_forced_actions(),
        played.unfinished,
        explain_unsaved_statistics(played),
        *(f.describe_out_of_bounds() for f in played.features),
    ]
    offset, scale = _choose_observation_affine(played) if not d.goals else ((), ())
    stops = {Phase.RANDOM_PLAY: played.is_stopped, Phase.SAMPLING: played.samples.is_stopped}
    teams, has_doubtful_teams = find_teams(d, played.agent_rewards)
    return Facts(
        actions=d.head.kind if d.head.choices else "gaussian",
        bounded=all(find_bounded_components(box).all() for box in boxes),
        features=int(np.prod(d.shape)),
        bytes=d.dtype == np.uint8 or grid,
        images=d.images,
        codes=1 < len(played.grid_values) <= MAX_CATEGORIES,
        goals=d.relabels and relabels,
        agents=d.agents,
        policies=run.policies,
        two_players=d.two_players,
        turns=d.turns,
        mixed_strategies=d.mixed_strategies,
        largest=played.largest,
        length=float(np.mean(played.lengths or 0)),
        hidden=hidden,
        sparse=return_without_goal(played),
        ranges=_measure_ranges(played),
        dimensions=d.head.deviations,
        expensive=_is_expensive(run, played),
        offset=offset,
        scale=scale,
        penalizes_termination=played.penalizes_termination,
        waits=bool(played.cost.waits),
        step_seconds=played.cost.seconds or 0.0,
        action_seconds=played.action_seconds,
        unmeasured=_list_unmeasured(run, played, bool(hidden)),
        lockstep=0 if _is_expensive(run, played) and not (played.lengths or played.episode_steps) else played.lockstep,
        vector_size=played.vector_size,
        privileged=tuple(run.privileged or ()),
        masks=played.masks,
        has_plain_actions=not d.decoder.parts,
        returns=tuple(r for r in played.returns if np.isfinite(r)),
        warnings=tuple(filter(None, problems))[:3],
        ordered=not run.has_start and is_action_ordered(d.head, played.samples),
        tables=find_tables(d, played.samples, run.net),
        teams=teams,
        has_doubtful_teams=has_doubtful_teams,
        has_board=_has_board(d),
        stopped=tuple(phase.title for phase, is_stopped in stops.items() if is_stopped),
    )


def _has_board(env: Description) -> bool:
    """A multi-agent environment has no small images, so the size of its board is tested here."""
    is_game = env.two_players or (env.turns and find_small_image_layout(env.shape) is not None)
    return is_game and env.dtype != np.uint8 and is_board(env.shape)


def _list_unmeasured(run: Run, played: RandomPlay, found_hidden_state: bool) -> dict[str, str]:
    """Return `Facts.unmeasured`."""
    described, unmeasured = played.description, {}
    too_short = f"random play had only {played.steps:,} steps"
    if _rules_out_random_play(run, described):
        too_short = f"{'base' if run.base else 'init'} rules out random play"
    if played.cost.seconds is None:
        unmeasured["step_seconds"] = too_short
    if not random_play.is_small(described):
        unmeasured["hidden"] = f"the test needs one agent with at most {history.MAX_FEATURES} features and actions"
    elif played.steps < MIN_HISTORY_STEPS and not found_hidden_state:
        unmeasured["hidden"] = too_short
    if played.steps < MIN_SPARSE_STEPS and described.team is None and not described.two_players:
        unmeasured["sparse"] = too_short
    return unmeasured


def return_without_goal(played: RandomPlay) -> float | None:
    """Return the best return that the observed rewards can add up to, if random play found no reward to seek.

    That is so if its returns were equal. It is also so if it met only a few fixed costs in states that repeat, as in a
    maze with traps: the policy would learn to avoid those costs, and never look further. A rare success does not count.
    """
    if played.steps < MIN_SPARSE_STEPS or played.description.team is not None or played.description.two_players:
        return None
    lucky = len(played.returns) // EPISODES_PER_LUCKY_GOAL
    returns, rewards = sorted(played.returns)[: len(played.returns) - lucky], set(played.rewards)
    if sum(r > 0 for r in played.rewards) <= lucky:
        rewards = {r for r in rewards if r <= 0}
    if len(set(returns) if len(returns) > 1 else rewards) == 1:
        return max(filter(np.isfinite, returns), default=0.0)
    if (
        0 < len(rewards) <= MAX_DISTINCT_COSTS
        and all(r <= 0 for r in rewards)
        and 2 * len(played.states) <= played.steps
    ):
        return max(rewards) * max(played.lengths, default=played.steps)
    return None


def _measure_ranges(played: RandomPlay) -> tuple[float, ...]:
    """Measure `Run.explore_ranges` from random play; one-hot features range from 0 to 1."""
    if not played.features or not played.steps or played.description.images:
        return ()
    if (floats := played.description.encoder.floats) > MAX_STORED_RANGES:
        return ()
    low, high = np.zeros(floats), np.ones(floats)
    for feature in played.features:
        low[feature.place], high[feature.place] = np.nan_to_num(feature.low), np.nan_to_num(feature.high)
    return (*low.tolist(), *high.tolist())


def explain_unsaved_statistics(played: RandomPlay) -> str:
    """The problem with a wrapper that normalizes by statistics of its own, in words; empty if there is none."""
    names = {kind.__name__ for wrapper in played.wrappers for kind in wrapper.__mro__}
    if "NormalizeObservation" in names:
        return (
            "the statistics of the wrapper NormalizeObservation are not saved with the policy, so evaluation and "
            "export give it other inputs than training did; leave the wrapper out, as Slipstream normalizes "
            "observations itself"
        )
    if "NormalizeReward" in names:
        return (
            "the wrapper NormalizeReward changes the returns that are reported, differently in each environment; leave "
            "it out, as Slipstream normalizes rewards itself"
        )
    return ""


def _choose_observation_affine(played: RandomPlay) -> tuple[tuple[float, ...], tuple[float, ...]]:
    """Choose `observation_offset` and `observation_scale` for features that running statistics cannot normalize.

    They come too late for a feature that float32 rounds, and floats beside images have none.
    """
    apart = played.description.images_apart
    if not played.features or not played.steps:
        return (), ()
    offset, scale = np.zeros(played.description.encoder.floats), np.ones(played.description.encoder.floats)
    for feature in played.features:
        middle, half = np.nan_to_num((feature.high + feature.low) / 2), np.nan_to_num((feature.high - feature.low) / 2)
        if apart:
            size = np.where(half > 0, half, np.abs(middle))
            offset[feature.place], scale[feature.place] = middle, np.divide(1, size, np.ones_like(size), where=size > 0)
        elif not np.can_cast(feature.space.dtype, np.float32):
            offset[feature.place] = np.where((half > 0) & (np.abs(middle) > MAX_MEAN_TO_RANGE * half), middle, 0)
    if not apart:
        return tuple(offset.tolist()) if offset.any() else (), ()
    return tuple(offset.tolist()), tuple(scale.tolist())


def computes_goal_rewards(env: Environment) -> bool:
    """Tell whether an environment can be asked for the rewards of other goals."""
    return describe(env).relabels and find_outermost_method(env.envs[0], "compute_reward") is not None  # type: ignore[attr-defined]


class Examination:
    """Finds the facts of an open environment, for `train` and `check` alike.

    Attributes:
        played: the random play that the facts are of.
    """

    def __init__(
        self,
        run: Run,
        objects: UserObjects,
        env: Environment,
        algorithm: str | None = None,
        keep: Callable[[Facts], None] = lambda _: None,
    ) -> None:
        """`algorithm` is the user's. `keep` gets the facts that hold if this process never returns."""
        self.run = run
        self.objects = objects
        self.env = env
        self.algorithm = algorithm
        self.keep = keep
        self.goals = computes_goal_rewards(env)
        self.lock = threading.RLock()
        self.is_opening = False
        self.played = RandomPlay.from_environment(env)
        self.note(collect_facts(run, self.played, self.goals))

    def note(self, facts: Facts) -> None:
        """Keep the facts so far."""
        with self.lock:
            self.facts: Facts = facts
            self.keep(replace(facts, conflict=copy_comparison.HANGS) if self.is_opening else facts)

    def find_facts(self) -> Facts:
        """Make all tests."""
        facts = self._play_and_compare()
        self.note(facts)
        facts = add_reuse(self.run, self.objects, self.env, self.played, facts)
        for feature in list_features(self.run):
            facts = feature.add_facts(self.objects, self.env, facts)
        if self.run.has_start or self.run.exclusive:  # no action is tried beyond those of random play
            return facts
        return add_plant_scales(self.env, self.played, facts)

    def _play_and_compare(self) -> Facts:
        """Play at random, and compare two copies. Waiting simulators do both at the same time."""
        run = self.run
        may_wait = run.waits is not False and run.backend == "process" and not run.has_start
        if not (may_wait and copy_comparison.needs_comparison(run, self.objects, self.env, waits=True)):
            return self._compare_in_turns(*self._play())
        encoder = vars(self.env).get("encoder")  # random play gives it an offset
        make = partial(copy_comparison.open_second_player, run, self.objects)
        with closing(ConcurrentCopy(make, self._note_opening)) as second:
            played, facts = self._play(second.follow)
            is_independent = False
            with suppress(RunFailed):
                is_independent = second.conclude(self.env)
            if second.first_step is None:
                return self._compare_in_turns(played, facts)
            conflict = copy_comparison.describe_unopened(second.error) if second.error else ""
            is_comparable = copy_comparison.has_process_for_each_copy(run, facts.waits) and not played.failures
            if is_comparable and is_independent:
                return facts
            if is_comparable and second.proof.done() and second.remote is not None:
                undisturbed = replace(played, lengths=second.list_undisturbed_lengths(played))
                facts = self._compare_in_turns(undisturbed, facts, second.remote)
                if not (conflict := facts.conflict):
                    return facts
        vars(self.env)["encoder"] = encoder
        played, facts = self._play()  # the second copy may have disturbed the first time
        if conflict and is_comparable:
            return replace(facts, conflict=conflict)
        return self._compare_in_turns(played, facts)

    def _note_opening(self, is_opening: bool) -> None:
        with self.lock:
            self.is_opening = is_opening
            self.note(self.facts)

    def _play(self, follow: Callable[[RandomPlay], None] = lambda _: None) -> tuple[RandomPlay, Facts]:
        run = self.run
        generators = get_global_generators()
        played = self.played = play(run, self.objects, self.env, follow)
        facts = add_copy_costs(run, self.objects, self.env, played, collect_facts(run, played, self.goals))
        can_be_wrapped = isinstance(self.env, Copies) and registry.find_family(self.objects.env or run.env).wraps
        facts = replace(facts, uses_global_generators=can_be_wrapped and get_global_generators() != generators)
        facts = _add_batch_facts(run, self.env, facts)
        self.note(facts)
        asked = {"algorithm": self.algorithm, "total_steps": run.total_steps}
        if facts.waits and not has_kernels(find_algorithm(rank_algorithms(facts, asked)[0].name)):
            announce_torch()  # the CPU is idle while the copies are compared
        if count_usable_cores() >= MIN_CORES and played.steps and not (played.failures or facts.vector_size):
            facts = replace(facts, batched_step_seconds=time_batched_step(run, self.objects, self.env, facts))
        return played, facts

    def _compare_in_turns(self, played: RandomPlay, facts: Facts, opened: Remote[SeededCopy] | None = None) -> Facts:
        return copy_comparison.compare_copies(self.run, self.objects, self.env, played, facts, self.note, opened)


def examine(
    run: Run, objects: UserObjects, file: Path, algorithm: str | None = None, rival: Controller | None = None
) -> None:
    """Write the facts from a worker process, at first those of the spaces alone. The other arguments are the user's."""

    def write_facts(facts: Facts, **more: object) -> None:
        write_file(file, json.dumps(dataclasses.asdict(facts) | more).encode())

    use_heartbeat_file(file.parent / "workers")
    seed_worker(run, objects, derive_seeds(run, Role.EVALUATION, 3))
    run, env = open_environment(run, objects)
    with closing(env):
        examination = Examination(run, objects, env, algorithm, write_facts)
        examination.note(examination.find_facts())
        if run.max_envs or examination.facts.takes_index or examination.facts.conflict:
            KEPT.close()  # the second copy
        facts = examination.facts
        is_cheap = has_cheap_copies(examination.played, facts)
    if is_cheap and same_steps.may_compare(run, objects, facts):
        write_facts(facts, samples=same_steps.play_samples(run, objects, facts, rival))


def _make_pool(room: Path, run: Run, objects: UserObjects, launcher: Launcher | None) -> ProcessPool | ThreadPool:
    """Use the call's pool for as long as the plan may still keep the environment open."""
    if run.backend == "thread":
        return ThreadPool(room)
    pool = find_pool(objects)
    if pool is None:
        return ProcessPool(room, launcher)
    one_copy = replace(run, workers=1, copies=1, max_envs=0, waits=True, keep_open=True)
    return PooledJobs(room, pool, plan_loan(one_copy, objects, 1, 1))


def run_in_worker(
    job: Callable[[Run, UserObjects, Path], None],
    run: Run,
    objects: UserObjects,
    launcher: Launcher | None,
    solo: bool = False,
) -> tuple[Json, list[str]]:
    """Run a job in a worker process; return its last written result, and a warning if it failed afterwards.

    With `solo` that process is a new interpreter.
    """
    with tempfile.TemporaryDirectory(prefix="slipstream-", ignore_cleanup_errors=True) as place:
        room = Path(place)
        file, failed = room / "facts.json", []
        pool = ProcessPool(room, None, solo=True) if solo else _make_pool(room, run, objects, launcher)
        try:
            pool.start(0, job, run, objects, file)
            wait_for(pool, run.limits.hang_seconds, lambda: None)
        except RunFailed as e:
            if not file.exists():  # a step that raises, crashes or hangs is left to training, which restarts workers
                raise
            first, *trace = str(e).strip().splitlines()
            cause = f" {trace[-1].strip()}" if trace and first.endswith(":") else ""
            failed = [f"random play before training did not finish: {first}{cause}"]
        finally:
            pool.close(keep=True)
        return json.loads(file.read_text(encoding="utf-8")), failed


def measure_facts(
    run: Run, objects: UserObjects, launcher: Launcher | None = None, algorithm: str | None = None
) -> Facts:
    """Measure the facts of a run's environment. The environment is closed again when this returns.

    Raises:
        ConfigError: it cannot be trained as it is.
        RunFailed: it cannot be made.
    """
    rival = same_steps.find_rival(run, objects) if run.backend == "process" else None
    values, failed = run_in_worker(partial(examine, algorithm=algorithm, rival=rival), run, objects, launcher)
    values["warnings"] += failed
    samples = zip(values.pop("samples", []), (None, rival), strict=False)
    facts = Facts.from_dict(values)
    run = replace(run, policies=facts.policies)
    if any(sample and _differs_in_workers(run, objects, sample, player) for sample, player in samples):
        return replace(facts, differs_in_workers=True)
    return facts


def _differs_in_workers(run: Run, objects: UserObjects, sample: same_steps.Sample, rival: Controller | None) -> bool:
    """Tell whether this process and the workers each agree with themselves, and not with each other."""
    once = same_steps.Play(len(sample), rival)
    own = same_steps.play_own_sample(once, run, objects)
    if not same_steps.do_samples_differ(own, sample):
        return False
    repeatedly = replace(once, rounds=same_steps.ROUNDS)
    again = same_steps.play_own_sample(repeatedly, run, objects)
    if not again or same_steps.do_samples_differ(own, again):
        return False
    with suppress(SlipstreamError):
        # A new interpreter has another order in its sets too, which is no setting of the program's.
        again = run_in_worker(partial(same_steps.write_sample, repeatedly), run, objects, None, solo=True)[0]["sample"]
        return bool(again) and not same_steps.do_samples_differ(sample, again)
    return False
