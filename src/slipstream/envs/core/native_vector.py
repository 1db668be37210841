"""An adapter for an environment's own vectorized version, in any autoreset mode."""

from __future__ import annotations

import traceback
from collections.abc import Callable
from typing import Any

import numpy as np
from gymnasium.vector import AutoresetMode

from slipstream.config.values import Json
from slipstream.envs.core import infos, snapshot
from slipstream.envs.core.costs import move_cost_to_info
from slipstream.envs.core.failures import EnvFailures
from slipstream.envs.core.kept_envs import KEPT
from slipstream.envs.core.spaces import Actions, Observations, make_action_decoder, make_observation_encoder
from slipstream.envs.core.sync_vector import close, explain_old_api
from slipstream.envs.core.tensors import TensorBridge
from slipstream.errors import USER_ERRORS, ConfigError, RunFailed, convert_exit
from slipstream.nets import distributions
from slipstream.rollout import Array, Saved, Step

FINAL_KEYS = ("final_obs", "final_observation")
UNDECLARED_MODE = (
    "the vectorized environment has no metadata['autoreset_mode']. Unless its info has final_obs, the step after an "
    "episode's end is taken for a reset and is not learned from; if it resets within the last step, declare "
    "gymnasium.vector.AutoresetMode.SAME_STEP"
)


