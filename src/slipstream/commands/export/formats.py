"""Export formats: how each is written, and how it is loaded for verification."""

from __future__ import annotations

import importlib
import json
import logging
import warnings
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, cast

import numpy as np
import torch
from gymnasium import spaces
from torch import Tensor, nn
from torch.torch_version import TorchVersion

from slipstream.commands.export import c_header
from slipstream.commands.export.standalone import Standalone, fold_dueling_layer
from slipstream.config import telemetry
from slipstream.config.values import Json
from slipstream.envs.core.spaces import is_integer_box
from slipstream.errors import ConfigError, explain_read_errors
from slipstream.experience.normalizer import CLIP
from slipstream.nets.activations import IN_NUMPY
from slipstream.nets.actor_critic import ActorCritic
from slipstream.nets.distributions import MASKED
from slipstream.nets.small.module import SmallPolicy
from slipstream.nets.torsos.mlp.module import MLP
from slipstream.rollout import Array

Arrays = Sequence[Array]
EXPORTER = "2.9"  # the first torch whose ONNX exporter is by default the one based on torch.export
EXPORTER_OPSET = 18  # the lowest that it writes


@dataclass(frozen=True)
class Format:
    """An export format.

    Attributes:
        suffix: of its name.
        needs: packages of the extra `export` that it needs.
        write: writes a policy and its metadata.
        read: a file of a policy as a function from its inputs to its outputs.
        value: whether the value is among them.
    """

    suffix: str
    needs: tuple[str, ...]
    write: Callable[[Standalone, Path, Json], None]
    read: Callable[[Path, Standalone], Callable[[Arrays], Arrays]]
    value: bool = True


def has_torchscript() -> bool:
    """Tell whether this torch can still write TorchScript."""
    return all(hasattr(torch.jit, name) for name in ("trace", "save", "load"))


def check(name: str) -> Format:
    """The format of a name, if it can be written here.

    Raises:
        ConfigError: a package is missing, or this torch has no TorchScript.
    """
    if name == "torchscript" and not has_torchscript():
        raise ConfigError(
            f"format: torch {torch.__version__} has no TorchScript (.pt). Use torch.export (.pt2) or onnx (.onnx), or "
            "export with torch 2.15 or earlier"
        )
    telemetry.opt_out()
    for package in FORMATS[name].needs:
        try:
            importlib.import_module(package)
        except ImportError:
            raise ConfigError(f"format: {name} needs {package}: pip install 'slipstream-rl[export]'") from None
    return FORMATS[name]


def write(kind: Format, name: str, standalone: Standalone, path: Path, about: Json) -> None:
    """Write a policy.

    Raises:
        ConfigError: this format cannot take it; says what can be done.
    """
    try:
        kind.write(standalone, path, about)
    except (ConfigError, OSError):
        raise
    except Exception as e:  # an exporter may fail on a custom torso in any way
        reason = next((line for line in str(e).splitlines() if line.strip()), type(e).__name__)
        other = "torch.export" if name != "torch.export" else "onnx"
        if _is_old_torch() and name != "torchscript":
            other = "torchscript"
        other += f" or torch {EXPORTER} and later" if _is_old_torch() else ""
        raise ConfigError(
            f"format: {name} of torch {torch.__version__} cannot take this network, {other} may: {reason[:300]}"
        ) from e


# -- torch and ONNX --------------------------------------------------------------------------------


def _make_example_inputs(standalone: Standalone) -> tuple[Tensor, ...]:
    """A batch of two: the exporter would treat a batch size of one as a constant."""
    return tuple(torch.zeros(2, *i.shape, dtype=getattr(torch, i.dtype)) for i in standalone.inputs)


def _export_graph(standalone: Standalone) -> Any:
    """The policy as a graph, for any number of rows."""
    provided, rows = _make_example_inputs(standalone), torch.export.Dim("batch")
    return torch.export.export(standalone, provided, dynamic_shapes={"arrays": tuple({0: rows} for _ in provided)})


