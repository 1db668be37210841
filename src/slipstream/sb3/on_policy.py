"""PPO, A2C, MaskablePPO and RecurrentPPO with the arguments and defaults of Stable-Baselines3."""

from __future__ import annotations

from dataclasses import KW_ONLY, dataclass
from typing import Any, ClassVar, Self

from slipstream.config.values import Json, flatten_options
from slipstream.errors import ArgumentError
from slipstream.sb3.model import Model, Schedule, Torso
from slipstream.sb3.networks import translate_network
from slipstream.sb3.unsupported import refuse, refuse_any


class OnPolicy(Model):
    """The rule `sync` makes several workers' gradients one, as if one process had all environments."""

    learning_rate: Schedule
    n_steps: int
    gamma: float
    gae_lambda: float
    ent_coef: float
    vf_coef: float
    max_grad_norm: float
    normalize_advantage: bool
    use_sde: bool
    sde_sample_freq: int
    rollout_buffer_class: Any
    rollout_buffer_kwargs: Json | None

    def _translate_network(self, env: Any) -> tuple[Json, Torso]:
        return translate_network(self.policy, self.policy_kwargs or {}, env, [64, 64], on_policy=True)

    def _translate_options(self, total: int) -> tuple[Json, Torso]:
        refuse_any(
            use_sde=self.use_sde,
            sde_sample_freq=self.sde_sample_freq != -1 and self.sde_sample_freq,
            rollout_buffer_class=self.rollout_buffer_class,
            rollout_buffer_kwargs=self.rollout_buffer_kwargs,
        )
        net, torso = self._translate_network(self)
        algo = {
            "learning_rate": self.learning_rate,
            "rollout_steps": self.n_steps,
            "gamma": self.gamma,
            "gae_lambda": self.gae_lambda,
            "entropy": self.ent_coef,
            "value_coefficient": 2 * self.vf_coef,  # our value loss is half the squared error
            "max_gradient_norm": self.max_grad_norm,
            "normalize_advantages": self.normalize_advantage,
        }
        return flatten_options({"algo": algo, "net": net, "update": "sync", "autoreset": "same_step"}), torso

    def _get_rollout_length(self) -> int:
        return self.n_steps


@dataclass(eq=False)
class PPO(OnPolicy):
    """Proximal policy optimization."""

    ALGORITHM: ClassVar[str] = "ppo"
    policy: Any
    env: Any
    learning_rate: Schedule = 3e-4
    n_steps: int = 2048
    batch_size: int = 64
    n_epochs: int = 10
    gamma: float = 0.99
    gae_lambda: float = 0.95
    clip_range: Schedule = 0.2
    clip_range_vf: float | None = None
    normalize_advantage: bool = True
    ent_coef: float = 0.0
    vf_coef: float = 0.5
    max_grad_norm: float = 0.5
    use_sde: bool = False
    sde_sample_freq: int = -1
    rollout_buffer_class: Any = None
    rollout_buffer_kwargs: Json | None = None
    target_kl: float | None = None
    stats_window_size: int = 100
    tensorboard_log: str | None = None
    policy_kwargs: Json | None = None
    verbose: int = 0
    seed: int | None = None
    device: Any = "auto"
    _: KW_ONLY
    options: Json | None = None

    def _translate_options(self, total: int) -> tuple[Json, Torso]:
        if callable(self.clip_range_vf):
            raise refuse("clip_range_vf", self.clip_range_vf)
        options, torso = super()._translate_options(total)
        algo = {
            "epochs": self.n_epochs,
            "minibatches": -(-self.n_steps * self.n_envs // max(1, self.batch_size)),
            "clip_range": self.clip_range,
            "value_clip": self.clip_range_vf or 0.0,
            "target_kl": self.target_kl or 0.0,
        }
        return options | flatten_options({"algo": algo}), torso


@dataclass(eq=False)
class MaskablePPO(PPO):
    """PPO with the masks of the environment's `action_masks()`."""

    _masks = True

    def learn(self, *args: Any, use_masking: bool = True, **kwargs: Any) -> Self:
        """See `Model.learn`."""
        if use_masking and not (self.env is None or self.env.has_attr("action_masks")):
            raise ArgumentError("MaskablePPO needs an environment with action_masks(); PPO trains without masks")
        self._masks = use_masking
        return super().learn(*args, **kwargs)


@dataclass(eq=False)
class RecurrentPPO(PPO):
    """PPO with one LSTM for the actor and the critic, after the MLP. Minibatches are whole environments."""

    n_steps: int = 128
    batch_size: int = 128

    def _translate_network(self, env: Any) -> tuple[Json, Torso]:
        kwargs = dict(self.policy_kwargs or {})
        core = {"core": "lstm", "core_size": kwargs.pop("lstm_hidden_size", 256)}
        ours = {"n_lstm_layers": 1, "shared_lstm": True, "enable_critic_lstm": False}
        kwargs = {key: value for key, value in kwargs.items() if ours.get(key, ...) != value}
        net, torso = translate_network(self.policy.replace("Lstm", ""), kwargs, env, [64, 64], on_policy=True)
        return net | core, torso


@dataclass(eq=False)
class A2C(OnPolicy):
    """Advantage actor-critic."""

    ALGORITHM: ClassVar[str] = "a3c"
    policy: Any
    env: Any
    learning_rate: Schedule = 7e-4
    n_steps: int = 5
    gamma: float = 0.99
    gae_lambda: float = 1.0
    ent_coef: float = 0.0
    vf_coef: float = 0.5
    max_grad_norm: float = 0.5
    rms_prop_eps: float = 1e-5
    use_rms_prop: bool = True
    use_sde: bool = False
    sde_sample_freq: int = -1
    rollout_buffer_class: Any = None
    rollout_buffer_kwargs: Json | None = None
    normalize_advantage: bool = False
    stats_window_size: int = 100
    tensorboard_log: str | None = None
    policy_kwargs: Json | None = None
    verbose: int = 0
    seed: int | None = None
    device: Any = "auto"
    _: KW_ONLY
    options: Json | None = None

    def _translate_options(self, total: int) -> tuple[Json, Torso]:
        options, torso = super()._translate_options(total)
        rmsprop = {"algo.optimizer": "rmsprop", "algo.epsilon": self.rms_prop_eps}
        return options | (rmsprop if self.use_rms_prop else {}), torso
