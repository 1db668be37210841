"""A strict imitation of CUDA or MPS on the CPU, which counts transferred bytes and host synchronizations.

As on the hardware, these fail: operands on both sides, NumPy views, a CPU generator, use after a fork, and float64 or
pinned memory with MPS. An asynchronous download holds NaN until the stream is synchronized, and an upload on another
stream must be awaited and recorded. As with cuDNN, an RNN needs a contiguous state, and has no gradient in `eval()`
mode and no second derivative. A CUDA graph records torch's operations and changes nothing; its replay runs them on
the same memory, without the Python code. A capture refuses a wait, and a copy from or to pageable memory. It does
not imitate cuDNN's arithmetic, autocast, memory limits or speed.
"""

from __future__ import annotations

import os
import threading
import time
from collections import Counter
from contextlib import contextmanager, nullcontext
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import torch
from torch import Tensor
from torch.overrides import TorchFunctionMode
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_map_only

__name__ = "torch.simulated_gpu"  # the checks of a graph are to take this code for torch's, and not for the user's
SITE = Path(__file__).with_name("with_gpu")
# Their result, or its shape, depends on the data.
BLOCKING = {"item", "tolist", "__bool__", "__float__", "__int__", "__index__", "nonzero", "equal", "unique"}
RNNS = {"lstm", "gru", "rnn_tanh", "rnn_relu"}
UNCHECKED = {
    "__set__",
    "untyped_storage",
    "_parse_to",
    "_has_compatible_shallow_copy_type",
    "backward",
    "grad",
    "device",
    "set_",
}


def tags(tensor):
    """The simulation's notes on a tensor's memory, which its views share."""
    return vars(tensor.untyped_storage())


def is_remote(tensor):
    return "remote" in tags(tensor)


def find_tensors(values):
    for value in values:
        if isinstance(value, Tensor):
            yield value
        elif isinstance(value, list | tuple):
            yield from find_tensors(value)


def run_as_cudnn(function, inputs, *arguments):
    """Run an RNN, and refuse what `aten/src/ATen/native/cudnn/RNN.cpp` and the table of derivatives do."""
    is_packed = not isinstance(arguments[2], bool)
    state, is_training = arguments[is_packed], arguments[5 + is_packed]
    if not all(part.is_contiguous() for part in find_tensors([state])):
        raise RuntimeError("rnn: hx is not contiguous")

    def refuse_second_derivative(_):
        raise NotImplementedError("Double backwards is not supported for CuDNN RNNs")

    def watch_gradient(gradient):
        if gradient.requires_grad:
            gradient.register_hook(refuse_second_derivative)

    def refuse_gradient(_):
        raise RuntimeError("cudnn RNN backward can only be called in training mode")

    inputs = inputs.view_as(inputs)  # the hook is to see only the gradient through this RNN
    if inputs.requires_grad and torch.is_grad_enabled():
        inputs.register_hook(watch_gradient)
    with torch.backends.mkldnn.flags(enabled=False):  # its workspace holds addresses, which a replay would copy
        results = function(inputs, *arguments)
    for result in results:
        if result.requires_grad and not is_training:
            result.register_hook(refuse_gradient)
    return results


class Stream:
    def __init__(self, gpu, priority=None):
        """One with a `priority` is a thread's own, and not one for uploads."""
        self.gpu, self.uploads, self.downloads = gpu, [], []
        self.is_lane, self.waits = priority is not None, 0

    def wait_stream(self, other):
        while other.uploads:
            other.uploads.pop()["missing"].discard("wait_stream")

    def synchronize(self):
        self.gpu.count_wait()
        self.waits += 1
        self.finish(len(self.downloads))

    def finish(self, count):
        with torch._C.DisableTorchFunction():
            for index, (destination, values) in enumerate(self.downloads[:count]):
                if not any(
                    later.data_ptr() == destination.data_ptr() for later, _ in self.downloads[index + 1 : count]
                ):
                    destination.copy_(values)
        del self.downloads[:count]


