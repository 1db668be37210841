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

from slipstream.algos.compiled import has_kernels
from slipstream.assembly.environment import make_environment, seed_worker
from slipstream.assembly.features import list_features
from slipstream.config.facts import Facts
from slipstream.config.machine import count_usable_cores
from slipstream.config.registry import find_algorithm
from slipstream.config.run import Run
from slipstream.config.seeding import Role, derive_seeds
from slipstream.config.step_cost import CostClass, classify_step_cost
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.config.values import Json
from slipstream.envs import registry
from slipstream.envs.batches.batch_types import takes_copy_seeds
from slipstream.envs.controllers.controller import Controller
from slipstream.envs.core.environment import Environment, has_separate_copies, is_adaptable, is_vectorized
from slipstream.envs.core.goals import find_outermost_method
from slipstream.envs.core.kept_envs import KEPT
from slipstream.envs.core.privileged import find_usual_entries, separate_entries
from slipstream.envs.description import describe
from slipstream.envs.families.turn_based.game import MAX_MOVES
from slipstream.envs.remote import Remote
from slipstream.envs.seeding import get_global_generators
from slipstream.errors import AgentSpacesDiffer, ConfigError, RunFailed, SlipstreamError
from slipstream.examination import copy_comparison, random_play, same_steps
from slipstream.examination.concurrent_copy import ConcurrentCopy
from slipstream.examination.divergence import add_plant_scales
from slipstream.examination.play_facts import collect_facts, is_expensive, rules_out_random_play
from slipstream.examination.probe_actions import make_act
from slipstream.examination.random_play import RandomPlay
from slipstream.examination.reuse import add_reuse, has_cheap_copies
from slipstream.examination.shared_state import SeededCopy
from slipstream.examination.step_cost import MIN_TIMED_STEPS
from slipstream.examination.tables.evidence import AMPLE_STEPS, needs_evidence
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
from slipstream.store.checkpoint import write_file
from slipstream.system.resources import measure_own_mib, read_own_clock
from slipstream.workers.entry_points import use_heartbeat_file

MAX_STEPS, MAX_EPISODES = 2_000, 300  # limits of random play; it also takes at most a twentieth of the budget
MAX_GAME_SECONDS = 10.0  # seconds for which a game with expensive moves is played to its end
MAX_EXPENSIVE_STEPS, MAX_EXPENSIVE_SECONDS = 200, 3.5  # of random play
EXPENSIVE_COUNTS = (MIN_TIMED_STEPS, 25, 50, 100)  # only these, so that a slightly slower step gives the same count
MIN_HURRIED_STEPS = 3  # of random play, however short the limit of time
RETIMED_STEPS, MAX_RETIMED_SECONDS = 200, 5e-4
BATCH_CALL_SECONDS = 15e-6  # of a step that many environments would share
OTHER_SEEDS = 2  # that a tuning tries after one that has crashed or hung its examination
_costs = WeakKeyDictionary[Environment, tuple[float, float]]()  # the MiB and the seconds that making it has taken


