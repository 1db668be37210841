"""Updates from batches that the host prepares: enqueue a group, then read its metrics and publish one version.

A group is one batch of rollouts, or several batches from the replay buffer. The host prepares and uploads the next
batch while the device learns. Experience counts as consumed only when its group is published, so the successor of a
killed learner continues from the store as it does on the CPU.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from time import perf_counter
from typing import cast

import numpy as np
import torch
from torch import Tensor

from slipstream.algos import _minibatches
from slipstream.assembly.features import GradientHook
from slipstream.assembly.updates import get_rate_factor
from slipstream.assembly.worker_context import get_arrays
from slipstream.config.process_layout import DEVICE_GROUP_UPDATES
from slipstream.experience.replay_buffer.batches import ReplayBatches
from slipstream.nets.multi_policy import MultiPolicy
from slipstream.nets.tensors import Tensors, Terms, convert_to_tensors
from slipstream.nets.transfers import download, read_terms, upload
from slipstream.rollout import Array, Drawn, Rollout
from slipstream.store.contribution import Contribution
from slipstream.store.counters import Counter, Phase
from slipstream.store.layout import Header, Stage, Word
from slipstream.store.parameters import Store
from slipstream.store.running_stats import merge_each
from slipstream.workers.device.lanes import Work
from slipstream.workers.device.minibatches import cut_minibatches
from slipstream.workers.device.updater import DeviceUpdater
from slipstream.workers.learner import Learner

MAX_GROUP_SECONDS = 0.1  # for which actors may lack finished updates


@dataclass
class Group:
    """The batches whose updates are enqueued on the device and not yet published."""

    work: Work | None = None
    contributions: list[Contribution] = field(default_factory=list)  # of each batch, without a gradient
    releases: list[Callable[[], None]] = field(default_factory=list)
    td_errors: list[tuple[Drawn, Tensor]] = field(default_factory=list)
    terms: list[Terms] = field(default_factory=list)  # of each update
    norms: list[Tensor] = field(default_factory=list)  # of each update and network


class EagerUpdater(DeviceUpdater):
    """The `Updater` of any algorithm and feature on a device."""

    def __init__(self, learner: Learner, store: Store) -> None:
        super().__init__(learner, store)
        backward = self.backward
        self.source = learner.source
        self.group = Group()
        self.cuts_minibatches = backward.takes_tensors and backward.algorithm.minibatch is _minibatches.minibatch
        # A `prepare` that was written for NumPy may read `data["obs"]`, and a team finds its networks there.
        prepare, modules = backward.algorithm.prepare, (backward.algorithm.loss.__module__, "slipstream.algos.appo")
        self.uploads_obs = (
            backward.takes_tensors
            and (prepare is None or (self.cuts_minibatches and prepare.__module__ in modules))
            and not (self.gradients.transforms or isinstance(backward.policy, MultiPolicy))
        )
        self.no_statistics = self.optimizer.weights.new_zeros(0)
        self.make_server(self.no_statistics, frames=None)

    def learn_from_batch(self) -> None:
        """Enqueue the next batch's updates, after publishing the group if that is due."""
        on_policy = not isinstance(self.source, ReplayBatches)
        if not on_policy and self._is_group_full():
            self.publish()
            return
        fresh = self._fetch_batch()
        if on_policy:
            self.publish()
        if fresh is None:
            self.wait_for_actors()
            return
        with self.take_turn():
            self.enqueue_batch(fresh)

    def _is_group_full(self) -> bool:
        if self.group.work is None:
            return False
        if perf_counter() > self.group.work.begun + MAX_GROUP_SECONDS:
            return True
        return not 0 < len(self.group.terms) < DEVICE_GROUP_UPDATES

    def _fetch_batch(self) -> Rollout | Drawn | None:
        """Take the next batch, if it has arrived, and start its upload."""
        if isinstance(self.source, ReplayBatches):
            self.source.limiter.unpublished = len(self.group.terms)
        fresh = self.learner.take_batch(lambda: True)
        if isinstance(fresh, Rollout) and self.uploads_obs:
            with self.take_turn():
                fresh.uploaded_obs = upload(fresh.obs, self.device)
        return fresh

    def enqueue_batch(self, fresh: Rollout | Drawn) -> None:
        """Enqueue all updates of a batch."""
        run, row, gradients, snapshot = self.run, self.context.row, self.gradients, self.policy.snapshot
        self.group.work = self.group.work or Work(self.lane)
        row[Counter.PHASE], begun, algorithm = Phase.GRADIENT, perf_counter(), self.backward.algorithm
        self.context.count(fresh, snapshot.tick, marked=True)
        gradients.begin(fresh, True, self.source.rng)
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
        gradients, replays = self.gradients, self.gradients.replays
        if gradients.epochs.left and self.cuts_minibatches:
            obs = cast(Rollout, gradients.experience).uploaded_obs
            yield from cut_minibatches(gradients.epochs.data, obs, self.device)
            return
        for _ in range(max(1, gradients.epochs.left)):
            yield self._convert_batch()
        while replays is not None:
            replays.advance(cast(Rollout, gradients.experience), finite=True)
            if not replays.left:
                return
            gradients.experience = replays.sample()
            gradients.auxiliary = {}
            yield self._convert_batch()

    def _convert_batch(self) -> object:
        batch = self.gradients.batch
        return convert_to_tensors(batch, self.device) if self.backward.takes_tensors else batch

    def _enqueue_update(self, batch: object, learning_rate: float) -> Terms:
        optimizer, group = self.optimizer, self.group
        hooks = [hook for hook in self.gradients.hooks if hook.active]
        terms = self.compute_gradient(batch, self.policy.snapshot.steps, self.gradients.left <= 1)
        if hooks:
            terms |= self._adjust_gradient(hooks)
        group.terms.append(terms)
        group.norms += optimizer.clip_gradient()
        optimizer.apply_gradient(learning_rate, optimizer.count_update())
        if isinstance(batch, Tensors) and batch.td_errors is not None:
            group.td_errors.append((batch.host, batch.td_errors))
        return terms

    def _adjust_gradient(self, hooks: list[GradientHook]) -> dict[str, float]:
        """Let features change the gradient on the host, as the imitation of a clone does early in its run."""
        optimizer, policy, buffers = self.optimizer, self.policy, self.gradients.buffers
        before = policy.snapshot.weights.copy()
        policy.snapshot.weights[:], policy.gradient[:] = download([optimizer.weights, optimizer.gradient])
        policy.snapshot.numbers[Header.VERSION] = optimizer.version
        terms = {name: value for hook in hooks for name, value in hook.adjust().items()}
        optimizer.gradient.copy_(upload(policy.gradient, self.device))
        if buffers is not None and any(hook.holds_actor for hook in hooks):  # it keeps its statistics too
            for span in buffers.spans_of_actor:
                policy.snapshot.weights[span] = before[span]
                optimizer.weights[span] = upload(before[span], self.device)
        return terms

    def publish(self) -> None:
        """Wait for the device, and publish its state. A group with a loss or gradient that is not finite is undone."""
        group = self.group
        if group.work is None:
            return
        store = self.store
        row = self.context.row
        self.group = Group()
        begun = perf_counter()
        with self.take_turn():
            state = self._download_group(group, group.work) if group.terms else None
        store.spans.add(Counter.T_GRADIENT, begun, self.optimizer.version)
        row[Counter.PULLED] = store.current.version
        with store.update() as slot:
            self.shared.apply(slot, group.contributions, lambda steps: 0.0)
            if state is not None:
                self.optimizer.store_state(slot, state, self.optimizer.version)
        row[Counter.STEPS] += sum(contribution.samples for contribution in group.contributions)
        store.read(self.policy.snapshot)
        self.book_memory()
        for release in group.releases:
            release()

    def _download_group(self, group: Group, work: Work) -> list[Array] | None:
        """Record the group's metrics and TD errors, and return the device's state; None if the group was undone."""
        optimizer, row = self.optimizer, self.context.row
        remote = [(terms, name) for terms in group.terms for name, term in terms.items() if _is_remote(term)]
        with torch.no_grad():
            scalars = torch.stack([*(cast(Tensor, terms[name]) for terms, name in remote), *group.norms])
        if self.server is not None:
            slot = self.server.versions.find_free_slot(())
            self.server.versions.write(upload(np.array([slot]), self.device), optimizer.weights, self.no_statistics)
        work.close()
        numbers, *arrays = download([scalars, *(errors for _, errors in group.td_errors), *optimizer.state])
        row[Counter.T_DEVICE_LEARNS] += work.wait()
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
        if self.server is not None:
            self.server.versions.offer(slot, optimizer.version)
        for update, of_networks in zip(metrics, norms.tolist(), strict=True):
            self.book_update(update, of_networks)
        if self.gradients.settings.reports_kl and "approx_kl" in metrics[-1]:
            group.contributions[-1].sums = np.array([1.0, metrics[-1]["approx_kl"]])
        if self.store.control[Word.SAMPLE_WANTED]:
            self.store.save_gradient_sample(download([optimizer.gradient])[0])
        return arrays[len(group.td_errors) :]


def _is_remote(term: Tensor | float) -> bool:
    return isinstance(term, Tensor) and not term.is_cpu
