"""Runs a function of fixed tensors as a CUDA graph, for as long as that computes what eager torch does."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Hashable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from dataclasses import dataclass, field
from typing import cast

import torch
from torch import Tensor, nn

from slipstream.assembly.worker_context import WorkerContext
from slipstream.errors import limit_of
from slipstream.nets.graphs.checks import Results, explain_obstacle, find_difference, require_same
from slipstream.nets.graphs.python_calls import watch_calls
from slipstream.nets.graphs.python_state import PythonState
from slipstream.nets.transfers import download
from slipstream.varying import Untraceable, Varying
from slipstream.warning import warn
from slipstream.workers.device.lanes import Lane

TOLERANCE = 0.02  # of each result's norm; the kernels are the same, but the order of their sums is not
CHECK_FACTOR = 16  # a graph is compared again when it has made so many times its calls,
MAX_CHECK_INTERVAL = 20_000  # or so many further ones
MAX_VARIANTS = 4
MAX_NUMBERS = 128  # that change between calls, in all graphs together
Outputs = dict[str, Tensor]
Vary = Callable[[Callable[[], int]], int]
"""Takes what reads a number that changes between calls, and returns what a function computes with."""
Function = Callable[[Vary], Outputs]


@dataclass
class Graph:
    """A captured call. It serves the calls in which each of its `assumptions` reads the same value."""

    assumptions: list[tuple[Callable[[], object], object]] = field(default_factory=list)
    replay: Callable[[], None] = lambda: None
    outputs: Outputs = field(default_factory=dict)
    python_state: PythonState | None = None
    calls: int = 0
    next_check: int = 1


class Graphs:
    """The graphs of one lane. They share their memory, so the outputs of one last only until the next call.

    Attributes:
        state: the tensors that a call both reads and writes.
        numbers: the changing numbers on the device; the caller uploads `read_numbers` there before its calls.
        exclusion: keeps the other thread from the device, whose generator a capture needs for itself.
    """

    def __init__(self, title: str, lane: Lane, context: WorkerContext, networks: Sequence[nn.Module]) -> None:
        self.title = title
        self.lane = lane
        self.context = context
        loss = context.run.traits.loss
        self.roots = {"policy": list(networks), "function": inspect.unwrap(loss), "loss": vars(loss)}
        self.algorithm = inspect.unwrap(loss).__module__
        self.state: Sequence[Tensor] = ()
        self.numbers = torch.zeros(0)
        self.exclusion: AbstractContextManager[object] = nullcontext()
        self.is_eager = not lane.is_cuda
        self.pool = None if self.is_eager else torch.cuda.graph_pool_handle()
        self.variants: dict[Hashable, list[Graph]] = {}
        self.feeds: list[Callable[[], float]] = []
        self.capturing = Graph()

    def assume(self, read: Callable[[], object]) -> object:
        """See `Recorder.assume`."""
        self.capturing.assumptions.append((read, value := read()))
        return value

    def feed_number(self, read: Callable[[], float]) -> Tensor:
        """See `Recorder.feed_number`."""
        if len(self.feeds) == len(self.numbers):
            raise Untraceable("it has too many numbers that change")
        self.feeds.append(read)
        return self.numbers[len(self.feeds) - 1]

    def read_numbers(self) -> list[float]:
        """Return the present values of the first `numbers`."""
        return [] if self.is_eager else [read() for read in self.feeds]

    def run(self, key: Hashable, function: Function) -> Outputs:
        """Make one call. Calls with the same `key` must enqueue the same operations."""
        if self.is_eager:
            return function(_read_now)
        variants = self.variants.setdefault(key, [])
        graph = next((each for each in variants if all(read() == value for read, value in each.assumptions)), None)
        if graph is None or graph.calls >= graph.next_check:
            with self.exclusion:
                return self._run_checked(variants, graph, function)
        graph.calls += 1
        graph.replay()
        return graph.outputs

    def _run_checked(self, variants: list[Graph], graph: Graph | None, function: Function) -> Outputs:
        """Compute the call both ways, and capture it first if it is new."""
        with self._undo():
            expected = _download_outputs(function(_read_now))  # its errors are the user's
        try:
            if graph is None:
                if len(variants) == MAX_VARIANTS:
                    raise Untraceable("it branches on a number that changes")
                variants.append(graph := self._capture(function))
            with self._undo():
                graph.replay()
                found = _download_outputs(graph.outputs)
            if name := find_difference(found, expected, TOLERANCE):
                raise Untraceable(f"the graph differs from it in {name}")
            if name := cast(PythonState, graph.python_state).find_change():
                raise Untraceable(f"{name} changes during the run, which a graph would not follow")
        except Exception as error:  # whatever torch cannot capture, it still computes eagerly
            if limit_of(error):
                raise
            warn("speed", f"{self.title} runs in eager torch, as {explain_obstacle(error)}", self.context.log)
            self.is_eager = True
            self.variants.clear()
            return function(_read_now)
        graph.calls += 1
        graph.next_check = min(CHECK_FACTOR * graph.calls, graph.calls + MAX_CHECK_INTERVAL)
        graph.replay()
        return graph.outputs

    @contextmanager
    def _undo(self) -> Iterator[None]:
        """Leave the state as it is, and the generator too, unless the other thread may use that meanwhile."""
        saved = [tensor.clone() for tensor in self.state]
        generator = torch.cuda.get_rng_state(self.lane.device)
        try:
            yield
        finally:
            for tensor, values in zip(self.state, saved, strict=True):
                tensor.copy_(values)
            if not isinstance(self.exclusion, nullcontext):
                torch.cuda.set_rng_state(generator, self.lane.device)

    def _capture(self, function: Function) -> Graph:
        """A capture that fails halfway may spoil the context, so an eager call looks for the usual causes first."""
        with self._undo(), _refuse_waits(), watch_calls(self.algorithm) as calls:
            function(_read_now)
        if calls.impure:
            raise Untraceable(f"it calls {calls.impure}, whose result a graph would keep for ever")
        python_state = PythonState(self.roots, calls.functions)
        self.capturing = graph = Graph(python_state=python_state)
        captured = torch.cuda.CUDAGraph()
        captured.capture_begin(self.pool, capture_error_mode="thread_local")
        try:
            graph.outputs = function(lambda read: cast(int, Varying(read, self)))
        except BaseException:
            self._abandon_capture(captured)
            raise
        captured.capture_end()
        require_same(python_state)
        graph.replay = captured.replay
        if numbers := self.read_numbers():
            self.numbers[: len(numbers)] = torch.tensor(numbers, device=self.lane.device)
        return graph

    def _abandon_capture(self, captured: torch.cuda.CUDAGraph) -> None:
        """After a spoiled capture, only a whole one releases the generator."""
        with suppress(RuntimeError):
            captured.capture_end()
        whole = torch.cuda.CUDAGraph()
        whole.capture_begin(capture_error_mode="thread_local")
        torch.zeros(1, device=self.lane.device)
        whole.capture_end()


def _read_now(read: Callable[[], int]) -> int:
    return read()


def _download_outputs(outputs: Outputs) -> Results:
    return dict(zip(outputs, (array.copy() for array in download(list(outputs.values()))), strict=True))


@contextmanager
def _refuse_waits() -> Iterator[None]:
    before = torch.cuda.get_sync_debug_mode()
    torch.cuda.set_sync_debug_mode("error")
    try:
        yield
    except RuntimeError as error:
        if "synchronizing" not in str(error):
            raise
        reason = "the host waits for the device, as it does for .item(), a mask as an index, or a copy from NumPy"
        raise Untraceable(reason).with_traceback(error.__traceback__) from None
    finally:
        torch.cuda.set_sync_debug_mode(before)
