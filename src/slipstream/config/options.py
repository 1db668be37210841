"""The sections of a run's options, each a dataclass; `config.Run` is made of them and checks them together."""

from __future__ import annotations

from dataclasses import dataclass, field, fields, replace
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any, Literal, TypeVar

from slipstream.errors import ConfigError

if TYPE_CHECKING:
    from _typeshed import DataclassInstance

Group = TypeVar("Group", bound="DataclassInstance")


def on_in_new_runs() -> Any:
    """A compatibility switch: `Run.as_new` turns it on, and a stored run without it computes as when it was stored."""
    return field(default=None, kw_only=True, metadata={"compatibility": True})


def switched_on(options: Group) -> Group:
    """A copy of a dataclass whose compatibility switches are on unless they are False."""
    names = [f.name for f in fields(options) if f.metadata.get("compatibility")]
    return replace(options, **{name: getattr(options, name) is not False for name in names})


@dataclass(frozen=True)
class Net:
    """The network: torso, core, heads."""

    torso: str = "auto"
    """`mlp`, `nature`, `nips`, `a3c`, `impala` (convolutions), `small` (for pictures below 36 pixels a side), `codes`
    (for those whose bytes are codes, as MiniGrid's), or `package.module.Torso`: a callable from observation shape to
    nn.Module with `out_features`. auto: nature or small for images, else mlp."""
    parts: bool | None = on_in_new_runs()
    """Pictures among the parts of an observation go through convolutions, and the rest through the MLP; small pictures
    go through small ones. no: all are joined as numbers, as in runs that were begun without this option. none: yes,
    for new runs."""
    centre: bool = True
    """Convolutions take images less each channel's own mean, so that what moves is not drowned by a bright ground."""
    background: bool | None = on_in_new_runs()
    """Convolutions take images less the picture that a run begins with; so they learn from what changes. no: as in runs
    that were begun without this option. none: yes, for new runs."""
    hidden: tuple[int, ...] = (64, 64)
    """Widths of the MLP's layers."""
    activation: Literal["tanh", "relu", "silu"] = "tanh"
    """Activation of the MLP. With silu small networks learn by autograd, which is slower; not so in sac, td3, tqc."""
    sparse: bool | None = on_in_new_runs()
    """In sac, td3 and tqc the products of an MLP skip ReLUs that are off; `slipstream doctor` says whether they can.
    no: dense products, as in runs that were begun without this option. none: yes, for new runs."""
    standardize_rnd: bool | None = on_in_new_runs()
    """RND standardizes its inputs by running statistics of its own, where observations are not normalized."""
    relative_goals: bool = field(default=False, kw_only=True)
    """With goals: in the place of `achieved_goal` the MLP sees the way from it to `desired_goal`."""
    core: Literal["none", "lstm", "attention"] = "none"
    """Memory between torso and heads; attention: over the LSTM's last outputs."""
    core_size: int = 64
    """Units of the core."""
    fast_lstm: bool | None = on_in_new_runs()
    """An LSTM computes in NumPy on the CPU where that is faster; above all where episodes begin within rollouts. no: in
    torch, as in runs that were begun without this option, whose records so replay bit for bit. none: yes, for new
    runs."""
    window: int = 16
    """`attention`: steps looked back to, this one included."""
    heads: int = 4
    """`attention`: heads."""
    critic: Literal["auto", "shared", "separate", "central"] = "auto"
    """Whether the value has its own torso. auto: separate for a plain MLP, else shared; central, with many agents: its
    own, which sees what all agents of the copy observe (MAPPO, Yu et al. 2022); what acts sees its own only."""
    log_std: float = 0.0
    """Initial log standard deviation of Gaussian actions, in units of half the action range."""


@dataclass(frozen=True)
class Hierarchy:
    """An agent of two levels, in environments with goals."""

    every: int = 0
    """Steps after which the upper level sets the lower one another sub-goal; 0: there is one level."""
    reach: float = 1.0
    """How far a sub-goal may be in each direction, in the units of achieved_goal."""
    lower: str = ""
    """A run of two levels, or a checkpoint of one, whose lower level this one begins with."""
    frozen: bool = False
    """`lower`: it stays as it is, and only the upper level learns."""


