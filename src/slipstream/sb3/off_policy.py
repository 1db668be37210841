"""DQN, SAC, DDPG, TD3 and TQC with the arguments and defaults of Stable-Baselines3 and sb3-contrib."""

from __future__ import annotations

from dataclasses import KW_ONLY, dataclass
from typing import Any, ClassVar

import numpy as np

from slipstream.config.values import Json, flatten_options
from slipstream.errors import ArgumentError
from slipstream.sb3 import saving
from slipstream.sb3.model import Model, Schedule, Torso
from slipstream.sb3.networks import get_class_name, translate_network
from slipstream.sb3.unsupported import refuse, refuse_any

PLAIN_BUFFERS = ("ReplayBuffer", "DictReplayBuffer", "NStepReplayBuffer")


class HerReplayBuffer:
    """As `replay_buffer_class`, turns on hindsight experience replay (HER)."""


class NormalActionNoise:
    """Gaussian exploration noise."""

    def __init__(self, mean: Any, sigma: Any, dtype: Any = np.float32) -> None:
        self._mu, self._sigma, self._dtype = mean, sigma, dtype

    def __call__(self) -> np.ndarray:
        return np.asarray(np.random.normal(self._mu, self._sigma), self._dtype)  # noqa: NPY002


@dataclass(eq=False)
class OffPolicy(Model):
    """Actors and the learner run at the same time, at the replay ratio of `train_freq` and `gradient_steps`."""

    LOG_INTERVAL: ClassVar[int] = 4
    HIDDEN: ClassVar[list[int]] = [256, 256]
    OF_CRITICS: ClassVar[dict[str, str]] = {"n_critics": "algo.critics"}  # keys of `policy_kwargs`
    policy: Any
    env: Any
    learning_rate: Schedule = 3e-4
    buffer_size: int = 1_000_000
    learning_starts: int = 100
    batch_size: int = 256
    tau: float = 0.005
    gamma: float = 0.99
    train_freq: Any = 1
    gradient_steps: int = 1
    _: KW_ONLY
    replay_buffer_class: Any = None
    replay_buffer_kwargs: Json | None = None
    optimize_memory_usage: bool = False
    n_steps: int = 1
    stats_window_size: int = 100
    tensorboard_log: str | None = None
    policy_kwargs: Json | None = None
    verbose: int = 0
    seed: int | None = None
    device: Any = "auto"
    options: Json | None = None

    def __post_init__(self) -> None:
        noise = vars(self).get("action_noise")
        if isinstance(noise, dict):  # of a saved model
            noise = NormalActionNoise(0.0, noise["sigma"])
        self.action_noise: Any = getattr(noise, "base_noise", noise)  # each environment gets a copy in any case
        super().__post_init__()

    def _calls_noise(self) -> bool:
        return self.action_noise is not None

    def _translate_network(self, env: Any) -> tuple[Json, Torso]:
        kwargs = {name: value for name, value in (self.policy_kwargs or {}).items() if name not in self.OF_CRITICS}
        return translate_network(self.policy, kwargs, env, self.HIDDEN, on_policy=False)

    def _get_round_size(self) -> tuple[int, int]:
        """The environment steps and the gradient steps of one round of Stable-Baselines3."""
        frequency, unit = self.train_freq if isinstance(self.train_freq, tuple | list) else (self.train_freq, "step")
        if unit == "episode" and self.gradient_steps < 0:  # one update for each step
            frequency = 1
        elif unit != "step" or not isinstance(frequency, int | np.integer) or frequency < 1:
            raise refuse("train_freq", self.train_freq)
        if not self.gradient_steps:
            raise ArgumentError("gradient_steps: 0 would learn nothing")
        steps = frequency * self.n_envs
        return steps, steps if self.gradient_steps < 0 else self.gradient_steps

    def _get_rollout_length(self) -> int:
        return self._get_round_size()[0] // self.n_envs

    def _translate_options(self, total: int) -> tuple[Json, Torso]:
        refuse_any(optimize_memory_usage=self.optimize_memory_usage)
        (net, torso), (steps, updates) = self._translate_network(self), self._get_round_size()
        algo = {"learning_rate": self.learning_rate, "tau": self.tau, "gamma": self.gamma, "n_step": self.n_steps}
        replay = {
            "kind": "uniform",
            "capacity": max(
                self.buffer_size, self.learning_starts, 4 * (16 + self.n_steps) * self.n_envs
            ),  # see `Run.least_rows`
            "start": max(1, self.learning_starts),
            "batch": self.batch_size,
            "updates_per_step": updates / steps,
            **self._translate_hindsight(),
        }
        options = flatten_options({"algo": algo, "net": net, "replay": replay})
        kwargs = self.policy_kwargs or {}
        return options | {option: kwargs[name] for name, option in self.OF_CRITICS.items() if name in kwargs}, torso

    def _translate_hindsight(self) -> Json:
        kwargs = dict(self.replay_buffer_kwargs or {})
        if self.replay_buffer_class is None or get_class_name(self.replay_buffer_class) in PLAIN_BUFFERS:
            kwargs = {key: value for key, value in kwargs.items() if (key, value) not in self._list_buffer_defaults()}
            refuse_any(replay_buffer_kwargs=kwargs)
            return {}
        if get_class_name(self.replay_buffer_class) != "HerReplayBuffer":
            raise refuse("replay_buffer_class", self.replay_buffer_class)
        goals, strategy = kwargs.pop("n_sampled_goal", 4), kwargs.pop("goal_selection_strategy", "future")
        kwargs.pop("copy_info_dict", None)  # `compute_reward` always gets the info that it reads
        refuse_any(replay_buffer_kwargs=kwargs)
        return {"hindsight": getattr(strategy, "name", strategy).lower(), "relabelled": goals / (goals + 1)}

    def _list_buffer_defaults(self) -> list[tuple[str, object]]:
        return [("handle_timeout_termination", True), ("n_steps", self.n_steps), ("gamma", self.gamma)]

    def _translate_actor_critic_options(self) -> Json:
        """A trained policy needs no random actions before it learns."""
        return {"algo.random_steps": 0 if self._pretrained else self.learning_starts}


