"""What both updaters on a device share: the optimizer, the server, one gradient, and the metrics."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, nullcontext
from time import perf_counter
from typing import cast

import torch
from torch import Tensor

from slipstream.assembly.normalization import get_moment_sizes
from slipstream.assembly.updates import make_optimizer
from slipstream.errors import ConfigError, format_one_line
from slipstream.nets.graphs.checks import locate_error
from slipstream.nets.own.sampling import watch_distributions
from slipstream.nets.tensors import Terms
from slipstream.nets.tf32 import allow_tf32
from slipstream.store.clipping import count_clipping
from slipstream.store.counters import Counter
from slipstream.store.messages import find_active_senders
from slipstream.store.parameters import Store
from slipstream.workers.device.frames import Frames
from slipstream.workers.device.lanes import Lane
from slipstream.workers.device.optimizer import DeviceOptimizer
from slipstream.workers.device.server import Server
from slipstream.workers.learner import Learner
from slipstream.workers.updates.autograd import Backward

OTHER_DEVICE = re.compile(r"on the same device|Input type .* and weight type|Placeholder storage|convert \S+ device")


@contextmanager
def _refuse_host_tensors(name: str) -> Iterator[None]:
    """A successor would fail in the same way, so the run ends at once."""
    try:
        yield
    except (RuntimeError, TypeError) as error:
        if not OTHER_DEVICE.search(str(error)):
            raise
        raise ConfigError(
            f"device: on {name}, the network or the loss uses a tensor of the CPU{locate_error(error)} "
            f"({format_one_line(error)}). Make each tensor on the device of the input, as by device=x.device, and call "
            ".cpu() before .numpy(); or use device: cpu"
        ) from error


class DeviceUpdater:
    """The base of an `Updater` in the process that owns the device. Its snapshot is ahead of the store."""

    def __init__(self, learner: Learner, store: Store) -> None:
        self.learner = learner
        self.store = store
        self.context = learner.context
        self.run = learner.context.run
        self.policy = learner.policy
        self.gradients = learner.gradients
        self.backward = cast(Backward, learner.gradients.learning)
        self.device = self.backward.device
        self.lane = Lane(self.device, is_urgent=False)
        self.shared = make_optimizer(self.run, store, get_moment_sizes(self.run, learner.env))
        self.optimizer = DeviceOptimizer(self.shared, self.backward.twins, self.run.algo.max_gradient_norm)
        self.optimizer.load_state(store.current)
        store.read(self.policy.snapshot)
        self.server: Server | None = None

    def make_server(self, statistics: Tensor, frames: Frames | None) -> None:
        """Make the server, if the actors need one, and offer it the present version."""
        if self.run.is_served:
            self.server = Server(self.learner, self.store, self.device, statistics, frames)
            self.server.versions.write(torch.tensor([1], device=self.device), self.optimizer.weights, statistics)
            self.server.versions.offer(1, self.optimizer.version)

    @contextmanager
    def open(self, is_serving: bool = True) -> Iterator[None]:
        """See `Updater.open`. Unless it `is_serving`, the caller answers the actors."""
        with _refuse_host_tensors(self.run.device), ExitStack() as stack:
            if self.lane.is_cuda:
                stack.enter_context(allow_tf32())
                torch.cuda.synchronize(self.device)  # all was made on the default stream
            if self.server is not None:
                stack.enter_context(self.server.lane.pin(self.server.memory))
                self.server.capture_graphs()
                if is_serving:
                    stack.enter_context(self.server.serve())
            stack.enter_context(self.lane.use())
            yield
            # An actor may be in the middle of its last rollout.
            while self.server and is_serving and find_active_senders(self.store).any() and not self.store.is_stopped():
                self.pull()
                self.store.bell.wait()

    def pull(self) -> None:
        """See `Updater.pull`."""
        self.context.row[Counter.BEAT] += 1
        if self.server is not None:
            self.server.check()

    @contextmanager
    def take_turn(self) -> Iterator[None]:
        """Enclose the use of the device. Apple's takes one thread at a time."""
        with self.server.lock if self.server is not None and self.device.type == "mps" else nullcontext():
            yield

    def wait_for_actors(self, seconds: float | None = None) -> None:
        """Wait until something arrives, or for a while."""
        begun = perf_counter()
        self.store.bell.wait(seconds)
        self.store.spans.add(Counter.T_IDLE, begun)

    def compute_gradient(self, batch: object, steps: int, is_last: bool) -> Terms:
        """Enqueue the gradient of the loss; `is_last` among those of its batch."""
        optimizer, buffers = self.optimizer, self.gradients.buffers
        optimizer.gradient.zero_()
        key = self.context.index, optimizer.version
        with (
            buffers.update_in_place(key, is_last) if buffers else nullcontext(),
            self.backward.training_mode(*key),
            watch_distributions(),
        ):
            terms = self.backward.accumulate_gradient(batch, steps)
            terms |= self.gradients.add_auxiliary_gradient()
        if self.policy.trainable < len(optimizer.gradient):
            optimizer.gradient[self.policy.trainable :].zero_()
        return terms

    def book_update(self, terms: dict[str, float], norms: Sequence[float]) -> None:
        """Add an update to the metrics."""
        row = self.context.row
        self.gradients.record_terms(terms)
        row[Counter.UPDATES] += 1
        row[Counter.HISTOGRAM] += 1  # no gradient is stale
        count_clipping(row, norms, self.optimizer.max_norm)

    def book_memory(self) -> None:
        """Note the memory that torch holds on the device."""
        if self.lane.is_cuda:
            self.context.row[Counter.DEVICE_MIB] = torch.cuda.memory_reserved(self.device) / 2**20
