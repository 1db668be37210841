"""The format `numpy`. A feed-forward network on one Box is stored as its layers, and any other as a `Program`."""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import numpy as np
from gymnasium import spaces

from slipstream.config.values import Json
from slipstream.envs.core.spaces import is_integer_box, list_leaf_paths
from slipstream.experience.normalizer import CLIP
from slipstream.exporting.translation import join_affines, translate_policy
from slipstream.nets.activations import IN_NUMPY
from slipstream.nets.distributions import LOG_STD, MASKED
from slipstream.policies.action_distribution import EPSILON
from slipstream.policies.standalone import Standalone, get_action_affine
from slipstream.rollout import Array

OPERATIONS: dict[str, Any] = {  # the others are NumPy's functions of their names
    "take": lambda x, indices: x.reshape(len(x), -1)[:, indices[0]],
    "join": lambda *parts: np.concatenate(parts, -1),
    "linear": lambda x, weight, bias: x @ weight + bias,
    "sum": lambda x: x.sum(-1, keepdims=True),
    "max": lambda x: x.max(-1, keepdims=True),
    "sigmoid": lambda x: (1 + np.tanh(x / 2)) / 2,
}


def write(standalone: Standalone, path: Path, about: Json) -> None:
    """Write the network, and the mapping from its outputs to actions.

    Raises:
        ConfigError: as `translate_policy`.
    """
    layers = None
    if isinstance(standalone.space, spaces.Box) and standalone.last_action is None and standalone.errors is None:
        layers = standalone.kind.list_layers(standalone.network, standalone.has_value)
    arrays = _list_program(standalone) if layers is None else _list_normalization(standalone) | layers
    arrays |= {"kind": standalone.head.kind, "sizes": np.array(standalone.head.sizes)}
    arrays |= get_action_affine(standalone.action_space)
    if is_integer_box(standalone.action_space):
        arrays["integers"] = True
    if standalone.needs_mask:
        arrays["needs_mask"] = True
    if standalone.samples:
        arrays["samples"] = True
    if standalone.samples and standalone.by_value:
        arrays["epsilon"] = EPSILON
    with path.open("wb") as file:
        np.savez(file, metadata=json.dumps(about), **arrays)


def _list_program(standalone: Standalone) -> Json:
    program = translate_policy(standalone, "numpy").prune(["parameters", "value", "state_after"])
    listing = {
        "entries": [path for path, _ in list_leaf_paths(standalone.space)],
        "operations": [
            [each.result.name, each.kind, [value.name for value in each.arguments]] for each in program.operations
        ],
        "outputs": {name: value.name for name, value in program.outputs.items()},
    }
    offset, factor = join_affines(standalone)
    inputs = {"offset": offset, "factor": factor, "state_size": standalone.state_size}
    return {"program": json.dumps(listing, default=str)} | inputs | program.constants


def _list_normalization(standalone: Standalone) -> Json:
    """The first layer gets clip((x - mean) * scale)."""
    width = int(np.prod(standalone.shape))
    has_bytes = standalone.inputs[0].dtype == "uint8"
    made: Json = {
        "mean": standalone.mean.numpy().ravel(),
        "scale": np.full(width, 1 / 255, np.float32) if has_bytes else standalone.scale.numpy().ravel(),
        "clip": np.float32(CLIP if standalone.normalized else np.inf),
    }
    if standalone.encoder.offset:  # a float64 mean says that observations are to stay float64 until it is subtracted
        factor = np.array(standalone.encoder.scale or 1.0)
        made["mean"] = standalone.encoder.offset + made["mean"] / factor
        made["scale"] = made["scale"] * factor
    return made


def read(path: Path, standalone: Standalone) -> Callable[[Sequence[Array]], Sequence[Array]]:
    """Load a file as examples/run_numpy.py does, as a function from the exported inputs to all outputs."""
    with np.load(path) as opened:
        file = dict(opened)
    rng = np.random.default_rng(0)

    def run(arrays: Sequence[Array]) -> Sequence[Array]:
        given = dict(zip((each.name for each in standalone.inputs), arrays, strict=True))
        count = len(arrays[0])
        obs = np.hstack([array.reshape(count, -1) for name, array in given.items() if name.startswith("observation")])
        state = np.zeros((count, 0), np.float32)
        if standalone.memory:
            state = np.where(given["starts"][:, None], np.float32(0), given["state"])
        if "program" in file:
            params, value, state = _run_program(file, obs, state)
        else:
            params, value = _run_layers(file, obs)
        if "mask" in given:
            params = np.where(given["mask"], params, MASKED)
        if standalone.by_value:
            value = params.max(-1)
        action = _choose_action(file, params, rng).astype(standalone.action_space.dtype)
        outputs = [params, value, action.reshape(count, *standalone.action_space.shape), state]
        return outputs[: len(standalone.outputs)]

    return run


