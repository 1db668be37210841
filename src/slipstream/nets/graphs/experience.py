"""Stand-ins for the experience of `nets/tensors.py`, through which a recorded loss reads that of each later call."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, NoReturn

import numpy as np
from torch import Tensor

from slipstream.nets.graphs.recording import Argument, Recording
from slipstream.nets.tensors import BatchTensors, RolloutTensors, SequenceTensors
from slipstream.nets.transfers import CPU
from slipstream.rollout import Array, Batch, Rollout
from slipstream.varying import Untraceable, Varying


@dataclass
class Call:
    """The arguments of a loss that change: a rollout, a batch or a minibatch of arrays, and the steps of the run."""

    experience: Any = None
    steps: int = 0


class Unreadable:
    """Stands for an attribute that a loss may pass on, but not use."""

    def __init__(self, name: str) -> None:
        self.name = name

    def _refuse(self, *_: object) -> NoReturn:
        raise Untraceable(f"it uses the attribute {self.name} of its experience, which is no tensor")

    __getattr__ = __bool__ = __eq__ = _refuse
    __hash__ = None  # type: ignore[assignment]


class CurrentHost:
    """The arrays of the present call. Only a scan may read them, as it is the only Python code that runs again."""

    __slots__ = ("_call", "_recording")

    def __init__(self, call: Call, recording: Recording) -> None:
        self._call = call
        self._recording = recording

    def __getattr__(self, name: str) -> object:
        if self._recording.is_active:
            raise Untraceable(f"it reads host.{name} outside a scan")
        return getattr(self._call.experience, name)


class StandIn:
    """Answers each attribute with an input of the graph, or with a value that the graph then assumes."""

    def __init__(self, call: Call, recording: Recording) -> None:
        self.host: Any = CurrentHost(call, recording)
        self.device = CPU
        self.td_errors: Tensor | None = None
        self._call = call
        self._recording = recording
        kinds: dict[object, type] = {Rollout: RolloutTensors, Batch: BatchTensors}
        self._kind = kinds.get(recording.assume(lambda: type(call.experience)), SequenceTensors)
        self._varying = ("version", "steps") if self._kind is BatchTensors else ("version", "steps", "samples")

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        """For `isinstance`, by which a loss tells transitions from sequences."""
        return self._kind

    def __getattr__(self, name: str) -> object:
        call, recording = self._call, self._recording

        def read() -> Any:
            return getattr(call.experience, name)

        value = read()
        if isinstance(value, np.ndarray):
            recording.assume(lambda: _describe_array(read()))
            value = recording.feed_array(read)
        elif name in self._varying:
            value = Varying(read, recording)
        elif value is None:
            recording.assume(lambda: read() is None)
        elif isinstance(value, int):
            recording.assume(read)
        else:
            value = Unreadable(name)
        vars(self)[name] = value
        return value

    def set_errors(self, error: Tensor) -> None:
        """Make the TD errors an output of the graph."""
        self.td_errors = error.detach()

    def observations(self) -> Tensor:
        """See `RolloutTensors.observations`."""
        call = self._call
        self._recording.assume(lambda: _describe_array(call.experience.obs))
        return self._recording.feed_array(lambda: call.experience.observations(planar=True))

    def scan(self, recursion: Callable[..., Sequence[Array]], *inputs: Tensor) -> list[Tensor]:
        """See `RolloutTensors.scan`."""
        return self._recording.call_host(recursion, inputs)

    def estimate(self, recursion: Callable[..., Sequence[Array]], *inputs: Tensor) -> list[Tensor]:
        """See `RolloutTensors.estimate`."""
        return self.scan(partial(recursion, self.host), *inputs)

    def sample_normal(self, *shape: int) -> Tensor:
        """See `BatchTensors.sample_normal`."""
        call = self._call
        return self._recording.feed_array(lambda: call.experience.rng.standard_normal(shape, dtype=np.float32))


def _describe_array(array: Array | None) -> object:
    return None if array is None else (array.shape, array.dtype)


def list_minibatch_arguments(call: Call, recording: Recording) -> dict[str, Argument]:
    """Describe the arrays of a minibatch. A feed-forward policy's has the valid steps, whose number varies."""

    def read(name: str) -> Array:
        return call.experience[name]  # type: ignore[no-any-return]

    def describe_arrays() -> object:
        return {name: (a.dtype, a.ndim, a.shape[2:], a.size == 0) for name, a in call.experience.items()}

    state = call.experience.get("state")
    if state is None or state.size or recording.assume(lambda: len(read("state")) < 2):
        recording.assume(lambda: {name: _describe_array(array) for name, array in call.experience.items()})
        return {name: Argument(partial(read, name)) for name in sorted(call.experience)}
    axes = {name: _find_varying_axis(name, array, len(state)) for name, array in call.experience.items()}
    recording.assume(describe_arrays)
    return {name: Argument(partial(read, name), axis) for name, axis in sorted(axes.items())}


def _find_varying_axis(name: str, array: Array, rows: int) -> int:
    if name == "state":
        return 0
    if array.shape[:2] != (1, rows):
        raise Untraceable(f"the entry {name} of its minibatch is not [1, samples, ...]")
    return 1