@dataclass(frozen=True)
class Limits:
    """When to give up, and how long to wait."""

    max_restarts: int = 5
    """Times a dead or hung worker is replaced before the run fails."""
    max_env_failures: int = 20
    """Times a worker replaces an environment copy that raised before it gives up."""
    max_nonfinite: int = 20
    """Gradients in a row that may be NaN or Inf in one worker before the run stops."""
    hang_seconds: float = 120.0
    """A worker without a heartbeat for so long is replaced."""
    lock_seconds: float = 5.0
    """A worker that holds the lock, a server or a learner is replaced when it has been stopped for so long."""
    max_seconds: float = 0.0
    """Stop after so many seconds of training; 0: never."""
    stop_seconds: float = 6.0
    """Time workers get to finish their rollout when the run stops."""


@dataclass(frozen=True)
class Watch:
    """What is written while the run goes on."""

    every: float = 1.0
    """Seconds between lines of metrics.jsonl and TensorBoard."""
    tensorboard: bool = True
    """Write TensorBoard events."""
    wandb: str = ""
    """Send the same numbers to this project of Weights & Biases."""
    mlflow: str = ""
    """Send the same numbers to this experiment of MLflow."""
    histograms_every: float = 30.0
    """Seconds between weight and gradient histograms; 0: none."""
    checkpoint_every: float = 60.0
    """Seconds between checkpoints; 0: only at the end."""
    keep_checkpoints: int = 3
    """Checkpoints kept."""
    video_every: int = field(default=0, kw_only=True)
    """Environment steps between videos of an episode, in videos/; 0: none."""
    max_staleness: float = 0.0
    """Mean staleness above which an alarm is raised; 0: four times the gradients that may be under way."""

    def check(self) -> None:
        """Raise ConfigError where a tracker is not installed."""
        for name, wanted in (("wandb", self.wandb), ("mlflow", self.mlflow)):
            if wanted and find_spec(name) is None:
                raise ConfigError(f"watch.{name}: needs {name}: pip install 'slipstream-rl[{name}]'")
        if self.video_every and find_spec("imageio_ffmpeg") is None:
            raise ConfigError("watch.video_every: needs imageio-ffmpeg: pip install 'slipstream-rl[video]'")


@dataclass(frozen=True)
class Rule:
    """What is done with gradients, stale ones above all; on the command line also `--update.NAME`."""

    quorum: int = 1
    """`server`: gradients averaged into an update (fewer where fewer workers can send one)."""
    max_staleness: int | None = None
    """`server`: rollouts by which a worker may be ahead of the slowest before it waits; none: any number."""
    stale: Literal["accept", "scale", "drop"] = "accept"
    """`server`: what becomes of a gradient older than the version it would be averaged into; scale: weighs
    1/(1 + staleness)."""
    pipeline: int = 0
    """`server`: gradients a worker may have sent that are not applied; 1: it waits for each; 0: 2 where workers do
    not wait for one another (a quorum of 1, no max_staleness, several workers), else 1."""
    neighbours: Literal["random", "ring"] = field(default="random", kw_only=True)
    """`gossip`: whose weights a worker averages with its own: anybody's, or those beside it by turns."""
    every: int = field(default=1, kw_only=True)
    """`gossip`: updates of a worker from one average to the next."""
    staleness_scaling: bool = False
    """Divide the step by 1 + staleness (Zhang et al. 2015, arXiv 1511.05950)."""
    delay_compensation: Literal["none", "constant", "adaptive"] = "none"
    """Correct a stale gradient by its first-order change since (DC-ASGD, Zheng et al. 2017, arXiv 1609.08326)."""
    delay_lambda: float = 0.04
    """lambda (constant) or lambda_0 (adaptive) of the delay compensation."""
    delay_momentum: float = 0.95
    """m of the adaptive delay compensation's mean square."""

    def under_way(self, workers: int) -> int:
        """Gradients that each of so many workers may have sent and not applied: `pipeline`, or what 0 stands for."""
        return self.pipeline or (2 if workers > 1 and self.quorum == 1 and self.max_staleness is None else 1)

    def check(self) -> None:
        """Raise ConfigError where a value is out of range."""
        for name, low in [("quorum", 1), ("pipeline", 0), ("every", 1), ("max_staleness", 0)]:
            value = getattr(self, name)
            if value is not None and value < low:
                raise ConfigError(f"rule.{name}: {value} is too small, the least is {low}")
        if not self.delay_lambda >= 0:
            raise ConfigError(f"rule.delay_lambda: {self.delay_lambda} is negative")
        if not 0 <= self.delay_momentum < 1:
            raise ConfigError(f"rule.delay_momentum: {self.delay_momentum} is not between 0 and 1")