class Event:
    """The device is behind the host: the first query finds the work unfinished."""

    def __init__(self, **options):
        self.queries = 0

    def record(self, stream):
        self.stream, self.pending, self.time = stream, list(stream.downloads), time.perf_counter()
        self.waits = stream.waits

    def query(self):
        self.queries += 1 + (self.stream.waits > self.waits)
        if self.queries > 1:
            self.finish()
        return self.queries > 1

    def synchronize(self):
        self.stream.gpu.count_wait()
        self.finish()

    def finish(self):
        self.stream.finish(sum(any(each is own for own in self.pending) for each in self.stream.downloads))

    def elapsed_time(self, end):
        return 1000 * (end.time - self.time)


class Graph(TorchDispatchMode):
    def __init__(self, gpu):
        super().__init__()
        self.gpu, self.steps, self.saved, self.made, self.is_paused = gpu, [], {}, set(), False

    def capture_begin(self, pool=None, capture_error_mode="global"):
        if not self.gpu.local.streams[-1].is_lane:
            raise RuntimeError("CUDA graphs must be captured on a non-default stream")
        self.generator = torch.get_rng_state()
        self.gpu.local.graph = self
        self.__enter__()

    def capture_end(self):
        self.__exit__(None, None, None)
        self.gpu.local.graph = None
        with torch._C.DisableTorchFunction():
            for storage, values in self.saved.values():
                storage.copy_(values)
        self.saved = {}
        torch.set_rng_state(self.generator)

    @contextmanager
    def pause(self):
        """Run what a graph does not record, as the work of the host."""
        before, self.is_paused = self.is_paused, True
        try:
            yield
        finally:
            self.is_paused = before

    def __torch_dispatch__(self, function, types, arguments=(), options=None):
        options = options or {}
        with torch._C.DisableTorchFunction():
            if self.is_paused or function.is_view:
                return function(*arguments, **options)
            named = dict(zip((each.name for each in function._schema.arguments), arguments, strict=False)) | options
            written = [each.name for each in function._schema.arguments if each.alias_info and each.alias_info.is_write]
            for tensor in find_tensors([named.get(name) for name in written]):
                storage = tensor.untyped_storage()
                if storage.data_ptr() not in self.made and storage.data_ptr() not in self.saved:
                    self.saved[storage.data_ptr()] = storage, storage.clone()
            result = function(*arguments, **options)
            if torch.Tag.inplace_view in function.tags:
                return result
            outputs = [] if written else list(find_tensors([result]))
            self.made |= {tensor.untyped_storage().data_ptr() for tensor in outputs}
            arguments, options, outputs = tree_map_only(Tensor, view_memory, (arguments, options, outputs))
            self.steps.append(partial(repeat_operation, function, arguments, options, outputs))
        return result

    def replay(self):
        self.gpu.counts["launches"] += 1
        with torch._C.DisableTorchFunction(), torch.no_grad():
            for step in self.steps:
                step()


def view_memory(tensor):
    """A kernel keeps addresses and strides, whatever becomes of the tensor."""
    return torch.empty(0, dtype=tensor.dtype).set_(
        tensor.untyped_storage(), tensor.storage_offset(), tensor.shape, tensor.stride()
    )


def repeat_operation(function, arguments, options, outputs):
    for output, values in zip(outputs, find_tensors([function(*arguments, **options)]), strict=False):
        output.copy_(values)


