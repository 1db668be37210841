"""The sections of a run's options, each a dataclass of declared options; `Run` is made of them."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Literal

from slipstream.config.declarations import Condition, excludes, option, requires
from slipstream.config.ranges import (
    ABOVE_ZERO,
    AT_LEAST_ONE,
    FRACTION,
    FRACTION_BELOW_ONE,
    NOT_NEGATIVE,
    POSITIVE,
    WIDTHS,
    Range,
    at_least,
)

SEPARATE_CRITIC = "is for a plain MLP; use shared, or net.torso mlp with net.core none"
HAS_MLP = requires("built.mlp", "the torso is not an MLP")
HAS_CNN = requires("built.images", "the torso is an MLP")
HAS_CORE = excludes("run.net.core", "net.core is none", among=("none",))
HAS_ATTENTION = requires("run.net.core", "net.core is not attention", among=("attention",))
HAS_TABLES = requires("run.net.has_tables", "net.torso is not table")
SUITS_TABLES = (
    excludes("run.traits.critics", "is incompatible with {run.algorithm!r}, whose Q-networks take a flat vector"),
    excludes(
        "run.measured.observation_offset", "is incompatible with observation_offset, which would shift the padding"
    ),
)
FROZEN_NETWORK = "net.base"  # as runs and policy files store it; it has nothing to do with the option `base`
HAS_SMALL_POLICY = requires(
    "run.traits.learner.has_small_policy",
    "is for the small policy of cmaes or lqr, not for {run.algorithm!r}",
    hides=True,
)
FLAT_AGENTS = "is incompatible with hierarchy.every, whose levels have a network each"
IS_SERVED = requires("run.named_rule.served", "is an option of update: server, not of {run.update!r}", hides=True)
IS_GOSSIP = requires("run.named_rule.replicated", "is an option of update: gossip, not of {run.update!r}", hides=True)
CAN_BE_STALE = excludes(
    "run.update_rule.replicated",
    "is for stale gradients; under {run.update!r} each is applied to the weights it came from",
)
HAS_LEARNER = requires(
    "run.processes.has_learner",
    "is an option of algorithms with a learner (impala, appo, and ppo with split.schedule), not of {run.algorithm!r} "
    "without one",
    hides=True,
)
HAS_QUEUE = excludes(
    "run.has_replay",
    "is an option of algorithms that learn from rollouts as they come (impala, appo), not of {run.algorithm!r}, which "
    "samples from a replay buffer: see replay.batch",
    hides=True,
)
SCHEDULED = "is incompatible with split.schedule: {run.split.schedule}"
NO_SCHEDULE = excludes("run.split.schedule", SCHEDULED)
NO_ROUNDS = excludes("run.split.schedule", SCHEDULED, among=("rounds",))
HAS_INFERENCE_SERVER = requires("run.is_served", "is an option of split.inference: server")
HAS_OWN_GRADIENTS = excludes("run.has_owner", "one process computes and applies all gradients on the device")
ONE_MACHINE = excludes("run.cluster", "needs shared memory or files, so it is incompatible with cluster: {run.cluster}")
USES_RMSPROP = requires("run.algo.optimizer", "algo.optimizer is {run.algo.optimizer}", among=("rmsprop",))
HAS_EPSILON = excludes("run.algo.optimizer", "algo.optimizer is sgd", among=("sgd",))
HAS_SCHEDULES = requires("built.schedules", "every schedule is constant")
IS_RECURRENT = requires("run.chain", "is an option of recurrent networks; use net.core: lstm")
HAS_SAMPLER = requires(
    "run.has_sampler",
    "is an option of a3c and of algorithms with a replay buffer (dqn, sac, td3, tqc, xqc), not of {run.algorithm!r}",
    hides=True,
)
HAS_REPLAYS = requires("run.algo.replays", "algo.replays is 0")
HAS_PRIORITIES = excludes("run.replay.kind", "replay.kind is uniform", among=("uniform",))
RELABELS: tuple[Condition, ...] = (
    excludes("run.replay.hindsight", "replay.hindsight is none", among=("none",)),
    requires("built.goals", "the environment has no goals"),
)


@dataclass(frozen=True, kw_only=True)
class Net:
    """Network architecture: a feature extractor (torso), an optional recurrent core, and the heads."""

    torso: str = option("auto", needs=tuple(replace(each, only_for=("table",)) for each in SUITS_TABLES))
    """The feature extractor: `mlp`; the CNNs `nature`, `nips`, `biasfree`, `a3c`, `impala`; `small`, `codes` or
    `board` for small grids; `table`; or `package.module.Torso` or `file.py:NAME`, a callable from observation shape to
    an nn.Module with `out_features`. auto: a CNN for images, table where random play shows one, else mlp."""
    centre: bool = option(True, acts_if=(HAS_CNN,))
    """The CNN subtracts each channel's mean from an image."""
    background: bool = option(True, acts_if=(HAS_CNN,))
    """The CNN subtracts a fixed background, taken from the run's first observations, from every image."""
    hidden: tuple[int, ...] = option((64, 64), WIDTHS, acts_if=(HAS_MLP,))
    """Widths of the MLP's hidden layers."""
    value_hidden: tuple[int, ...] | None = option(
        None, WIDTHS, acts_if=(requires("built.own_critic", "no critic takes its widths from it"),)
    )
    """The same of a separate value function, or of the Q-networks of sac, td3 and tqc. Default: hidden."""
    tables: tuple[str, ...] = option(
        (), needs=(requires("run.net.torso", "is for net.torso table", among=("auto", "table")), *SUITS_TABLES)
    )
    """The tables of the observation, which imply the torso `table`: an entry such as `jobs`, entries with the same rows
    such as `jobs+deadlines`, or rows in a flat vector as ROWSxCOLUMNS@START, such as `20x3@2`. Default: 2-D Boxes."""
    row_hidden: tuple[int, ...] = option((32,), WIDTHS, acts_if=(HAS_TABLES,))
    """Widths of the layers that each row of a table passes before the rows are pooled."""
    padding: float | None = option(0.0, acts_if=(HAS_TABLES,))
    """A row whose features all have this value is padding, and is not pooled. None: every row counts."""
    first_row_action: int = option(0, NOT_NEGATIVE, acts_if=(HAS_TABLES,))
    """The number of further discrete actions, such as waiting, that come before the one that chooses the first row."""
    orthogonal: bool = option(True)
    """Initialize built-in layers orthogonally, rather than uniformly within 1 / sqrt(inputs) as torch does."""
    frozen: tuple[str, ...] = option(
        (),
        needs=(requires("run.traits.has_loss", "is for a network that is trained by the gradient of a loss"),),
        in_policy=False,
    )
    """Modules or parameters that training leaves as they are, by their names in `policy.network`, such as `torso`."""
    activation: Literal["tanh", "relu", "silu"] = option("tanh", acts_if=(HAS_MLP,))
    """Activation function of the MLP."""
    sparse: bool = option(
        True,
        acts_if=(
            requires("run.traits.critics", "{run.algorithm} has no Q-networks"),
            requires("built.mlp", "the torso is not an MLP of relu units"),
            requires("run.net.activation", "the torso is not an MLP of relu units", among=("relu",)),
            requires("run.split.threads", "several split.threads use dense matrix multiplication", among=(1,)),
        ),
    )
    """In sac, td3 and tqc, matrix multiplications skip zero ReLU activations."""
    relative_goals: bool = option(False)
    """Replace `achieved_goal` by the offset from it to `desired_goal` in the MLP's input."""
    core: Literal["none", "lstm", "attention"] = option(
        "none",
        needs=(
            excludes("run.traits.critics", "is incompatible with {run.algorithm!r}, whose Q-networks are feed-forward"),
        ),
    )
    """The recurrent core: an LSTM, or self-attention over the LSTM's recent outputs."""
    core_size: int = option(64, AT_LEAST_ONE, acts_if=(HAS_CORE,))
    """Hidden size of the recurrent core."""
    window: int = option(16, AT_LEAST_ONE, acts_if=(HAS_ATTENTION,))
    """Number of timesteps that the attention core attends to, the current one included."""
    heads: int = option(4, AT_LEAST_ONE, acts_if=(HAS_ATTENTION,))
    """Number of attention heads."""
    critic: Literal["auto", "shared", "separate", "central"] = option(
        "auto",
        needs=(
            requires("run.net.core", SEPARATE_CRITIC, among=("none",), only_for=("separate",)),
            requires("run.net.torso", SEPARATE_CRITIC, among=("auto", "mlp", "table"), only_for=("separate",)),
            excludes("run.hierarchy.every", FLAT_AGENTS, only_for=("central",)),
        ),
    )
    """Whether the value function shares the feature extractor. auto: separate for a plain MLP, else shared. central: a
    centralized critic over all agents' observations (MAPPO), or over one agent's `privileged` entries too."""
    log_std: float = option(
        0.0,
        acts_if=(
            excludes("run.algo.noise", "algo.noise sets the action noise"),
            excludes("run.traits.critics", "the standard deviation depends on the state"),
            requires("built.deviations", "actions are discrete"),
        ),
    )
    """Initial log standard deviation of continuous actions, in units of half the action range."""
    units: int = option(8, Range(0, 64, "is not between 0 and 64"), needs=(HAS_SMALL_POLICY,))
    """The most tanh units of the small policy of cmaes, which begins as a linear one; 0: it stays linear."""
    ordered: bool = option(False, needs=(HAS_SMALL_POLICY,))
    """The small policy takes each discrete action for a quantity, and has one output for it instead of its logits."""
    averages: tuple[float, ...] = option(
        (),
        FRACTION_BELOW_ONE,
        needs=(HAS_SMALL_POLICY, requires("run.net.core", "is incompatible with net.core", among=("none",))),
    )
    """The decay of each moving average of the observations that the small policy has as its memory."""
    lags: int = option(0, Range(0, 256, "is not between 0 and 256"), needs=(HAS_SMALL_POLICY,))
    """The most steps of observations and actions that the feedback of lqr reads; it must exceed the plant's dead time.
    Default: up to 64."""
    base: bool = option(False, needs=(HAS_SMALL_POLICY,), documented=False)
    """The small policy corrects a frozen network of the other options, which `init` fills."""

    def freezes(self, parameter: str) -> bool:
        """Tell whether `frozen` names a parameter, or a module that it belongs to."""
        return any(f"{parameter}.".startswith(f"{name}.") for name in self.frozen)

    @property
    def has_tables(self) -> bool:
        """Whether the torso is `table`."""
        return self.torso == "table" or bool(self.tables)

    @property
    def has_frozen_network(self) -> bool:
        """Whether a small policy corrects the network that the other options describe."""
        return self.base

    is_own_recurrent: bool = option(False, documented=False)
    """Your Q-network has a state, so it learns from sequences."""

    @property
    def has_state(self) -> bool:
        """Whether the policy has a memory: a recurrent core, moving averages, or a window."""
        return self.core != "none" or bool(self.averages or self.lags)

    @property
    def critic_widths(self) -> tuple[int, ...]:
        """`value_hidden`, or its default."""
        return self.hidden if self.value_hidden is None else self.value_hidden