@dataclass(frozen=True)
class Split:
    """Actors and a learner: options of the algorithms that have one (`impala`, `appo`)."""

    queue: int = 1
    """Rollouts of each actor that wait for the learner, or that it learns from, while the actor collects the next."""
    batch: int = 1
    """Rollouts in each batch of the learner."""
    max_lag: int = 64
    """Updates by which the learner may be ahead of the policy that collected a rollout; it waits for slow actors."""
    threads: int = 1
    """Threads of the learner."""
    double_buffer: bool = False
    """Actors choose actions for half their copies while the other half steps, where environments can do that."""
    inference: Literal["local", "server"] = "local"
    """Who computes an actor's network: itself; or a process that does it for all actors at once, on `device`."""
    inference_batch: int = 0
    """`server`: observations in each forward pass, at most; 0: all there are. Those of one actor stay together."""
    inference_wait: float = 0.001
    """`server`: seconds that observations wait for those of other actors, at most; 0: not at all."""

    def check(self) -> None:
        """Raise ConfigError where a value is out of range, or meant for an inference server and there is none."""
        for name in ("queue", "batch", "max_lag", "threads"):
            if getattr(self, name) < 1:
                raise ConfigError(f"split.{name}: {getattr(self, name)} is too small, the least is 1")
        for name in ("inference_batch", "inference_wait"):
            if not getattr(self, name) >= 0:
                raise ConfigError(f"split.{name}: {getattr(self, name)} is negative")
            if self.inference == "local" and getattr(self, name) != getattr(Split(), name):
                raise ConfigError(f"split.{name}: {getattr(self, name)} is an option of split.inference: server")


@dataclass(frozen=True)
class Pool:
    """Past versions as opponents: options of `self_play` other than mirror."""

    every: int = 0
    """Environment steps between versions that join; 0: a 32nd of `total_steps`."""
    share: float = 0.5
    """Share of the games that are against the pool; in the others the policy plays itself."""
    weighting: Literal["hard", "even"] = "hard"
    """`pfsp`: an opponent against which the policy scores p is drawn by (1-p)^2 (hard) or by p(1-p) (even)."""
    anchors: tuple[str, ...] = ("random",)
    """Programs that are in the pool from the start: `random` (rating 0), `greedy`, `mcts:K`, `perfect`."""
    epsilon: float = 0.05
    """Share of random moves of past versions, where actions are chosen by their values (`dqn`, `nstep_q`)."""

    def check(self, self_play: str) -> None:
        """Raise ConfigError where a value is out of range, or meant for a run with a pool."""
        if self_play == "mirror":
            for name, value in vars(self).items():
                if value != getattr(Pool(), name):
                    raise ConfigError(
                        f"pool.{name}: {value} is an option of self_play: latest, uniform or pfsp, not mirror"
                    )
            return
        if self.every < 0:
            raise ConfigError(f"pool.every: {self.every} is negative")
        if not 0 < self.share <= 1:
            raise ConfigError(
                f"pool.share: {self.share} is not more than 0 and at most 1; without a pool use self_play: mirror"
            )
        if not 0 <= self.epsilon <= 1:
            raise ConfigError(f"pool.epsilon: {self.epsilon} is not between 0 and 1")
        if self.weighting != Pool().weighting and self_play != "pfsp":
            raise ConfigError(
                f"pool.weighting: {self.weighting!r} is an option of self_play: pfsp, not of {self_play!r}"
            )


@dataclass(frozen=True)
class Chain:
    """What is drawn from replay for a network with a memory: `steps` to learn from, after `burn_in` others."""

    steps: int
    burn_in: int