@contextmanager
def _silence_warnings() -> Iterator[None]:
    """Silence the exporters' warnings about unused packages and deprecations."""
    log = logging.getLogger("torch.onnx")
    before = log.level
    log.setLevel(logging.ERROR)
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            yield
    finally:
        log.setLevel(before)


def _write_onnx(standalone: Standalone, path: Path, about: Json) -> None:
    metadata = {key: value if isinstance(value, str) else json.dumps(value) for key, value in about.items()}
    names = [i.name for i in standalone.inputs]
    opset = about.get("opset")
    with _silence_warnings():
        if _is_old_torch() or (opset and opset < EXPORTER_OPSET and has_torchscript()):
            _trace_onnx(standalone, path, names, metadata, opset or EXPORTER_OPSET - 1)
            return
        made: Any = torch.onnx.export(
            _export_graph(standalone),
            (),
            dynamo=True,
            verbose=False,
            input_names=names,
            output_names=standalone.outputs,
            opset_version=opset,
        )
        if opset and made.model.opset_imports[""] != opset:  # the exporter only logs a failed conversion
            written = made.model.opset_imports[""]
            raise ConfigError(f"opset: torch {torch.__version__} writes this network with opset {written}, not {opset}")
        made.model.metadata_props.update(metadata)
        made.save(path, external_data=False)


def _is_old_torch() -> bool:
    return bool(TorchVersion(torch.__version__) < EXPORTER)


def _trace_onnx(standalone: Standalone, path: Path, names: list[str], metadata: dict[str, str], opset: int) -> None:
    """Write an ONNX file with the TorchScript-based exporter."""
    import onnx

    batch = {name: {0: "batch"} for name in [*names, *standalone.outputs]}
    torch.onnx.export(
        standalone,
        _make_example_inputs(standalone),
        str(path),
        input_names=names,
        output_names=standalone.outputs,
        dynamic_axes=batch,
        opset_version=opset,
        **({} if _is_old_torch() else {"dynamo": False}),
    )
    model = onnx.load(path)
    onnx.helper.set_model_props(model, metadata)
    onnx.save(model, path)


def _read_onnx(path: Path, standalone: Standalone) -> Callable[[Arrays], Arrays]:
    import onnxruntime

    options: Any = onnxruntime.SessionOptions()
    options.intra_op_num_threads = 1  # see `use_one_thread`
    with explain_read_errors(f"opset: onnxruntime {onnxruntime.__version__} cannot run the file to verify it"):
        session = onnxruntime.InferenceSession(str(path), options, providers=["CPUExecutionProvider"])
    names = [i.name for i in session.get_inputs()]
    return lambda arrays: session.run(None, dict(zip(names, arrays, strict=True)))


def _write_export(standalone: Standalone, path: Path, about: Json) -> None:
    with _silence_warnings():
        torch.export.save(_export_graph(standalone), path, extra_files={"metadata.json": json.dumps(about)})


def _write_script(standalone: Standalone, path: Path, about: Json) -> None:
    jit: Any = torch.jit  # without types
    with _silence_warnings(), torch.no_grad():
        traced = jit.trace(standalone, _make_example_inputs(standalone), check_trace=False)
        jit.save(traced, str(path), _extra_files={"metadata.json": json.dumps(about)})


def _make_module_reader(
    load: Callable[[Path], Callable[..., Any]],
) -> Callable[[Path, Standalone], Callable[[Arrays], Arrays]]:
    """The reader of a format whose files are loaded as a module."""

    def read(path: Path, standalone: Standalone) -> Callable[[Arrays], Arrays]:
        module = load(path)

        def run(arrays: Arrays) -> Arrays:
            with torch.no_grad():
                return [x.numpy() for x in module(*map(torch.from_numpy, arrays))]

        return run

    return read


def _load_script(path: Path) -> Callable[..., Any]:
    jit: Any = torch.jit
    with _silence_warnings():
        return cast(Callable[..., Any], jit.load(str(path)))


