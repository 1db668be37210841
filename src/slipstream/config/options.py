"""The sections of a run's options, each a dataclass; `config.Run` is made of them and checks them together."""

from __future__ import annotations

from dataclasses import dataclass, field, fields, replace
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any, Literal, TypeVar

from slipstream.errors import ConfigError

if TYPE_CHECKING:
    from _typeshed import DataclassInstance

Group = TypeVar("Group", bound="DataclassInstance")
SERVER_OPTIONS = ("quorum", "max_staleness", "stale", "pipeline")  # of `Rule`
GOSSIP_OPTIONS = ("neighbours", "every")
QUEUE_OPTIONS = ("queue", "batch", "max_lag", "double_buffer")  # of `Split`


def on_in_new_runs(documented: bool = False) -> Any:
    """A compatibility switch: `Run.as_new` turns it on, and a stored run without it computes as when it was stored.

    Help and the reference leave it out unless it is `documented`.
    """
    return field(default=None, kw_only=True, metadata={"compatibility": True, "documented": documented})


def enable_switches(options: Group) -> Group:
    """A copy of a dataclass whose compatibility switches are on unless they are False."""
    names = [f.name for f in fields(options) if f.metadata.get("compatibility")]
    return replace(options, **{name: getattr(options, name) is not False for name in names})


@dataclass(frozen=True)
class Net:
    """Network architecture: a feature extractor (torso), an optional recurrent core, and the heads."""

    torso: str = "auto"
    """The feature extractor: `mlp`; the CNNs `nature`, `nips`, `a3c`, `impala`; `small`, `codes` or `board` for small
    grids; or `package.module.Torso`, a callable from observation shape to an nn.Module with `out_features`. auto: a CNN
    for images, else mlp."""
    parts: bool | None = on_in_new_runs()
    """Images in Dict and Tuple observations go through CNNs, and the other entries through the MLP."""
    centre: bool = True
    """The CNN subtracts each channel's mean from an image."""
    background: bool | None = on_in_new_runs(documented=True)
    """The CNN subtracts a fixed background, taken from the run's first observations, from every image."""
    hidden: tuple[int, ...] = (64, 64)
    """Widths of the MLP's hidden layers."""
    value_hidden: tuple[int, ...] | None = field(default=None, kw_only=True)
    """The same of a separate value function, or of the Q-networks of sac, td3 and tqc. Default: hidden."""
    orthogonal: bool = field(default=True, kw_only=True)
    """Initialize built-in layers orthogonally, rather than uniformly within 1 / sqrt(inputs) as torch does."""
    activation: Literal["tanh", "relu", "silu"] = "tanh"
    """Activation function of the MLP."""
    sparse: bool | None = on_in_new_runs(documented=True)
    """In sac, td3 and tqc, matrix multiplications skip zero ReLU activations."""
    standardize_rnd: bool | None = on_in_new_runs()
    """RND standardizes its inputs by running statistics of its own, where observations are not normalized."""
    relative_goals: bool = field(default=False, kw_only=True)
    """Replace `achieved_goal` by the offset from it to `desired_goal` in the MLP's input."""
    core: Literal["none", "lstm", "attention"] = "none"
    """The recurrent core: an LSTM, or self-attention over the LSTM's recent outputs."""
    core_size: int = 64
    """Hidden size of the recurrent core."""
    fast_lstm: bool | None = on_in_new_runs()
    """Where autograd differentiates the network, its LSTM is still computed by the kernels."""
    window: int = 16
    """Number of timesteps that the attention core attends to, the current one included."""
    heads: int = 4
    """Number of attention heads."""
    critic: Literal["auto", "shared", "separate", "central"] = "auto"
    """Whether the value function shares the feature extractor. auto: separate for a plain MLP, else shared. central: a
    centralized critic over all agents' observations (MAPPO)."""
    log_std: float = 0.0
    """Initial log standard deviation of continuous actions, in units of half the action range."""

    @property
    def critic_widths(self) -> tuple[int, ...]:
        """`value_hidden`, or its default."""
        return self.hidden if self.value_hidden is None else self.value_hidden