@dataclass(frozen=True, kw_only=True)
class Residual:
    """Residual RL: how the network corrects the controller of `base`."""

    form: Literal["output", "choice", "input", "none", "parameters"] = "output"
    """output: it adds to a continuous action, and follows or overrules a discrete one. choice: as output for discrete
    actions, and it also sees the last steps, or how each row of a table differs from the controller's. input: it shifts
    what the controller observes, which can defeat a safety check there. none: it acts alone. A time budget tries these,
    unless one is given. parameters: there is no network, and the run only searches for the values of `tune`."""
    noise: float = option(0.0, FRACTION)
    """Initial exploration: the probability of a random choice, or a standard deviation in half ranges of an action (at
    most ten times the controller's largest action) or in standard deviations of an observation. 0: the most that costs
    the controller little."""
    limit: float = option(
        0.0, FRACTION, needs=(requires("run.residual.form", "is for residual.form output", among=("output",)),)
    )
    """The largest correction of any executed continuous action, as a fraction of its range. 0: none."""
    last_action: bool | None = option(
        None, needs=(requires("run.residual.form", "is for residual.form output", among=("output",), only_for=(True,)),)
    )
    """The network also sees the last executed continuous action. Default: yes under a limit on travel."""
    span: float = option(1.0, POSITIVE, documented=False)
    """The largest correction, in `units`."""
    units: tuple[float, ...] = option((), documented=False)
    """The size of each corrected number: see `noise`."""
    table: str = option("", documented=False)
    """The table that is shifted, or whose rows get the controller's actions as a column."""
    first_row_action: int = option(0, NOT_NEGATIVE, documented=False)
    """The environment's action that chooses the first row of `table`."""
    unseen: tuple[str, ...] = option((), documented=False)
    """The entries of the observation that the form choice leaves out, except as blocks for the rows of `table`."""
    lags: int = option(0, NOT_NEGATIVE, documented=False)
    """The past steps that the form choice shows."""
    allowed: float = option(0.0, FRACTION, documented=False)
    """The fraction of the choices that masks allow, where they leave a choice; 0 without masks."""
    parameters: tuple[str, ...] = option((), documented=False)
    """Those of `tune`, each as JSON with the controller's own value and its range."""
    values: tuple[float, ...] = option((), documented=False)
    """Their flat elements, as a time budget has tuned them before its race."""
    races_gains: bool = option(False, documented=False)
    """They are tuned unasked. The tuned controller is then only a rival, and a network corrects the untuned one."""


