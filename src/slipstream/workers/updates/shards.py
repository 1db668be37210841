"""A learner on several cores: each minibatch is split into `split.shards` parts, whose gradients threads compute.

The parts are summed in their order, so the bits depend on their number, but not on that of the threads or cores. The
threads repeat recorded kernel calls without the GIL, and meet in `c/shards.h`.
"""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
from typing import cast

import numpy as np

from slipstream.algos.compiled import ppo
from slipstream.config.machine import count_usable_cores
from slipstream.config.run import Run
from slipstream.nets.kernels.library import Calls
from slipstream.nets.kernels.parameters import F32
from slipstream.nets.kernels.policy import CompiledPolicy
from slipstream.rollout import Array, allocate_aligned
from slipstream.workers.updates.kernels import CompiledBackward

SIGNAL_WORDS = 8  # a cache line


class ShardedPolicy(CompiledPolicy):
    """A feed-forward policy whose forward pass over a whole batch is divided among its replicas."""

    def __init__(self, policy: CompiledPolicy, replicas: list[CompiledPolicy], pool: ThreadPoolExecutor) -> None:
        vars(self).update(vars(policy))
        self.replicas = replicas
        self.pool = pool

    def evaluate(
        self, obs: Array, rows: int, state: Array | None = None, starts: Array | None = None, keep: bool = True
    ) -> tuple[Array, Array]:
        """See `CompiledPolicy.evaluate`."""
        if keep or rows < len(self.replicas):
            return super().evaluate(obs, rows, state, starts, keep)
        first, *others = np.array_split(obs.reshape(rows, -1), len(self.replicas))
        futures = [
            self.pool.submit(replica.evaluate, part, len(part), keep=False)
            for replica, part in zip(self.replicas[1:], others, strict=True)
        ]
        results = [self.replicas[0].evaluate(first, len(first), keep=False), *(each.result() for each in futures)]
        params, values = zip(*results, strict=True)
        return np.concatenate(params), np.concatenate(values)


class ShardedBackward(CompiledBackward):
    """The `Differentiator` of PPO and APPO with several shards.

    Attributes:
        rows: the samples of the next minibatch, and `standard` the mean and scale of their advantages.
        calls: the first thread's, which compute the gradient of these and set `terms`; they need `repeat`.
    """

    def __init__(self, run: Run, policy: CompiledPolicy) -> None:
        super().__init__(run, policy, None)
        shards = run.split.shards
        self.threads = min(shards, count_usable_cores())
        self.pool = ThreadPoolExecutor(max(1, self.threads - 1), "shard")
        self.library = policy.library
        self.gradient = policy.flat.gradient
        self.gradients = allocate_aligned((shards, len(self.gradient)), F32)
        self.replicas = [policy.replicate(gradient) for gradient in self.gradients]
        self.sharded = ShardedPolicy(policy, self.replicas, self.pool)
        self.signals = allocate_aligned((self.threads, SIGNAL_WORDS), np.dtype(np.int64))
        self.once = np.zeros(1, np.int64)
        self.standard = np.zeros(2, F32)
        self.terms = np.zeros(len(ppo.TERMS))
        self.rows = np.zeros(0, np.int64)
        self.calls: Calls = []
        self.helper_calls: list[Calls] = []
        self.recorded_for: tuple[object, int] = None, 0

    def get_network(self) -> CompiledPolicy:
        """See `Differentiator.get_network`."""
        return self.sharded

    def record(self, data: ppo.Data, steps: int) -> None:
        """Record each thread's calls for the minibatches of prepared data, unless that has been done."""
        if self.recorded_for[0] is data and self.recorded_for[1] == steps:
            return
        self.recorded_for = data, steps
        library = self.library
        shards = len(self.replicas)
        width = data["order"].shape[1]
        rows = np.full((shards, -(-width // shards)), -1, np.int64)
        self.rows = rows.reshape(-1)[:width]
        terms = np.zeros((shards, len(self.terms)))
        standard = self.standard if "standard" in data else None
        typed = ppo.cast_to_kernel_types(data)

        of_threads: list[Calls] = [[] for _ in range(self.threads)]
        for shard, replica in enumerate(self.replicas):
            with replica.library.record_calls(of_threads[shard % self.threads]):
                batch = typed, rows[shard], standard
                ppo.compute_gradient(self.run.algo, replica, batch, steps, self.run.total_steps, terms[shard])
        sums = self.signals, rows, self.gradients, terms, self.gradient, self.terms, self.once
        self.calls = [(library.signal_update, (self.signals, 0)), *of_threads[0], (library.sum_shards, sums)]
        self.helper_calls = []
        for thread in range(1, self.threads):
            own = self.signals, thread
            self.helper_calls.append([(library.await_update, own), *of_threads[thread], (library.signal_update, own)])

    def repeat(self, calls: Calls, once: bool = False) -> None:
        """Repeat calls that include `self.calls` until one stops, while the other threads do their part."""
        self.signals[:] = 0
        self.once[0] = once
        helpers = [self.pool.submit(self._help, thread) for thread in range(1, self.threads)]
        try:
            self.library.repeat(calls)
        finally:
            self.library.signal_end(self.signals, 0)
            wait(helpers)
            for helper in helpers:
                helper.result()

    def _help(self, thread: int) -> None:
        try:
            self.library.repeat(self.helper_calls[thread - 1])
        except BaseException:
            self.library.signal_end(self.signals, thread)  # the first thread would wait for ever
            raise

    def compute_gradient(
        self, batch: object, steps: int, auxiliary: Callable[[], dict[str, float]], key: tuple[int, ...]
    ) -> dict[str, float]:
        """See `Differentiator.compute_gradient`."""
        data, columns, standard = cast(ppo.Minibatch, batch)
        self.record(data, steps)
        self.rows[:] = columns
        if standard is not None:
            self.standard[:] = standard
        self.repeat(self.calls, once=True)
        return dict(zip(ppo.TERMS, self.terms.tolist(), strict=True))
