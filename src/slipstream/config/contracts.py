"""The interfaces of algorithms, update rules, replay buffer samplers and gradient compressors.

Each is a dataclass of the names that a module provides; fields with a default are optional. `registry.py` fills them
once, and reports what is missing.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable
from dataclasses import MISSING, dataclass, field, fields, is_dataclass
from functools import cached_property
from typing import Any, ClassVar, Protocol, Self

from slipstream import plugins
from slipstream.config.declarations import check_declared_ranges
from slipstream.config.process_layout import ProcessLayout
from slipstream.errors import ConfigError, unknown
from slipstream.schedule import learning_rate


@dataclass(frozen=True)
class Contract:
    """The members that a pluggable module must or may define."""

    FORMS: ClassVar[dict[str, str]] = {}
    """How a module writes what it must have."""

    name: str

    @classmethod
    def bind_module(cls, module: object, name: str, where: str) -> Self:
        """Check that a module fulfils the contract, and return its members; `where` names it in messages.

        Raises:
            ConfigError: something is missing; names it, with its form.
        """
        provided, missing = {}, []
        for f in fields(cls):
            if f.name in vars(module) and f.name != "name" and "internal" not in f.metadata:
                provided[f.name] = vars(module)[f.name]
            elif f.default is MISSING and f.default_factory is MISSING and f.name != "name":
                missing.append(cls.FORMS[f.name])
        missing += cls.list_missing_alternatives(set(provided))
        if missing:
            raise ConfigError(f"{where} lacks {' and '.join(missing)}")
        made = cls(name, **provided)
        made.verify(where)
        return made

    @classmethod
    def list_missing_alternatives(cls, provided: set[str]) -> list[str]:
        """List the forms of what a module needs although its fields have defaults, as one of several would do."""
        return []

    def verify(self, where: str) -> None:
        """Raise ConfigError where the parts do not fit each other."""


@dataclass(frozen=True)
class Critics:
    """The specification of an algorithm's Q-networks and exploration noise."""

    count: int = 2
    quantiles: int = 1
    """Outputs of each: quantiles of the return, or its mean alone."""
    noise: float | None = None
    """Standard deviation of what is added to actions, of which 2 is the whole range; None: the policy has its own."""
    layer_norm: bool = False
    """Normalize the features of each layer (Ba et al. 2016)."""
    hidden: tuple[int, ...] = ()
    """Widths of the hidden layers; by default `net.hidden`."""
    support: float = 0.0
    """If not 0, XQC's critics: the outputs are the logits of evenly spaced returns in [-support, support]."""


def _lack_loss(*arguments: object) -> None:
    raise TypeError("this algorithm has no loss")


class Learning(Protocol):
    """The part of `planning.learner_kind.LearnerKind` that the declarations need."""

    hyperparameters: tuple[str, ...]

    def lay_out_processes(self, run: Any) -> ProcessLayout:  # `Run` imports this module
        """See `LearnerKind.lay_out_processes`."""