class Native:
    """An environment's own vectorized environment; every autoreset mode of Gymnasium is understood."""

    agents = 1  # rows of each environment

    def __init__(
        self, build: Callable[[], Any], copies: int, seeds: np.random.SeedSequence, failures: int, parts: bool = False
    ) -> None:
        self.build, self.copies, self.max_restarts, self.restarts = build, copies, failures, 0
        self.env = build()
        self.mode = AutoresetMode(self.env.metadata.get("autoreset_mode", AutoresetMode.NEXT_STEP))
        self.declares_mode, self.tensors = "autoreset_mode" in self.env.metadata, TensorBridge()
        self.encoder = make_observation_encoder(self.env.single_observation_space, parts)
        self.decoder = make_action_decoder(self.env.single_action_space)
        self.shape, self.dtype, self.head = self.encoder.shape, self.encoder.dtype, self.decoder.head
        self.rng = np.random.Generator(np.random.PCG64(seeds))
        self.ended = np.zeros(copies, bool)
        self.afresh = False
        self.steps, self.recent = 0, EnvFailures()
        self.infos = infos.Infos(copies)
        self.masked = infos.has_action_mask(self.env.single_observation_space, self.head)
        self.has_masks = self.masked  # as far as is known
        self.reads_masks = True

    def reset(self) -> tuple[Array, Array | None]:
        """Begin an episode in every environment."""
        try:
            obs, info = self.tensors.to_arrays(self.env.reset(seed=int(self.rng.integers(2**31))))
        except SystemExit as error:
            raise convert_exit(error) from None
        self.ended = np.zeros(self.copies, bool)
        self.afresh = False
        return self.encoder.encode(obs, (self.copies,)), self._read_mask(obs, info, ~self.ended)

    def step(self, action: Array) -> Step:
        """Step every environment; where the environment raises, all environments are recreated."""
        try:
            return self._begin_again() if self.afresh else self._step(action)
        except RunFailed:
            raise
        except USER_ERRORS as e:
            return self._recreate_environments(convert_exit(e))

    def _step(self, action: Array) -> Step:
        chosen = self.decoder.unpack(self.decoder.decode(action))
        obs, reward, terminated, truncated, info = move_cost_to_info(self.tensors.step(self.env, chosen))
        reward = infos.as_rewards(reward)
        if not self.declares_mode and any(key in info for key in FINAL_KEYS):
            self.mode = AutoresetMode.SAME_STEP
        self.steps += 1
        self.recent.steps += self.copies
        ended = np.logical_or(terminated, truncated)
        valid, final = ~self.ended, None
        same = self.mode == AutoresetMode.SAME_STEP
        mask = self._read_mask(obs, info, np.ones_like(ended) if same else ~ended)
        if info:
            self.infos.add_batch(info, valid & ~ended if same else valid)
            self._add_final_infos(info.get("final_info", {}), ended, None if same else info)
        if self.mode == AutoresetMode.NEXT_STEP:
            starts, self.ended = self.ended, ended
        else:
            starts = ended
            if ended.any():
                if same and not any(key in info for key in FINAL_KEYS) and np.any(truncated):
                    raise RunFailed("the vectorized environment truncates episodes, so its info needs final_obs")
                obs, final, mask = self._reset_ended_rows(obs, ended, info, mask)
        return Step(
            obs=self.encoder.encode(obs, (self.copies,)),
            reward=reward if reward.shape == ended.shape else reward.reshape(ended.shape),
            terminated=terminated,
            truncated=truncated,
            valid=valid,
            starts=starts,
            final=final,
            mask=mask,
            **self.infos.take(),
        )

    def _add_final_infos(self, final: Any, ended: Array, last: dict[str, Any] | None) -> None:
        if isinstance(final, dict):
            self.infos.add_batch(final, ended)
            self.infos.end_batch(last or final, ended)
            return
        for copy in np.flatnonzero(ended).tolist():  # one dictionary for each, as before Gymnasium 1.0
            self.infos.add(copy, final[copy] or {})
            self.infos.end(copy, final[copy] or {})

    def ignore_masks(self) -> None:
        """Read no mask from now on."""
        self.reads_masks = self.has_masks = False

    def _read_mask(self, obs: Any, info: dict[str, Any], rows: Array, before: Array | None = None) -> Array | None:
        if not self.reads_masks:
            return None
        self.has_masks |= infos.MASK in info
        if self.masked and infos.MASK not in info:
            info = {infos.MASK: obs[infos.MASK]}
        return _read_mask(info, rows, self.decoder, before)

    def _reset_ended_rows(
        self, obs: object, ended: Array, info: dict[str, Any], mask: Array | None
    ) -> tuple[Any, tuple[Array, Array], Array | None]:
        """Final observations of rows that ended, and observations and masks that begin the next episodes."""
        rows = np.flatnonzero(ended)
        if self.mode == AutoresetMode.SAME_STEP:
            finals = next((info[key] for key in FINAL_KEYS if key in info), obs)  # a terminal one has no value
            seen = np.stack([self.encoder.encode(_select_row(finals, int(b))) for b in rows])
            return obs, (rows, seen), mask
        seen = self.encoder.encode(obs, (self.copies,))[rows]  # a copy
        obs, info = self.tensors.to_arrays(self.env.reset(options={"reset_mask": ended}))
        return obs, (rows, seen), self._read_mask(obs, info, ended, mask)

    def _begin_again(self, failures: tuple[str, ...] = ()) -> Step:
        obs, mask = self.reset()
        no, yes = np.zeros(self.copies, bool), np.ones(self.copies, bool)
        return Step(
            obs=obs,
            reward=np.zeros(self.copies, np.float32),
            terminated=no,
            truncated=no,
            valid=no,
            starts=yes,
            final=None,
            mask=mask,
            failures=failures,
        )

    def _recreate_environments(self, error: Exception) -> Step:
        """Recreate all environments; raises after too many failures."""
        if (wrong := error if isinstance(error, ConfigError) else explain_old_api(error)) is not None:
            raise wrong from None
        trace = "".join(traceback.format_exception(error))
        self.restarts += 1
        close(self.env)
        KEPT.close()
        self.env = None
        if not self.recent.absorb_failure(error, self.max_restarts):
            raise RunFailed(f"environment raised {self.restarts} times; last at its step {self.steps}:\n{trace}")
        try:
            self.env = self.build()
            return self._begin_again((f"step {self.steps}, all copies recreated: {trace}",))
        except USER_ERRORS as e:
            return self._recreate_environments(convert_exit(e))

    def close(self) -> None:
        """Close the environment."""
        close(self.env)

    def replace(self, row: int) -> None:
        """Reset all environments at the next step: a vectorized environment cannot reset just one."""
        self.afresh = True

    def save(self) -> Saved | None:
        """State of the environment, if its attributes are plain."""
        try:
            values, arrays = snapshot.capture(self.env)
            values = {"env": values, "rng": snapshot.get_generator_state(self.rng), "afresh": self.afresh}
        except snapshot.UnreadableState:
            return None
        arrays["ended"] = self.ended.copy()
        return values, arrays

    def restore(self, values: Json, arrays: dict[str, Array]) -> None:
        """Continue from `save`."""
        arrays = dict(arrays)
        self.ended, self.afresh = arrays.pop("ended").astype(bool), values["afresh"]
        snapshot.restore(self.env, values["env"], arrays)
        self.rng = snapshot.restore_generator(values["rng"])


