"""The Python objects of a run, which its configuration cannot hold."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from slipstream.config.user_code.pinned_sources import PinnedSources
from slipstream.config.values import Json

SettingKey = tuple[str, str, str]  # the module, the class or function (empty for the module's own) and the name


@dataclass(frozen=True)
class ModuleState:
    """Pickled values of modules; `origin` identifies their process."""

    origin: str
    values: dict[SettingKey, bytes]
    edited: tuple[str, ...] = ()  # modules whose files have changed since that process imported them
    chosen: frozenset[SettingKey] = frozenset()  # those that the program has set
    working: frozenset[SettingKey] = frozenset()  # those that the simulator changes as it runs, such as a cache


@dataclass(frozen=True)
class StoredProgram:
    """A stored run's `RunParts.program`. The modules that were `imported` when it was opened are the caller's."""

    record: dict[str, Any]
    imported: frozenset[str]


@dataclass(frozen=True)
class LocalValue:
    """A value that stays in this process, so that it need not be picklable."""

    value: Any = None

    def __reduce__(self) -> tuple[type, tuple[()]]:
        return LocalValue, ()


@dataclass(frozen=True)
class ControllerSample:
    """What identifies the controller of `base`; see `envs/controllers/sample.py`.

    Attributes:
        steps: some of its situations and its actions in them, as text; empty if they cannot be replayed.
        fingerprint: of its code and settings.
        wide_fingerprint: also of what it uses of the user's other modules; empty if that is not known.
    """

    steps: str = ""
    fingerprint: str = ""
    wide_fingerprint: str = ""


class CallIdentity:
    """Tells the calls of `train` in one process apart. In another process it is that of no call."""


@dataclass(frozen=True)
class UserObjects:
    """Python objects that YAML cannot hold; they override the names in the configuration.

    Attributes:
        sources: the files of the environment and the controllers. They come first, as unpickling the rest imports them.
        explicit: the options that must act even with their default values; see `list_explicit_options`.
        env: a factory of environments, or the name of another environment.
        registered: environments that the calling process has registered, by their registries.
        arguments: values of the environment's arguments that are not in the configuration, by `External.key`.
            Further ones are added as they are read.
        description: the environment's description, once it is known.
        reward_model: a closed copy of an environment that exists once, whose `compute_reward` learners call.
        first_index: `env_index` of the run's first environment.
        spare_index: the first `env_index` that training has not used, for evaluations; 0: they use training's.
        stand_in: makes the `StandIn` of an external environment, while its program is training.
        opened: environments of the calling thread, which is itself the worker that steps them.
        module_state: the settings in the modules of the environment, as the calling process has them.
        controller: the function, class or object that `init` was given.
        clone: the files of a clone that was made before the run, by their paths in its directory.
        call: the call that they were given to.
        base: the function, class or object that `base` was given.
        base_sample: of the controller with which the run was trained; None in a run that has stored none.
        reads_environment: a controller takes the environment or `info`, so environments are made one by one.
        wrappers: around each environment, by the option that needs them.
        outer_wrappers: the same around the environment in which the network trains, which may contain a controller.
        against: the controller or the policy that `against` was given.
        is_local: only the calling process has the simulator or the controller as its program has set them up.
        anchors: the controllers of `pool.anchors` that were given as objects, by their names there.
        program: what the program that began a stored run had set.
        bonus: the `NetworkSource` of the class, instance or function that `explore` was given.
        recorded_findings: in a replay, those about the user's network with which the segment was recorded.
        recorded_graphs: in a replay, the `Counter.GRAPHS` of each process of the segment.
    """

    sources: PinnedSources = field(default_factory=PinnedSources, kw_only=True, repr=False)
    explicit: frozenset[str] = field(default=frozenset(), kw_only=True)
    env: str | Callable[..., Any] | None = None
    torso: Callable[..., Any] | None = None
    registered: dict[str, Any] = field(default_factory=dict)
    arguments: dict[str, Any] = field(default_factory=dict)
    description: Any = None
    reward_model: bytes = b""
    first_index: int = 0
    stand_in: Callable[[], Any] | None = None
    opened: Any = None
    module_state: ModuleState | None = None
    controller: Any = None
    clone: dict[str, bytes] = field(default_factory=dict)
    call: CallIdentity = field(default_factory=CallIdentity, compare=False, repr=False)
    spare_index: int = 0
    against: LocalValue = field(default_factory=LocalValue)
    wrappers: dict[str, Callable[[Any], Any]] = field(default_factory=dict)
    outer_wrappers: dict[str, Callable[[Any], Any]] = field(default_factory=dict, kw_only=True)
    base: Any = None
    reads_environment: bool = False
    base_sample: ControllerSample | None = None
    is_local: bool = False
    anchors: dict[str, Callable[..., Any]] = field(default_factory=dict)
    program: StoredProgram | None = None
    bonus: Any = None
    recorded_findings: Json = field(default_factory=dict)
    recorded_graphs: tuple[int, ...] = ()

    @property
    def players(self) -> dict[str, Any]:
        """The controllers and policies that options were given as objects, by these options."""
        return {"base": self.base, "init": self.controller, "against": self.against.value}
