"""Stock `torch.optim` steps whose parameter and state tensors are views of a parameter slot.

The optimizers' kernels are called directly: the classes import torch._dynamo, which costs each worker seconds and 150
MB, and add overhead to every step. A test checks that the results equal the classes'.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Literal

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor
from torch.optim.rmsprop import rmsprop

from slipstream.config.run import Rule
from slipstream.store.contribution import Contribution
from slipstream.store.layout import Header, Slot, as_memoryview
from slipstream.store.parameters import Store
from slipstream.store.running_stats import merge_each

Gradient = NDArray[np.float32]
TargetUpdate = Callable[[int], float]
Kind = Literal["adam", "rmsprop", "sgd"]
VERSION, STEPS = int(Header.VERSION), int(Header.STEPS)
BLOCK = 16_384  # elements
STATE = {"adam": ("exp_avg", "exp_avg_sq"), "rmsprop": ("square_avg",), "sgd": ()}


def state_layout(
    kind: Kind, size: int, options: Rule | None = None, target: bool = False, replicas: int = 0
) -> tuple[tuple[str, int], ...]:  # fmt: skip
    """Name and number of float32 elements of each piece of state of an optimizer over `size` weights.

    A target network is one more piece: whatever holds for weights and their optimizer holds for it. Workers with
    weights of their own (`replicas`) have an optimizer each.
    """
    if replicas:
        own = ((name, size * replicas) for name in ("replicas", *STATE[kind]))
        return (*own, *((("target", size),) if target else ()), ("step", replicas))
    adaptive = options is not None and options.delay_compensation == "adaptive"
    names = (*STATE[kind], *(("mean_square",) if adaptive else ()), *(("target",) if target else ()))
    return (*((name, size) for name in names), ("step", 1))


class SharedOptimizer:
    """Applies gradients to slots, in place. One a handle.

    All state is in the slot, the step count of Adam included, so which worker makes a step does not
    matter: N workers with one step each equal one worker with N steps.
    """

    def __init__(
        self, store: Store, kind: Kind, epsilon: float, decay: float, moment_sizes: tuple[int, ...] = (),
        options: Rule | None = None, target_update: TargetUpdate | None = None, weight_decay: float = 0.0,
    ) -> None:  # fmt: skip
        """Views of every slot; `moment_sizes` are the parts of a slot's moments, each merged by itself.

        `target_update` returns the Polyak coefficient, given the updates since the target's last one; 1 is a hard
        update.
        """
        self.target_update = target_update
        self.scratch = np.empty(BLOCK, np.float32)
        self.objects: tuple[Any, Any, list[Tensor]] = (
            None,
            None,
            [],
        )  # the last gradient, its parts, and these as tensors
        self.kind, self.epsilon, self.decay, self.moment_sizes = kind, epsilon, decay, moment_sizes
        self.options = options or Rule()
        self.resting, self.decaying, self.weight_decay = store.layout.resting, store.layout.decaying, weight_decay
        self.replicas, size = store.layout.replicas, store.layout.weights
        self.everything = [slice(0, size)]
        self.awake: dict[tuple[bool, ...], list[slice]] = {}  # the active spans, by which spans rest
        # step count; weights, state, step count, of everything and of what was awake so far; of each replica
        self.views: dict[tuple[int, int], tuple[Any, list[list[Tensor]], dict[tuple[bool, ...], Any]]] = {}
        for slot in store.slots:
            for i in range(max(1, self.replicas)):
                count = as_memoryview(slot.optimizer["step"][i : i + 1])
                self.views[id(slot), i] = count, self._views(slot, i, self.everything), {}

    def _awake(self, rest: tuple[bool, ...]) -> list[slice]:
        """The weights between spans that rest."""
        ends = [0, *(at for span, idle in zip(self.resting, rest, strict=True) if idle for at in span)]
        ends.append(self.everything[0].stop)
        return [slice(a, b) for a, b in zip(ends[::2], ends[1::2], strict=True) if a < b]

    def _views(self, slot: Slot, replica: int, parts: list[slice]) -> list[list[Tensor]]:
        """Weights, state and step count as the kernels take them: a tensor for each part."""
        size = self.everything[0].stop
        own = slice(replica * size, (replica + 1) * size)
        arrays = [slot.replica(replica) if self.replicas else slot.weights]
        arrays += [slot.optimizer[name][own] for name in STATE[self.kind]]
        count = torch.from_numpy(slot.optimizer["step"][replica : replica + 1].reshape(()))
        return [[torch.from_numpy(a[part]) for part in parts] for a in arrays] + [[count] * len(parts)]

    def step(self, slot: Slot, gradient: NDArray[np.float32], learning_rate: float, replica: int = 0) -> None:
        """One optimizer step on the weights of `slot` (on a worker's own, where it has some), in place."""
        steps, views, partial = self.views[id(slot), replica]
        parts = self.everything
        if self.resting:
            rest = tuple([not gradient[first:end].any() for first, end in self.resting])
            if any(rest):
                if rest not in partial:
                    self.awake[rest] = self._awake(rest)
                    partial[rest] = self._views(slot, replica, self.awake[rest])
                parts, views = self.awake[rest], partial[rest]
        if self.weight_decay:
            self._shrink(slot.replica(replica) if self.replicas else slot.weights, parts, learning_rate)
        weights, *state, count = views
        if gradient is not self.objects[0] or parts is not self.objects[1]:  # a worker's is always the same array
            self.objects = gradient, parts, [torch.from_numpy(gradient[part]) for part in parts]
        g = self.objects[2]
        if self.kind == "rmsprop":
            rmsprop(
                weights, g, state[0], [], [], [*count[:1], *map(torch.clone, count[1:])], foreach=False,
                lr=learning_rate, alpha=self.decay, eps=self.epsilon, weight_decay=0.0, momentum=0.0, centered=False,
            )  # fmt: skip
            return
        steps[0] += 1.0
        if self.kind == "adam":
            if self.resting:  # the moments of dead units decay to denormals, which are very slow
                torch.set_flush_denormal(True)
            torch._fused_adam_(
                weights, g, state[0], state[1], [], count, amsgrad=False, maximize=False,
                beta1=0.9, beta2=0.999, lr=learning_rate, weight_decay=0.0, eps=self.epsilon,
            )  # fmt: skip
            if self.resting:
                torch.set_flush_denormal(False)
        else:
            for own, grad in zip(weights, g, strict=True):
                own.sub_(grad, alpha=learning_rate)

    def _shrink(self, weights: NDArray[np.float32], awake: list[slice], learning_rate: float) -> None:
        """Weight decay apart from the gradient, as AdamW's (Loshchilov & Hutter 2019, arXiv 1711.05101)."""
        kept = np.float32(1 - learning_rate * self.weight_decay)
        for first, end in self.decaying:
            if any(part.start <= first < part.stop for part in awake):
                weights[first:end] *= kept

    def apply(self, slot: Slot, contributions: list[Contribution], learning_rate: Callable[[int], float]) -> bool:
        """Make a slot the next version: one step with the mean gradient, weighted by rows.

        A gradient that is not finite, or is dropped as stale, changes no weight; its environment steps are counted
        all the same. The order of `contributions` is part of the result (floating-point sums). Returns whether
        a version was made.
        """
        numbers = slot.numbers
        if not any(len(c.moments) for c in contributions if c.finite):
            numbers[Header.MOMENTS] = abs(numbers[Header.MOMENTS])  # they stay as they are
        rate, version = learning_rate(numbers[STEPS]), numbers[VERSION]
        used, stale = [], []
        for c in contributions:
            numbers[STEPS] += c.samples
            for actor, number in c.taken:
                slot.applied[actor] = max(int(slot.applied[actor]), number)
            if c.worker == len(slot.noted) > 0:  # the first learner decides which rollouts all may forget
                for source in c.sources:
                    slot.noted[source.worker] += 1
            if not c.finite:
                continue
            if len(c.moments):
                merge_each(slot.moments, c.moments, self.moment_sizes)
            if c.rows and not self.dropped(version, c):
                used.append(c)
                stale.append(0 if self.replicas else version - c.version)
        if not used:
            return False
        gradients = [self.compensated(slot, c) if s else c.gradient for c, s in zip(used, stale, strict=True)]
        total = sum([c.rows for c in used])
        shares = [c.rows / total for c in used]
        if self.options.staleness_scaling:
            rate = self.slower(rate, float(np.dot(shares, stale)))
        if self.replicas:
            self.meet(slot, used[0].worker)
        self.step(slot, self._mean(gradients, shares, stale), rate, used[0].worker if self.replicas else 0)
        if self.replicas:
            np.mean(slot.optimizer["replicas"].reshape(self.replicas, -1), 0, out=slot.weights)
        numbers[VERSION] = version + 1
        if self.target_update is not None:
            self.target(slot, version + 1)
        return True

    def meet(self, slot: Slot, worker: int) -> None:
        """Average a worker's replica with a neighbour's, if that is due; both continue with the mean.

        The neighbour is a function of the worker and its step count, so the run stays replayable.
        """
        steps, n = int(self.views[id(slot), worker][0][0]), self.replicas
        if n == 1 or (steps + 1) % self.options.every:
            return
        turn = (steps + 1) // self.options.every
        if self.options.neighbours == "ring":
            other = (worker + (1 if turn % 2 else -1)) % n
        else:
            other = (worker + 1 + int(np.random.SeedSequence((worker, turn)).generate_state(1)[0]) % (n - 1)) % n
        mine, theirs = slot.replica(worker), slot.replica(other)
        mine += theirs
        mine *= np.float32(0.5)
        theirs[:] = mine

    def target(self, slot: Slot, version: int) -> None:
        """Update the target network of `slot` from its weights, which are those of `version`."""
        part = self.target_update(version - int(slot.numbers[Header.TARGET])) if self.target_update is not None else 0.0
        if not part:
            return
        target = slot.optimizer["target"]
        if part < 1:
            share = np.float32(part)
            for first in range(0, len(target), BLOCK):  # which stay in the CPU's cache from line to line
                followed = target[first : first + BLOCK]
                step = self.scratch[: len(followed)]
                np.subtract(slot.weights[first : first + BLOCK], followed, out=step)
                step *= share
                followed += step
        else:
            target[:] = slot.weights
        slot.numbers[Header.TARGET] = version

    def _mean(self, gradients: list[Gradient], shares: list[float], stale: list[int]) -> Gradient:
        if self.options.stale == "scale":
            shares = [share / (1 + s) for share, s in zip(shares, stale, strict=True)]
        if len(gradients) == 1:
            return gradients[0] if shares[0] == 1 else gradients[0] * np.float32(shares[0])
        mean = np.zeros_like(gradients[0])
        for gradient, share in zip(gradients, shares, strict=True):
            mean += gradient * np.float32(share)
        return mean

    def dropped(self, version: int, contribution: Contribution) -> bool:
        """Whether a gradient is too old to be averaged into the version after `version`."""
        return self.options.stale == "drop" and contribution.version < version

    def slower(self, rate: float, staleness: float) -> float:
        """The learning rate of a step with this staleness: rate / (1 + staleness) (Zhang et al. 2015, eq. 6).

        The step is scaled rather than the gradient, whose scale Adam and RMSProp take out again.
        """
        return rate / (1.0 + staleness) if self.options.staleness_scaling else rate

    def compensated(self, slot: Slot, contribution: Contribution) -> Gradient:
        """g + lambda g*g*(w_now - w_read), elementwise (DC-ASGD, Zheng et al. 2017, eq. 10).

        `adaptive` uses lambda_0 / sqrt(mean_square + 1e-7) with mean_square <- m mean_square + (1 - m) g*g (eq. 14),
        which is state of the optimizer.
        """
        o, g, read = self.options, contribution.gradient, contribution.read
        if o.delay_compensation == "none" or read is None:
            return g
        square = g * g
        if o.delay_compensation == "constant":
            return np.asarray(g + np.float32(o.delay_lambda) * square * (slot.weights - read))
        mean = slot.optimizer["mean_square"]
        mean *= np.float32(o.delay_momentum)
        mean += np.float32(1 - o.delay_momentum) * square
        return np.asarray(
            g + np.float32(o.delay_lambda) * square / np.sqrt(mean + np.float32(1e-7)) * (slot.weights - read)
        )