@dataclass(frozen=True)
class Hierarchy:
    """Hierarchical RL in goal-conditioned environments: a high-level policy sets subgoals for a low-level policy."""

    every: int = 0
    """Steps between the subgoals of the high-level policy; 0: no hierarchy."""
    reach: float = 1.0
    """Largest distance of a subgoal along each axis, in the units of achieved_goal."""
    lower: str = ""
    """A hierarchical run or checkpoint whose low-level policy initializes this run's."""
    frozen: bool = False
    """Freeze the low-level policy that `lower` names, and train only the high-level one."""


@dataclass(frozen=True)
class Limits:
    """Timeouts and failure limits."""

    max_restarts: int = 5
    """Number of times a dead or hung worker is restarted before the run fails; 5 minutes of work forgive one."""
    max_env_failures: int = 20
    """Number of times a worker recreates an environment that raised before the run fails; every 1,000 steps and
    every minute of work forgive one."""
    max_nonfinite: int = 20
    """Number of consecutive NaN or infinite gradients in one worker before the run fails."""
    hang_seconds: float = 120.0
    """Seconds without a heartbeat, as in a single step or reset, after which a worker is restarted."""
    lock_seconds: float = 5.0
    """Seconds for which a lock holder, server or learner may be suspended before it is restarted."""
    max_seconds: float = 0.0
    """Stop after this many seconds of training, or sooner if the start was slow; 0: never. See also time_budget."""
    stop_seconds: float = 6.0
    """Seconds that workers get to finish their rollouts when the run stops."""


@dataclass(frozen=True)
class Watch:
    """Logging, checkpoints and videos."""

    every: float = 1.0
    """Seconds between lines of metrics.jsonl and TensorBoard."""
    tensorboard: bool = True
    """Write TensorBoard events."""
    wandb: str = ""
    """The Weights & Biases project that gets the metrics."""
    mlflow: str = ""
    """The MLflow experiment that gets the metrics."""
    histograms_every: float = 30.0
    """Seconds between weight and gradient histograms; 0: none."""
    checkpoint_every: float = 60.0
    """Seconds between checkpoints; 0: only at the end."""
    keep_checkpoints: int = 3
    """Number of checkpoints to keep."""
    video_every: int = field(default=0, kw_only=True)
    """Environment steps between videos of one episode, written to videos/; 0: none."""
    max_staleness: float = 0.0
    """Mean staleness above which an alarm is raised; 0: four times the gradients that can be in flight."""

    def check(self) -> None:
        """Raise ConfigError where a tracker is not installed."""
        for name, wanted in (("wandb", self.wandb), ("mlflow", self.mlflow)):
            if wanted and find_spec(name) is None:
                raise ConfigError(f"watch.{name}: needs {name}: pip install 'slipstream-rl[{name}]'")
        if self.video_every and find_spec("imageio_ffmpeg") is None:
            raise ConfigError("watch.video_every: needs imageio-ffmpeg: pip install 'slipstream-rl[video]'")


