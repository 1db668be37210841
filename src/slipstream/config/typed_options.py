"""The keywords of `train` as TypedDicts. `make docs` generates this file from the options."""

from collections.abc import Callable, Mapping, Sequence
from os import PathLike
from types import ModuleType
from typing import Literal, TypedDict


class NetOptions(TypedDict, total=False):
    """The options of `net`."""

    torso: str
    centre: bool
    background: bool
    hidden: Sequence[int]
    value_hidden: Sequence[int] | None
    tables: Sequence[str]
    row_hidden: Sequence[int]
    padding: float | None
    first_row_action: int
    orthogonal: bool
    frozen: Sequence[str]
    activation: Literal["tanh", "relu", "silu"]
    sparse: bool
    relative_goals: bool
    core: Literal["none", "lstm", "attention"]
    core_size: int
    window: int
    heads: int
    critic: Literal["auto", "shared", "separate", "central"]
    log_std: float
    units: int
    ordered: bool
    averages: Sequence[float]
    lags: int
    base: bool
    is_own_recurrent: bool


class RuleOptions(TypedDict, total=False):
    """The options of `rule`."""

    quorum: int
    max_staleness: int | None
    stale: Literal["accept", "scale", "drop"]
    pipeline: int
    neighbours: Literal["random", "ring"]
    every: int
    staleness_scaling: bool
    delay_compensation: Literal["none", "constant", "adaptive"]
    delay_lambda: float
    delay_momentum: float


class SplitOptions(TypedDict, total=False):
    """The options of `split`."""

    schedule: Literal["rounds", "independent"] | None
    queue: int
    batch: int
    max_lag: int
    threads: int
    shards: int
    inference: Literal["auto", "local", "server"]
    inference_batch: int
    inference_wait: float


class ReplayOptions(TypedDict, total=False):
    """The options of `replay`."""

    kind: str
    capacity: int
    place: str
    batch: int
    sequence: int
    burn_in: int
    start: int
    samples_per_insert: float
    updates_per_step: float
    throttle: bool
    alpha: float
    beta: float
    hindsight: Literal["none", "auto", "future", "final", "episode"]
    relabelled: float
    moved: bool
    filtered: bool
    demonstrations: object
    demonstrated: float
    learners: int
    save_mib: int


class PoolOptions(TypedDict, total=False):
    """The options of `pool`."""

    every: int
    share: float
    weighting: Literal["hard", "even"]
    anchors: Sequence[object]
    epsilon: float


class HierarchyOptions(TypedDict, total=False):
    """The options of `hierarchy`."""

    every: int
    reach: float
    lower: str
    frozen: bool


class ResidualOptions(TypedDict, total=False):
    """The options of `residual`."""

    form: Literal["output", "choice", "input", "none", "parameters"]
    noise: float
    limit: float
    last_action: bool | None
    span: float
    units: Sequence[float]
    table: str
    first_row_action: int
    unseen: Sequence[str]
    lags: int
    allowed: float
    parameters: Sequence[str]
    values: Sequence[float]
    races_gains: bool


class LimitsOptions(TypedDict, total=False):
    """The options of `limits`."""

    max_restarts: int
    max_env_failures: int
    max_nonfinite: int
    hang_seconds: float
    lock_seconds: float
    max_seconds: float
    stop_seconds: float


class WatchOptions(TypedDict, total=False):
    """The options of `watch`."""

    every: float
    tensorboard: bool
    wandb: str
    mlflow: str
    histograms_every: float
    checkpoint_every: float
    keep_checkpoints: int
    video_every: int
    max_staleness: float


class MeasuredOptions(TypedDict, total=False):
    """The options of `measured`."""

    keep_workers: bool
    vector_size: int
    has_one_seed: bool
    one_per_process: bool
    processes_per_worker: int
    plant_scales: Sequence[float] | None
    walks_data: bool | None
    controller_means: Sequence[float]
    test_scenarios: int
    observation_offset: Sequence[float]
    observation_scale: Sequence[float]
    observation_errors: Sequence[str]
    explore_ranges: Sequence[float]