@dataclass(frozen=True)
class Replay:
    """Experience that is drawn from again and again: options of the algorithms that learn from replay (`dqn`)."""

    kind: str = "prioritized"
    """How transitions are drawn: a file in experience/replay_buffer/samplers/ (`uniform`, `prioritized`)."""
    capacity: int = 100_000
    """Transitions kept, of all actors together."""
    place: str = ""
    """Directory on a disk to keep them in, where memory is too small for them; empty: memory."""
    batch: int = 64
    """Transitions in each update."""
    sequence: int = 16
    """Steps in a row that are learned from together, where `net.core` gives the network a memory."""
    burn_in: int = 4
    """Steps before those from which the memory alone is brought up to date."""
    start: int = 1_000
    """Environment steps before the first update."""
    samples_per_insert: float = 8.0
    """Times each transition is learned from, on average: the faster of actors and learner waits. 0: nobody waits."""
    updates_per_step: float = field(default=0.0, kw_only=True)
    """Updates for each environment step, however many actors there are; 0: as samples_per_insert says."""
    alpha: float = 0.6
    """`prioritized`: exponent of priorities; 0: all are drawn alike."""
    beta: float = 0.4
    """`prioritized`: exponent of importance weights at the start; it grows to 1 over the run."""
    hindsight: Literal["none", "auto", "future", "final", "episode"] = field(default="none", kw_only=True)
    """Environments with goals: learn as if what was reached had been wanted; later in the episode, at its end, or
    anywhere in it (Andrychowicz et al. 2017). auto: future where there are goals."""
    relabelled: float = field(default=0.8, kw_only=True)
    """`hindsight`: that share; 0.8 are four with another goal for each with its own."""
    moved: bool = field(default=False, kw_only=True)
    """`hindsight`: seldom draw from episodes that end with what was reached at first; an arm that never touched what it
    should push has little to tell."""
    filtered: bool = field(default=False, kw_only=True)
    """`hindsight`: seldom draw steps that begin at their goal, their own or another; an arm that has learned spends
    most of an episode there."""
    demonstrations: str = field(default="", kw_only=True)
    """Episodes to learn from besides: a file of `slipstream eval --save`, or the name of a Minari data set."""
    demonstrated: float = field(default=0.25, kw_only=True)
    """`demonstrations`: that share of each batch."""
    clip_demonstrations: bool | None = on_in_new_runs()
    """The rewards of demonstrations are clipped where the environment's are."""
    learners: int = 1
    """Processes that learn, each from its own draws; 0: two, where there are two cores."""
    save_mib: int = 1024
    """Replay up to this size (MiB) is part of a checkpoint; larger, it is empty after a resume."""

    def check(self) -> None:
        """Raise ConfigError where a value is out of range."""
        for name in ("capacity", "batch", "start", "sequence"):
            if getattr(self, name) < 1:
                raise ConfigError(f"replay.{name}: {getattr(self, name)} is too small, the least is 1")
        for name in ("samples_per_insert", "updates_per_step", "alpha", "save_mib", "burn_in", "learners"):
            if not getattr(self, name) >= 0:
                raise ConfigError(f"replay.{name}: {getattr(self, name)} is negative")
        for name in ("beta", "relabelled", "demonstrated"):
            if not 0 <= getattr(self, name) <= 1:
                raise ConfigError(f"replay.{name}: {getattr(self, name)} is not between 0 and 1")
        if self.start > self.capacity:
            raise ConfigError(
                f"replay.start: {self.start} is more than replay.capacity {self.capacity}: it would never be reached"
            )

    def check_sequences(self, rollout_steps: int) -> None:
        """Raise ConfigError where sequences would not do; `rollout_steps` is 0 where the network has no memory."""
        if not rollout_steps:
            for name in ("sequence", "burn_in"):
                if getattr(self, name) != getattr(Replay(), name):
                    raise ConfigError(
                        f"replay.{name}: {getattr(self, name)} is an option of networks with a memory; "
                        "use net.core: lstm"
                    )
        elif self.sequence < rollout_steps:
            raise ConfigError(
                f"replay.sequence: {self.sequence} is less than algo.rollout_steps {rollout_steps}, at which sequences "
                "begin: some steps would never be learned from"
            )
        elif self.batch % self.sequence:
            raise ConfigError(f"replay.batch: {self.batch} transitions are not whole sequences of {self.sequence}")
