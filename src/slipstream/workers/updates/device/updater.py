"""Updates on a device: enqueue a group of updates, then read its metrics and publish one version.

A group is one batch of rollouts, or several batches from the replay buffer. The host prepares and uploads the next
batch while the device learns. Experience counts as consumed only when its group is published, so the successor of a
killed learner continues from the store as it does on the CPU.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from contextlib import nullcontext
from dataclasses import dataclass, field, replace
from time import perf_counter
from typing import cast

import numpy as np
import torch
from torch import Tensor

from slipstream.algos import _minibatches
from slipstream.assembly.normalization import get_moment_sizes
from slipstream.assembly.updates import get_rate_factor, make_optimizer
from slipstream.assembly.worker_context import get_arrays
from slipstream.config.process_layout import DEVICE_GROUP_UPDATES
from slipstream.experience.replay_buffer.batches import ReplayBatches
from slipstream.nets.multi_policy import MultiPolicy
from slipstream.nets.tensors import Tensors, Terms, convert_to_tensors
from slipstream.nets.transfers import download, read_terms, upload
from slipstream.rollout import Array, Drawn, Rollout
from slipstream.store.clipping import count_clipping
from slipstream.store.contribution import Contribution
from slipstream.store.counters import Counter, Phase
from slipstream.store.layout import Header, Stage, Word
from slipstream.store.parameters import Store
from slipstream.store.running_stats import merge_each
from slipstream.workers.learner import Learner
from slipstream.workers.updates.autograd import Backward
from slipstream.workers.updates.device.minibatches import cut_minibatches
from slipstream.workers.updates.device.optimizer import DeviceOptimizer

MAX_GROUP_SECONDS = 0.1  # for which actors may lack finished updates


@dataclass
class Group:
    """The batches whose updates are enqueued on the device and not yet published."""

    begun: float = field(default_factory=perf_counter)
    contributions: list[Contribution] = field(default_factory=list)  # of each batch, without a gradient
    releases: list[Callable[[], None]] = field(default_factory=list)
    td_errors: list[tuple[Drawn, Tensor]] = field(default_factory=list)
    terms: list[Terms] = field(default_factory=list)  # of each update
    norms: list[Tensor] = field(default_factory=list)  # of each update and network


class DeviceUpdater:
    """The `Updater` of the only learner of a run on a device."""

    def __init__(self, learner: Learner, store: Store) -> None:
        run = learner.context.run
        backward = cast(Backward, learner.gradients.learning)
        self.learner = learner
        self.context = learner.context
        self.policy = learner.policy
        self.gradients = learner.gradients
        self.source = learner.source
        self.backward = backward
        self.store = store
        self.group = Group()
        self.shared = make_optimizer(run, store, get_moment_sizes(run, learner.env))
        self.optimizer = DeviceOptimizer(self.shared, backward.twins, run.algo.max_gradient_norm)
        self.cuts_minibatches = backward.takes_tensors and backward.algorithm.minibatch is _minibatches.minibatch
        # A `prepare` that was written for NumPy may read `data["obs"]`, and a team finds its networks there.
        prepare, modules = backward.algorithm.prepare, (backward.algorithm.loss.__module__, "slipstream.algos.appo")
        self.uploads_obs = (
            backward.takes_tensors
            and (prepare is None or (self.cuts_minibatches and prepare.__module__ in modules))
            and not (self.gradients.transforms or isinstance(backward.policy, MultiPolicy))
        )
        self.optimizer.load_state(store.current)
        store.read(self.policy.snapshot)

    def pull(self) -> None:
        """See `Updater.pull`: the snapshot is ahead of the store."""
        self.context.row[Counter.BEAT] += 1

    def learn_from_batch(self) -> None:
        """Enqueue the next batch's updates, after publishing the group if that is due."""
        on_policy = not isinstance(self.source, ReplayBatches)
        if not on_policy and self._is_group_full():
            self.publish()
            return
        fresh = self._fetch_batch()
        if on_policy:
            self.publish()
        elif self.group.contributions and fresh is None:
            begun = perf_counter()
            self.store.bell.wait()
            self.store.spans.add(Counter.T_IDLE, begun)
        if fresh is not None:
            self.enqueue_batch(fresh)

    def _is_group_full(self) -> bool:
        if not self.group.contributions:
            return False
        if perf_counter() > self.group.begun + MAX_GROUP_SECONDS:
            return True
        return not 0 < len(self.group.terms) < DEVICE_GROUP_UPDATES

    def _fetch_batch(self) -> Rollout | Drawn | None:
        """Take the next batch and start its upload; wait for one only if nothing is left to publish."""
        if isinstance(self.source, ReplayBatches):
            self.source.limiter.unpublished = len(self.group.terms)
        fresh = self.learner.take_batch(lambda: bool(self.group.contributions or self.store.control[Word.STOP]))
        if isinstance(fresh, Rollout) and self.uploads_obs:
            fresh.uploaded_obs = upload(fresh.obs, self.backward.device)
        return fresh

    def enqueue_batch(self, fresh: Rollout | Drawn) -> None:
        """Enqueue all updates of a batch."""
        run, row, gradients, snapshot = self.context.run, self.context.row, self.gradients, self.policy.snapshot
        if not self.group.contributions:
            self.group = Group()
        row[Counter.PHASE], begun, algorithm = Phase.GRADIENT, perf_counter(), self.backward.algorithm
        self.context.count(fresh, snapshot.tick, marked=True)
        gradients.begin(fresh, True, self.source.rng)
        gradients.apply_shared_statistics()
        rate = algorithm.learning_rate(run.algo, snapshot.steps, horizon=run.total_steps) * get_rate_factor(
            run, self.store
        )
        for batch in self._iterate_batches():
            row[Counter.BEAT] += 1
            if gradients.rows:
                terms = self._enqueue_update(batch, rate)
                if algorithm.too_far is not None and algorithm.too_far(run.algo, terms):
                    break
            gradients.epochs.advance()
        gradients.epochs.stop()
        counts = replace(gradients.make_empty_contribution(Stage.COLLECT, fresh.moments), samples=gradients.steps)
        self.group.contributions.append(replace(counts, taken=self.source.taken, sources=self.source.sources))
        self.group.releases.append(self.source.defer_release())
        # The next batch may be taken before this one is published.
        snapshot.numbers[Header.VERSION] = self.optimizer.version
        snapshot.numbers[Header.STEPS] += gradients.steps
        if len(fresh.moments):
            merge_each(snapshot.moments, fresh.moments, self.shared.moment_sizes)
        self.context.spans.add(Counter.T_GRADIENT, begun, snapshot.version)

    def _iterate_batches(self) -> Iterator[object]:
        """Yield the argument of the loss for each update."""
        gradients, device = self.gradients, self.backward.device
        if gradients.left and self.cuts_minibatches:
            yield from cut_minibatches(gradients.epochs.data, cast(Rollout, gradients.experience).uploaded_obs, device)
        else:
            for _ in range(max(1, gradients.left)):
                yield convert_to_tensors(gradients.batch, device) if self.backward.takes_tensors else gradients.batch

    def _enqueue_update(self, batch: object, learning_rate: float) -> Terms:
        optimizer, group = self.optimizer, self.group
        optimizer.gradient.zero_()
        key, buffers = (self.context.index, optimizer.version), self.gradients.buffers
        with (
            buffers.update_in_place(key, self.gradients.left <= 1) if buffers else nullcontext(),
            self.backward.training_mode(*key),
        ):
            terms = self.backward.accumulate_gradient(batch, self.policy.snapshot.steps)
            terms |= self.gradients.add_auxiliary_gradient()
        if self.policy.trainable < len(optimizer.gradient):
            optimizer.gradient[self.policy.trainable :].zero_()
        group.terms.append(terms)
        group.norms += optimizer.clip_gradient()
        optimizer.apply_gradient(learning_rate)
        if isinstance(batch, Tensors) and batch.td_errors is not None:
            group.td_errors.append((batch.host, batch.td_errors))
        return terms

    def publish(self) -> None:
        """Wait for the device, and publish its state. A group with a loss or gradient that is not finite is undone."""
        group = self.group
        if not group.contributions:
            return
        store = self.store
        row = self.context.row
        self.group = Group()
        begun = perf_counter()
        state = self._download_group(group) if group.terms else None
        store.spans.add(Counter.T_GRADIENT, begun, self.optimizer.version)
        row[Counter.PULLED] = store.current.version
        with store.update() as slot:
            self.shared.apply(slot, group.contributions, lambda steps: 0.0)
            if state is not None:
                self.optimizer.store_state(slot, state)
        row[Counter.STEPS] += sum(contribution.samples for contribution in group.contributions)
        store.read(self.policy.snapshot)
        for release in group.releases:
            release()

    def _download_group(self, group: Group) -> list[Array] | None:
        """Record the group's metrics and TD errors, and return the device's state; None if the group was undone."""
        optimizer, row = self.optimizer, self.context.row
        remote = [(terms, name) for terms in group.terms for name, term in terms.items() if _is_remote(term)]
        with torch.no_grad():
            scalars = torch.stack([*(cast(Tensor, terms[name]) for terms, name in remote), *group.norms])
        numbers, *arrays = download([scalars, *(errors for _, errors in group.td_errors), *optimizer.state])
        for (terms, name), number in zip(remote, numbers.tolist(), strict=False):
            terms[name] = number
        norms = numbers[len(remote) :].reshape(len(group.terms), -1).astype(np.float64)
        metrics = [read_terms(terms) for terms in group.terms]
        for (batch, _), errors in zip(group.td_errors, arrays, strict=False):
            batch.set_errors(errors)
        if not (np.isfinite(norms).all() and all(math.isfinite(terms["loss"]) for terms in metrics)):
            optimizer.load_state(self.store.current)
            why = f"a loss or gradient of the last {len(metrics)} updates not finite"
            self.context.report_non_finite(why, self.policy.snapshot, get_arrays(self.gradients.experience))
            return None
        for update in metrics:
            self.gradients.record_terms(update)
        if self.gradients.settings.reports_kl and "approx_kl" in metrics[-1]:
            group.contributions[-1].sums = np.array([1.0, metrics[-1]["approx_kl"]])
        row[Counter.UPDATES] += len(metrics)
        row[Counter.HISTOGRAM] += len(metrics)  # no gradient is stale
        for of_networks in norms.tolist():
            count_clipping(row, of_networks, optimizer.max_norm)
        if self.store.control[Word.SAMPLE_WANTED]:
            self.store.save_gradient_sample(download([optimizer.gradient])[0])
        return arrays[len(group.td_errors) :]


def _is_remote(term: Tensor | float) -> bool:
    return isinstance(term, Tensor) and not term.is_cpu
