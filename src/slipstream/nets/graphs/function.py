"""A function that runs as a compiled graph wherever that has been shown to compute what eager torch does."""

from __future__ import annotations

import threading
import time
import warnings
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path
from types import CodeType

import numpy as np
import torch
from torch import Tensor

from slipstream.nets.graphs.checks import Results, explain_obstacle, find_difference, require_same
from slipstream.nets.graphs.host_calls import HOST_CALLS
from slipstream.nets.graphs.python_calls import watch_calls
from slipstream.nets.graphs.python_state import PythonState
from slipstream.nets.graphs.recording import Recording, read_tensor
from slipstream.nets.graphs.source import Source
from slipstream.nets.own.sampling import watch_distributions
from slipstream.system.generator_lock import GLOBAL_GENERATORS
from slipstream.varying import Untraceable
from slipstream.warning import Recipient, warn

MAX_VARIANTS = 4
MAX_FLOP_PER_OPERATION = 1e6  # above it, arithmetic takes five times as long as the calls that compiling saves
TOLERANCES = {"float32": 1e-3, "bfloat16": 0.1}  # of the difference from eager torch, relative to each result's norm
RECORDING = threading.Lock()  # torch's tracer has global state


@dataclass(frozen=True)
class Compilation:
    """What a worker says about compiling.

    Attributes:
        is_forced: the user has asked for it, whether or not it gains.
        precision: of the arithmetic.
        has_kernels: a graph may call them.
        log: the worker's.
        obtain_library: returns the compiled form of a source, or raises why there is none.
        show_work: tells the parent that the worker compiles, for the duration of its context.
        algorithm: the name of its module.
        roots: the objects through which the user's code reads Python values; see `PythonState`.
    """

    is_forced: bool
    precision: str
    has_kernels: bool
    log: Recipient
    obtain_library: Callable[[Source], Path]
    show_work: Callable[[], AbstractContextManager[None]]
    algorithm: str
    roots: Mapping[str, object]


class Graph:
    """A compiled graph with its inputs."""

    def __init__(self, library: Path, recording: Recording) -> None:
        self.runner = torch._C._aoti.AOTIModelContainerRunnerCpu(str(library), 1)  # type: ignore[call-arg]
        self.recording = recording

    def run(self) -> list[Tensor]:
        """Compute the outputs for the present call."""
        recording = self.recording
        HOST_CALLS.set(recording.host_calls)
        return self.runner.run([read_tensor(read) for read, _ in recording.feeds] + recording.constants)


class NoGain(Untraceable):
    """The graph could be compiled, but would be no faster."""


class GraphFunction(ABC):
    """Keeps one graph for each set of assumptions that calls have met."""

    title: str

    def __init__(self, compilation: Compilation) -> None:
        self.compilation = compilation
        self.variants: list[tuple[Recording, Graph | None]] = []
        self.functions: dict[CodeType, dict[str, object]] = {}  # that the graphs replace; see `Calls`
        self.state: PythonState | None = None  # that the graphs have read
        self.is_abandoned = False

    @abstractmethod
    def record(self, recording: Recording) -> Source:
        """Record the present call, and leave no trace of that."""

    @abstractmethod
    def rehearse(self, graph: Graph | None) -> Results:
        """Compute the present call by a graph, or else by eager torch, and leave no trace of that."""

    def find_graph(self) -> Graph | None:
        """Return the graph for the present call, which is made at the first such call; None: torch is eager."""
        if self.state is not None and (name := self.state.find_change()):
            self._warn(f"{name} changes during the run, which a graph would not follow")
            self.state, self.is_abandoned = None, True
        if self.is_abandoned:
            return None
        for recording, graph in self.variants:
            if recording.holds():
                return graph
        return self.add_variant() if len(self.variants) < MAX_VARIANTS else None

    def add_variant(self) -> Graph | None:
        """Record, compile and verify the present call, and log the outcome."""
        log, begun = self.compilation.log, time.perf_counter()
        recording = Recording(self.compilation.has_kernels)
        graph = None
        with torch.random.fork_rng(devices=[]), self.compilation.show_work():
            expected = self.rehearse(None)  # its errors are the user's
            if any(each.ndim and np.isnan(each).any() for each in expected.values()):
                return None  # nothing could be verified
            try:
                graph = self._make_graph(recording, expected)
                log("info", f"{self.title} is compiled, which took {time.perf_counter() - begun:.1f} s")
            except NoGain as reason:
                log("info", f"{self.title} is not compiled, as {reason}")
            except Exception as error:  # whatever torch cannot trace, it still computes eagerly
                self._warn(explain_obstacle(error))
        self.variants.append((recording, graph))
        return graph

    def _warn(self, reason: str) -> None:
        warn("speed", f"compile: {self.title} runs in eager torch, as {reason}", self.compilation.log)

    def _make_graph(self, recording: Recording, expected: Results) -> Graph:
        with watch_calls(self.compilation.algorithm) as calls:  # not the first call, whose imports read files
            repeated = self.rehearse(None)
        if find_difference(repeated, expected, tolerance=0):
            raise Untraceable("two calls give different results: it draws random numbers, or keeps a state")
        if calls.impure:
            raise Untraceable(f"it calls {calls.impure}, whose result a graph would keep for ever")
        self.functions |= calls.functions
        with GLOBAL_GENERATORS:
            state = PythonState(self.compilation.roots, self.functions)
            self.rehearse(None)
            require_same(state)
            with RECORDING, watch_distributions(), warnings.catch_warnings(action="ignore"):
                try:
                    source = self.record(recording)
                    require_same(state)
                finally:
                    state.restore()
        if recording.flop > MAX_FLOP_PER_OPERATION * source.operations and not self.compilation.is_forced:
            raise NoGain("its time goes into products and convolutions, which compiling does not speed up")
        graph = Graph(self.compilation.obtain_library(source), recording)
        if name := find_difference(self.rehearse(graph), expected, TOLERANCES[self.compilation.precision]):
            raise Untraceable(f"the compiled graph differs from it in {name}")
        self.state = state
        return graph
