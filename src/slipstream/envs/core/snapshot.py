"""The state of a vector environment written in Python and NumPy, without pickle.

Its attributes are walked: numbers, texts, arrays and random generators are taken, spaces and specs are
known not to change, and anything else means that the state cannot be had this way.
"""

from __future__ import annotations

from enum import Enum
from typing import Any, cast

import gymnasium as gym
import numpy as np
from gymnasium.envs.registration import EnvSpec

from slipstream.config.values import Json
from slipstream.rollout import Array

Arrays = dict[str, Array]
CONSTANT = (gym.Space, EnvSpec, Enum)


class UnreadableState(Exception):
    """The environment holds something whose state cannot be read."""


def capture(env: object) -> tuple[Json, Arrays]:
    """Capture the state of every layer of a wrapped environment, as (JSON values, arrays).

    Raises:
        Unsupported: names the attribute that cannot be read.
    """
    values: Json = {}
    arrays: Arrays = {}
    for depth, layer in enumerate(_list_layers(env)):
        for name, value in vars(layer).items():
            if name != "env" and not isinstance(value, CONSTANT):
                values[f"{depth}.{name}"] = _encode_value(value, f"{depth}.{name}", arrays)
    return values, arrays


def restore(env: object, values: Json, arrays: Arrays) -> None:
    """Restore the result of `capture` into a newly made environment."""
    layers = list(_list_layers(env))
    for key, value in values.items():
        depth, name = key.split(".", 1)
        setattr(layers[int(depth)], name, _decode_value(value, arrays))


def _list_layers(env: object) -> list[Any]:
    layers = [env]
    while isinstance(layers[-1], gym.vector.VectorWrapper):
        layers.append(layers[-1].env)
    return layers


def _encode_value(value: object, where: str, arrays: Arrays) -> Any:
    if value is None or isinstance(value, bool | int | float | str):
        return value
    if isinstance(value, np.ndarray) and value.dtype != object:
        arrays[where] = value.copy()
        return {"array": where}
    if isinstance(value, np.generic):
        arrays[where] = np.array(value)
        return {"scalar": where}
    if isinstance(value, np.random.Generator):
        return {"generator": get_generator_state(value)}
    if isinstance(value, list | tuple):
        items = [_encode_value(v, f"{where}[{i}]", arrays) for i, v in enumerate(value)]
        return {"list" if isinstance(value, list) else "tuple": items}
    if isinstance(value, dict) and all(isinstance(k, str) for k in value):
        kept = {k: v for k, v in value.items() if not isinstance(v, CONSTANT)}
        return {"dict": {k: _encode_value(v, f"{where}.{k}", arrays) for k, v in kept.items()}}
    raise UnreadableState(f"{where} is a {type(value).__name__}")


def _decode_value(value: object, arrays: Arrays) -> Any:
    if not isinstance(value, dict):
        return value
    (kind, inner), *_ = value.items()
    if kind == "array":
        return arrays[inner].copy()
    if kind == "scalar":
        return arrays[inner][()]
    if kind == "generator":
        return restore_generator(inner)
    if kind == "dict":
        return {k: _decode_value(v, arrays) for k, v in inner.items()}
    items = [_decode_value(v, arrays) for v in inner]
    return items if kind == "list" else tuple(items)


def get_generator_state(rng: np.random.Generator) -> Json:
    """State of a PCG64 generator as JSON values.

    Raises:
        Unsupported: another bit generator.
    """
    state = rng.bit_generator.state
    if state["bit_generator"] != "PCG64":
        raise UnreadableState(f"random generator {state['bit_generator']}")
    return dict(state)


def restore_generator(state: Json) -> np.random.Generator:
    """The generator that `get_generator_state` described."""
    bits = np.random.PCG64()
    bits.state = cast(Any, state)
    return np.random.Generator(bits)
