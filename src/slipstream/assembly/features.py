"""The hooks through which an optional feature of `training/features/` takes part in a run."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Protocol, cast

from slipstream.assembly.policy_kind import PolicyKind
from slipstream.assembly.worker_context import WorkerContext
from slipstream.config.facts import Facts
from slipstream.config.run import Run
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.config.values import Json
from slipstream.envs.core.environment import Environment
from slipstream.envs.description import Description
from slipstream.envs.families.multi_agent.rows import Agents
from slipstream.envs.random_actions import Act
from slipstream.envs.registry import BatchRequest
from slipstream.envs.sampled_steps import Samples
from slipstream.experience.normalizer import Normalizer, Normalizers
from slipstream.experience.replay_buffer.buffer import ReplayBuffer
from slipstream.experience.replay_buffer.transforms import Transform
from slipstream.exploration.action_noise import ActionNoise
from slipstream.nets.parameter_roles import ParameterRoles
from slipstream.nets.pieces import Piece
from slipstream.planning import features
from slipstream.planning.decisions.procedures import Procedure
from slipstream.planning.plan import Plan
from slipstream.rollout import Array, Forward, RolloutTransform
from slipstream.store.layout import Snapshot

BeforeRollout = Callable[[int, Callable[[], bool]], None]  # gets the run's steps, and tells whether to stop waiting


@dataclass
class Setup:
    """A run that is being set up in a worker process: its environment, its initial weights, and lines for the user."""

    objects: UserObjects
    directory: Path | None
    env: Environment
    pieces: list[Piece]
    weights: Array
    start: str = ""  # what the run starts from
    messages: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    has_state: bool = False  # the network is recurrent
    roles: ParameterRoles = field(default_factory=ParameterRoles)
    has_set_noise: bool = False  # a feature has applied `net.log_std` to the deviations of the user's network


class LearningPolicy(Protocol):
    """A learner's copy of the policy."""

    pieces: list[Piece]
    gradient: Array
    snapshot: Snapshot
    normalizer: Normalizer | Normalizers


class GradientHook(Protocol):
    """Changes the gradients of one learner, before they are clipped."""

    @property
    def active(self) -> bool:
        """Whether gradients still need `adjust`."""

    @property
    def holds_actor(self) -> bool:
        """Whether it keeps the actor as it is for now."""

    def adjust(self) -> dict[str, float]:
        """Change the policy's gradient in place, and return the metrics of that."""


