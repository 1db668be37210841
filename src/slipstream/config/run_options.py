"""The declared options of a run: environment, algorithm, update rule and limits. `options.py` has its sections.

The hyperparameters of an algorithm live beside it (`algos/NAME.py`); here they are one nested
dataclass whose type depends on `algorithm`.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Any, Literal

from slipstream.config.declarations import excludes, option, requires
from slipstream.config.measured import Measured
from slipstream.config.options import (
    FLAT_AGENTS,
    HAS_OWN_GRADIENTS,
    ONE_MACHINE,
    Hierarchy,
    Limits,
    Net,
    Pool,
    Replay,
    Residual,
    Rule,
    Split,
    Watch,
)
from slipstream.config.ranges import AT_LEAST_ONE, BELOW_ONE, FINITE, NOT_NEGATIVE, POSITIVE, Range, at_least

EXTERNAL = "external"  # the `env` of a run whose experience comes from a program that owns its loop
MAX_WORKERS = 1024  # far more than a machine has cores, so a larger number is a typing error

HAS_OWN_NETWORK = requires("run.network", "is for a network of your own; give network")
IS_FLAT = excludes("run.hierarchy.every", FLAT_AGENTS)
NO_EVALUATIONS = "needs evaluations: set evaluate_every"
EVALUATES = requires("run.evaluate_every", NO_EVALUATIONS)
NO_FINAL_OBSERVATIONS = "keeps no final observations, which a replay buffer and HER need"
NO_VERDICT_EPISODES = "the verdict plays no episode; after training, use `slipstream eval RUN --against`"
CAN_FORGET = excludes("run.obstacle_to_forgetting", "{run.obstacle_to_forgetting}")
CLONES = requires("run.teacher", "init names no controller or log")
NOT_GAUSSIAN = "it is for on-policy Gaussian policies"
ONLY_PPO = "it is for ppo and appo"
IS_RESET_HERE = (
    excludes("run.env", "is not for an external environment", among=(EXTERNAL,)),
    excludes("run.hierarchy.every", "is incompatible with hierarchy.every"),
)


@dataclass(frozen=True, kw_only=True, init=False, eq=False, repr=False)
class RunOptions:
    """The fields of `Run`."""

    env: str = option("CartPole-v1", group="environment", fixed=True, kw_only=False)
    """The environment: a Gymnasium id, `file.py:Name` or `module:Name` of a class or function, or `module:Id`."""
    env_kwargs: dict[str, Any] = option({}, group="environment", kw_only=False)
    """Keyword arguments of the environment's constructor."""
    algorithm: str = option("a3c", fixed=True, in_policy=True, kw_only=False)
    """The algorithm: ppo, a2c, a3c, impala, appo, dqn, nstep_q, sac, td3, tqc, xqc, cmaes, lqr, mbpg, or a
    file of your own. Default: that of the environment's preset, or else usually ppo."""
    update: str = "lock"
    """The update rule, by which gradients become new weights: lock, sync, server, gossip or hogwild."""
    compress: str = option(
        "none",
        needs=(
            requires(
                "run.host_rule.served",
                "needs update: server; under {run.update!r} gradients are not sent anywhere",
                hides=True,
            ),
        ),
        acts_if=(HAS_OWN_GRADIENTS,),
    )
    """Gradient compression under the rule `server`: float16, bfloat16, int8, `qsgd:BITS` or `topk:FRACTION`."""
    workers: int | Literal["auto"] = option(
        0, Range(0, MAX_WORKERS, f"is not between 0 and the maximum of {MAX_WORKERS}")
    )
    """Number of workers, or of actors where there is a learner. 0: as many as help, up to one for each core; auto:
    measure and choose."""
    copies: int = option(8, AT_LEAST_ONE, group="environment", in_policy=True)
    """Number of parallel environments in each worker."""
    max_envs: int = option(0, NOT_NEGATIVE, group="environment")
    """The most environments that are open at the same time, in all workers, trials and evaluations together, as for a
    simulator with few licences. 0: no limit."""
    exclusive: bool | None = option(None, group="environment", in_policy=True)
    """Whether the environment can be open only once, as a robot can. Default: yes if workers and copies are given as
    1."""
    keep_open: bool | None = option(None, group="environment")
    """Construct each environment once, for the examination, all trials, their validation and the verdict. Default: yes
    if `exclusive` is given as an argument, or if the environment is slow to open and a seed repeats its episodes."""
    waits: bool | None = option(None)
    """Whether the environment's steps wait off the CPU, as for a simulator in another program; each environment then
    gets a worker of its own. Default: measured, for an environment without a preset."""
    step_cost: Literal["cheap", "expensive"] | None = option(None)
    """The cost of an environment step, for the derived configuration. expensive: random play before training is short,
    and a small budget gets xqc or dqn. Default: measured; expensive from 5 ms."""
    backend: Literal["process", "thread"] = option("process", needs=(ONE_MACHINE,))
    """Whether workers are processes or threads."""
    cluster: str = option(
        "",
        needs=(
            requires(
                "run.can_distribute",
                "is incompatible with update: {run.update!r}, as that needs shared memory; a cluster supports "
                "algorithms with a learner (impala, appo, dqn, sac, td3, tqc, xqc), and a3c and ppo with update: "
                "server, sync or gossip",
            ),
        ),
    )
    """Address of a Ray cluster for the workers: `auto`, HOST:PORT or ray://HOST:PORT."""
    self_play: Literal["mirror", "latest", "uniform", "pfsp"] = option(
        "mirror", group="environment", needs=(ONE_MACHINE,)
    )
    """The opponent in board games: the policy itself (mirror), or past versions from a pool: the latest, uniformly, or
    by prioritized fictitious self-play (pfsp)."""
    random_opening: int = option(0, at_least(0), group="environment")
    """Begin each game of the policy against itself with 0 to this many random moves, which are not learned from
    (exploring starts). For games in turns."""
    policies: str = option("shared", group="environment", needs=(IS_FLAT,), fixed=True, in_policy=True)
    """Parameter sharing among agents: `shared`, `per-kind`, `per-agent`, or NAME=PATTERN,... over the agents' names."""
    teams: str = option("", group="environment", in_policy=True)
    """Which agents play together: `one` team, or competing ones `per-kind`, `per-agent`, or NAME=PATTERN,... over the
    agents' names. Matches judge competing teams. Default: measured in random play."""
    agent_id: bool = option(False, group="environment", needs=(IS_FLAT,), fixed=True, in_policy=True)
    """Append a one-hot agent id to each observation of a multi-agent environment."""
    seed: int = option(0, at_least(0), fixed=True, in_policy=True)
    """The seed from which all other seeds are derived."""
    init: str = option("", fixed=True)
    """What the run starts from: the weights of a run, checkpoint, policy file or Stable-Baselines3 zip; or the clone of
    a controller (`file.py:NAME`, or a function or class in Python) or of a log (.csv, .npz, or a DataFrame). A policy
    whose weights do not fit the algorithm is cloned too."""
    network: str = option("")
    """Your whole network: `file.py:NAME`, or in Python an nn.Module, a Keras model, its class, or a function that makes
    one. It returns the policy and the value, or Q-values for dqn. For sac, td3 and tqc it is
    `actor=file.py:NAME,critic=file.py:NAME`, or in Python a dictionary with these two keys."""
    network_kwargs: dict[str, Any] = option({}, needs=(HAS_OWN_NETWORK,), in_policy=True)
    """Keyword arguments of the constructor of `network`; for an actor and a critic, under these two keys."""
    forward: str = option("", needs=(HAS_OWN_NETWORK,))
    """A function that takes your network and its inputs, and returns the outputs by name: `file.py:NAME`, or in Python
    the function. It replaces the network's own `forward`; for sac, td3 and tqc, the actor's."""
    is_behind_vec_normalize: bool = option(False, documented=False, in_policy=True)
    """The policy is of `slipstream.sb3`, and has got the observations of the script's `VecNormalize`."""
    own_torso: str = option("", documented=False)
    """The name of what `torso=` was given, so that this configuration trains no other network."""
    base: str = option(
        "",
        needs=(
            excludes("run.env", "cannot play an external environment", among=(EXTERNAL,)),
            excludes("run.hierarchy.every", "is incompatible with hierarchy.every"),
            excludes("run.replay.hindsight", "is incompatible with HER", among=("future", "final", "episode")),
        ),
        fixed=True,
        in_policy=True,
    )
    """Your controller (`file.py:NAME`, or a function, class or object in Python), which stays in the policy while a
    network learns to correct it. It is delivered unchanged unless a paired test shows the correction to be better."""
    tune: dict[str, Any] = option(
        {},
        needs=(
            requires("run.base", "names parameters of your controller; give that as base"),
            excludes("run.init", "starts from the controller's own values, so it is incompatible with init"),
        ),
        fixed=True,
    )
    """Parameters of the controller of `base` to tune, as in `kp=0.1:20 ki inner.kd`: arguments of its class or
    function, or dotted attributes. Without a range, within a factor of 100. A time budget then also trains networks.
    true: its gains, which Slipstream finds. A time budget races those by default, and false turns that off."""
    finds_gains: bool | None = option(
        None,
        needs=(
            requires("run.base", "is tune true, which tunes your controller; give that as base", only_for=(True,)),
            excludes("run.init", "is tune true, which is incompatible with init", only_for=(True,)),
        ),
        fixed=True,
        documented=False,
    )
    """The truth value that was given as `tune`."""
    teacher: Literal["controller", "log"] | None = option(None, documented=False)
    """What `init` names, if that is cloned."""
    cloning_steps: int = option(0, documented=False)
    """The first steps of the run, in which the controller is cloned."""
    critic_steps: int = option(0, at_least(0), acts_if=(CLONES,))
    """The least steps after cloning in which only the critic learns."""
    relative_noise: float = option(0.0, Range(0, FINITE, "is negative or NaN"), acts_if=(CLONES,))
    """The exploration of a clone, as a fraction of the variation of its teacher's own actions; 0: a fixed amount."""
    total_steps: int = option(1_000_000, at_least(0))
    """Environment steps to train for, over all workers."""
    time_budget: float | str = option(0.0)
    """Wall time of the whole call, as seconds or as 90s, 10m or 1h30m. The measured speed decides the steps, and
    several learners are raced where the time allows. 0: none."""
    time_limit: int = option(0, Range(0, math.inf, "is negative; 0 leaves episodes as they are"), group="environment")
    """Truncate training episodes after this many steps; evaluation episodes stay whole. 0: no limit."""
    seed_globals: bool = option(False, group="environment")
    """Seed `random` and `numpy.random` from each episode's seed. Default: yes if the environment draws from them."""
    action_masks: bool = option(True, group="environment", in_policy=True)
    """Choose only among the actions that the environment's masks allow, if it has any. The policy then needs the masks
    wherever it acts. false: a single agent's network ignores them, and learns which actions are of no use."""
    only_mask_method: bool = option(False, documented=False, in_policy=True)
    """Take masks from `action_masks()` alone, as sb3-contrib does."""
    adapter_omits: tuple[str, ...] = option((), fixed=True, in_policy=True, documented=False)
    """What the policy has been trained without, and therefore does not get: the stages, foes and times of a SUMO
    scenario (traffic_details), its NEMA controllers and ramp meters (signal_programs), JaxMARL's legal_moves, or
    numbers in place of the one-hot features of a large array of indices (index_arrays)."""
    divergence_limit: float = option(0.0, NOT_NEGATIVE, group="environment")
    """Truncate a training episode once a component of its Box observation exceeds this size. Default: measured, for a
    plant that diverges under random actions. 0: no limit."""
    max_rows: int = option(
        0, Range(0, 100_000, "is not between 0 and 100,000"), group="environment", fixed=True, in_policy=True
    )
    """The most elements of a `Sequence` in the observation, which is then a table with so many rows."""
    stagger: int = option(0, at_least(0), group="environment")
    """End the environments' first episodes at evenly spread times within this many steps, so that a batch has every
    phase of long episodes of equal length. Those episodes are not reported. 0: no."""
    autoreset: Literal["next_step", "same_step"] = option(
        "next_step",
        group="environment",
        needs=(
            excludes("run.has_replay", NO_FINAL_OBSERVATIONS),
            excludes("run.algo.hindsight", NO_FINAL_OBSERVATIONS),
        ),
    )
    """When a single-agent Gymnasium environment is reset in training. With same_step every timestep of a rollout is a
    step; it is not for a replay buffer or HER, which need the final observations."""
    target_return: float | None = option(None, group="evaluation")
    """Stop when the mean return of the last `target_window` episodes reaches this value, and fresh episodes of the
    policy confirm it."""
    target_window: int = option(100, AT_LEAST_ONE, group="evaluation")
    """Number of episodes in the mean return."""
    population: int = option(
        1,
        AT_LEAST_ONE,
        needs=(excludes("run.cluster", "is incompatible with cluster: {run.cluster}; use one of them"),),
    )
    """Number of members for population-based training (PBT); 1: none."""
    population_every: int = option(0, at_least(0))
    """Environment steps of each PBT member between selections; 0: a tenth of total_steps."""
    evaluate_every: int = option(0, at_least(0), group="evaluation")
    """Environment steps between evaluations; the best policy is kept as checkpoints/best. 0: none."""
    evaluate_episodes: int = option(10, AT_LEAST_ONE, group="evaluation")
    """Number of episodes in each evaluation."""
    evaluate_env_kwargs: dict[str, Any] = option(
        {}, group="evaluation", needs=(requires("run.plays_evaluations", NO_EVALUATIONS),)
    )
    """Arguments that override env_kwargs in evaluations and in the verdict, such as test data."""
    evaluate_time_limit: int = option(0, at_least(0), group="evaluation")
    """Declares that episodes never end, and that so many steps of each count in evaluations and in the verdict. 0: they
    are played to their end."""
    evaluate_target: float | None = option(None, group="evaluation", needs=(EVALUATES,))
    """Stop when the mean return of an evaluation reaches this value."""
    evaluate_patience: int = option(0, at_least(0), group="evaluation", needs=(EVALUATES,))
    """Stop after this many evaluations without a new best; 0: never."""
    verdict: bool = option(True, group="evaluation")
    """Evaluate the final policy on fresh episodes, beside random play and constant actions; otherwise the verdict uses
    the training episodes. An exclusive or external environment never plays them."""
    against: str = option(
        "",
        group="evaluation",
        needs=(
            excludes(
                "run.env", "cannot play an external environment, which only its own program can step", among=(EXTERNAL,)
            ),
            excludes("run.exclusive", f"is not played: with an exclusive environment {NO_VERDICT_EPISODES}"),
            requires("run.verdict", f"is not played: with verdict: false {NO_VERDICT_EPISODES}"),
        ),
    )
    """The player with which the verdict compares the policy: your controller (`file.py:NAME`, or a function, class or
    object in Python), a run or a policy file. In a game it is the opponent of a match, and may also be a program such
    as `mcts:100`. Training does not use it."""
    scenarios: dict[str, Any] = option({}, group="evaluation", needs=IS_RESET_HERE)
    """Lists named train, validation and test, or a YAML or CSV file of them. A scenario has any of name, seed, options
    (of `reset`) and env_kwargs. Only the verdict plays the test."""
    fixed_task: bool = option(False, group="evaluation")
    """Declares that the episodes of training are the whole task, as in a job shop with one instance. A policy can then
    win in the environment's only episode, or in scenarios that it was trained on."""
    metrics: dict[str, Any] = option({}, group="evaluation", needs=IS_RESET_HERE, fixed=True)
    """Figures of an episode by name: sum, mean, max, min or last of that key in `info`, `max(KEY)` and the like,
    `within(KEY, LOW, HIGH)`, or a function of the finished environment (`file.py:NAME`)."""
    constraints: dict[str, Any] = option(
        {},
        group="evaluation",
        needs=(
            *IS_RESET_HERE,
            requires("run.traits.learner.takes_constraints", "is for {able}, not for {run.algorithm!r}"),
            excludes("run.replay.hindsight", "needs replay.hindsight: none", among=("future", "final", "episode")),
            excludes("run.algo.hindsight", "needs algo.hindsight: 0"),
            excludes("run.replay.demonstrations", "is incompatible with replay.demonstrations, which have no costs"),
            requires("run.population", "is incompatible with population, which selects by the return", among=(1,)),
        ),
        fixed=True,
    )
    """Upper limits on the means of metrics over episodes: a number, `controller` or `2 * controller`; `>= 0.9` is a
    lower limit. A name that is no metric stands for the sum of that key in `info`; `travel`, unless `info` has it, is
    the sum of |change of the action|. Training itself violates them."""
    robust: dict[str, Any] = option(
        {},
        group="evaluation",
        needs=(*IS_RESET_HERE, excludes("run.exclusive", "would perturb the actions of a machine that exists once")),
        fixed=True,
    )
    """Ranges of delay, lag, gain, offset, noise, bias and env_kwargs, as in `{delay: [0, 2], gain: [0.8, 1.25]}`, from
    which each episode draws its perturbations. true: those of the stress test. A policy must then win over them."""
    stress: bool = option(True, group="evaluation")
    """Let a short stress test follow a win over your controller or met limits, with continuous actions. It is off
    by default if residual.limit or residual.noise is given, or the environment is exclusive."""
    normalize_observations: bool = option(False, group="environment", fixed=True, in_policy=True)
    """Standardize observations by their running mean and standard deviation."""
    normalize_epsilon: float = option(0.0, Range(0, FINITE, "is negative or NaN"), group="environment", in_policy=True)
    """Epsilon of observation normalization, which divides by sqrt(variance + epsilon^2)."""
    privileged: tuple[str, ...] | None = option(None, group="environment", fixed=True, in_policy=True)
    """Entries of a Dict observation that the policy never sees. The critic of PPO, A3C and their relatives does.
    Default, in a batched simulator: `privileged_state`, and `critic` of Isaac Lab and mjlab."""
    error_features: bool | None = option(
        None,
        group="environment",
        needs=(
            requires("run.base", "are found in the episodes of your controller; give that as base", only_for=(True,)),
        ),
        fixed=True,
    )
    """The networks also see the differences between features and their set points, and sharply peaked features on a
    logarithmic scale. Both are found in the episodes of the controller of `base`. Default: yes for continuous
    actions."""
    normalize_rewards: bool = option(False, group="environment", fixed=True, in_policy=True)
    """Divide rewards by the running standard deviation of the discounted return."""
    unit_invariant: bool = option(False, group="environment", fixed=True, in_policy=True)
    """Normalize without absolute thresholds, and from the first rollout on, so that units have no effect."""
    normalize_horizon: int = option(0, at_least(0), group="environment", acts_if=(CAN_FORGET,), fixed=True)
    """The running statistics forget what is older than about this many steps, and the weights are rescaled so that the
    network's outputs stay the same. It suits errors and costs that fall by orders of magnitude. 0: never."""
    reward_scale: float = option(1.0, POSITIVE, group="environment", fixed=True, in_policy=True)
    """Factor of the rewards that are learned from, after clipping and normalization. Reported returns stay raw."""
    explore: Literal["none", "counts", "rnd", "ucb"] | str = option("none", fixed=True, in_policy=True)
    """Exploration bonus for sparse rewards: visit counts, random network distillation (rnd), an ensemble's upper
    confidence bound (ucb), or a bonus of your own as FILE.py or FILE.py:NAME."""
    explore_bonus: float = option(
        0.0,
        Range(0, FINITE, "is not a positive number"),
        acts_if=(excludes("run.explore", "explore is none", among=("none",)),),
    )
    """Weight of the exploration bonus; 0: the method's default (counts 0.1, rnd 0.5, otherwise 1)."""
    explore_until: float | None = option(
        None, acts_if=(requires("run.explore", "explore is not counts", among=("counts",)),)
    )
    """The bonus of counts fades as episodes exceed this return: by a factor of e for every 20. It also falls to 0
    in the third quarter of total_steps. None: it stays."""
    correlated_noise: float = option(
        0.0,
        Range(0, BELOW_ONE, "is not a fraction from 0 to below 1"),
        acts_if=(requires("built.deviations", NOT_GAUSSIAN), excludes("run.traits.explore", NOT_GAUSSIAN)),
    )
    """Fraction of the variance of a Gaussian policy's action noise that is correlated over about 20 steps; for
    on-policy algorithms."""
    entropy_floor: float = option(
        0.0,
        NOT_NEGATIVE,
        acts_if=(requires("built.choices", "actions are continuous"), requires("run.traits.prepare", ONLY_PPO)),
    )
    """Entropy, in nats, below which the entropy coefficient of PPO and APPO rises. The floor falls linearly to 0 with
    the steps."""
    record: bool = True
    """Record the order of updates in schedule.bin, for deterministic replay."""
    trace: bool = option(False, needs=(ONE_MACHINE,))
    """Record a timeline of every worker, for `slipstream trace`."""
    check_reads: bool = option(
        False,
        needs=(
            excludes(
                "run.update_rule.in_place",
                "contradicts update: {run.update}, whose reads may mix versions by design (its metrics count "
                "overlapped reads); use update: lock",
            ),
            excludes(
                "run.update_rule.replicated",
                "is for weights that all share; under {run.update} each worker has its own",
            ),
        ),
    )
    """Verify a checksum of the weights at every read."""
    kernels: bool = option(True, in_policy=True)
    """Compute the optimizer, and the networks that they cover, with compiled kernels rather than torch."""
    precision: Literal["float32", "bfloat16", "auto"] = "float32"
    """Precision of the learner's network. auto: bfloat16 if the CPU has AMX or avx512_bf16, for the torso nature on
    images with little background, and where torch computes gradients of 2,048 samples or more."""
    compile: bool | None = option(None, acts_if=(excludes("run.is_served", "the inference server has its own graphs"),))
    """Compile the loss and acting with torch's compiler, on a CPU. Default: where the kernels do not cover them, and
    the run is long enough."""
    device: str = "cpu"
    """Device for learning and acting: `cpu`, `cuda`, `cuda:N`, `mps`, or `auto` for a GPU that
    works, if the network is large enough to gain from it."""
    net: Net = option(Net(), fixed=True, in_policy=True)
    """Network architecture."""
    algo: Any = option(None, in_policy=True)
    """Hyperparameters of the algorithm."""
    rule: Rule = option(Rule())
    """Options of the update rule."""
    split: Split = option(Split())
    """Actor-learner options."""
    replay: Replay = option(
        Replay(),
        needs=(
            excludes(
                "run.algo.replay_rollouts",
                "is an option of algorithms with a replay buffer (dqn, sac, td3, tqc, xqc), not of {run.algorithm!r}, "
                "whose workers replay their own rollouts: see algo.replays",
            ),
            requires(
                "run.has_replay",
                "is an option of algorithms with a replay buffer (dqn, sac, td3, tqc, xqc), not of {run.algorithm!r}",
                hides=True,
            ),
        ),
        fixed=True,
    )
    """Replay buffer, HER and demonstrations."""
    pool: Pool = option(
        Pool(),
        needs=(
            excludes(
                "run.self_play",
                "is an option of self_play: latest, uniform or pfsp, not mirror",
                among=("mirror",),
                hides=True,
            ),
        ),
    )
    """Opponent pool of self-play."""
    hierarchy: Hierarchy = option(Hierarchy(), fixed=True, in_policy=True)
    """Hierarchical RL."""
    residual: Residual = option(
        Residual(), needs=(requires("run.base", "is an option of base", hides=True),), fixed=True, in_policy=True
    )
    """Residual RL."""
    limits: Limits = option(Limits())
    """Timeouts and failure limits."""
    watch: Watch = option(Watch())
    """Logging, checkpoints and videos."""
    measured: Measured = option(Measured(), in_policy=True, documented=False)
    """What Slipstream has measured before training."""