def _run_program(file: dict[str, Array], obs: Array, state: Array) -> list[Array]:
    program = json.loads(str(file["program"]))
    x = ((obs - file["offset"]) * file["factor"]).astype(np.float32)
    values: dict[str, Array] = {"observation": x[:, None], "state": state[:, None]}

    def get_value(name: str) -> Array:
        return values[name] if name in values else np.broadcast_to(file[name], (len(obs), *file[name].shape))

    for result, kind, arguments in program["operations"]:
        function = OPERATIONS.get(kind) or getattr(np, kind)
        values[result] = function(*map(get_value, arguments)).astype(np.float32)
    params, value, state = (
        get_value(program["outputs"][name])[:, 0] for name in ("parameters", "value", "state_after")
    )
    return [params, value[:, 0], state]


def _run_layers(file: dict[str, Array], obs: Array) -> tuple[Array, Array]:
    x = np.asarray(obs, file["mean"].dtype)
    x = np.clip((x - file["mean"]) * file["scale"], -file["clip"], file["clip"]).astype(np.float32)
    params = _apply_network(file, "policy", x)
    value = np.zeros(len(x), np.float32)
    if "value.0.weight" in file:
        value = _apply_network(file, "value", x)[:, 0]
    if "critics.0.weight" in file:
        inputs = np.concatenate([x, np.tanh(params[:, : len(file["sizes"])])], -1)
        value = _apply_network(file, "critics", inputs, bool(file["layer_norm"]))
        if "atoms" in file:  # the outputs are their logits
            odds = np.exp(value - value.max(-1, keepdims=True))
            value = odds @ file["atoms"][:, None] / odds.sum(-1, keepdims=True)
        value = value.mean(-1).min(0)
    if "log_std" in file:
        params = np.concatenate([params, np.broadcast_to(file["log_std"], params.shape)], -1)
    return params, value


def _apply_network(file: dict[str, Array], name: str, x: Array, layer_norm: bool = False) -> Array:
    depth = sum(key.startswith(f"{name}.") for key in file) // 2
    for i in range(depth):
        x = x @ file[f"{name}.{i}.weight"] + file[f"{name}.{i}.bias"]
        if i < depth - 1:
            if layer_norm:
                x = (x - x.mean(-1, keepdims=True)) / np.sqrt(x.var(-1, keepdims=True) + 1e-5)
            x = IN_NUMPY[str(file["activation"])](x)
    return x


def _draw_scores(file: dict[str, Array], params: Array, rng: np.random.Generator) -> Array:
    if "epsilon" not in file:
        return params + rng.gumbel(size=params.shape)
    is_random = np.repeat(rng.random((len(params), len(file["sizes"]))) < file["epsilon"], file["sizes"], -1)
    return np.where(is_random & (params > MASKED), rng.random(params.shape), params)


def _choose_action(file: dict[str, Array], params: Array, rng: np.random.Generator) -> Array:
    if "start" in file:
        scores = _draw_scores(file, params, rng) if "samples" in file else params
        parts = np.split(scores, np.cumsum(file["sizes"])[:-1], -1)
        return np.asarray(np.stack([part.argmax(-1) for part in parts], -1) + file["start"])
    mean, log_std = np.split(params, [len(file["sizes"])], -1)
    noise = 0.0
    if "samples" in file:
        log_std = np.clip(log_std, *LOG_STD) if file["kind"] == "squashed" else log_std
        noise = np.exp(log_std) * rng.standard_normal(mean.shape)
    if file["kind"] == "squashed":
        mean = np.tanh(mean + noise)
    elif file["kind"] == "noisy":
        mean = np.clip(np.tanh(mean) + noise, -1, 1)
    else:
        mean = mean + noise
    action = np.clip(file["middle"] + file["stretch"] * mean, file["low"], file["high"])
    return np.asarray(np.rint(action) if "integers" in file else action)
