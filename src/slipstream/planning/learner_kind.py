"""The interface of a kind of learner: all that the planner, the race and the verdict know of one.

`learners/` has the built-in kinds. A kind's `Builder` (`assembly/builder.py`) makes the parts of its runs.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from dataclasses import replace
from enum import Enum
from typing import cast

from slipstream.config.contracts import Algorithm
from slipstream.config.facts import Facts
from slipstream.config.options import FROZEN_NETWORK
from slipstream.config.process_layout import ProcessLayout, Topology
from slipstream.config.registry import find_algorithm, list_built_in_names
from slipstream.config.run import Run
from slipstream.config.step_cost import CostClass
from slipstream.config.values import Json
from slipstream.errors import ConfigError
from slipstream.planning.decisions.batches import MIN_COPIES
from slipstream.planning.decisions.own_rule import OWN_RULE
from slipstream.planning.decisions.record import Decision
from slipstream.planning.decisions.steps import STEP_DECISIONS
from slipstream.planning.gradient_options import refuse_gradient_option
from slipstream.planning.plan import Plan, list_values
from slipstream.planning.race_profile import RaceProfile

MIN_SIMULATORS = 8  # the fewest environments that are opened if they wait off the CPU
FRUGAL_STEP_SECONDS = 3e-4  # of learning, for each step of a learner that needs few
OF_SMALL_POLICY = (FROZEN_NETWORK, "net.units", "net.ordered", "net.averages", "net.lags")


class ExplorationNoise(Enum):
    """Where the noise of training is."""

    POLICY = "the policy samples its actions"
    ACTIONS = "noise of up to `algo.noise` is added to deterministic actions"
    WEIGHTS = "the weights of a deterministic policy are perturbed"


class LearnerKind(ABC):
    """The defaults are those of workers that each act and learn, without a loss and with a policy of their own."""

    hyperparameters: tuple[str, ...] = ()
    """The hyperparameters that it reads from each of its algorithms."""
    decisions: tuple[Decision, ...] = (OWN_RULE, *STEP_DECISIONS)
    """Those that derive its options for an environment without a preset, in their order."""
    race_profiles: tuple[RaceProfile, ...] = (RaceProfile("custom"),)
    noise = ExplorationNoise.WEIGHTS
    least_excitation = 0.0
    """Its largest noise in a simulator, as a fraction of a correction's span, whatever that costs the controller."""
    has_rollouts = False
    """It collects `algo.rollout_steps` steps at a time, so `batch.py` lays out its workers."""
    trains_network = False
    """Its policy is the network that `net` describes."""
    has_small_policy = False
    """It follows `net.units`, `net.averages` and `net.lags`."""
    takes_init = True
    """It can start from a trained policy."""
    takes_tables = False
    takes_constraints = False
    seeds_episodes = False
    """It resets its environments one by one, so they are not vectorized."""
    steps_one_copy = False
    """Each actor has one environment, which for a batched simulator is its first copy."""
    keeps_best_policy = False
    """It publishes a policy only after that has won a test against the last one."""
    failure = ""
    """The diagnosis of a policy that does not clearly beat random play and constant actions, if there is one."""

    def __init__(self, algorithm: Algorithm) -> None:
        self.algorithm = algorithm

    @property
    def samples_actions(self) -> bool:
        """Whether the episodes of training are those of its stochastic policy."""
        return self.noise is ExplorationNoise.POLICY

    @abstractmethod
    def make_builder(self, run: Run) -> object:
        """Make the `Builder` of a run; that class is of a higher layer."""

    # -- processes

    def lay_out_processes(self, run: Run) -> ProcessLayout:
        """Say which processes there are besides the workers."""
        return ProcessLayout(Topology.WORKERS)

    def lay_out_workers(self, run: Run, given: frozenset[str], cores: int) -> tuple[Run, list[str]]:
        """Without rollouts, give each core a worker, or each waiting environment. Returns lines for the user too."""
        workers = run.workers
        if not isinstance(workers, int) or "workers" not in given or not workers:
            workers = max(cores, MIN_SIMULATORS) if run.waits else cores
            workers = 1 if run.exclusive else workers
        copies = 1 if run.waits_or_is_expensive and "copies" not in given else run.copies
        return replace(run, workers=workers, copies=copies), []

    def raise_limits(self, run: Run, given: frozenset[str], agents: int) -> Run:
        """Raise the limits that the user has not `given` as far as the run's workers need."""
        return run

    # -- options

    def expand_shorthands(self, stated: Json) -> Json:
        """Return the user's options with those that they imply."""
        return stated

    def complete_options(self, run: Run) -> Run:
        """Decide the options that no examination has derived."""
        return run

    def check_options(self, run: Run, changed: Json) -> None:
        """Raise ConfigError for options that it cannot follow; `changed` are explicit, or are not defaults."""
        usual = list_values(Run())
        for name, value in changed.items():
            refuse_gradient_option(name, value, run.algorithm)
            is_of_network = name.startswith("net.") and value != usual[name] and not self.trains_network
            if is_of_network or name in ("init", "base", "cluster", "update", "normalize_observations"):
                raise ConfigError(f"{name}: {value} is not supported by {run.algorithm!r}")

    def check_own_torso(self, run: Run) -> None:
        """Raise ConfigError if the run has no use for the user's feature extractor."""
        if not self.trains_network:
            raise ConfigError(f"torso: the policy of {run.algorithm!r} has no feature extractor")

    def count_gradient_samples(self, run: Run) -> int:
        """Count the samples from which one process computes a gradient."""
        return 0

    # -- a start from `init`; `theirs` are the options of its policy, which `source` has trained

    def can_take_weights(self, source: LearnerKind, theirs: Json) -> bool:
        """Tell whether it can continue from those weights, or must clone the policy."""
        has_network = source.trains_network or bool(theirs.get(FROZEN_NETWORK))
        # A network that feedback has corrected would lose too much without it.
        return self.trains_network and has_network and not theirs.get("net.lags")

    def inherit_network(self, kept: Json, source: LearnerKind, theirs: Json) -> Json:
        """Adapt the options that are `kept` with the weights. A network comes without a small policy's correction."""
        return {name: value for name, value in kept.items() if name not in OF_SMALL_POLICY}

    def list_clone_options(self) -> Json:
        """Return the options with which its policy holds a clone."""
        return {}

    # -- a time budget

    def choose_race_profile(self, run: Run) -> RaceProfile:
        """Return the one of `race_profiles` that describes a run."""
        return self.race_profiles[0]

    def check_candidate(self, plan: Plan, actions: str, is_corrected: bool) -> None:
        """Raise ConfigError with the reason why it is no candidate in the race of a plan."""


