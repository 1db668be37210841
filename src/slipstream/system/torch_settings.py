"""The script's switches of torch, such as TF32, which a worker takes over if and when it imports torch."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from contextlib import suppress
from importlib.machinery import ModuleSpec
from operator import attrgetter
from types import ModuleType

TorchSettings = dict[str, object]
MATMUL = "float32_matmul_precision"
DETERMINISM = "deterministic_algorithms"
# In `torch.backends`. A write may change those after it: the older switches set `fp32_precision`, which is inherited.
FLAGS = ("cudnn.enabled", "cudnn.benchmark", "cudnn.deterministic", "cudnn.allow_tf32", "fp32_precision")
PRECISIONS = ("cudnn", "cudnn.conv", "cudnn.rnn", "cuda.matmul", "mkldnn.matmul", "mkldnn.conv", "mkldnn.rnn")
NAMES = (MATMUL, DETERMINISM, *FLAGS, *(f"{owner}.fp32_precision" for owner in PRECISIONS))

_wanted: TorchSettings = {}
_defaults: TorchSettings = {}  # those of this process before the first write


class _TorchFinder:
    """An import hook that writes the settings as soon as torch is imported, before the importer goes on."""

    @classmethod
    def find_spec(cls, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        if name != "torch":
            return None
        specs = (finder.find_spec(name, path, target) for finder in sys.meta_path if finder is not cls)
        spec = next(filter(None, specs), None)
        if spec is None or spec.loader is None:
            return spec
        execute = spec.loader.exec_module

        def execute_and_write(module: ModuleType) -> None:
            execute(module)
            _write_settings(module)

        spec.loader.exec_module = execute_and_write  # type: ignore[method-assign]
        return spec


def read_torch_settings() -> TorchSettings:
    """Read the settings. A process without torch passes on those that it was given."""
    torch = sys.modules.get("torch")
    if torch is None:
        return dict(_wanted)
    return {name: value for name in NAMES if (value := _read_setting(torch, name)) is not None}


def apply_torch_settings(settings: TorchSettings) -> None:
    """Give torch these settings in place of any earlier ones, now or at its import."""
    _wanted.clear()
    _wanted.update(settings)
    if "torch" in sys.modules and (settings or _defaults):
        _write_settings(sys.modules["torch"])
    elif settings and _TorchFinder not in sys.meta_path:
        sys.meta_path.insert(0, _TorchFinder)


def _read_setting(torch: ModuleType, name: str) -> object:
    """Return None for one that this torch lacks, or refuses to read because the script has used the newer API."""
    with suppress(AttributeError, RuntimeError):
        if name == MATMUL:
            return torch.get_float32_matmul_precision()
        if name == DETERMINISM:
            return [torch.are_deterministic_algorithms_enabled(), torch.is_deterministic_algorithms_warn_only_enabled()]
        return attrgetter(name)(torch.backends)
    return None


def _write_settings(torch: ModuleType) -> None:
    """Only differences are written, as torch takes even a default that is written for the script's choice."""
    if not _defaults:
        _defaults.update(read_torch_settings())
    for name, default in _defaults.items():
        value = _wanted.get(name, default)
        if value == _read_setting(torch, name):
            continue
        if name == MATMUL:
            torch.set_float32_matmul_precision(value)
        elif isinstance(value, list):
            torch.use_deterministic_algorithms(value[0], warn_only=value[1])
        else:
            owner, _, attribute = f"backends.{name}".rpartition(".")
            setattr(attrgetter(owner)(torch), attribute, value)
