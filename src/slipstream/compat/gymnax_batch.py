"""`gymnax:NAME` in runs without `revised_batches`."""

from __future__ import annotations

from typing import Any

import numpy as np

from slipstream.compat.keyed_batch import KeyedBatch
from slipstream.config.values import Json
from slipstream.envs.core.foreign_spaces import convert_space
from slipstream.envs.core.infos import Infos
from slipstream.envs.core.spaces import make_action_decoder, make_observation_encoder
from slipstream.envs.families.jax_envs.batch import Functions, Outcome, extract_scalars
from slipstream.envs.families.jax_envs.jaxmarl_envs import JaxAgents
from slipstream.envs.families.jax_envs.named import load_gymnax
from slipstream.envs.registry import BatchRequest
from slipstream.rollout import Array, Environment, Saved, Step


def make_former_batch(r: BatchRequest) -> Environment:
    """Make an environment of gymnax or of JaxMARL."""
    if r.name.startswith("gymnax:"):
        return Gymnax(r.name, r.copies, r.seeds, r.kwargs, r.failures)
    return JaxAgents(r.name, r.copies, r.seeds, r.kwargs, r.failures, r.seen, r.revised_adapters, KeyedBatch)


class Gymnax:
    """Parallel environments. A finished one is reset in its next step, which is not valid."""

    agents = 1

    def __init__(
        self, env: str, copies: int, seeds: np.random.SeedSequence, kwargs: dict[str, Any], failures: int
    ) -> None:
        """Raises ConfigError where there is no such environment or argument."""
        made, params = load_gymnax(env.partition(":")[2], kwargs)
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

        self.batch = KeyedBatch(Functions(reset, step), copies, seeds)
        self.ended, self.infos = np.zeros(copies, bool), Infos(copies)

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
