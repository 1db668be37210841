"""The shared optimizer: turns contributions into the next version of a slot's weights, moments and target network."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any, Literal, NamedTuple, Protocol

import numpy as np
from numpy.typing import NDArray

from slipstream.config.options import Rule
from slipstream.store import step_size
from slipstream.store.clipping import clip_gradient, count_clipping
from slipstream.store.contribution import Contribution
from slipstream.store.layout import Header, Slot, Stage, as_memoryview
from slipstream.store.muon import MOMENTUM_STATE, HiddenMatrix, MuonArithmetic, find_directions, list_spans_between
from slipstream.store.parameters import Store
from slipstream.store.running_stats import merge_each
from slipstream.twins import compiled_twin

Gradient = NDArray[np.float32]
TargetUpdate = Callable[[int], float]
Kind = Literal["adam", "muon", "rmsprop", "sgd"]
VERSION, STEPS = int(Header.VERSION), int(Header.STEPS)
ADAM_STATE = (MOMENTUM_STATE, "exp_avg_sq")
STATE = {"adam": ADAM_STATE, "muon": ADAM_STATE, "rmsprop": ("square_avg",), "sgd": ()}


def get_state_layout(
    kind: Kind,
    size: int,
    options: Rule | None = None,
    target: bool = False,
    replicas: int = 0,
    by_kl: bool = False,
) -> tuple[tuple[str, int], ...]:
    """Name and number of float32 elements of each piece of state of an optimizer over `size` weights.

    A target network is one more piece: whatever holds for weights and their optimizer holds for it. Workers with
    weights of their own (`replicas`) have an optimizer each. `by_kl`: the learning rate has a `StepSize`.
    """
    factor = ((step_size.STATE, 1),) if by_kl else ()
    if replicas:
        own = ((name, size * replicas) for name in ("replicas", *STATE[kind]))
        return (*own, *((("target", size),) if target else ()), ("step", replicas), *factor)
    adaptive = options is not None and options.delay_compensation == "adaptive"
    names = (*STATE[kind], *(("mean_square",) if adaptive else ()), *(("target",) if target else ()))
    return (*((name, size) for name in names), ("step", 1), *factor)


class Arithmetic(MuonArithmetic, Protocol):
    """The arithmetic of an optimizer: compiled kernels, or torch."""

    fused: bool
    """Whether `before` may be another slot's memory than `after`, so that a step is also the copy."""

    def is_zero(self, gradient: Gradient) -> bool: ...
    def norm(self, gradient: Gradient) -> float: ...
    def step(
        self, gradient: Gradient, before: list[Gradient], after: list[Gradient], count: float, rate: float
    ) -> None: ...
    def update_target(self, weights: Gradient, before: Gradient, after: Gradient, tau: float) -> None: ...


class State(NamedTuple):
    """Views of one replica in one slot."""

    arrays: list[Gradient]  # the weights, then the optimizer's moments
    count: Any  # the number of steps, as a memoryview of one element


