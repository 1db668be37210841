"""Imports JAX and its libraries with the settings that several processes on one machine need."""

from __future__ import annotations

import functools
import importlib
import io
import os
import sys
from typing import Any

from slipstream.config.machine import list_jax_defaults

ON_CPU = ("gymnax", "jaxmarl")  # their steps are too small for a GPU to pay


@functools.cache
def import_library(name: str) -> Any:
    """Import JAX or a library of it. The user's own settings hold."""
    if name.partition(".")[0] in ON_CPU:
        os.environ.setdefault("JAX_PLATFORMS", "cpu")
    for variable, value in list_jax_defaults().items():
        os.environ.setdefault(variable, value)
    jax = importlib.import_module("jax")
    if jax.config.jax_compilation_cache_dir is None:  # it was imported before
        jax.config.update("jax_compilation_cache_dir", os.environ["JAX_COMPILATION_CACHE_DIR"])
    # JaxMARL prints which of its environments are missing, and resets the streams to those of the interpreter's start
    streams = {key: getattr(sys, key) for key in ("stdout", "__stdout__", "stderr")}
    vars(sys).update(dict.fromkeys(("stdout", "__stdout__"), io.StringIO()))
    try:
        return importlib.import_module(name)
    finally:
        vars(sys).update(streams)