@dataclass(eq=False)
class DQN(OffPolicy):
    """Deep Q-network, without double Q-learning or prioritized replay."""

    ALGORITHM: ClassVar[str] = "dqn"
    HIDDEN: ClassVar[list[int]] = [64, 64]
    OF_CRITICS: ClassVar[dict[str, str]] = {}
    learning_rate: Schedule = 1e-4
    batch_size: int = 32
    tau: float = 1.0
    train_freq: Any = 4
    _: KW_ONLY
    target_update_interval: int = 10_000
    exploration_fraction: float = 0.1
    exploration_initial_eps: float = 1.0
    exploration_final_eps: float = 0.05
    max_grad_norm: float = 10

    @property
    def exploration_rate(self) -> float:
        """Epsilon now; 0 before any training. A value that is set holds for `predict` until training continues."""
        if (chosen := vars(self).get("_epsilon")) and chosen[0] == (self.num_timesteps, id(self.result)):
            return float(chosen[1])
        ends = self.exploration_initial_eps, self.exploration_final_eps
        done = 1 - self._current_progress_remaining
        return float(np.interp(done, [0, self.exploration_fraction], ends)) if self.num_timesteps else 0.0

    @exploration_rate.setter
    def exploration_rate(self, value: float) -> None:
        if self._progress is not None:
            raise ArgumentError("exploration_rate: during learn it follows exploration_fraction and its two ends")
        self._epsilon = (self.num_timesteps, id(self.result)), value

    def _act(self, obs: Any, deterministic: bool, mask: Any) -> Any:
        greedy, space = super()._act(obs, True, mask), self.action_space
        if deterministic:
            return greedy
        rng, shape = self.trained.rng, np.shape(greedy)
        return np.where(
            rng.random(shape) < self.exploration_rate, space.start + rng.integers(space.n, size=shape), greedy
        )

    def _translate_options(self, total: int) -> tuple[Json, Torso]:
        (options, torso), (steps, updates) = super()._translate_options(total), self._get_round_size()
        algo = {
            "double": False,
            "epsilon": 1e-8,
            "target_every": -(-self.target_update_interval // steps) * updates,  # it changes between rounds only
            "explore_start": self.exploration_initial_eps,
            "explore_end": self.exploration_final_eps,
            "explore_steps": round(self.exploration_fraction * (total + self._offset)) - self._offset,
            "max_gradient_norm": self.max_grad_norm,
        }
        return options | flatten_options({"algo": algo | {"explore_steps": max(0, algo["explore_steps"])}}), torso


@dataclass(eq=False, kw_only=True)
class SAC(OffPolicy):
    """Soft actor-critic."""

    ALGORITHM: ClassVar[str] = "sac"
    action_noise: Any = None
    ent_coef: str | float = "auto"
    target_update_interval: int = 1
    target_entropy: str | float = "auto"
    use_sde: bool = False
    sde_sample_freq: int = -1
    use_sde_at_warmup: bool = False

    def _translate_options(self, total: int) -> tuple[Json, Torso]:
        refuse_any(
            target_update_interval=self.target_update_interval != 1 and self.target_update_interval,
            use_sde=self.use_sde,
            sde_sample_freq=self.sde_sample_freq != -1 and self.sde_sample_freq,
            use_sde_at_warmup=self.use_sde_at_warmup,
        )
        options, torso = super()._translate_options(total)
        if str(self.ent_coef).startswith("auto"):
            options["algo.initial_temperature"] = str(self.ent_coef).partition("_")[2] or 1.0
        else:  # a temperature of 0 would mean that it is learned
            options["algo.temperature"] = float(self.ent_coef) or 1e-12
        options["algo.target_entropy"] = None if self.target_entropy == "auto" else self.target_entropy
        return options | self._translate_actor_critic_options(), torso


@dataclass(eq=False, kw_only=True)
class TQC(SAC):
    """Truncated quantile critics."""

    ALGORITHM: ClassVar[str] = "tqc"
    OF_CRITICS: ClassVar[dict[str, str]] = {"n_critics": "algo.critics", "n_quantiles": "algo.quantiles"}
    top_quantiles_to_drop_per_net: int = 2

    def _translate_options(self, total: int) -> tuple[Json, Torso]:
        options, torso = super()._translate_options(total)
        return options | {"algo.dropped": self.top_quantiles_to_drop_per_net}, torso


@dataclass(eq=False)
class TD3(OffPolicy):
    """Twin delayed DDPG."""

    ALGORITHM: ClassVar[str] = "td3"
    HIDDEN: ClassVar[list[int]] = [400, 300]
    learning_rate: Schedule = 1e-3
    _: KW_ONLY
    action_noise: Any = None
    policy_delay: int = 2
    target_policy_noise: float = 0.2
    target_noise_clip: float = 0.5

    def _translate_options(self, total: int) -> tuple[Json, Torso]:
        options, torso = super()._translate_options(total)
        algo = {
            "noise": self._get_noise_sigma(),
            "policy_every": self.policy_delay,
            "target_noise": self.target_policy_noise,
            "target_noise_clip": self.target_noise_clip,
        }
        return options | flatten_options({"algo": algo}) | self._translate_actor_critic_options(), torso

    def _get_noise_sigma(self) -> float:
        noise = self.action_noise
        return 0.0 if noise is None or self._calls_noise() else float(np.ravel(noise._sigma)[0])

    def _calls_noise(self) -> bool:
        return self.action_noise is not None and not saving.is_plain_noise(self.action_noise)

    def _act(self, obs: Any, deterministic: bool, mask: Any) -> Any:
        return super()._act(obs, True, mask)


@dataclass(eq=False, kw_only=True)
class DDPG(TD3):
    """Deep deterministic policy gradient: TD3 with one critic, and without delay or target noise."""

    policy_delay: int = 1
    target_noise_clip: float = 0.0

    def _translate_options(self, total: int) -> tuple[Json, Torso]:
        options, torso = super()._translate_options(total)
        return {"algo.critics": 1} | options, torso
