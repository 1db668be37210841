"""Pickles the code of a script together with the name of its file."""

from __future__ import annotations

import importlib
import io
import sys
from collections.abc import Callable
from types import CodeType, ModuleType

import cloudpickle


class CodePickler(cloudpickle.Pickler):  # type: ignore[misc]
    """Keeps the file name that cloudpickle 3.1.3 drops. Tracebacks and the checks that read source need it."""

    def reducer_override(self, value: object) -> object:
        """See `pickle.Pickler.reducer_override`."""
        if isinstance(value, CodeType):
            make, arguments = cloudpickle.Pickler.dispatch_table[CodeType](value)
            return _restore_code, (make, arguments, value.co_filename)
        if isinstance(value, ModuleType) and type(value) is not ModuleType and sys.modules.get(value.__name__) is value:
            return importlib.import_module, (value.__name__,)  # cloudpickle knows no subclass, as torch.backends.cudnn
        return super().reducer_override(value)


def pickle_with_code(value: object) -> bytes:
    """Pickle a value, with the code of the classes and functions that cannot be imported."""
    CodePickler(buffer := io.BytesIO()).dump(value)
    return buffer.getvalue()


def _restore_code(make: Callable[..., CodeType], arguments: tuple[object, ...], file: str) -> CodeType:
    return make(*arguments).replace(co_filename=file)