@dataclass(frozen=True, kw_only=True)
class Hierarchy:
    """Hierarchical RL in goal-conditioned environments: a high-level policy sets subgoals for a low-level policy."""

    every: int = option(
        0, NOT_NEGATIVE, needs=(requires("run.traits.TURNS", "is for {able}, not for {run.algorithm!r}"),)
    )
    """Steps between the subgoals of the high-level policy; 0: no hierarchy."""
    reach: float = option(1.0, POSITIVE, acts_if=(requires("run.hierarchy.every", "hierarchy.every is 0"),))
    """Largest distance of a subgoal along each axis, in the units of achieved_goal."""
    lower: str = option(
        "",
        in_policy=False,
        needs=(
            requires("run.hierarchy.every", "is for a hierarchical agent: give hierarchy.every, too"),
            excludes("run.init", "and init both give the low-level policy its weights; use one of them"),
        ),
    )
    """A hierarchical run or checkpoint whose low-level policy initializes this run's."""
    frozen: bool = option(
        False,
        in_policy=False,
        needs=(requires("run.hierarchy.lower", "is for a trained lower level: name its run by hierarchy.lower"),),
    )
    """Freeze the low-level policy that `lower` names, and train only the high-level one."""


@dataclass(frozen=True, kw_only=True)
class Limits:
    """Timeouts and failure limits."""

    max_restarts: int = option(5, NOT_NEGATIVE)
    """Number of times a dead or hung worker is restarted before the run fails; 5 minutes of work forgive one."""
    max_env_failures: int = option(20, NOT_NEGATIVE)
    """Number of times a worker recreates an environment that raised before the run fails; every 1,000 steps and
    every minute of work forgive one."""
    max_nonfinite: int = option(20, NOT_NEGATIVE)
    """Number of consecutive NaN or infinite gradients in one worker before the run fails."""
    hang_seconds: float = option(120.0, NOT_NEGATIVE)
    """Seconds without a heartbeat, as in a single step or reset, after which a worker is restarted, an episode of
    a test fails, or `check` ends."""
    lock_seconds: float = option(5.0, NOT_NEGATIVE)
    """Seconds for which a lock holder, server or learner may be suspended before it is restarted."""
    max_seconds: float = option(0.0, NOT_NEGATIVE)
    """Stop after this many seconds of training, or sooner if the start was slow; 0: never. See also time_budget."""
    stop_seconds: float = option(6.0, NOT_NEGATIVE)
    """Seconds that workers get to finish their rollouts when the run stops."""