@dataclass(frozen=True)
class Algorithm(Contract):
    """One file of `algos/`, or a module of the user's. It knows nothing of processes, rules or environments."""

    FORMS: ClassVar[dict[str, str]] = {
        "Hyperparameters": "a frozen dataclass `Hyperparameters`",
    }

    Hyperparameters: type
    """A frozen dataclass; every field has a default. A method `check()` may raise ConfigError."""
    loss: Callable[..., Any] = _lack_loss
    """`loss(hyper, policy, rollout, steps, horizon) -> (loss, terms)`, with the target network last if there is one."""
    learning_rate: Callable[..., float] = learning_rate
    """`learning_rate(hyper, steps, horizon)`."""
    differentiate: Callable[..., dict[str, float]] | None = field(default=None, metadata={"internal": True})
    """The compiled twin of a built-in `loss`, which `algos/compiled/` sets; no module provides it."""
    prepare: Callable[..., dict[str, Any]] | None = None
    """`prepare(hyper, policy, rollout, rng) -> data`: prepares a rollout for minibatching."""
    minibatch: Callable[..., Any] | None = None
    """`minibatch(data, part)`: one minibatch, as `loss` gets it."""
    advantage_sums: Callable[..., Any] | None = field(default=None, kw_only=True)
    """`advantage_sums(hyper, policy, data)`: statistics of prepared data that synchronous workers add up, or None."""
    standardize: Callable[..., None] | None = field(default=None, kw_only=True)
    """`standardize(hyper, policy, data, sums)`: applies them; `loss` then gets `normalize_advantages` False."""
    too_far: Callable[..., bool] | None = None
    """`too_far(hyper, terms)`: whether to skip the remaining minibatches."""
    explore: Callable[..., Any] | None = None
    """`explore(hyper, steps, horizon, copies, total)`: each environment's epsilon; outputs are then Q-values."""
    target_update: Callable[..., float] | None = None
    """`target_update(hyper, since)`: the Polyak coefficient, `since` updates after the target's last update."""
    magnet_update: Callable[..., float | None] | None = field(default=None, kw_only=True)
    """`magnet_update(hyper)`: the Polyak coefficient of a copy of the policy that `prepare` gets last, or None."""
    critics: Callable[..., Critics] | None = None
    """`critics(hyper)`: the Q-networks, for bounded continuous actions; `explore` then gives the random fraction."""
    Search: Callable[..., Any] | None = field(default=None, kw_only=True)
    """`Search(hyper, mean, step_size)`, in the place of `loss`: a search without gradients for a small policy."""
    design_feedback: Callable[..., Any] | None = field(default=None, kw_only=True)
    """`design_feedback(hyper, dynamics, cost, actions)`, in the place of `loss`: the gain for an identified plant."""
    Losses: Callable[..., Any] | None = field(default=None, kw_only=True)
    """`Losses(hyper, nets, plant)`, in the place of `loss`: those of a learned model, and of a policy within it."""
    LEARNER: str | Callable[[Algorithm], Learning] = field(default="", kw_only=True)
    """The kind of its learner, if the other names do not tell: a subclass of `LearnerKind`, or a built-in folder."""
    SPLIT: bool = False
    """Workers are actors, and a separate learner computes the gradients."""
    REPLAY: bool = False
    """The learner samples from a replay buffer."""
    BONUS: bool = False
    """It adds `rollout.bonus` to its advantages, or `batch.bonus` to the next Q-values; else rewards get the bonus."""
    TURNS: bool = False
    """Its returns handle agents that wait for their turn (`rollout.waits`)."""
    ENSEMBLE: bool = False
    """Its loss trains each member of `policy.ensemble`, if there is one."""
    BRANCHES: bool = field(default=False, kw_only=True)
    """Its Q-values have a branch for each component of an action."""
    FRUGAL: bool = field(default=False, kw_only=True)
    """It suits a small budget of expensive steps, and then gets a derived exploration bonus though it is off-policy."""
    derive_defaults: Callable[..., tuple[dict[str, Any], list[str]]] | None = field(default=None, kw_only=True)
    """`derive_defaults(facts, asked) -> (options, lines)`: for an environment without a preset."""
    DEFAULTS_OF: str = field(default="", kw_only=True)
    """The built-in algorithm whose presets and derived configuration it gets, if it has its hyperparameters."""
    SEARCH: dict[str, Any] = field(default_factory=dict)
    """The search space of each hyperparameter (or option, as `replay.batch`): (low, high), or a list."""
    PRESETS: dict[str, dict[str, Any]] = field(default_factory=dict)
    """Options that are known to work, by environment id or pattern; `*` are those for any other."""

    @classmethod
    def list_missing_alternatives(cls, provided: set[str]) -> list[str]:
        """See `Contract.list_missing_alternatives`."""
        if provided & {"loss", "Search", "design_feedback", "LEARNER"}:
            return []
        return ["`loss(hyper, policy, rollout, steps, horizon)`"]

    @cached_property
    def learner(self) -> Learning:
        """The kind of its learner."""
        if not isinstance(self.LEARNER, str):
            return self.LEARNER(self)
        kind: Learning = plugins.load_module("learners", self.LEARNER or self._infer_learner(), "kind").Kind(self)
        return kind

    def _infer_learner(self) -> str:
        if self.is_search:
            return "search"
        return "replay_buffer" if self.REPLAY else "on_policy"

    def _verify_learner(self, where: str) -> None:
        kind = self.LEARNER
        if isinstance(kind, str):
            folders = sorted(file.parent.name for file in plugins.locate_folder("learners").glob("*/kind.py"))
            if kind and kind not in folders:
                raise unknown(f"{where}: LEARNER", kind, folders)
        elif not (isinstance(kind, type) and hasattr(kind, "lay_out_processes")) or inspect.isabstract(kind):
            raise ConfigError(f"{where}: `LEARNER` is not a subclass of `LearnerKind` with a method `make_builder`")

    @property
    def is_search(self) -> bool:
        """Whether it has no gradients, and ranks small policies by whole episodes."""
        return self.Search is not None or self.design_feedback is not None

    @property
    def has_loss(self) -> bool:
        """Whether it learns by gradients."""
        return self.loss is not _lack_loss

    def verify(self, where: str) -> None:
        """Raise ConfigError where the parts do not fit each other."""
        if self.has_loss and self.is_search:
            raise ConfigError(f"{where} has both `loss` and `Search`; an algorithm has one of them")
        if not is_dataclass(self.Hyperparameters):
            raise ConfigError(f"{where}: `Hyperparameters` is not a dataclass")
        there = {f.name: f for f in fields(self.Hyperparameters)}
        self._verify_learner(where)
        lacking = [n for n in self.learner.hyperparameters if n not in there]
        if lacking:
            raise ConfigError(f"{where}: `Hyperparameters` lacks {', '.join(lacking)}, which Slipstream reads")
        open_ = [n for n, f in there.items() if f.default is MISSING and f.default_factory is MISSING]
        if open_:
            raise ConfigError(f"{where}: `Hyperparameters` has no default for {', '.join(open_)}")
        methods = [name for name in ("ask", "tell", "has_converged") if not hasattr(self.Search, name)]
        if self.Search is not None and methods:
            raise ConfigError(f"{where}: `Search` lacks {', '.join(methods)}")
        if self.prepare is not None and self.minibatch is None:
            raise ConfigError(f"{where} has `prepare` but lacks `minibatch(data, part)`")
        if self.advantage_sums is not None and self.standardize is None:
            raise ConfigError(f"{where} has `advantage_sums` but lacks `standardize(hyper, policy, data, sums)`")
        if self.REPLAY and not self.SPLIT:
            raise ConfigError(
                f"{where}: `REPLAY = True` needs `SPLIT = True`: a separate learner samples from the replay buffer"
            )
        if self.critics is not None and not self.REPLAY:
            raise ConfigError(f"{where}: `critics` needs `REPLAY = True`: they learn from the replay buffer")

    def check(self, hyper: object) -> None:
        """Raise ConfigError for hyperparameters outside their declared ranges, or that its own `check` refuses."""
        check_declared_ranges(hyper, "algo.")
        own = getattr(hyper, "check", None)
        if own is not None:
            own()

    @property
    def has_learner(self) -> bool:
        """Whether it can learn in a process of its own, from the steps of actors."""
        return bool(self.SPLIT or self.prepare)

    @property
    def takes_tensors(self) -> bool:
        """Whether the loss has the decorator `tensor_loss`; a function that wraps such a loss has not."""
        return hasattr(type(self.loss), "TAKES_TENSORS")

    @property
    def takes_schedule(self) -> bool:
        """Whether it corrects for the policy lag of a `split.schedule`."""
        return not self.REPLAY and (self.SPLIT or self.prepare is not None)

    def has_q_values_for(self, actions: str) -> bool:
        """Tell whether a value-based algorithm takes a kind of head."""
        return actions == "categorical" or (actions == "multi" and self.BRANCHES)

    @property
    def by_value(self) -> bool:
        """Whether the algorithm is value-based, with discrete actions."""
        return self.explore is not None and self.critics is None