class FirstOfBatch:
    """The first environment of a vectorized one whose size is fixed, where one is asked for; the others idle along."""

    copies = agents = 1

    def __init__(self, batch: Native) -> None:
        self.batch, self.env, self.max_restarts = batch, batch.env, batch.max_restarts
        self.shape, self.dtype, self.head, self.decoder = batch.shape, batch.dtype, batch.head, batch.decoder
        self.replace, self.save, self.restore, self.close = batch.replace, batch.save, batch.restore, batch.close
        self.mask: Array | None = None
        self.infos = batch.infos
        self.recent = batch.recent

    @property
    def encoder(self) -> Observations:
        """The observation encoder of the batch."""
        return self.batch.encoder

    @encoder.setter
    def encoder(self, encoder: Observations) -> None:
        self.batch.encoder = encoder

    def reset(self) -> tuple[Array, Array | None]:
        """See `Environment.reset`."""
        obs, self.mask = self.batch.reset()
        return obs[:1], None if self.mask is None else self.mask[:1]

    def step(self, action: Array) -> Step:
        """See `Environment.step`."""
        head = self.batch.head
        chosen = distributions.compute_mode(head, np.zeros((self.batch.copies, head.parameters), np.float32), self.mask)
        step = self.batch.step(np.concatenate([action, chosen[1:]]))
        self.mask = step.mask
        first: Json = {name: value[:1] for name, value in step._asdict().items() if isinstance(value, np.ndarray)}
        final = (step.final[0][:1], step.final[1][:1]) if step.final is not None and step.final[0][0] == 0 else None
        return step._replace(**first, final=final)


def _read_mask(info: dict[str, Any], rows: Array, decoder: Actions, before: Array | None = None) -> Array | None:
    """Allowed actions `[B, actions]` from a vectorized environment's info: all where a copy gave no mask.

    Only `rows` choose an action next; the others are as `before`, else all allowed.
    """
    head = decoder.head
    if "action_mask" in info:
        provided = info["action_mask"]
        if isinstance(provided, np.ndarray) and provided.dtype == object:  # each environment's own
            mask = np.stack([infos.to_full_mask(one, head, decoder.space) for one in provided])
        else:
            mask = infos.to_full_mask(provided, head, decoder.space, (len(rows),)).copy()
        mask[~np.broadcast_to(info.get("_action_mask", True), len(mask))] = True
    elif before is not None:
        mask = np.ones_like(before)
    else:
        return None
    stuck = np.flatnonzero(rows & infos.find_rows_without_actions(mask, head))
    if stuck.size:
        raise RunFailed(f"copy {stuck[0]}: the environment's action_mask allows no action")
    mask[~rows] = True if before is None else before[~rows]
    return mask


def _select_row(batch: Any, b: int) -> Any:
    if isinstance(batch, dict):
        return {k: _select_row(v, b) for k, v in batch.items()}
    if isinstance(batch, tuple):
        return tuple(_select_row(v, b) for v in batch)
    return batch[b]