# -- NumPy -----------------------------------------------------------------------------------------

LINEAR_SCALE = 2.0**-24


def _write_numpy(standalone: Standalone, path: Path, about: Json) -> None:
    """Write `policy.N.weight [in, out]`, `policy.N.bias`, the `value` layers, and the input and output mappings.

    Observations: clip((x - mean) * scale). Between layers `activation`. Then `log_std` or `start`; see `_read_numpy`.
    Critics of actions are `critics.N.weight [critics, in, out]` and `critics.N.bias`, in the place of `value`.
    """
    net = standalone.network
    other = "; the formats onnx and torch.export do"
    for torso in (net.torso, net.value_torso or net.torso):
        if not isinstance(torso, MLP) or net.net.has_tables:
            raise ConfigError(f"format: numpy takes fully connected networks only (net.torso: mlp){other}")
    if isinstance(net, SmallPolicy) and (net.net.base or net.net.averages):
        raise ConfigError(f"format: numpy takes no small policy with a base network or with moving averages{other}")
    if net.core is not None:
        raise ConfigError(f"format: numpy takes no recurrent networks (net.core: {net.net.core}){other}")
    if not isinstance(standalone.space, spaces.Box):
        raise ConfigError(f"format: numpy takes no Dict, Tuple or discrete observations, {standalone.space}{other}")
    if standalone.dueling and net.value_torso is not None:
        raise ConfigError(f"format: numpy takes no dueling network whose value has a torso of its own{other}")
    torso = cast(MLP, net.torso)
    width = int(np.prod(standalone.shape))
    seen = standalone.inputs[0].dtype == "uint8"
    made: Json = {
        "mean": standalone.mean.numpy().ravel(),
        "scale": np.full(width, 1 / 255, np.float32) if seen else standalone.scale.numpy().ravel(),
        "clip": np.float32(CLIP if standalone.normalized else np.inf),
        "activation": torso.activation_name,
        "kind": standalone.head.kind,
        "sizes": np.array(standalone.head.sizes),
    }
    if standalone.encoder.offset:  # a float64 mean says that observations are to stay float64 until it is subtracted
        factor = np.array(standalone.encoder.scale or 1.0)
        made["mean"], made["scale"] = standalone.encoder.offset + made["mean"] / factor, made["scale"] * factor
    if isinstance(net, SmallPolicy):
        made |= _build_small_layers(net)
    else:
        last = fold_dueling_layer(net) if standalone.dueling else net.pi
        made |= _build_layers("policy", [*torso.layers, last])
    if isinstance(net, ActorCritic):
        made["layer_norm"] = net.critics.layer_norm
        for i, (w, b) in enumerate(net.get_critic_layers()):
            made[f"critics.{i}.weight"], made[f"critics.{i}.bias"] = w.numpy(), b.numpy()
        if net.categorical is not None:
            made["atoms"] = net.categorical.atoms.numpy()
    elif not standalone.by_value and standalone.has_value:
        made |= _build_layers("value", [*cast(MLP, net.value_torso or net.torso).layers, net.v])
    if is_integer_box(standalone.action_space):
        made["integers"] = True
    if net.deviations is not None:
        made["log_std"] = net.deviations.numpy()
    made |= {
        k: v.numpy()
        for k, v in standalone.named_buffers(recurse=False)
        if k not in ("mean", "scale", "offset_0", "factor_0")
    }
    with path.open("wb") as file:
        np.savez(file, metadata=json.dumps(about), **made)


def _build_layers(name: str, layers: Sequence[nn.Module]) -> dict[str, Array]:
    made: dict[str, Array] = {}
    for i, layer in enumerate(cast(Sequence[nn.Linear], layers)):
        made[f"{name}.{i}.weight"], made[f"{name}.{i}.bias"] = layer.weight.numpy().T, layer.bias.numpy()
    return made