def find_learner(algorithm: str) -> LearnerKind:
    """Return the kind of an algorithm's learner; raises as `find_algorithm`."""
    return cast(LearnerKind, find_algorithm(algorithm).learner)


def get_race_profile(run: Run) -> RaceProfile:
    """Return what a time budget must know of a run's learner."""
    return find_learner(run.algorithm).choose_race_profile(run)


def find_race_profile(name: str, algorithm: str) -> RaceProfile:
    """Find a profile by its stored name, among those of an algorithm and of the built-in ones."""
    learners = map(find_learner, [algorithm, *list_built_in_names("algorithm")])
    profiles = (profile for learner in learners for profile in learner.race_profiles)
    return next((profile for profile in profiles if profile.name == name), RaceProfile(name))


def require_seeded_episodes(facts: Facts | None) -> None:
    """Raise ConfigError with the reason why a candidate cannot choose the seed of each episode."""
    if facts is None:
        raise ConfigError("it is for environments without a preset")
    if facts.agents > 1 or facts.images:
        raise ConfigError("it needs one agent without images, in environments that are reset one by one")


def refuse_cheap_batch(facts: Facts | None) -> None:
    """Raise ConfigError for a candidate that saves steps, where a batched simulator gives them almost for nothing."""
    if facts is not None and facts.vector_size >= MIN_COPIES and facts.cost_class is CostClass.NEGLIGIBLE:
        raise ConfigError("it would use few of the batch's steps")