class AlgoOptions(TypedDict, total=False):
    """The options of `algo`."""

    rollout_steps: int
    gamma: float
    gae_lambda: float
    optimizer: Literal["adam", "muon", "rmsprop", "sgd"]
    learning_rate: float | Callable[[float], float]
    learning_rate_schedule: Sequence[float] | Literal["constant", "linear", "cosine"]
    epsilon: float
    rmsprop_decay: float
    entropy: float | Callable[[float], float]
    entropy_schedule: Sequence[float] | Literal["constant", "linear", "cosine"]
    schedule_steps: int
    value_coefficient: float
    max_gradient_norm: float
    normalize_advantages: bool
    hindsight: int
    fresh_gradients: bool
    replays: int
    replay_rollouts: int
    epochs: int
    minibatches: int
    clip_range: float | Callable[[float], float]
    clip_schedule: Sequence[float] | Literal["constant", "linear", "cosine"]
    value_clip: float
    target_kl: float
    normalize_over: Literal["minibatch", "rollout"]
    magnet: float
    magnet_tau: float
    desired_kl: float
    decoupled: bool | None
    barrier: float
    bound_penalty: float
    group_size: int
    rho_bar: float
    c_bar: float
    population: int
    step_size: float
    max_episodes: int
    episode_steps: int
    part_steps: int
    full_covariance: int
    active: bool
    n_step: int
    double: bool
    dueling: bool
    quantiles: int
    huber: bool
    target_every: int
    tau: float
    explore: Literal["linear", "ladder"]
    explore_start: float
    explore_end: float | None
    explore_steps: int
    ladder_base: float
    ladder_alpha: float
    trace_lambda: float
    noise: float
    rivals: int
    td_lambda: float
    model_learning_rate: float
    model_optimizer: Literal["adam", "muon"]
    horizon: int
    rollouts: int
    warmup_steps: int
    round_steps: int
    model_updates: int
    policy_updates: int
    noise_range: float
    anneal_imagined_noise: bool
    action_limit: float
    trace_decay: float
    find_exogenous: bool
    clone_base: bool
    width: int
    model_width: int
    capacity: int
    sarsa: bool
    critics: int
    chosen: int
    layer_norm: bool
    temperature: float
    initial_temperature: float
    target_entropy: float | None
    random_steps: int
    random_share: float
    lowest_reward: float | None
    highest_reward: float | None
    weight_decay: float
    target_noise: float
    target_noise_clip: float
    policy_every: int
    action_cost: float
    dropped: int
    critic_hidden: Sequence[int]
    atoms: int
    support: float
    policy_delay: int


class TrainOptions(TypedDict, total=False):
    """The options of `train`."""

    env_kwargs: Mapping[str, object]
    algorithm: str | PathLike[str] | ModuleType
    update: str
    compress: str
    workers: int | Literal["auto"]
    copies: int
    max_envs: int
    exclusive: bool | None
    keep_open: bool | None
    waits: bool | None
    step_cost: Literal["cheap", "expensive"] | None
    backend: Literal["process", "thread"]
    cluster: str
    self_play: Literal["mirror", "latest", "uniform", "pfsp"]
    random_opening: int
    policies: str
    teams: str
    agent_id: bool
    seed: int
    init: object
    network: object
    network_kwargs: Mapping[str, object]
    forward: object
    base: object
    tune: Mapping[str, object]
    critic_steps: int
    relative_noise: float
    total_steps: int
    time_budget: float | str
    time_limit: int
    seed_globals: bool
    action_masks: bool
    divergence_limit: float
    max_rows: int
    stagger: int
    autoreset: Literal["next_step", "same_step"]
    target_return: float | None
    target_window: int
    population: int
    population_every: int
    evaluate_every: int
    evaluate_episodes: int
    evaluate_env_kwargs: Mapping[str, object]
    evaluate_time_limit: int
    evaluate_target: float | None
    evaluate_patience: int
    verdict: bool
    against: object
    scenarios: object
    fixed_task: bool
    metrics: Mapping[str, object]
    constraints: Mapping[str, object]
    robust: Mapping[str, object]
    stress: bool
    normalize_observations: bool
    normalize_epsilon: float
    privileged: Sequence[str] | None
    error_features: bool | None
    normalize_rewards: bool
    unit_invariant: bool
    normalize_horizon: int
    reward_scale: float
    explore: object
    explore_bonus: float
    explore_until: float | None
    correlated_noise: float
    entropy_floor: float
    record: bool
    trace: bool
    check_reads: bool
    kernels: bool
    precision: Literal["float32", "bfloat16", "auto"]
    compile: bool | None
    device: str
    net: NetOptions
    algo: AlgoOptions | Mapping[str, object] | str | ModuleType
    rule: RuleOptions
    split: SplitOptions
    replay: ReplayOptions
    pool: PoolOptions
    hierarchy: HierarchyOptions
    residual: ResidualOptions
    limits: LimitsOptions
    watch: WatchOptions
    is_behind_vec_normalize: bool
    own_torso: str
    finds_gains: bool | None
    teacher: Literal["controller", "log"] | None
    cloning_steps: int
    only_mask_method: bool
    adapter_omits: Sequence[str]
    measured: MeasuredOptions
    num_envs: int
    n_envs: int
    num_workers: int
    total_timesteps: int
    buffer_size: int
    learning_starts: int
    n_eval_episodes: int
    config: str | PathLike[str]