@dataclass(frozen=True)
class Rule:
    """Options of the update rule; on the command line also `--update.NAME`."""

    quorum: int = 1
    """Number of gradients that the parameter server averages into one update."""
    max_staleness: int | None = None
    """Under `server`, the rollouts by which a worker may lead the slowest one; none: unbounded."""
    stale: Literal["accept", "scale", "drop"] = "accept"
    """What the parameter server does with a stale gradient: accept it, scale it by 1 / (1 + staleness), or drop it."""
    pipeline: int = 0
    """Number of a worker's gradients that may be in flight to the parameter server. 0: 2 if several workers run fully
    asynchronously, else 1."""
    neighbours: Literal["random", "ring"] = field(default="random", kw_only=True)
    """Gossip topology: average with a random worker, or with the two ring neighbours in turn."""
    every: int = field(default=1, kw_only=True)
    """Number of a worker's updates between gossip averages."""
    staleness_scaling: bool = False
    """Divide the learning rate by 1 + staleness (Zhang et al. 2015, arXiv 1511.05950)."""
    delay_compensation: Literal["none", "constant", "adaptive"] = "none"
    """First-order correction of stale gradients (DC-ASGD, Zheng et al. 2017, arXiv 1609.08326)."""
    delay_lambda: float = 0.04
    """DC-ASGD's lambda (constant) or lambda_0 (adaptive)."""
    delay_momentum: float = 0.95
    """Decay of the mean square in adaptive DC-ASGD."""

    def under_way(self, workers: int) -> int:
        """The number of gradients that each worker may have in flight: `pipeline`, or its default."""
        return self.pipeline or (2 if workers > 1 and self.quorum == 1 and self.max_staleness is None else 1)

    def check(self) -> None:
        """Raise ConfigError where a value is out of range."""
        for name, low in [("quorum", 1), ("pipeline", 0), ("every", 1), ("max_staleness", 0)]:
            value = getattr(self, name)
            if value is not None and value < low:
                raise ConfigError(f"rule.{name}: {value} is too small; the minimum is {low}")
        if not self.delay_lambda >= 0:
            raise ConfigError(f"rule.delay_lambda: {self.delay_lambda} is negative")
        if not 0 <= self.delay_momentum < 1:
            raise ConfigError(f"rule.delay_momentum: {self.delay_momentum} is not between 0 and 1")


@dataclass(frozen=True)
class Split:
    """Actor-learner options, for the algorithms with a separate learner."""

    schedule: Literal["rounds", "independent"] | None = field(default=None, kw_only=True)
    """How actors fill the batches of ppo (which then has a learner), appo or impala. rounds: one rollout of each, so a
    seed gives the same run. independent: whichever are ready, and nothing waits for a slow actor."""
    queue: int = 1
    """Number of rollouts of each actor that may wait for the learner while the actor collects the next."""
    batch: int = 1
    """Number of rollouts in each batch of the learner."""
    max_lag: int = 64
    """Largest policy lag, in updates; the learner waits for slow actors to keep it."""
    threads: int = 1
    """Number of threads of the learner and of the inference server."""
    double_buffer: bool = False
    """Select actions for half of an actor's environments while the other half steps (Atari only)."""
    inference: Literal["local", "server"] = "local"
    """Where actors' forward passes run: in each actor, or batched in an inference server on `device`."""
    inference_batch: int = 0
    """Largest number of observations in a forward pass of the inference server; 0: no limit."""
    inference_wait: float = 0.001
    """Seconds for which the inference server waits for more observations."""

    def check(self) -> None:
        """Raise ConfigError where a value is out of range, or meant for an inference server and there is none."""
        for name in ("queue", "batch", "max_lag", "threads"):
            if getattr(self, name) < 1:
                raise ConfigError(f"split.{name}: {getattr(self, name)} is too small; the minimum is 1")
        for name in ("inference_batch", "inference_wait"):
            if not getattr(self, name) >= 0:
                raise ConfigError(f"split.{name}: {getattr(self, name)} is negative")
            if self.inference == "local" and getattr(self, name) != getattr(Split(), name):
                raise ConfigError(f"split.{name}: {getattr(self, name)} is an option of split.inference: server")


@dataclass(frozen=True)
class Pool:
    """The opponent pool of self-play, for `self_play` other than mirror."""

    every: int = 0
    """Environment steps between snapshots that join the pool; 0: total_steps / 32."""
    share: float = 0.5
    """Fraction of the games that are played against the pool; the rest are mirror games."""
    weighting: Literal["hard", "even"] = "hard"
    """PFSP weight of an opponent against which the policy scores p: (1-p)^2 (hard) or p(1-p) (even)."""
    anchors: tuple[str, ...] = ("random",)
    """Fixed opponents in the pool: `random` (rating 0), `greedy`, `mcts:K`, `perfect`."""
    epsilon: float = 0.05
    """Epsilon-greedy rate of pool opponents under value-based algorithms."""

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
    """A sequence sampled for a recurrent policy: `burn_in` steps, then `steps` to learn from."""

    steps: int
    burn_in: int