def _build_small_layers(net: SmallPolicy) -> Json:
    """Write a small policy as one tanh layer. Its linear part passes as u = tanh(e u) / e, for a tiny e."""
    (layer,) = net.small
    scale = np.where(np.arange(layer.first.out_features) < layer.outputs, LINEAR_SCALE, 1.0)
    outer = np.hstack([np.eye(layer.outputs) / LINEAR_SCALE, layer.second.numpy()]).T
    offsets = np.zeros(layer.outputs)
    if net.blocks.expansion is not None:
        outer = outer @ net.expansion.numpy()
        offsets = net.offsets.numpy()
    arrays = {
        "policy.0.weight": layer.first.weight.numpy().T * scale,
        "policy.0.bias": layer.first.bias.numpy() * scale,
        "policy.1.weight": outer,
        "policy.1.bias": offsets,
    }
    return {"activation": "tanh"} | {name: array.astype(np.float32) for name, array in arrays.items()}


def _read_numpy(path: Path, standalone: Standalone) -> Callable[[Arrays], Arrays]:
    """As examples/run_numpy.py does it, and with values."""
    with np.load(path) as opened:
        f = dict(opened)
    kind = str(f["kind"])
    bend = IN_NUMPY[str(f["activation"])]

    def apply_network(name: str, x: Array, layer_norm: bool = False) -> Array:
        depth = sum(k.startswith(f"{name}.") for k in f) // 2
        for i in range(depth):
            x = x @ f[f"{name}.{i}.weight"] + f[f"{name}.{i}.bias"]
            if i < depth - 1:
                if layer_norm:
                    x = (x - x.mean(-1, keepdims=True)) / np.sqrt(x.var(-1, keepdims=True) + 1e-5)
                x = bend(x)
        return x

    def run(arrays: Arrays) -> Arrays:
        seen = np.asarray(arrays[0], f["mean"].dtype).reshape(len(arrays[0]), -1)
        seen = np.clip((seen - f["mean"]) * f["scale"], -f["clip"], f["clip"]).astype(np.float32)
        params = apply_network("policy", seen)
        if kind in ("gaussian", "squashed", "noisy"):
            mean = params if kind == "gaussian" else np.tanh(params[:, : len(f["sizes"])])
            action = np.clip(f["middle"] + f["stretch"] * mean, f["low"], f["high"])
            action = np.rint(action).astype(standalone.action_space.dtype) if "integers" in f else action
            if "log_std" in f:
                params = np.concatenate([params, np.broadcast_to(f["log_std"], params.shape)], -1)
        else:
            params = np.where(arrays[1], params, MASKED) if len(arrays) > 1 else params
            parts = np.split(params, np.cumsum(f["sizes"])[:-1], -1)
            action = np.stack([p.argmax(-1) for p in parts], -1) + f["start"]
            action = action[:, 0] if kind == "categorical" else action
        if "critics.0.weight" in f:
            value = apply_network("critics", np.concatenate([seen, mean], -1), bool(f["layer_norm"]))
            if "atoms" in f:  # the outputs are their logits
                odds = np.exp(value - value.max(-1, keepdims=True))
                value = odds @ f["atoms"][:, None] / odds.sum(-1, keepdims=True)
            value = value.mean(-1).min(0)
        else:
            value = apply_network("value", seen)[:, 0] if "value.0.weight" in f else params.max(-1)
        return [params, *([value] if standalone.has_value else []), action]

    return run


FORMATS = {
    "onnx": Format(".onnx", ("onnx", "onnxscript", "onnxruntime"), _write_onnx, _read_onnx),
    "torchscript": Format(".pt", (), _write_script, _make_module_reader(_load_script)),
    "torch.export": Format(
        ".pt2", (), _write_export, _make_module_reader(lambda path: torch.export.load(path).module())
    ),
    "numpy": Format(".npz", (), _write_numpy, _read_numpy),
    "c": Format(".h", (), c_header.write, c_header.read, value=False),
}