@dataclass(frozen=True, kw_only=True)
class Watch:
    """Logging, checkpoints and videos."""

    every: float = option(1.0, NOT_NEGATIVE)
    """Seconds between lines of metrics.jsonl and TensorBoard."""
    tensorboard: bool = True
    """Write TensorBoard events."""
    wandb: str = ""
    """The Weights & Biases project that gets the metrics."""
    mlflow: str = ""
    """The MLflow experiment that gets the metrics."""
    histograms_every: float = option(
        30.0, NOT_NEGATIVE, acts_if=(requires("run.watch.tensorboard", "watch.tensorboard is false"),)
    )
    """Seconds between weight and gradient histograms; 0: none."""
    checkpoint_every: float = option(60.0, NOT_NEGATIVE)
    """Seconds between checkpoints; 0: only at the end."""
    keep_checkpoints: int = option(3, NOT_NEGATIVE)
    """Number of checkpoints to keep."""
    video_every: int = option(0, NOT_NEGATIVE)
    """Environment steps between videos of one episode, written to videos/; 0: none."""
    max_staleness: float = option(0.0, NOT_NEGATIVE)
    """Mean staleness above which an alarm is raised; 0: four times the gradients that can be in flight."""


@dataclass(frozen=True, kw_only=True)
class Rule:
    """Options of the update rule."""

    quorum: int = option(1, AT_LEAST_ONE, needs=(IS_SERVED,))
    """Number of gradients that the parameter server averages into one update."""
    max_staleness: int | None = option(None, at_least(0), needs=(IS_SERVED,), acts_if=(HAS_OWN_GRADIENTS,))
    """Under `server`, the rollouts by which a worker may lead the slowest one; none: unbounded."""
    stale: Literal["accept", "scale", "drop"] = option("accept", needs=(IS_SERVED,), acts_if=(HAS_OWN_GRADIENTS,))
    """What the parameter server does with a stale gradient: accept it, scale it by 1 / (1 + staleness), or drop it."""
    pipeline: int = option(0, at_least(0), needs=(IS_SERVED,), acts_if=(HAS_OWN_GRADIENTS,))
    """Number of a worker's gradients that may be in flight to the parameter server. 0: 2 if several workers run fully
    asynchronously, else 1."""
    neighbours: Literal["random", "ring"] = option("random", needs=(IS_GOSSIP,), acts_if=(HAS_OWN_GRADIENTS,))
    """Gossip topology: average with a random worker, or with the two ring neighbours in turn."""
    every: int = option(1, AT_LEAST_ONE, needs=(IS_GOSSIP,), acts_if=(HAS_OWN_GRADIENTS,))
    """Number of a worker's updates between gossip averages."""
    staleness_scaling: bool = option(False, needs=(CAN_BE_STALE,), acts_if=(HAS_OWN_GRADIENTS,))
    """Divide the learning rate by 1 + staleness (Zhang et al. 2015, arXiv 1511.05950)."""
    delay_compensation: Literal["none", "constant", "adaptive"] = option(
        "none", needs=(CAN_BE_STALE,), acts_if=(HAS_OWN_GRADIENTS,)
    )
    """First-order correction of stale gradients (DC-ASGD, Zheng et al. 2017, arXiv 1609.08326)."""
    delay_lambda: float = option(
        0.04,
        NOT_NEGATIVE,
        acts_if=(excludes("run.rule.delay_compensation", "rule.delay_compensation is none", among=("none",)),),
    )
    """DC-ASGD's lambda (constant) or lambda_0 (adaptive)."""
    delay_momentum: float = option(
        0.95,
        FRACTION_BELOW_ONE,
        acts_if=(
            requires("run.rule.delay_compensation", "rule.delay_compensation is not adaptive", among=("adaptive",)),
        ),
    )
    """Decay of the mean square in adaptive DC-ASGD."""

    def under_way(self, workers: int) -> int:
        """The number of gradients that each worker may have in flight: `pipeline`, or its default."""
        return self.pipeline or (2 if workers > 1 and self.quorum == 1 and self.max_staleness is None else 1)