@dataclass(frozen=True)
class Replay:
    """The replay buffer, hindsight experience replay (HER) and demonstrations, for off-policy algorithms."""

    kind: str = "prioritized"
    """How transitions are sampled: `uniform`, `prioritized`, or a sampler of your own."""
    capacity: int = 100_000
    """Size of the replay buffer, in transitions of all actors."""
    place: str = ""
    """A directory on disk for a replay buffer that is larger than RAM; empty: shared memory."""
    batch: int = 64
    """Batch size, in transitions."""
    sequence: int = 16
    """Length of the training sequences of a recurrent policy."""
    burn_in: int = 4
    """Steps before each sequence that only update the hidden state."""
    start: int = 1_000
    """Environment steps before learning starts."""
    samples_per_insert: float = 8.0
    """Replay ratio: times each transition is sampled, on average. The faster side waits; 0: neither does."""
    updates_per_step: float = field(default=0.0, kw_only=True)
    """Gradient updates for each environment step; 0: use samples_per_insert."""
    throttle: bool = field(default=True, kw_only=True)
    """Actors wait for a learner that is behind the replay ratio. Without it the ratio is an upper bound, and the
    learner makes as many updates as the time allows."""
    alpha: float = 0.6
    """Priority exponent of prioritized replay; 0 is uniform."""
    beta: float = 0.4
    """Initial importance-sampling exponent of prioritized replay, annealed to 1."""
    hindsight: Literal["none", "auto", "future", "final", "episode"] = field(default="none", kw_only=True)
    """HER's goal selection strategy (Andrychowicz et al. 2017). auto: future if the environment is goal-conditioned."""
    relabelled: float = field(default=0.8, kw_only=True)
    """Fraction of each batch that HER relabels; 0.8 gives four relabelled transitions per original one."""
    moved: bool = field(default=False, kw_only=True)
    """With HER, undersample episodes whose achieved goal ends where it started, as when the object never moved."""
    filtered: bool = field(default=False, kw_only=True)
    """With HER, undersample transitions that start at their goal."""
    demonstrations: str = field(default="", kw_only=True)
    """Demonstrations to mix into each batch: a .csv or .npz file, a DataFrame, or a Minari dataset."""
    demonstrated: float = field(default=0.25, kw_only=True)
    """Fraction of each batch that comes from the demonstrations."""
    clip_demonstrations: bool | None = on_in_new_runs()
    """The rewards of demonstrations are clipped where the environment's are."""
    list_cells: bool | None = on_in_new_runs()
    """While few cells hold a transition, uniform replay samples from a list of them instead of by rejection."""
    learners: int = 1
    """Number of learner processes; 0: two if there are two cores."""
    save_mib: int = 1024
    """Largest replay buffer, in MiB, that is saved in checkpoints; a larger one starts empty after a resume."""

    def check(self) -> None:
        """Raise ConfigError where a value is out of range."""
        for name in ("capacity", "batch", "start", "sequence"):
            if getattr(self, name) < 1:
                raise ConfigError(f"replay.{name}: {getattr(self, name)} is too small; the minimum is 1")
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
        """Validate the sequence options; `rollout_steps` is 0 for a feed-forward network."""
        if not rollout_steps:
            for name in ("sequence", "burn_in"):
                if getattr(self, name) != getattr(Replay(), name):
                    raise ConfigError(
                        f"replay.{name}: {getattr(self, name)} is an option of recurrent networks; use net.core: lstm"
                    )
        elif self.sequence < rollout_steps:
            raise ConfigError(
                f"replay.sequence: {self.sequence} is less than algo.rollout_steps {rollout_steps}, at which sequences "
                "begin: some steps would never be learned from"
            )
        elif self.batch % self.sequence:
            raise ConfigError(f"replay.batch: {self.batch} transitions are not whole sequences of {self.sequence}")