class Feature:
    """Hooks that change nothing. A feature's `Hooks` overrides those that it needs."""

    PROCEDURE: Procedure | None = None
    """The record of the decision that `choose_options` makes."""
    SECTION = ""
    """The section of its options. If the user changes one in a whole configuration, `choose_options` is asked again."""
    CHANGES_OBSERVATIONS = False
    """Its transforms change observations in their own units, so the learner normalizes them, and not the actors."""

    def __init__(self, run: Run) -> None:
        self.run = run

    @property
    def adjusts_gradients(self) -> bool:
        """Whether it has a `GradientHook`."""
        return type(self).make_gradient_hook is not Feature.make_gradient_hook

    # -- planning, in the parent process

    def check_options(self) -> None:
        """Raise ConfigError for options that do not suit the feature."""

    def adapt_facts(self, facts: Facts) -> Facts:
        """Return the facts of the environment as the network meets it, from which the options are derived."""
        return facts

    def adapt_portfolio(self, portfolio: Json, facts: Facts | None) -> Json:
        """Change the candidates of a time budget."""
        return portfolio

    def choose_options(self, facts: Facts | None, own_torso: bool) -> Json:
        """Return options that replace those of a preset or a derived configuration, but not the user's."""
        return {}

    def announce(self, objects: UserObjects, facts: Facts | None) -> str:
        """Return a line that the user should read before training, as about slow work."""
        return ""

    def share_among_trials(self, plan: Plan) -> Plan:
        """Fix the options that all trials of a time budget must have in common."""
        return plan

    def prepare_trials(self, objects: UserObjects, directory: Path, should_stop: Callable[[], bool]) -> UserObjects:
        """Do the work that all trials of a time budget share, and return their objects."""
        return objects

    def list_services(self) -> Sequence[type]:
        """List the subclasses of `session.context.Service` that the parent polls."""
        return ()

    # -- setting up, in a worker process

    def make_probe_actor(self, objects: UserObjects, env: Environment) -> Act | None:
        """Make the function that chooses the actions with which the environment is examined."""
        return None

    def sample_steps(self, objects: UserObjects, env: Environment, facts: Facts) -> Samples | None:
        """Collect the steps from which tables are recognized, where there is no random play."""
        return None

    def add_facts(self, objects: UserObjects, env: Environment, facts: Facts) -> Facts:
        """Measure what the feature needs to know, at the end of the examination."""
        return facts

    def may_step_exclusive_environment(self) -> bool:
        """Tell whether those actions are safe on a real machine."""
        return False

    def list_jobs(self, directory: Path) -> Sequence[Callable[[Run, UserObjects, Path], None]]:
        """List the functions that still have to write files into the run's directory, each in a process."""
        return ()

    def set_up(self, setup: Setup) -> None:
        """Check the environment, and change the initial weights."""

    def make_initial_moments(self, sizes: tuple[int, ...], directory: Path | None) -> Array | None:
        """Return the statistics that the run begins with."""
        return None

    def copy_reward_model(self, objects: UserObjects) -> bytes:
        """Return `UserObjects.reward_model`."""
        return b""

    # -- acting

    def wrap_policy(self, kind: PolicyKind) -> PolicyKind:
        """Return the kind of policy that contains the learned one."""
        return kind

    def adapt_request(self, request: BatchRequest) -> BatchRequest:
        """Change how environments are made."""
        return request

    def list_training_wrappers(self, objects: UserObjects) -> dict[str, Callable[[Any], Any]]:
        """Return the `BatchRequest.wrappers` of training."""
        return {}

    def changes_spaces(self) -> bool:
        """Tell whether those wrappers give the network other spaces; in an evaluation its player does that."""
        return False

    def make_stand_in(self, env: Description) -> Agents | None:
        """Make what encodes observations and decodes actions for a trained policy."""
        return None

    def adapt_normalizer(self, normalizer: Normalizer | Normalizers, env: Description) -> None:
        """Change how statistics are gathered."""

    def adapt_action_noise(self, noise: ActionNoise) -> None:
        """Change the exploration of an off-policy algorithm."""

    def adjust_epsilons(self, epsilons: Array, rows: Array) -> Array:
        """Return the probability of a random action for each of the run's environments in `rows`."""
        return epsilons

    def join_actor(self, context: WorkerContext, env: Environment) -> BeforeRollout | None:
        """Attach to an actor's environments, and return the function to call before each rollout."""
        return None

    # -- learning

    def open_learner_environment(self, context: WorkerContext, env: Description) -> Environment | None:
        """Open the environment that a learner's transforms need."""
        return None

    def make_batch_transforms(self, env: Environment | Description, buffer: ReplayBuffer) -> Sequence[Transform]:
        """Make the transforms of batches from the replay buffer."""
        return ()

    def make_rollout_transforms(
        self, env: Environment | Description, policy: LearningPolicy, act: Forward
    ) -> Sequence[RolloutTransform]:
        """Make the transforms of rollouts, whose actions are then off-policy. `act` uses the weights that learn."""
        return ()

    def make_gradient_hook(
        self, context: WorkerContext, policy: LearningPolicy, env: Description
    ) -> GradientHook | None:
        """Make what changes a learner's gradients."""
        return None

    def count_trainable_weights(self, pieces: list[Piece]) -> int | None:
        """Return the offset in the flat vector from which on the weights are frozen."""
        return None


def list_features(run: Run) -> list[Feature]:
    """Make the hooks of each feature that the run uses."""
    return cast(list[Feature], features.list_features(run))


def needs_raw_observations(run: Run) -> bool:
    """Tell whether a feature `CHANGES_OBSERVATIONS`."""
    return any(feature.CHANGES_OBSERVATIONS for feature in list_features(run))
