"""gymnax's single-agent environments as a batch. `env_kwargs` are arguments of the environment or of its parameters."""

from __future__ import annotations

import dataclasses
from typing import Any

import numpy as np

from slipstream.config.values import Json
from slipstream.envs.core.infos import Infos
from slipstream.envs.core.spaces import make_action_decoder, make_observation_encoder
from slipstream.envs.families.jax_envs.batch import JaxBatch, Outcome, convert_space, extract_scalars, import_library
from slipstream.errors import ConfigError, nearest
from slipstream.rollout import Array, Saved, Step


def _make_env_and_params(env: str, kwargs: dict[str, Any]) -> tuple[Any, Any]:
    gymnax, name = import_library("gymnax"), env.partition(":")[2]
    if name not in gymnax.registered_envs:
        near = ", ".join(f"gymnax:{n}" for n in nearest(name, gymnax.registered_envs, cutoff=0.0))
        raise ConfigError(f"env: no environment {env!r}. Did you mean {near}?")
    made, params = gymnax.make(name)
    fields = [f.name for f in dataclasses.fields(params)]
    if own := {key: value for key, value in kwargs.items() if key not in fields}:
        try:
            made, params = gymnax.make(name, **own)
        except TypeError as e:
            raise ConfigError(
                f"env_kwargs: {own} do not fit {env}, whose parameters are {', '.join(fields)}: {e}"
            ) from None
    return made, params.replace(**{key: value for key, value in kwargs.items() if key in fields})


class Gymnax:
    """Parallel environments. A finished one is reset in its next step, which is not valid."""

    agents = 1

    def __init__(
        self, env: str, copies: int, seeds: np.random.SeedSequence, kwargs: dict[str, Any], failures: int
    ) -> None:
        """Raises ConfigError where there is no such environment or argument."""
        made, params = _make_env_and_params(env, kwargs)
        self.copies, self.max_restarts = copies, failures  # pure functions do not fail: none is ever replaced
        self.encoder = make_observation_encoder(convert_space(made.observation_space(params)))
        self.decoder = make_action_decoder(convert_space(made.action_space(params)))
        self.shape, self.dtype, self.head = self.encoder.shape, self.encoder.dtype, self.decoder.head

        def reset(key: Any) -> tuple[Any, Any]:
            obs, state = made.reset_env(key, params)
            return state, obs

        def step(key: Any, state: Any, action: Any) -> tuple[Any, Outcome]:
            obs, state, reward, terminated, info = made.step_env(key, state, action, params)
            info = {name: value for name, value in extract_scalars(info).items() if name != "discount"}
            return state, Outcome(obs, reward, terminated, made.is_truncated(state, params), info)

        self.batch, self.ended, self.infos = JaxBatch(reset, step, copies, seeds), np.zeros(copies, bool), Infos(copies)

    def reset(self) -> tuple[Array, Array | None]:
        """Begin an episode in every environment."""
        self.ended = np.zeros(self.copies, bool)
        seen = self.batch.reset(
            self._decode_actions(np.zeros((self.copies, *self.head.action_shape), self.head.action_dtype))
        )
        return np.array(self.encoder.encode(seen, (self.copies,))), None

    def _decode_actions(self, action: Array) -> Any:
        return self.decoder.unpack(self.decoder.decode(action))

    def step(self, action: Array) -> Step:
        """Step every environment, or reset it where its episode has ended."""
        starts, valid, n = self.ended, ~self.ended, self.copies
        stepped = self.batch.step(self._decode_actions(action), starts)
        terminated, truncated = (
            flag.reshape(n).astype(bool) & valid for flag in (stepped.terminated, stepped.truncated)
        )
        self.ended = terminated | truncated
        self.infos.add_batch(stepped.info, valid)
        self.infos.end_batch(stepped.info, self.ended)
        obs, reward = np.array(self.encoder.encode(stepped.seen, (n,))), np.where(valid, stepped.reward.reshape(n), 0)
        return Step(obs, reward.astype(np.float32), terminated, truncated, valid, starts, **self.infos.take())

    def replace(self, row: int) -> None:
        """Begin a new episode in one environment at its next step."""
        self.ended[row] = True

    def save(self) -> Saved | None:
        """The states of all environments."""
        return {}, self.batch.save() | {"ended": self.ended.copy()}

    def restore(self, values: Json, arrays: dict[str, Array]) -> None:
        """Restore the state that `save` returned."""
        self.batch.restore(arrays)
        self.ended = arrays["ended"].astype(bool)

    def close(self) -> None:
        """Do nothing, as there are no external resources."""