class SimulatedGpu(TorchFunctionMode):
    """It takes effect in each thread that has asked torch which devices there are."""

    def __init__(self, kind="cuda"):
        super().__init__()
        self.device, self.counts, self.seeds = torch.device(kind, 0), Counter(), []
        self.owner, self.local, self.registered = None, threading.local(), {}

    def install(self, patch):
        """Replace torch's functions by means of `patch(object, name, value)`."""
        cuda = self.device.type == "cuda"
        patch(torch.cuda, "device_count", lambda: self.enter() or int(cuda))
        patch(torch.backends.mps, "is_available", lambda: not cuda)
        patch(torch.cuda if cuda else torch.mps, "manual_seed", self.seeds.append)
        if cuda:
            patch(torch.cuda, "set_device", lambda device: self.claim())
            patch(torch.cuda, "Stream", lambda device, priority=None: Stream(self, priority))
            patch(torch.cuda, "Event", Event)
            patch(torch.cuda, "CUDAGraph", lambda: Graph(self))
            patch(torch.cuda, "graph_pool_handle", object)
            patch(torch.cuda, "synchronize", lambda device=None: self.local.streams[-1].synchronize())
            patch(torch.cuda, "memory_reserved", lambda device: 2**20)
            patch(torch.cuda, "get_rng_state", lambda device: torch.get_rng_state())
            patch(torch.cuda, "set_rng_state", lambda state, device: torch.set_rng_state(state))
            patch(torch.cuda, "get_sync_debug_mode", lambda: self.local.sync_mode)
            patch(torch.cuda, "set_sync_debug_mode", partial(setattr, self.local, "sync_mode"))
            runtime = SimpleNamespace(
                cudaHostRegister=self.register, cudaHostUnregister=lambda address: self.registered.pop(address, 0)
            )
            patch(torch.cuda, "cudart", lambda: runtime)
            patch(torch.cuda, "current_stream", lambda device=None: self.local.streams[-1])
            patch(torch.cuda, "stream", self.use_stream)
            patch(Tensor, "record_stream", lambda tensor, stream: tags(tensor)["missing"].discard("record_stream"))
            patch(torch.backends.cudnn, "is_acceptable", lambda tensor: False)

    def enter(self):
        if not vars(self.local):
            self.local.streams, self.local.graph, self.local.sync_mode = [Stream(self)], None, 0
            self.__enter__()

    def leave(self):
        if vars(self.local):
            vars(self.local).clear()
            self.__exit__(None, None, None)

    @contextmanager
    def use_stream(self, stream):
        self.local.streams.append(stream)
        try:
            yield
        finally:
            self.local.streams.pop()

    def claim(self):
        if self.owner is None and (folder := os.environ.get("SIMULATED_GPU_CONTEXTS")):
            (Path(folder) / str(os.getpid())).touch()
        self.owner = self.owner or os.getpid()
        if self.owner != os.getpid():
            raise RuntimeError("Cannot re-initialize CUDA in forked subprocess")

    def tag(self, tensor, what="remote"):
        self.claim()
        if self.device.type == "mps" and (tensor.dtype == torch.float64 or what == "pinned"):
            raise TypeError(f"MPS has no {what} {tensor.dtype}")
        tags(tensor)[what] = True
        return tensor

    def register(self, address, size, flags):
        self.claim()
        self.registered[address] = size
        return 0

    def is_pinned(self, tensor):
        is_registered = any(0 <= tensor.data_ptr() - address < size for address, size in self.registered.items())
        return is_registered or "pinned" in tags(tensor)

    def count_wait(self):
        if self.local.graph is not None:
            raise RuntimeError("CUDA error: operation not permitted when stream is capturing")
        if self.local.sync_mode == "error":
            raise RuntimeError("called a synchronizing CUDA operation")
        self.counts["synchronizations"] += 1

    def count_transfer(self, tensor, blocking=True, is_download=False):
        if blocking and tensor.numel():
            self.count_wait()
        self.counts["bytes"] += tensor.nbytes
        self.counts["downloaded bytes" if is_download else "uploaded bytes"] += tensor.nbytes
        self.counts["downloads" if is_download else "uploads"] += 1

    def copy_across(self, destination, source, non_blocking=False):
        """Imitate `copy_` between the sides. A graph repeats it."""
        is_download, graph = is_remote(source), self.local.graph
        is_direct = non_blocking and self.is_pinned(destination if is_download else source)

        def copy():
            self.count_transfer(destination, not is_direct, is_download)
            if is_direct and is_download:
                stream = self.local.streams[-1]
                if not any(each.data_ptr() == destination.data_ptr() for each, _ in stream.downloads):
                    destination.fill_(torch.nan if destination.is_floating_point() else 0)
                stream.downloads.append((destination, source.clone()))
            else:
                destination.copy_(source)

        if graph is not None and is_direct:
            graph.steps.append(copy)
        else:
            self.counts["launches"] += 1
            copy()
        return destination

    def transfer(self, tensor, non_blocking):
        """Copy a tensor to the other side. An upload from pageable memory may block."""
        copy, streams = tensor.clone(), self.local.streams
        self.count_transfer(
            tensor, not (non_blocking and (is_remote(tensor) or self.is_pinned(tensor))), is_remote(tensor)
        )
        self.counts["launches"] += 1
        if copy.requires_grad:
            copy.register_hook(lambda gradient: None if gradient is None else self.count_transfer(gradient))
        if not is_remote(tensor):
            if len(streams) > 1 and not streams[-1].is_lane:
                tags(copy)["missing"] = {"wait_stream", "record_stream"}
                streams[-1].uploads.append(tags(copy))
            return self.tag(copy)
        if non_blocking:
            streams[-1].downloads.append((copy, copy.clone()))
            copy.fill_(torch.nan if copy.is_floating_point() else 0)
        return copy

    def convert(self, tensor, *arguments, **options):
        """Imitate `Tensor.to`."""
        device, dtype, non_blocking, _ = torch._C._nn._parse_to(*arguments, **options)
        model = next(find_tensors(arguments), None if device else tensor)
        remote = device.type != "cpu" if model is None else is_remote(model)
        tensor = tensor if remote == is_remote(tensor) else self.transfer(tensor, non_blocking)
        tensor = tensor.to(dtype) if dtype else tensor
        return self.tag(tensor) if remote else tensor

    def __torch_function__(self, function, types, arguments=(), options=None):
        name, options = function.__name__, dict(options or {})
        if name == "__get__":
            remote = {"device": self.device, "is_cpu": False, f"is_{self.device.type}": True}
            attribute = getattr(function.__self__, "__name__", "")
            return remote[attribute] if attribute in remote and is_remote(arguments[0]) else function(*arguments)
        if name in UNCHECKED:
            return function(*arguments, **options)
        if name in ("to", "cpu"):
            return self.convert(*arguments, *["cpu"] * (name == "cpu"), **options)
        if name == "pin_memory":
            return self.tag(arguments[0].clone(), "pinned")
        if options.pop("pin_memory", False):
            return self.tag(function(*arguments, **options), "pinned")
        if str(options.get("device")).startswith(self.device.type):
            made = function(*arguments, **options | {"device": "cpu"})
            return self.transfer(made, False) if name in ("tensor", "as_tensor") else self.tag(made)
        operands = list(find_tensors([*arguments, *options.values()]))
        if not any(map(is_remote, operands)):
            with nullcontext() if self.local.graph is None else self.local.graph.pause():
                return function(*arguments, **options)
        if name == "copy_" and is_remote(operands[0]) != is_remote(operands[1]):
            return self.copy_across(*arguments, **options)
        self.check(name, operands, options, list(find_tensors(arguments[1:2])))
        if name in RNNS and self.device.type == "cuda" and torch.backends.cudnn.enabled:
            function = partial(run_as_cudnn, function)
        result = function(*arguments, **options)
        inputs = {tensor.untyped_storage().data_ptr() for tensor in operands}
        is_new = any(tensor.untyped_storage().data_ptr() not in inputs for tensor in find_tensors([result]))
        is_in_place = (name.endswith("_") and not name.endswith("__")) or name.startswith(("__i", "__setitem"))
        self.counts["launches"] += self.local.graph is None and (is_new or is_in_place)
        if name not in ("copy_", "expand_as", "view_as"):
            for tensor in find_tensors([result]):
                self.tag(tensor)
        return result

    def check(self, name, operands, options, keys):
        """Refuse and count as the hardware would, for an operation with an operand on the device."""
        if name in ("numpy", "__array__"):
            raise TypeError(f"can't convert {self.device} device type tensor to numpy")
        if options.get("generator") is not None:
            raise RuntimeError(f"Expected a '{self.device.type}' device type for generator but found 'cpu'")
        if missing := [call for tensor in operands for call in tags(tensor).get("missing", ())]:
            raise RuntimeError(f"{name} uses a tensor of another stream without {missing}")
        local, indexes = [tensor for tensor in operands if not is_remote(tensor)], name.endswith("etitem__")
        if indexes and is_remote(operands[0]):
            for tensor in local:
                self.count_transfer(tensor)
        elif any(tensor.dim() for tensor in local) and name not in ("expand_as", "view_as"):
            raise RuntimeError(f"{name}: expected all tensors to be on the same device")
        by_mask = indexes and any(tensor.dtype == torch.bool for tensor in keys)
        if name in BLOCKING or by_mask or (name == "where" and local):
            self.count_wait()
