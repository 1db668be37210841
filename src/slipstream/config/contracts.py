"""What a module must offer to be an algorithm, an update rule, a sampler of replay or a compression of gradients.

Each contract is a dataclass with the names of that module: a field without a default must be there, one with a default
may be left out. `registry.py` fills them, once, and says what is missing.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import MISSING, dataclass, field, fields, is_dataclass
from typing import Any, ClassVar, Self

from slipstream.errors import ConfigError
from slipstream.schedule import learning_rate


@dataclass(frozen=True)
class Contract:
    """What a module offers, under its own names."""

    FORMS: ClassVar[dict[str, str]] = {}
    """How a module writes what it must have."""

    name: str

    @classmethod
    def of(cls, module: Any, name: str, where: str) -> Self:
        """The contract as `module` fulfils it; `where` names it in messages.

        Raises:
            ConfigError: something is missing; names it, with its form.
        """
        provided, missing = {}, []
        for f in fields(cls):
            if f.name in vars(module) and f.name != "name":
                provided[f.name] = vars(module)[f.name]
            elif f.default is MISSING and f.default_factory is MISSING and f.name != "name":
                missing.append(cls.FORMS[f.name])
        if missing:
            raise ConfigError(f"{where} lacks {' and '.join(missing)}")
        made = cls(name, **provided)
        made.verify(where)
        return made

    def verify(self, where: str) -> None:
        """Raise ConfigError where the parts do not fit each other."""


@dataclass(frozen=True)
class Critics:
    """Networks that say what actions are worth, and how their policy explores."""

    count: int = 2
    quantiles: int = 1
    """Outputs of each: quantiles of the return, or its mean alone."""
    noise: float | None = None
    """Standard deviation of what is added to actions, of which 2 is the whole range; None: the policy has its own."""
    layer_norm: bool = False
    """Normalize the features of each layer (Ba et al. 2016)."""


@dataclass(frozen=True)
class Algorithm(Contract):
    """One file of `algos/`, or a module of the user's. It knows nothing of processes, rules or environments."""

    FORMS: ClassVar[dict[str, str]] = {
        "Hyperparameters": "a frozen dataclass `Hyperparameters`",
        "loss": "`loss(hyper, policy, rollout, steps, horizon)`",
    }
    REQUIRED: ClassVar[tuple[str, ...]] = (
        "rollout_steps", "gamma", "optimizer", "epsilon", "rmsprop_decay", "max_gradient_norm",
    )  # fmt: skip
    """Hyper-parameters that are read outside the algorithm."""

    Hyperparameters: type
    """A frozen dataclass; every field has a default. A method `check()` may raise ConfigError."""
    loss: Callable[..., Any]
    """`loss(hyper, policy, rollout, steps, horizon) -> (loss, terms)`, with the target network last if there is one."""
    learning_rate: Callable[..., float] = learning_rate
    """`learning_rate(hyper, steps, horizon)`."""
    differentiate: Callable[..., dict[str, float]] | None = None
    """`differentiate(hyper, net, rollout, steps, horizon) -> terms`: `loss` and its gradient without autograd."""
    prepare: Callable[..., dict[str, Any]] | None = None
    """`prepare(hyper, policy, rollout, rng) -> data`: a rollout that is gone over in minibatches."""
    minibatch: Callable[..., Any] | None = None
    """`minibatch(data, part)`: what `loss` gets then."""
    too_far: Callable[..., bool] | None = None
    """`too_far(hyper, terms)`: whether the rest of the rollout is left."""
    explore: Callable[..., Any] | None = None
    """`explore(hyper, steps, horizon, copies, total)`: shares of random actions; then outputs are values."""
    target_update: Callable[..., float] | None = None
    """`target_update(hyper, since)`: how far the target network goes to the online one, `since`
    updates after it last went."""
    critics: Callable[..., Critics] | None = None
    """`critics(hyper)`: what judges actions; then the policy acts by numbers within bounds, and `explore` says how
    often these are drawn at random."""
    SPLIT: bool = False
    """Workers only act; a learner makes gradients of their rollouts."""
    REPLAY: bool = False
    """The learner draws from replay."""
    BONUS: bool = False
    """It adds `rollout.bonus` to its advantages or, with replay, `batch.bonus` to the values of actions that follow,
    where that is there; else what is new is part of the rewards."""
    TURNS: bool = False
    """Its advantages, or what it draws from replay, know of who waits for its next turn (`rollout.waits`)."""
    ENSEMBLE: bool = False
    """Its loss learns each member of an ensemble, where `policy.ensemble` is there."""
    SEARCH: dict[str, Any] = field(default_factory=dict)
    """Where `slipstream search` looks for each hyper-parameter (or option, `replay.batch`): (lowest, highest), or a
    list."""
    PRESETS: dict[str, dict[str, Any]] = field(default_factory=dict)
    """Options that are known to work, by environment id or pattern; `*` are those for any other."""

    def verify(self, where: str) -> None:
        """Raise ConfigError where the parts do not fit each other."""
        if not is_dataclass(self.Hyperparameters):
            raise ConfigError(f"{where}: `Hyperparameters` is no dataclass")
        there = {f.name: f for f in fields(self.Hyperparameters)}
        lacking = [n for n in self.REQUIRED if n not in there]
        if lacking:
            raise ConfigError(f"{where}: `Hyperparameters` lacks {', '.join(lacking)}, which Slipstream reads")
        open_ = [n for n, f in there.items() if f.default is MISSING and f.default_factory is MISSING]
        if open_:
            raise ConfigError(f"{where}: `Hyperparameters` has no default for {', '.join(open_)}")
        if self.prepare is not None and self.minibatch is None:
            raise ConfigError(f"{where} has `prepare` but lacks `minibatch(data, part)`")
        if self.REPLAY and not self.SPLIT:
            raise ConfigError(f"{where}: `REPLAY = True` needs `SPLIT = True`: a learner of its own draws from replay")
        if self.critics is not None and not self.REPLAY:
            raise ConfigError(f"{where}: `critics` needs `REPLAY = True`: they learn from what is drawn from replay")

    def check(self, hyper: Any) -> None:
        """Raise ConfigError where a value of hyper-parameters is out of range, if the algorithm looks at them."""
        own = getattr(hyper, "check", None)
        if own is not None:
            own()

    @property
    def by_value(self) -> bool:
        """Whether it acts by the values of actions, of which there are few."""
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

    def _says(self, name: str) -> bool:
        return bool(getattr(self.Rule, name, False))

    @property
    def in_place(self) -> bool:
        """`in_place`: it changes the weights where they are, without a lock; such a run cannot be executed again."""
        return self._says("in_place")

    @property
    def meets(self) -> bool:
        """`meets`: workers wait for each other, and leave their gradients where all can read them."""
        return self._says("meets")

    @property
    def served(self) -> bool:
        """`served`: workers send their gradients to the parameter server."""
        return self._says("served")

    @property
    def replicated(self) -> bool:
        """`replicated`: each worker has weights of its own, which it averages with others'."""
        return self._says("replicated")


@dataclass(frozen=True)
class ReplaySampler(Contract):
    """One file of `experience/replay_buffer/samplers/`, or a module of the user's: which transitions are drawn."""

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
