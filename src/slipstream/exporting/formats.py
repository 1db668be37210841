"""Export formats: how each is written, and how it is loaded for verification."""

from __future__ import annotations

import importlib
import inspect
import io
import json
import logging
import re
import warnings
import zipfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, redirect_stderr, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, cast

import torch
from torch import Tensor
from torch.torch_version import TorchVersion

from slipstream.config.protection import telemetry
from slipstream.config.values import Json
from slipstream.errors import ConfigError, explain_read_errors
from slipstream.exporting import c_header, numpy_file
from slipstream.exporting.c_runner import CompiledHeader
from slipstream.exporting.tracer import Untranslatable
from slipstream.policies.standalone import Standalone
from slipstream.rollout import Array

Arrays = Sequence[Array]
EXPORTER = "2.9"  # the first torch whose ONNX exporter is by default the one based on torch.export
EXPORTER_OPSET = 18  # the lowest that it writes
# The first key of the metadata, as each format stores it.
ONNX_MARK = rb"\n\nslipstream\x12"
TORCH_MARK = rb'\{"slipstream": "'
NUMPY_MARK = re.escape('{"slipstream": "'.encode("utf-32-le"))
HEADER_MARK = rb"\A/\* A policy exported by Slipstream"


@dataclass(frozen=True)
class Format:
    """An export format.

    Attributes:
        suffix: of its name.
        needs: packages of the extra `export` that it needs.
        write: writes a policy and its metadata.
        read: a file of a policy as a function from its inputs to its outputs.
        mark: the pattern by which such a file is known as an export.
        value: whether the value is among the outputs.
    """

    suffix: str
    needs: tuple[str, ...]
    write: Callable[[Standalone, Path, Json], None]
    read: Callable[[Path, Standalone], Callable[[Arrays], Arrays]]
    mark: bytes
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
    except Untranslatable as e:
        other = "torch.export" if _has_graph(standalone) else "policy"
        raise ConfigError(f"format: {name} cannot translate {e}; the format {other} takes this network") from None
    except Exception as e:  # an exporter may fail on a custom torso in any way
        reason = next((line for line in str(e).splitlines() if line.strip()), type(e).__name__)
        other = "torch.export" if name != "torch.export" else "onnx"
        if _is_old_torch() and name != "torchscript":
            other = "torchscript"
        other += f" or torch {EXPORTER} and later" if _is_old_torch() else ""
        raise ConfigError(
            f"format: {name} of torch {torch.__version__} cannot take this network, {other} may: {reason[:300]}"
        ) from e


def _make_example_inputs(standalone: Standalone) -> tuple[Tensor, ...]:
    """A batch of two: the exporter would treat a batch size of one as a constant."""
    return tuple(torch.zeros(2, *i.shape, dtype=getattr(torch, i.dtype)) for i in standalone.inputs)


def _export_graph(standalone: Standalone) -> Any:
    """The policy as a graph, for any number of rows."""
    provided, rows = _make_example_inputs(standalone), torch.export.Dim("batch")
    program = torch.export.export(standalone, provided, dynamic_shapes={"arrays": tuple({0: rows} for _ in provided)})
    for module in program.graph_module.modules():
        if isinstance(module, torch.fx.GraphModule):
            for node in module.graph.nodes:
                node.meta.pop("stack_trace", None)  # it quotes the user's paths and source
    return program


def _has_graph(standalone: Standalone) -> bool:
    """Try torch's exporter, so that no advice leads to another refusal. It prints the graph of a failure."""
    with suppress(Exception), _silence_warnings(), redirect_stderr(io.StringIO()):
        _export_graph(standalone)
        return True
    return False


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
        if _is_old_torch() or (opset and opset < EXPORTER_OPSET and _can_trace_onnx()):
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
        for node in made.model.graph.all_nodes():
            node.metadata_props.clear()  # the exporter traces the graph again, and notes its own paths
        made.model.metadata_props.update(metadata)
        made.save(path, external_data=False)


def _is_old_torch() -> bool:
    return bool(TorchVersion(torch.__version__) < EXPORTER)


def _can_trace_onnx() -> bool:
    """Tell whether this torch still has the exporter that traces; it needs no `torch.jit.save`."""
    return hasattr(torch.jit, "_get_trace_graph") and "dynamo" in inspect.signature(torch.onnx.export).parameters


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
        saved = io.BytesIO()
        jit.save(traced, saved, _extra_files={"metadata.json": json.dumps(about)})
    with zipfile.ZipFile(saved) as whole, zipfile.ZipFile(path, "w") as archive:
        for entry in whole.infolist():
            if not entry.filename.endswith(".debug_pkl"):  # it quotes the user's paths and source
                archive.writestr(entry, whole.read(entry))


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


FORMATS = {
    "onnx": Format(".onnx", ("onnx", "onnxscript", "onnxruntime"), _write_onnx, _read_onnx, ONNX_MARK),
    "torchscript": Format(".pt", (), _write_script, _make_module_reader(_load_script), TORCH_MARK),
    "torch.export": Format(
        ".pt2", (), _write_export, _make_module_reader(lambda path: torch.export.load(path).module()), TORCH_MARK
    ),
    "numpy": Format(".npz", (), numpy_file.write, numpy_file.read, NUMPY_MARK),
    "c": Format(".h", (), c_header.write, CompiledHeader, HEADER_MARK, value=False),
}