@dataclass(frozen=True, kw_only=True)
class Split:
    """Actor-learner options, for the algorithms with a separate learner."""

    schedule: Literal["rounds", "independent"] | None = option(
        None,
        needs=(
            requires("run.traits.takes_schedule", "is for ppo, appo and impala, not for {run.algorithm!r}", hides=True),
            requires(
                "run.update",
                "has one learner, so it is incompatible with update: {run.update}; use one of them",
                among=("lock",),
            ),
            excludes(
                "run.cluster", "needs shared memory; on a cluster use split.schedule: independent", only_for=("rounds",)
            ),
        ),
    )
    """How actors fill the batches of ppo (which then has a learner), appo or impala. rounds: one rollout of each, so a
    seed gives the same run. independent: whichever are ready, and nothing waits for a slow actor."""
    queue: int = option(1, AT_LEAST_ONE, needs=(HAS_LEARNER, HAS_QUEUE))
    """Number of rollouts of each actor that may wait for the learner while the actor collects the next."""
    batch: int = option(1, AT_LEAST_ONE, needs=(HAS_LEARNER, HAS_QUEUE, NO_ROUNDS))
    """Number of rollouts in each batch of the learner."""
    max_lag: int = option(64, AT_LEAST_ONE, needs=(HAS_LEARNER, HAS_QUEUE, NO_SCHEDULE))
    """Largest policy lag without a `schedule`, in updates; the learner waits for slow actors to keep it."""
    threads: int = option(1, AT_LEAST_ONE, needs=(HAS_LEARNER,))
    """Number of torch's threads in the learner."""
    shards: int = option(
        1,
        Range(1, 64, "is not between 1 and 64"),
        needs=(HAS_LEARNER,),
        acts_if=(requires("built.shardable", "it is for ppo and appo with a feed-forward MLP in the kernels"),),
    )
    """Number of parts of a minibatch, whose gradients the learner computes on as many cores."""
    inference: Literal["auto", "local", "server"] = option(
        "auto",
        needs=tuple(
            replace(condition, only_for=("server",))
            for condition in (
                HAS_LEARNER,
                NO_ROUNDS,
                ONE_MACHINE,
                excludes("run.adds_ucb_to_q_values", "is incompatible with explore: ucb: it returns only the Q-values"),
            )
        ),
    )
    """Where actors' forward passes run: local, in each actor; or server, batched in the learner's process on `device`.
    auto: server on a GPU, except with a replay buffer, on a cluster, and in rounds."""
    inference_batch: int = option(0, NOT_NEGATIVE, needs=(HAS_INFERENCE_SERVER, HAS_LEARNER))
    """Largest number of observations in a forward pass of the inference server, which takes at least those of one
    actor; 0: no limit."""
    inference_wait: float = option(0.0, NOT_NEGATIVE, needs=(HAS_INFERENCE_SERVER, HAS_LEARNER))
    """Seconds for which the inference server waits for more observations."""


