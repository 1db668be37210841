"""Pickles a job for another process."""

from __future__ import annotations

import inspect
import io
from contextlib import suppress
from operator import attrgetter

from slipstream.envs.factories import FILE_MODULES, import_env_module
from slipstream.system.code_pickler import CodePickler

ATTEMPTS = 5


class JobPickler(CodePickler):
    """Sends a class or function of `FILE.py:NAME` by its file, which the other process then imports."""

    def reducer_override(self, value: object) -> object:
        """See `pickle.Pickler.reducer_override`."""
        if (inspect.isclass(value) or inspect.isfunction(value)) and value.__module__ in FILE_MODULES:
            module = FILE_MODULES[value.__module__]
            with suppress(AttributeError):  # a local one travels by value
                if attrgetter(value.__qualname__)(module) is value:
                    return _import_definition, (module.__file__, value.__qualname__)
        return super().reducer_override(value)


def pickle_job(value: object) -> bytes:
    """Pickle a function with its arguments, or a part of them."""
    for _ in range(ATTEMPTS - 1):
        try:
            return _dump_value(value)
        except RuntimeError as error:  # a worker that is a thread may fill the caches of the same objects
            if "during iteration" not in str(error):
                raise
    return _dump_value(value)


def _dump_value(value: object) -> bytes:
    JobPickler(buffer := io.BytesIO()).dump(value)
    return buffer.getvalue()


def _import_definition(file: str, name: str) -> object:
    return attrgetter(name)(import_env_module(file, name))
