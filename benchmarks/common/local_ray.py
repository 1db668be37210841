"""Keeps the head of a Ray cluster, which a benchmark or a test starts, from calling any other machine."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from unittest import mock

from slipstream.tools.federate.local_ray import prepare_head


@contextmanager
def keep_ray_local() -> Iterator[None]:
    """Give the processes that start meanwhile a home folder whose cluster file spares Ray its cloud detection."""
    with prepare_head() as variables, mock.patch.dict(os.environ, variables):
        yield