@dataclass(frozen=True, kw_only=True)
class Pool:
    """The opponent pool of self-play, for `self_play` other than mirror."""

    every: int = option(0, NOT_NEGATIVE)
    """Environment steps between snapshots that join the pool; 0: total_steps / 32."""
    share: float = option(
        0.5, Range(ABOVE_ZERO, 1, "is not more than 0 and at most 1; without a pool use self_play: mirror")
    )
    """Fraction of the games that are played against the pool; the rest are mirror games."""
    weighting: Literal["hard", "even"] = option(
        "hard",
        needs=(
            requires("run.self_play", "is an option of self_play: pfsp, not of {run.self_play!r}", among=("pfsp",)),
        ),
    )
    """PFSP weight of an opponent against which the policy scores p: (1-p)^2 (hard) or p(1-p) (even)."""
    anchors: tuple[str, ...] = ("random",)
    """Fixed opponents in the pool: `random` (rating 0), `greedy`, `mcts:K`, `perfect`, a controller (`file.py:NAME`,
    or a function, class or object in Python), a run or a policy file."""
    epsilon: float = option(0.05, FRACTION)
    """Epsilon-greedy rate of pool opponents under value-based algorithms."""


@dataclass(frozen=True)
class Chain:
    """A sequence sampled for a recurrent policy: `burn_in` steps, then `steps` to learn from."""

    steps: int
    burn_in: int