class SharedOptimizer:
    """Applies gradients to slots, in place. One a handle.

    All state is in the slot, the step count of Adam included, so which worker makes a step does not
    matter: N workers with one step each equal one worker with N steps.
    """

    def __init__(
        self,
        store: Store,
        kind: Kind,
        epsilon: float,
        decay: float,
        moment_sizes: tuple[int, ...] = (),
        options: Rule | None = None,
        target_update: TargetUpdate | None = None,
        weight_decay: float = 0.0,
        arithmetic: Arithmetic | None = None,
        max_norm: float | None = None,
        by_kl: step_size.StepSize | None = None,
        forgets: bool = False,
    ) -> None:
        """Make views of every slot. `moment_sizes` are the parts of a slot's moments, which are merged separately.

        `target_update` returns the Polyak coefficient, given the updates since the target's last one; 1 is a hard
        update. `arithmetic` is torch's by default. `max_norm`: the mean gradient is clipped to it (0: only measured);
        None where each worker has clipped its own. `forgets`: moments are merged as `Layout.forgetting` says.
        """
        self.max_norm, self.row, self.networks = max_norm, store.row, store.layout.networks[1:]
        self.target_update, self.by_kl, self.unit_columns = target_update, by_kl, store.layout.unit_columns
        self.kind, self.epsilon, self.decay, self.moment_sizes = kind, epsilon, decay, moment_sizes
        self.options = options or Rule()
        self.resting, self.decaying, self.weight_decay = store.layout.resting, store.layout.decaying, weight_decay
        self.replicas = store.layout.replicas
        self.forgetting = store.layout.forgetting if forgets else None
        if arithmetic is None:
            from slipstream.store.torch_arithmetic import TorchArithmetic

            arithmetic = TorchArithmetic(kind, epsilon, decay, flush=bool(self.resting))
        self.arithmetic = arithmetic
        # whether a step can fill a slot that is still to be copied: nothing else changes the weights or the state
        self.fills = (
            arithmetic.fused and not (self.replicas or weight_decay) and self.options.delay_compensation == "none"
        )
        self.size = store.layout.weights
        self.matrices = store.layout.matrices
        self.buffers = [slice(*span) for span in store.layout.buffers]
        self.direction = np.zeros(self.size if self.matrices else 0, np.float32)
        self.states = {
            (id(slot), i): self._view_state(slot, i) for slot in store.slots for i in range(self.replicas or 1)
        }

    def _view_state(self, slot: Slot, replica: int) -> State:
        size = len(slot.weights)
        arrays = [slot.replica(replica) if self.replicas else slot.weights]
        arrays += [slot.optimizer[name][replica * size : (replica + 1) * size] for name in STATE[self.kind]]
        return State(arrays, as_memoryview(slot.optimizer["step"][replica : replica + 1]))

    def step(
        self, slot: Slot, gradient: Gradient, learning_rate: float, replica: int = 0, direction: Gradient | None = None
    ) -> None:
        """Apply one optimizer step to the weights of `slot`, or to a worker's replica if it has one.

        `direction` is that of a `Contribution`.
        """
        before, after = self.states[id(slot.source or slot), replica], self.states[id(slot), replica]
        idle = [(first, end) for first, end in self.resting if self.arithmetic.is_zero(gradient[first:end])]
        if self.weight_decay:
            self._shrink(after.arrays[0], list_spans_between(idle, self.size), learning_rate)
        after.count[0] = before.count[0] + 1.0
        skipped = idle
        if self.matrices:
            active = [each for each in self.matrices if not any(first <= each.offset < end for first, end in idle)]
            self._step_matrices(active, gradient, direction, before, after, learning_rate)
            skipped = idle + [each.span for each in active]
        if skipped:
            for part in list_spans_between(skipped, self.size):
                old = [array[part] for array in before.arrays]
                new = [array[part] for array in after.arrays]
                self.arithmetic.step(gradient[part], old, new, after.count[0], learning_rate)
        else:
            self.arithmetic.step(gradient, before.arrays, after.arrays, after.count[0], learning_rate)
        for first, end in idle if slot.source else ():
            for source, array in zip(before.arrays, after.arrays, strict=True):
                array[first:end] = source[first:end]
        for first, *shape in self.unit_columns:
            matrices = after.arrays[0][first : first + math.prod(shape)].reshape(shape)
            matrices /= np.sqrt(np.einsum("cio,cio->co", matrices, matrices))[:, None]

    def _step_matrices(
        self,
        matrices: list[HiddenMatrix],
        gradient: Gradient,
        direction: Gradient | None,
        before: State,
        after: State,
        learning_rate: float,
    ) -> None:
        """Their second moments are 0 in every slot, and need no copy."""
        if direction is None:
            direction = find_directions(self.arithmetic, matrices, gradient, before.arrays[1], self.direction)
        for matrix in matrices:
            old, new = ([matrix.view_in(array) for array in state.arrays[:2]] for state in (before, after))
            own_gradient = matrix.view_in(gradient)
            self.arithmetic.follow_direction(own_gradient, matrix.view_in(direction), old, new, learning_rate)

    def _shrink(self, weights: NDArray[np.float32], awake: list[slice], learning_rate: float) -> None:
        """Apply decoupled weight decay, as AdamW does (Loshchilov & Hutter 2019, arXiv 1711.05101)."""
        kept = np.float32(1 - learning_rate * self.weight_decay)
        for first, end in self.decaying:
            if any(part.start <= first < part.stop for part in awake):
                weights[first:end] *= kept

    @compiled_twin("nets/kernels/c/store.h")
    def apply(self, slot: Slot, contributions: list[Contribution], learning_rate: Callable[[int], float]) -> bool:
        """Make a slot the next version: one step with the mean gradient, weighted by rows.

        A gradient that is not finite, or is dropped as stale, changes no weight; its environment steps are counted
        all the same. The order of `contributions` is part of the result (floating-point sums). Returns whether
        a version was made.
        """
        if self.by_kl is None:
            return self._apply(slot, contributions, learning_rate)
        factor = self.by_kl.factor(slot)
        steps_before = slot.steps
        made = self._apply(slot, contributions, lambda steps: learning_rate(steps) * factor)
        slot.optimizer[step_size.STATE][0] = self.by_kl.after(factor, contributions)
        if steps_before < self.by_kl.actor_start <= slot.steps:
            slot.optimizer[step_size.STATE][0] = step_size.MIN_FACTOR
        return made

    def _apply(self, slot: Slot, contributions: list[Contribution], learning_rate: Callable[[int], float]) -> bool:
        numbers = slot.numbers
        if not self.fills:
            slot.fill()
        if not any(len(c.moments) for c in contributions if c.finite):
            numbers[Header.MOMENTS] = abs(numbers[Header.MOMENTS])  # they stay as they are
        rate, version = learning_rate(numbers[STEPS]), numbers[VERSION]
        used, stale = [], []
        numbers[Header.STAGE] = max([c.stage for c in contributions], default=Stage.COLLECT)
        if numbers[Header.STAGE] == Stage.EXCHANGE:
            slot.sums[:] = 0
            for c in contributions:
                slot.sums[: len(c.sums)] += c.sums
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
                self.merge_moments(slot, c.moments)
            if c.rows and not self.dropped(version, c):
                used.append(c)
                stale.append(0 if self.replicas else version - c.version)
        if not used:
            slot.fill()
            return False
        gradients = [self.compensated(slot, c) if s else c.gradient for c, s in zip(used, stale, strict=True)]
        total = sum([c.rows for c in used])
        shares = [c.rows / total for c in used]
        if self.options.staleness_scaling:
            rate = self.slower(rate, float(np.dot(shares, stale)))
        if self.replicas:
            self.meet(slot, used[0].worker)
        mean = self._average_gradients(gradients, shares, stale)
        if self.max_norm is not None or self.buffers:
            mean = mean.copy() if mean is gradients[0] else mean
        for span in self.buffers:
            mean[span] = 0
        if self.max_norm is not None:
            self._clip(mean, self.max_norm, len(used))
        direction = used[0].direction if mean is used[0].gradient else None
        replica = used[0].worker if self.replicas else 0
        self.step(slot, mean, rate, replica, direction)
        self._take_buffers(slot, used[0], replica)
        if self.replicas:
            np.mean(slot.optimizer["replicas"].reshape(self.replicas, -1), 0, out=slot.weights)
        numbers[VERSION] = version + 1
        if self.target_update is not None:
            self.target(slot, version + 1)
        slot.source = None
        return True

    def step_in_place(self, slot: Slot, contribution: Contribution, learning_rate: float, staleness: int) -> None:
        """Apply one contribution to the weights and buffers of a slot that others may be changing too."""
        gradient = self.compensated(slot, contribution) if staleness else contribution.gradient
        if self.buffers:
            gradient = gradient.copy()
        for span in self.buffers:
            gradient[span] = 0
        self.step(slot, gradient, self.slower(learning_rate, staleness))
        self._take_buffers(slot, contribution, replica=0)

    def _take_buffers(self, slot: Slot, contribution: Contribution, replica: int) -> None:
        """One worker's values agree with each other, which a mean or a sum of changes may not."""
        for span in self.buffers:
            self.states[id(slot), replica].arrays[0][span] = contribution.gradient[span]

    def merge_moments(self, slot: Slot, moments: NDArray[np.float64]) -> None:
        """Add a contribution's moments to the slot's; the weights follow statistics that forget."""
        if self.forgetting is None:
            merge_each(slot.moments, moments, self.moment_sizes)
            return
        slot.fill()
        self.forgetting.merge(slot.moments, moments, slot.weights)

    def meet(self, slot: Slot, worker: int) -> None:
        """Average a worker's replica with a neighbour's, if that is due; both continue with the mean.

        The neighbour is a function of the worker and its step count, so the run stays replayable.
        """
        steps, n = int(self.states[id(slot), worker].count[0]), self.replicas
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
            if slot.source is not None:
                slot.optimizer["target"][:] = slot.source.optimizer["target"]
            return
        if part < 1:
            before, after = ((s.optimizer["target"]) for s in (slot.source or slot, slot))
            self.arithmetic.update_target(slot.weights, before, after, part)
        else:
            slot.optimizer["target"][:] = slot.weights
        slot.numbers[Header.TARGET] = version

    def _average_gradients(self, gradients: list[Gradient], shares: list[float], stale: list[int]) -> Gradient:
        if self.options.stale == "scale":
            shares = [share / (1 + s) for share, s in zip(shares, stale, strict=True)]
        if len(gradients) == 1:
            return gradients[0] if shares[0] == 1 else gradients[0] * np.float32(shares[0])
        mean = np.zeros_like(gradients[0])
        for gradient, share in zip(gradients, shares, strict=True):
            mean += gradient * np.float32(share)
        return mean

    def _clip(self, mean: Gradient, most: float, workers: int) -> None:
        """Scale each network's part of the mean gradient to a norm of at most `most`; book the norm for all workers."""
        parts = np.split(mean, self.networks) if self.networks else [mean]
        norms = [self.arithmetic.norm(part) for part in parts]
        for part, norm in zip(parts, norms, strict=True):
            clip_gradient(part, norm, most)
        count_clipping(self.row, norms, most, workers)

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
