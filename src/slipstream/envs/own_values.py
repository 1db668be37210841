"""A batch's observations and actions as the environment itself has them, before encoding and after decoding."""

from __future__ import annotations

import copy
from typing import Any

import numpy as np

from slipstream.config.user_code.argument_values import copy_argument
from slipstream.envs.controllers.controller import Situation
from slipstream.envs.core.environment import Environment, has_separate_copies, is_vectorized
from slipstream.envs.core.layers import unwrap_environment
from slipstream.envs.core.rows import select_rows
from slipstream.envs.core.spaces import Observations, decode_observations, list_leaves, nest_values
from slipstream.envs.description import describe
from slipstream.envs.wrappers.delegate import strip_wrappers
from slipstream.rollout import Array


class _Tap:
    """Keeps the last observation and action of one environment, and can replace its next action."""

    def __init__(self, wrapped: Any) -> None:  # the user's object, which need not be a gymnasium.Env
        self.wrapped = wrapped
        self.obs = self.info = self.action = self.next_action = None

    @property
    def unwrapped(self) -> object:
        return unwrap_environment(self.wrapped)

    def __getattr__(self, name: str) -> object:
        return getattr(self.wrapped, name)

    def reset(self, **arguments: object) -> object:
        return self._keep(self.wrapped.reset(**arguments))

    def step(self, action: Any) -> object:
        self.action = action if self.next_action is None else self.next_action
        return self._keep(self.wrapped.step(copy_argument(self.action)))  # it may change its action in place

    def _keep(self, result: object) -> object:
        self.obs, self.next_action = result[0] if isinstance(result, tuple | list) and result else None, None
        self.info = result[-1] if isinstance(result, tuple | list) and result else None
        return result


class OwnValues:
    """Reads them exactly from single environments and from a vectorized one, and else decodes them.

    It must be made before the batch is reset.
    """

    def __init__(self, env: Environment) -> None:
        self.described = describe(env)
        self.batch = env if has_separate_copies(env) else None
        self.native = env.whole if is_vectorized(env) else None
        if self.batch is not None and not isinstance(env.list_copies()[0], _Tap):
            self.batch.wrap_copies(_Tap)

    def get_observation(self, row: int, encoded: Array) -> object:
        """Return a copy of one environment's observation; `encoded` are those of the batch."""
        if self.batch is not None:
            obs = self.batch.list_copies()[row].obs
            return obs.copy() if type(obs) is np.ndarray else copy.deepcopy(obs)
        if self.native is not None:
            return select_rows(self.native.obs, row)
        return _decode_observation(self.described.encoder, encoded[row : row + 1])

    def get_situation(self, row: int, encoded: Array, mask: Array | None) -> Situation:
        """Return what a controller may read of one environment; `encoded` and `mask` are those of the batch."""
        situation = Situation(self.get_observation(row, encoded), None if mask is None else mask[row])
        if self.batch is None:
            return situation
        tap = self.batch.list_copies()[row]
        return situation._replace(info=tap.info, env=strip_wrappers(tap.wrapped))

    def get_next_action(self, row: int) -> Any:
        """Return the action of `set_next_action`."""
        if self.native is not None:
            actions = self.native.next_actions
            return actions.get(row) if isinstance(actions, dict) else actions[row]
        return None if self.batch is None else self.batch.list_copies()[row].next_action

    def get_last_action(self, row: int, raw: Array) -> object:
        """Return the action of one environment's last step; `raw` were those of the batch."""
        if self.batch is not None:
            return self.batch.list_copies()[row].action
        if self.native is not None:
            return select_rows(self.native.actions, row)
        return self.described.decoder.unpack(self.described.decoder.decode(raw)[row])

    def set_next_action(self, row: int, action: object) -> None:
        """Make one environment execute exactly this action, without the rounding of its raw form."""
        if self.batch is not None:
            self.batch.list_copies()[row].next_action = action
        elif self.native is not None:
            chosen = self.native.next_actions  # an array where a controller has answered for the whole batch
            actions = self.native.next_actions = chosen if isinstance(chosen, dict) else dict(enumerate(chosen))
            actions.pop(row, None)
            actions |= {} if action is None else {row: action}


def _decode_observation(encoder: Observations, encoded: Array) -> object:
    if encoder.dtype == np.uint8 and encoder.parts is None:
        return encoded[0].copy()
    flat = encoded.reshape(1, -1)
    numbers = encoder.view_floats(flat)
    if (affine := encoder.get_affine(slice(None), (-1,))) is not None:
        numbers = numbers / affine[1] + affine[0]
    values = (
        flat[0, place].reshape(leaf.shape or ()) if image else next(decode_observations(leaf, numbers[:, place]))[0]
        for leaf, (_, _, place, image) in zip(list_leaves(encoder.space), encoder.places, strict=True)
    )
    return nest_values(
        encoder.space, (v.astype(leaf.dtype) for leaf, v in zip(list_leaves(encoder.space), values, strict=True))
    )