def open_environment(run: Run, objects: UserObjects) -> tuple[Run, Environment]:
    """Open one copy of the environment. Agents whose spaces differ get a network per kind or per agent."""
    run = replace(run.without_perturbations(), random_opening=0)  # the facts are of the unchanged environment
    run = run.with_measured(vector_size=USUAL_COPIES if run.copies == Run.copies else run.copies)  # of a functional one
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
    if not (is_vectorized(env) and env.abilities.only_first):
        return run.with_measured(vector_size=0), env
    metadata = env.whole.env.metadata
    assert is_adaptable(env)
    if run.privileged is None and (names := find_usual_entries(env.encoder.space, metadata)):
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
    if rules_out_random_play(run, describe(env)):
        return _follow_start(run, objects, env, seconds)
    steps = max(min(MAX_STEPS, run.total_steps // 20), 2 * MIN_TIMED_STEPS * env.agents) if run.total_steps else 0
    if steps and needs_evidence(describe(env)) and not run.exclusive:
        steps = max(steps, AMPLE_STEPS * env.agents)
    played = random_play.play(env, steps, MAX_EPISODES, rng, is_enough)
    if (played.description.turns or played.description.two_players) and not played.returns and not run.exclusive:
        return _finish_one_game(run, env, rng)
    return played


def _finish_one_game(run: Run, env: Environment, rng: np.random.Generator) -> RandomPlay:
    """Play on, so that a game that never ends is rejected now. Only a game with expensive moves is given up."""

    def is_too_slow(played: RandomPlay) -> bool:
        return played.seconds > MAX_GAME_SECONDS and is_expensive(run, played) and _has_cost(played, MAX_GAME_SECONDS)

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
        return _has_cost(played, MAX_EXPENSIVE_SECONDS / 2) and is_expensive(run, played)
    return steps > 0 and steps % MAX_EXPENSIVE_STEPS == 0 and is_expensive(run, played)


def _has_cost(played: RandomPlay, seconds: float) -> bool:
    """Tell whether its steps are worth so much time, without the time in which they have waited for a core."""
    return len(played.cost.samples) * (played.cost.seconds or 0.0) >= seconds


def _add_batch_facts(run: Run, env: Environment, facts: Facts) -> Facts:
    """Random play has timed calls, each of which steps all copies of a vectorized environment."""
    if not is_vectorized(env):
        return facts
    native = env.whole
    seconds = facts.step_seconds / native.copies
    expensive = classify_step_cost(seconds) is CostClass.EXPENSIVE if run.step_cost is None else facts.expensive
    return replace(
        facts,
        step_seconds=seconds,
        batched_step_seconds=seconds,
        expensive=expensive,
        is_resizable=env.abilities.resizable,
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
        encoder = self.env.encoder if is_adaptable(self.env) else None  # random play gives it an offset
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
        if encoder is not None and is_adaptable(self.env):
            self.env.encoder = encoder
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
        can_be_wrapped = has_separate_copies(self.env) and self.env.abilities.takes_wrappers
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
    run, facts, is_cheap = _examine_one_copy(run, objects, algorithm, write_facts)
    if is_cheap and same_steps.may_compare(run, objects, facts):
        write_facts(facts, samples=same_steps.play_samples(run, objects, facts, rival))


def _examine_one_copy(
    run: Run, objects: UserObjects, algorithm: str | None, keep: Callable[[Facts], None]
) -> tuple[Run, Facts, bool]:
    """Also tell whether further copies are cheap. Whoever still held this one would make its closing slow."""
    run, env = open_environment(run, objects)
    with closing(env):
        examination = Examination(run, objects, env, algorithm, keep)
        examination.note(examination.find_facts())
        if run.max_envs or examination.facts.takes_index or examination.facts.conflict:
            KEPT.close()  # the second copy
        return run, examination.facts, has_cheap_copies(examination.played, examination.facts)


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
    job = partial(examine, algorithm=algorithm, rival=rival)
    values, failed = run_in_worker(job, run, objects, launcher)
    if failed and not values["base"] and run.base and (run.tune or run.finds_gains) and not run.residual.races_gains:
        values = _examine_other_seeds(job, run, objects, launcher, failed[0])
    values["warnings"] += failed
    samples = zip(values.pop("samples", []), (None, rival), strict=False)
    facts = Facts.from_dict(values)
    run = replace(run, policies=facts.policies)
    if any(sample and _differs_in_workers(run, objects, sample, player) for sample, player in samples):
        return replace(facts, differs_in_workers=True)
    return facts


def _examine_other_seeds(
    job: Callable[[Run, UserObjects, Path], None], run: Run, objects: UserObjects, launcher: Launcher | None, why: str
) -> Json:
    """A tuning cannot begin without the controller's facts; raises RunFailed if no seed gives them."""
    for offset in range(0 if run.exclusive else OTHER_SEEDS):
        values, _ = run_in_worker(job, replace(run, seed=run.seed + 1 + offset), objects, launcher)
        if values["base"]:
            return values
    raise RunFailed(f"tune: the controller could not be examined, as {why}")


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
