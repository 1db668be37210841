"""A run as data: environment, algorithm, rule and limits; YAML in and out; every cross-check.

The hyper-parameters of an algorithm live beside it (`algos/NAME.py`); here they are one nested
dataclass whose type depends on `algorithm`.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field, fields, replace
from typing import Any, Literal

from slipstream.config.contracts import UpdateRule
from slipstream.config.options import Chain, on_in_new_runs, switched_on
from slipstream.config.options import Hierarchy as Hierarchy
from slipstream.config.options import Limits as Limits
from slipstream.config.options import Net as Net
from slipstream.config.options import Pool as Pool
from slipstream.config.options import Replay as Replay
from slipstream.config.options import Rule as Rule
from slipstream.config.options import Split as Split
from slipstream.config.options import Watch as Watch
from slipstream.config.registry import find_algorithm, find_rule, hyperparameters


@dataclass(frozen=True)
class Run:
    """Everything that determines a run."""

    env: str = "CartPole-v1"
    """Gymnasium id; `file.py:Name` or `module:Name` of a class or function; `module:Id` where that registers it."""
    env_kwargs: dict[str, Any] = field(default_factory=dict)
    """Arguments of the environment's constructor."""
    algorithm: str = "a3c"
    """Name of a file in algos/. Without a preset it is chosen for the environment, usually ppo."""
    update: str = "lock"
    """How gradients become a new version: a file in rules/ (`lock`, `hogwild`, `sync`, `server`, `gossip`)."""
    compress: str = "none"
    """`server`: how gradients are compressed: a file in rules/compression/ with its options, as in `topk:0.01`."""
    workers: int | Literal["auto"] = 0
    """Worker processes; 0: one for each usable core; auto: measure for a few seconds and pick."""
    copies: int = 8
    """Environment copies stepped inside each worker."""
    exclusive: bool | None = field(default=None, kw_only=True)
    """The environment can be open only once, as a robot can; evaluations and videos take turns with training. none:
    yes, where workers and copies are both given as 1."""
    backend: Literal["process", "thread"] = "process"
    """Run workers as processes or as threads of this one."""
    cluster: str = field(default="", kw_only=True)
    """A Ray cluster with more cores for workers: `auto` (the one of this machine), HOST:PORT or ray://HOST:PORT."""
    self_play: Literal["mirror", "latest", "uniform", "pfsp"] = "mirror"
    """Board games: against whom; mirror: itself, both sides are learned from; else versions of a pool: the latest,
    any, or by how hard they are to beat (prioritized fictitious self-play)."""
    policies: str = "shared"
    """Many agents: who shares a network: `shared` (all), `per-kind` (adversary_0 and adversary_1), `per-agent`, or
    NAME=PATTERN,... of agents' names."""
    agent_id: bool = False
    """Many agents: append to each observation which agent it is, one-hot."""
    seed: int = 0
    """Seed from which every other seed is derived."""
    total_steps: int = 1_000_000
    """Environment steps, all workers together."""
    time_limit: int = field(default=0, kw_only=True)
    """Steps after which an episode of training is cut off; those of evaluations stay whole. 0: none but its own."""
    target_return: float | None = None
    """Stop when the mean return of the last `target_window` episodes reaches this."""
    target_window: int = 100
    """Episodes in that mean."""
    population: int = field(default=1, kw_only=True)
    """Members that learn side by side with options of their own; the weakest go on from the strongest."""
    population_every: int = field(default=0, kw_only=True)
    """Environment steps of each member from one comparison to the next; 0: a tenth of total_steps."""
    evaluate_every: int = field(default=0, kw_only=True)
    """Environment steps between evaluations of the policy on environments of their own; the best one is kept as
    checkpoints/best. 0: none."""
    evaluate_episodes: int = field(default=10, kw_only=True)
    """Whole episodes in each evaluation."""
    evaluate_env_kwargs: dict[str, Any] = field(default_factory=dict, kw_only=True)
    """Arguments that go over env_kwargs in these evaluations, such as test data."""
    evaluate_target: float | None = field(default=None, kw_only=True)
    """Stop when the mean return of an evaluation reaches this."""
    evaluate_patience: int = field(default=0, kw_only=True)
    """Stop after so many evaluations without a better one; 0: never."""
    normalize_observations: bool = False
    """Subtract the running mean and divide by the running standard deviation."""
    normalize_epsilon: float = field(default=0.0, kw_only=True)
    """Added to that deviation, in squares, so that what hardly varies stays small."""
    observation_offset: tuple[float, ...] = field(default=(), kw_only=True)
    """Subtracted from each feature in float64, before observations become float32; it is derived for features that
    float32 would round, and for features beside images."""
    observation_scale: tuple[float, ...] = field(default=(), kw_only=True)
    """Multiplies each feature after observation_offset is subtracted."""
    normalize_rewards: bool = False
    """Divide rewards by the running standard deviation of the discounted return."""
    unit_invariant: bool = field(default=False, kw_only=True)
    """Normalization does not depend on units; it has no absolute threshold, and covers the first rollout and the first
    reward too."""
    reward_scale: float = 1.0
    """Rewards are multiplied by this for learning, beside any clipping and normalization; returns are reported as they
    were. Where returns are large, a critic of tanh units saturates on its way to them."""
    explore: Literal["none", "counts", "rnd", "ucb"] = field(default="none", kw_only=True)
    """How rare rewards are looked for: by a reward for what is new, told by `counts` of visited states or by what a
    network cannot foretell (`rnd`), or by the actions of which an ensemble hopes for most (`ucb`, for dqn)."""
    explore_bonus: float = field(default=0.0, kw_only=True)
    """`explore`: how much it counts; 0: as usual. What a first visit is worth (usually 0.1), weight of errors beside
    rewards (0.5), or the ensemble's deviations that are added to values (1)."""
    hindsight_info: bool | None = on_in_new_runs()
    """HER passes each step's info to compute_reward; no: an empty one, as in runs that were begun without this option.
    none: yes, for new runs."""
    record: bool = True
    """Write schedule.bin, from which the run can be executed again bit for bit."""
    trace: bool = False
    """Write where every worker's time goes, to be seen as a timeline: `slipstream trace RUN`."""
    check_reads: bool = False
    """Verify a checksum of the weights at every read."""
    precision: Literal["float32", "bfloat16", "auto"] = "float32"
    """Arithmetic of the learner's network; bfloat16 pays with images where the processor has AMX or avx512_bf16
    (`slipstream doctor` says). auto: bfloat16 there, else float32."""
    compile: bool = False
    """Compile the learner's network with torch.compile; its start-up cost is in the log."""
    device: str = "cpu"
    """Where learning and the inference server compute: `cpu`, `cuda` or `cuda:N`; weights stay in shared memory."""
    net: Net = Net()  # noqa: RUF009
    """The network."""
    algo: Any = None
    """Hyper-parameters of the algorithm."""
    rule: Rule = Rule()  # noqa: RUF009
    """What is done with gradients, stale ones above all."""
    split: Split = Split()  # noqa: RUF009
    """Actors and a learner: options of the algorithms that have one (`impala`, `appo`)."""
    replay: Replay = Replay()  # noqa: RUF009
    """Experience that is drawn from again and again: options of the algorithms that learn from replay (`dqn`)."""
    pool: Pool = Pool()  # noqa: RUF009
    """Past versions as opponents: options of `self_play` other than mirror."""
    hierarchy: Hierarchy = field(default=Hierarchy(), kw_only=True)
    """An agent of two levels."""
    limits: Limits = Limits()  # noqa: RUF009
    """When to give up."""
    watch: Watch = Watch()  # noqa: RUF009
    """What is written while the run goes on."""

    def __reduce__(self) -> Any:
        """Hyper-parameters travel as values: another process finds their class by the algorithm's name."""
        values = {f.name: getattr(self, f.name) for f in fields(self)}
        return _rebuilt, ({**values, "algo": None if self.algo is None else vars(self.algo)},)

    @property
    def worker_count(self) -> int:
        """`workers` of a checked run, whose `auto` has been measured."""
        return int(self.workers)

    @property
    def update_rule(self) -> UpdateRule:
        """What `update` names."""
        return find_rule("server" if self.server_waits else self.update)

    @property
    def server_waits(self) -> bool:
        """Whether a server waits for every worker: so it is with `sync` on a cluster, where workers cannot meet."""
        return bool(self.cluster) and self.update == "sync"

    @property
    def rule_options(self) -> Rule:
        """`rule`, with what follows from `update`."""
        return replace(self.rule, quorum=self.worker_count, max_staleness=0) if self.server_waits else self.rule

    @property
    def has_learner(self) -> bool:
        """Whether workers only act, and one learner makes gradients of their rollouts: the algorithm says so."""
        return find_algorithm(self.algorithm).SPLIT

    @property
    def bonus(self) -> float:
        """`explore_bonus`, or the usual one."""
        return self.explore_bonus or {"none": 0.0, "counts": 0.1, "rnd": 0.5, "ucb": 1.0}[self.explore]

    @property
    def has_replay(self) -> bool:
        """Whether that learner draws from replay what actors have put there."""
        return find_algorithm(self.algorithm).REPLAY

    @property
    def replay_rows(self) -> int:
        """Steps that are kept of each copy of the environment."""
        return self.replay.capacity // (self.worker_count * self.copies)

    @property
    def n_step(self) -> int:
        """Steps of the returns that are learned from replay: a hyper-parameter that an algorithm may have."""
        return int(vars(self.algo).get("n_step", 1))

    @property
    def dueling(self) -> bool:
        """Whether the network's outputs are a value and advantages: a hyper-parameter, likewise."""
        return bool(vars(self.algo).get("dueling", False))

    @property
    def least_rows(self) -> int:
        """Steps to keep at least, as rows that are about to be overwritten are not drawn.

        Those are two rollouts, what follows a transition, and a stack of frames.
        """
        before = 0 if self.chain is None else self.chain.burn_in + self.chain.steps
        return int(4 * (self.algo.rollout_steps + self.n_step + 8 + before))

    def as_new(self) -> Run:
        """The same for a run that begins now: what older runs do without is on, unless this one says no."""
        names = ("net", "algo", "replay") if self.has_replay else ("net", "algo")
        groups = {name: switched_on(group) for name in names if (group := getattr(self, name))}
        return replace(switched_on(self), **groups, exclusive=bool(self.exclusive))

    def with_learners(self, cores: int) -> Run:
        """The same with as many learners as pay on so many cores, where `replay.learners` leaves that open."""
        if self.replay.learners or not self.has_replay:
            return self
        return replace(self, replay=replace(self.replay, learners=min(2, cores)))

    @property
    def chain(self) -> Chain | None:
        """What is drawn from replay in place of single transitions: None where the network has no memory."""
        return None if self.net.core == "none" else Chain(self.replay.sequence, self.replay.burn_in)

    @property
    def has_hub(self) -> bool:
        """Whether there is a process besides the workers that takes what they send: a learner or a server."""
        return self.has_learner or self.update_rule.served

    @property
    def hub(self) -> str:
        """What that process is called; empty where there is none."""
        return "" if not self.has_hub else "learner" if self.has_learner else "server"

    @property
    def hub_kinds(self) -> tuple[str, ...]:
        """What each process besides the workers is, in the order of their seats: server, learner or inference."""
        if not self.has_hub:
            return ()
        more = ["learner"] * (self.replay.learners - 1) + ["inference"] * (self.split.inference == "server")
        return (self.hub, *more)

    @property
    def hubs(self) -> tuple[str, ...]:
        """What they are called."""
        kinds = self.hub_kinds
        names = {"inference": "inference server"}
        return tuple(names.get(kind, f"{kind} {n}" if n > 1 else kind) for n, kind in enumerate(kinds, 1))

    @property
    def unrepeatable(self) -> str:
        """Why the run cannot be executed again bit for bit; empty where it can."""
        if self.update_rule.in_place:
            return (
                f"a run under {self.update} cannot be replayed: its workers write the weights at the same time without "
                "a lock, so there is no order to record. The nearest rule that can is lock"
            )
        if self.split.inference == "server":
            return (
                "a run with an inference server cannot be replayed: which observations met in a forward pass, and with "
                "which weights, is a matter of timing that is not recorded. With split.inference: local it can"
            )
        if self.cluster and self.update_rule.replicated:
            return (
                f"a run under {self.update} on a cluster cannot be replayed: each node applies gradients by itself, "
                "and when they heard of one another is not recorded. On one machine it can"
            )
        if self.device != "cpu":
            return "a run on a GPU cannot be replayed: it adds up in another order each time. With device: cpu it can"
        return ""

    @property
    def recorded(self) -> bool:
        """Whether the schedule is written, from which the run can be executed again."""
        return self.record and not self.unrepeatable

    @property
    def halves(self) -> int:
        """Rollouts that an actor collects at the same time."""
        return 2 if self.split.double_buffer else 1

    @property
    def columns(self) -> int:
        """Columns of a rollout: the copies of a worker, or half of them."""
        return self.copies // self.halves

    @property
    def updates_per_batch(self) -> int:
        """Updates that a learner makes of one batch."""
        return int(vars(self.algo).get("epochs", 1) * vars(self.algo).get("minibatches", 1))

    @property
    def slots_per_actor(self) -> int:
        """Rollouts of an actor that may be waiting, learned from or being collected, so that `max_lag` can hold.

        A rollout is learned from after those that were begun before it: at most this many of each actor.
        """
        s = self.split
        parts = self.halves
        most = s.max_lag * s.batch // (self.updates_per_batch * self.worker_count) // parts * parts
        return min(s.queue + parts, most)


def _rebuilt(values: dict[str, Any]) -> Run:
    algo = values["algo"]
    return Run(**{**values, "algo": None if algo is None else hyperparameters(values["algorithm"])(**algo)})


@dataclass
class UserObjects:
    """Things that cannot be written in YAML, given in Python: they override the run's names.

    Attributes:
        env: a factory of environments, or the name of another environment.
        registered: environments that the calling process has registered.
        arguments: values of the environment's arguments that are not in the configuration, by `External.key`.
        description: of the environment, once it is known.
        reward_model: a closed copy of an environment that exists once, whose `compute_reward` learners call.
        first_index: `env_index` of the run's first environment.
    """

    env: str | Callable[..., Any] | None = None
    torso: Callable[..., Any] | None = None
    registered: dict[str, Any] = field(default_factory=dict)
    arguments: dict[str, Any] = field(default_factory=dict)
    description: Any = None
    reward_model: bytes = b""
    first_index: int = 0
