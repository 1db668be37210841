"""The objects that a zip of Stable-Baselines3 pickles, as far as they are data: spaces, schedules, action noise."""

from __future__ import annotations

import base64
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import numpy as np
from gymnasium import spaces

from slipstream.assembly.fine_tuning.pickle_data import Call, parse
from slipstream.config.values import Json
from slipstream.envs.core.spaces import Space, count_features

PICKLED = ":serialized:"
MAX_SPACE_SIZE = 2**21  # numbers in a space
HYPERPARAMETERS = (
    "learning_rate",
    "clip_range",
    "clip_range_vf",
    "train_freq",
    "action_noise",
    "target_entropy",
    "ent_coef",
    "gamma",
    "replay_buffer_class",
    "replay_buffer_kwargs",
)
UNREADABLE = (ValueError, LookupError, TypeError, AttributeError, RecursionError, ArithmeticError)


def _parse_entry(entry: Json) -> Any:
    return parse(base64.b64decode(entry[PICKLED]))


def _read_array(value: Any) -> np.ndarray:
    if isinstance(value, int | float):
        return np.asarray(value)
    if isinstance(value, list | tuple):
        return np.array([item for item in value if isinstance(item, int | float)]).reshape(len(value))
    if value.name == "scalar":
        (dtype, data), shape, order = value.arguments, (), "C"
    elif value.name == "_frombuffer":
        data, dtype, shape, order = value.arguments[:4]
    else:
        _, shape, dtype, fortran, data = value.state
        order = "F" if fortran else "C"
    if (code := dtype.arguments[0])[0] not in "biuf":
        raise ValueError("an array is not of numbers")
    return np.frombuffer(data, code[:3]).reshape(shape, order="F" if order == "F" else "C")


def read_space(entry: Json) -> Space:
    """An observation or action space; raises one of `UNREADABLE` where it is none, or too large."""
    call = _parse_entry(entry)
    parts, room = [], MAX_SPACE_SIZE
    for key, part in call.state["spaces"].items() if call.name == "Dict" else [("", call)]:
        parts.append((key, _read_leaf_space(part)))
        if (room := room - 1_000 - count_features(parts[-1][1])) < 0:
            raise ValueError(f"a space has more than the limit of {MAX_SPACE_SIZE:,} numbers")
    return spaces.Dict(parts) if call.name == "Dict" else parts[0][1]


def _read_leaf_space(call: Call) -> Space:
    if call.name == "Box":
        low, high = _read_array(call.state["low"]), _read_array(call.state["high"])
        return spaces.Box(low, high, dtype=low.dtype.type)
    counts = _read_array(call.state["nvec" if call.name == "MultiDiscrete" else "n"])
    if not 0 < counts.min() <= counts.max() <= MAX_SPACE_SIZE:
        raise ValueError("a space has no valid size")
    if call.name == "Discrete":
        return spaces.Discrete(int(counts))
    return spaces.MultiDiscrete(counts) if call.name == "MultiDiscrete" else spaces.MultiBinary(counts.tolist())


def is_last_observation_outside(data: Json) -> bool:
    """Tell whether a model's last observation is outside its Box, though the environment's own one is inside."""
    with suppress(*UNREADABLE):
        space = read_space(data["observation_space"])
        if isinstance(space, spaces.Box):
            both = (_read_array(_parse_entry(data[name])) for name in ("_last_obs", "_last_original_obs"))
            seen, original = (((obs >= space.low) & (obs <= space.high)).all() for obs in both)
            return bool(original and not seen)
    return False


def read_hyperparameters(data: Json) -> Iterator[tuple[str, Any]]:
    """Each plain entry of a zip's `data`, and each pickled hyperparameter; `...` stands for one that is code."""
    for name, entry in data.items():
        if not (isinstance(entry, dict) and PICKLED in entry):
            yield name, entry
        elif name in HYPERPARAMETERS or "numpy.float" in entry[":type:"] or "numpy.int" in entry[":type:"]:
            try:
                parsed = _parse_entry(entry)
                yield (
                    name,
                    {k: _to_plain_value(v) for k, v in parsed.items()}
                    if isinstance(parsed, dict)
                    else _to_plain_value(parsed),
                )
            except UNREADABLE:
                yield name, ...


def _to_plain_value(value: Any) -> Any:
    if isinstance(value, str):  # also a class
        return value.rpartition(" ")[2][:200]
    if isinstance(value, int | float) or value.name == "scalar":
        return _read_array(value).item()
    state = value.state
    if value.name in ("FloatSchedule", "ConstantSchedule", "VectorizedActionNoise"):
        return _to_plain_value(
            next((state[key] for key in ("value_schedule", "val", "_base_noise") if key in state), None)
        )
    if value.name == "LinearSchedule":
        start, end, fraction = (float(state[key]) for key in ("start", "end", "end_fraction"))
        values = np.interp(np.linspace(0, 1, 101), [0, fraction], [start, end]).tolist()
        return {"schedule": [max(values), [each / max(values) for each in values]]}
    if value.name == "TrainFreq":
        return [int(value.arguments[0]), "step" if "step" in _read_enum_member(value.arguments[1]) else "episode"]
    if value.name == "NormalActionNoise" and not (
        _read_array(state["_mu"]).any() or np.ptp(_read_array(state["_sigma"]))
    ):
        return {"sigma": float(_read_array(state["_sigma"]).flat[0])}
    if value.name == "GoalSelectionStrategy":
        return ("future", "final", "episode")[value.arguments[0]]
    if value.name == "getattr":
        return _read_enum_member(value)
    raise ValueError("it is code")


def _read_enum_member(enumerated: Call) -> str:
    """The value or the name of an enum's member; Python's versions pickle either."""
    return str(enumerated.arguments[-1].lower())