@dataclass(frozen=True)
class UpdateRule(Contract):
    """One file of `rules/`, or a module of the user's: how gradients become a new version of the weights.

    The class `Rule(store, stepper, learning_rate)` has `pull(into) -> version`, `push(contribution)` and `leave()`, and
    says what it is by the class attributes below.
    """

    FORMS: ClassVar[dict[str, str]] = {"Rule": "a class `Rule(store, stepper, learning_rate)`"}

    Rule: Any

    def verify(self, where: str) -> None:
        """Raise ConfigError where the class lacks something."""
        lacking = [n for n in ("consistent", "pull", "push", "leave") if not hasattr(self.Rule, n)]
        if lacking:
            raise ConfigError(f"{where}: `Rule` lacks {', '.join(lacking)}")

    def _read_flag(self, name: str) -> bool:
        return bool(getattr(self.Rule, name, False))

    @property
    def in_place(self) -> bool:
        """`in_place`: it changes the weights where they are, without a lock; such a run cannot be executed again."""
        return self._read_flag("in_place")

    @property
    def meets(self) -> bool:
        """`meets`: workers wait for each other, and leave their gradients where all can read them."""
        return self._read_flag("meets")

    @property
    def served(self) -> bool:
        """`served`: workers send their gradients to the parameter server."""
        return self._read_flag("served")

    @property
    def replicated(self) -> bool:
        """Whether each worker has a replica of the weights, which it averages with the others."""
        return self._read_flag("replicated")


@dataclass(frozen=True)
class ReplaySampler(Contract):
    """A file of `experience/replay_buffer/samplers/`, or a user's module: which transitions are sampled."""

    FORMS: ClassVar[dict[str, str]] = {"Sampler": "a class `Sampler(cells, options)`"}

    Sampler: Any

    def verify(self, where: str) -> None:
        """Raise ConfigError where the class lacks something."""
        lacking = [n for n in ("put", "sample", "update", "save", "restore", "blind") if not hasattr(self.Sampler, n)]
        if lacking:
            raise ConfigError(f"{where}: `Sampler` lacks {', '.join(lacking)}")


@dataclass(frozen=True)
class Compression(Contract):
    """One file of `rules/compression/`, or a module of the user's: how gradients are sent."""

    FORMS: ClassVar[dict[str, str]] = {"parse": "`parse(argument, options)`"}

    parse: Callable[..., Any]
    """Checks the options and returns what makes a compressor of a size and a seed."""