@dataclass(frozen=True, kw_only=True)
class Replay:
    """The replay buffer, hindsight experience replay (HER) and demonstrations, for off-policy algorithms."""

    kind: str = option("prioritized", needs=(HAS_SAMPLER,), acts_if=(HAS_REPLAYS,), stands_alone=True)
    """How transitions are sampled: `uniform`, `prioritized`, or a sampler of your own. For a3c it samples trajectories,
    and turns on rollout replay (algo.replays)."""
    capacity: int = option(100_000, AT_LEAST_ONE, fixed=False)
    """Size of the replay buffer, in transitions of all actors; in a game in turns, in moves."""
    place: str = option("", fixed=False)
    """A directory on disk for a replay buffer that is larger than RAM; empty: shared memory."""
    batch: int = option(64, AT_LEAST_ONE)
    """Batch size, in transitions."""
    sequence: int = option(16, AT_LEAST_ONE, needs=(IS_RECURRENT,))
    """Length of the training sequences of a recurrent policy."""
    burn_in: int = option(4, NOT_NEGATIVE, needs=(IS_RECURRENT,))
    """Steps before each sequence that only update the hidden state."""
    start: int = option(1_000, AT_LEAST_ONE)
    """Environment steps before learning starts."""
    samples_per_insert: float = option(8.0, NOT_NEGATIVE)
    """Replay ratio: times each transition is sampled, on average. The faster side waits; 0: neither does."""
    updates_per_step: float = option(0.0, NOT_NEGATIVE)
    """Gradient updates for each environment step; 0: use samples_per_insert."""
    throttle: bool = option(True, fixed=False)
    """Actors wait for a learner that is behind the replay ratio. Without it the ratio is an upper bound, and the
    learner makes as many updates as the time allows."""
    alpha: float = option(
        0.6, NOT_NEGATIVE, needs=(HAS_SAMPLER,), acts_if=(HAS_REPLAYS, HAS_PRIORITIES), stands_alone=True
    )
    """Priority exponent of prioritized replay; 0 is uniform."""
    beta: float = option(0.4, FRACTION, needs=(HAS_SAMPLER,), acts_if=(HAS_REPLAYS, HAS_PRIORITIES), stands_alone=True)
    """Importance-sampling exponent of prioritized replay; annealed to 1, except for a3c."""
    hindsight: Literal["none", "auto", "future", "final", "episode"] = option("none")
    """HER's goal selection strategy (Andrychowicz et al. 2017). auto: future if the environment is goal-conditioned."""
    relabelled: float = option(0.8, FRACTION, acts_if=RELABELS)
    """Fraction of each batch that HER relabels; 0.8 gives four relabelled transitions per original one."""
    moved: bool = option(False, acts_if=RELABELS)
    """With HER, undersample episodes whose achieved goal ends where it started, as when the object never moved."""
    filtered: bool = option(False, acts_if=RELABELS)
    """With HER, undersample transitions that start at their goal."""
    demonstrations: str = option("")
    """Demonstrations to mix into each batch: a .csv or .npz file, a DataFrame, or a Minari dataset."""
    demonstrated: float = option(0.25, FRACTION)
    """Fraction of each batch that comes from the demonstrations."""
    learners: int = option(1, NOT_NEGATIVE, fixed=False)
    """Number of learner processes; 0: two if there are two cores."""
    save_mib: int = option(1024, NOT_NEGATIVE, fixed=False)
    """Largest replay buffer, in MiB, that every checkpoint saves. A larger one is saved when training ends or is
    interrupted, and in between so rarely that saving takes at most 2 % of the run's time. 0: never saved, so it starts
    empty after a resume."""

    @property
    def planned_updates_per_step(self) -> float:
        """The replay ratio in updates, by whichever option gives it."""
        return self.updates_per_step or self.samples_per_insert / self.batch
