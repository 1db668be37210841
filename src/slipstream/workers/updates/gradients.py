"""Computes the gradients of a worker or learner: experience -> minibatches -> loss -> gradient (clip, NaN guard)."""

from __future__ import annotations

import math
from contextlib import nullcontext
from dataclasses import replace
from functools import cached_property
from time import perf_counter
from typing import TYPE_CHECKING, cast

import numpy as np

from slipstream.assembly.environment import Described
from slipstream.assembly.features import GradientHook, list_features
from slipstream.assembly.flat_network import Compiled, TorchFree
from slipstream.assembly.networks.network import can_shard
from slipstream.assembly.pipeline import make_rollout_transforms, replays_rollouts
from slipstream.assembly.policy_copy import PolicyCopy
from slipstream.assembly.updates import make_compressor
from slipstream.assembly.worker_context import WorkerContext, get_arrays
from slipstream.config.seeding import Role, derive_seeds
from slipstream.config.values import Json
from slipstream.envs.description import describe
from slipstream.nets.kernels.policy import CompiledPolicy
from slipstream.rollout import Array, Drawn, Forward, Rollout, Saved
from slipstream.schedule import scheduled
from slipstream.store.clipping import clip_gradient, count_clipping
from slipstream.store.contribution import NO_SUMS, Contribution
from slipstream.store.counters import Counter, Phase
from slipstream.store.layout import Stage
from slipstream.twins import compiled_twin
from slipstream.workers.updates.directions import DirectionFinder, is_lock_contended
from slipstream.workers.updates.epochs import Epochs
from slipstream.workers.updates.interface import Differentiator, UpdateSettings
from slipstream.workers.updates.kernels import CompiledBackward
from slipstream.workers.updates.replays import Replays
from slipstream.workers.updates.shards import ShardedBackward

if TYPE_CHECKING:
    from slipstream.nets.multi_policy import Network
    from slipstream.workers.updates.autograd import Backward
    from slipstream.workers.updates.buffers import BufferUpdates

NO_MOMENTS = np.zeros(0)


def make_backward(context: WorkerContext, policy: PolicyCopy) -> Differentiator:
    """Make the differentiator for a policy's kind of network."""
    run = context.run
    if UpdateSettings.from_run(run).standardizes:
        run = replace(run, algo=replace(run.algo, normalize_advantages=False))
    if run.has_owner and "fresh_gradients" in vars(run.algo):  # it learns with its newest weights
        run = replace(run, algo=replace(run.algo, fresh_gradients=True))
    if run.split.shards > 1 and can_shard(run, policy.network):
        return ShardedBackward(run, cast(CompiledPolicy, policy.network))
    if isinstance(policy.network, Compiled):
        return CompiledBackward(run, policy.network, policy.target)
    from slipstream.nets.device import seed_device  # imports torch
    from slipstream.workers.updates.autograd import Backward
    from slipstream.workers.updates.compilation import make_shortcut

    assert not isinstance(policy.network, TorchFree)
    assert not isinstance(policy.target, TorchFree)
    backward = Backward(run, policy.network, policy.target, context.log)
    backward.shortcut = make_shortcut(context, policy, backward)
    seeds = derive_seeds(run, Role.DEVICE, context.index, context.incarnation)
    seed_device(run.device, int(seeds.generate_state(1)[0]))
    if run.has_owner and policy.magnets:
        policy.magnets = (backward.copy_to_device(cast("Network", policy.magnets[0])),)
    if policy.exploration.has_loss:
        policy.exploration.attach(backward.get_predictor())
    return backward


class Gradients:
    """Computes successive contributions from the experience that it is given.

    Where the algorithm has minibatches, several are made of one rollout, each with the weights pulled for it.
    Replays of stored rollouts follow a fresh rollout in the same way.
    Synchronous workers exchange the sums by which they standardize advantages before the first, and those of the KL
    divergence after each, if that can stop the epochs.
    """

    def __init__(self, context: WorkerContext, policy: PolicyCopy, env: Described) -> None:
        run = context.run
        self.context = context
        self.policy = policy
        self.settings = UpdateSettings.from_run(run)
        self.transforms = make_rollout_transforms(run, env, policy, self._act)
        self.learning = make_backward(context, policy)
        self.buffers: BufferUpdates | None = None
        if any(policy.flat.list_changing_buffers()):
            from slipstream.workers.updates import buffers  # imports torch

            self.buffers = buffers.BufferUpdates(cast("Backward", self.learning), policy.flat.weights, policy.trainable)
        self.compressor = make_compressor(run, context.index, context.incarnation, len(policy.gradient))
        self.directions: DirectionFinder | None = None
        if run.algo.optimizer == "muon" and is_lock_contended(run):
            self.directions = DirectionFinder(run, policy)
        self.hooks: list[GradientHook] = []
        for feature in list_features(run):
            hook = feature.make_gradient_hook(context, policy, describe(env))
            if hook is not None:
                self.hooks.append(hook)

        self.experience: Rollout | Drawn | None = None  # the rollout or batch that is learned from
        self.epochs = Epochs()
        self.replays = Replays(context) if replays_rollouts(run) else None
        self.auxiliary: dict[str, Array] = {}  # data of the auxiliary loss
        self.steps = 0  # environment steps that are counted when the experience is done with
        self.loss = 0.0  # of the last gradient, for the record
        self.norm = 0.0
        self.sums: Array | None = None  # of its advantages, until those of all workers have been applied
        self.kl: Array | None = None  # likewise the samples of the last minibatch, and their summed KL divergence
        self.last_kl = NO_SUMS  # the same, for the control of the learning rate at the end of the batch

    @cached_property
    def _acting(self) -> Forward:
        if not self.context.run.has_owner:
            return self.policy.flat.make_acting_functions()[0]
        from slipstream.nets.torch_forward import make_torch_forward  # imports torch

        return make_torch_forward(cast("Network", self.learning.get_network()))[0]  # the host's weights are old

    def _act(self, obs: Array, state: Array, starts: Array) -> tuple[Array, Array]:
        """Compute one step with the weights that learn. Few runs do, so the function is made on demand."""
        return self._acting(obs, state, starts)

    @property
    def left(self) -> int:
        """The minibatches or replays that are still to be learned from."""
        if self.replays is not None:
            return self.replays.left
        return self.epochs.left

    @property
    def rows(self) -> int:
        """The valid rows that the next gradient is the mean of."""
        if self.epochs.left:
            return self.epochs.valid_rows[self.epochs.position]
        if self.experience is None:
            return 0
        return self.experience.samples

    @property
    def batch(self) -> object:
        """The data of the next gradient: the rollout, or its next minibatch."""
        minibatch = self.learning.algorithm.minibatch
        if self.epochs.left and minibatch is not None:
            return minibatch(self.epochs.data, self.epochs.position)
        return self.experience

    def begin(self, experience: Rollout | Drawn, finite: bool, rng: np.random.Generator) -> None:
        """Start on a rollout or batch; nothing is learned from it unless it is `finite`."""
        exploration = self.policy.exploration
        self.steps = experience.steps
        self.auxiliary = {}
        if exploration.has_loss and not len(experience.moments):
            experience.moments = np.zeros(len(self.policy.snapshot.moments))
        moments = experience.moments
        self.experience = experience
        if not finite:
            return
        if isinstance(experience, Rollout):
            for transform in self.transforms:
                experience = transform(experience, rng)
            self.experience = experience
        if exploration.has_loss and experience.samples:
            self.auxiliary = exploration.before_update(experience, moments, self.context.numbers)
        self._prepare_epochs(rng)

    def _prepare_epochs(self, rng: np.random.Generator) -> None:
        algorithm = self.learning.algorithm
        hyper = self.settings.hyper
        if algorithm.prepare is None:
            return
        network = self.learning.get_network()
        run = self.context.run
        if run.entropy_floor and isinstance(self.experience, Rollout):
            horizon = vars(hyper).get("schedule_steps") or run.total_steps
            self.experience.entropy_floor = scheduled(run.entropy_floor, "linear", self.policy.snapshot.steps, horizon)
        self.epochs = Epochs(algorithm.prepare(hyper, network, self.experience, rng, *self.policy.magnets))
        if self.settings.standardizes and algorithm.advantage_sums is not None:
            self.sums = algorithm.advantage_sums(hyper, network, self.epochs.data)

    def make_empty_contribution(self, stage: Stage, moments: Array = NO_MOMENTS, mark: int = 0) -> Contribution:
        """Make a contribution without a gradient, with the `moments` and fingerprint `mark` of the last rollout."""
        snapshot = self.policy.snapshot
        return Contribution(
            gradient=self.policy.gradient,
            finite=True,
            samples=0,
            tick=snapshot.tick,
            version=snapshot.version,
            worker=self.context.index,
            incarnation=self.context.incarnation,
            rollout=max(0, self.context.rollouts - 1),
            moments=moments,
            weight=0,
            fingerprint=mark,
            stage=stage if self.settings.joint else Stage.COLLECT,
        )

    def compute_first_contribution(self, fresh: Rollout, finite: bool, mark: int) -> Contribution:
        """Compute a rollout's first contribution: its advantage sums if workers exchange them, else a gradient."""
        if self.sums is None:
            return self.compute_next_contribution(fresh, finite, mark)
        return replace(self.make_empty_contribution(Stage.EXCHANGE, fresh.moments, mark), sums=self.sums.reshape(-1))

    def apply_shared_statistics(self) -> bool:
        """Apply the sums of all workers, which were pulled last; False if they stop the epochs."""
        algorithm = self.learning.algorithm
        hyper = self.settings.hyper
        if self.sums is not None and algorithm.standardize is not None:
            algorithm.standardize(hyper, self.policy.network, self.epochs.data, self._get_shared(self.sums))
        self.sums = None
        kl = self.kl
        self.kl = None
        if kl is None or algorithm.too_far is None:
            return True
        samples, total = self._get_shared(kl).tolist()
        return not algorithm.too_far(hyper, {"approx_kl": total / max(samples, 1)})

    def _get_shared(self, own: Array) -> Array:
        """Return the sums of all workers in the shape of this worker's own, or these if none were exchanged."""
        snapshot = self.policy.snapshot
        if snapshot.stage != Stage.EXCHANGE:
            return own
        return snapshot.sums[: own.size].reshape(own.shape)

    @compiled_twin("workers/updates/bursts.py")
    def compute_next_contribution(
        self, fresh: Rollout | Drawn | None, finite: bool = True, mark: int = 0
    ) -> Contribution:
        """Compute the next gradient with the weights that were pulled last.

        Args:
            fresh: the rollout or batch that was newly collected or sampled for this gradient, if any.
            finite: whether that was numbers only.
            mark: the fingerprint of that data.
        """
        begun = perf_counter()
        snapshot = self.policy.snapshot
        self.context.row[Counter.PHASE] = Phase.GRADIENT
        self.loss = 0.0
        self.norm = 0.0
        if not self.apply_shared_statistics():
            self.epochs.stop()
            return replace(self.make_empty_contribution(Stage.COLLECT), samples=self.steps, sums=self.last_kl)
        if self.replays is not None and self.replays.left:
            self.experience = self.replays.sample()
            self.auxiliary = {}
        rows = self.rows
        self.last_kl = NO_SUMS
        if finite:
            finite = self._fill_gradient(rows)
        direction = None
        if self.directions is not None and finite and rows:
            direction = self.directions.find_direction(self.policy.gradient)
        self.epochs.advance()
        if self.replays is not None:
            self.replays.advance(cast(Rollout, self.experience), finite)
        self.context.spans.add(Counter.T_GRADIENT, begun, snapshot.version)

        contribution = self.make_empty_contribution(Stage.COLLECT, mark=mark)
        contribution.finite = finite
        contribution.weight = rows
        contribution.loss = self.loss
        contribution.norm = self.norm
        contribution.direction = direction
        if fresh is not None:
            contribution.moments = fresh.moments
        if self.settings.needs_read:
            contribution.read = snapshot.weights
        if self.compressor is not None and finite:
            contribution.payload = self.compressor.encode(self.policy.gradient, snapshot.steps)
        self._state_what_follows(contribution)
        return contribution

    def _state_what_follows(self, contribution: Contribution) -> None:
        """The last contribution of a batch counts its steps; the others tell synchronous workers the next stage."""
        if not self.left:
            contribution.samples = self.steps
            contribution.sums = self.last_kl
            self.kl = None
        elif self.kl is not None:
            contribution.stage = Stage.EXCHANGE
            contribution.sums = self.kl
        elif self.settings.joint:
            contribution.stage = Stage.LEARN

    def add_auxiliary_gradient(self) -> dict[str, float]:
        """Add the gradient of the exploration method's loss, which uses each sample once over all minibatches."""
        if not self.auxiliary:
            return {}
        samples = slice(None)
        if self.epochs.left:
            samples = slice(self.epochs.position, None, self.epochs.count)
        return self.policy.exploration.auxiliary_loss({name: array[samples] for name, array in self.auxiliary.items()})

    def _fill_gradient(self, rows: int) -> bool:
        """Fill the gradient, clipped to the global norm; False if it is not finite."""
        gradient = self.policy.gradient
        snapshot = self.policy.snapshot
        gradient.view(np.uint8).fill(0)  # bytes are filled by memset, which is faster
        if not rows:
            return True  # nothing but resets: a gradient of 0
        key = self.context.index, snapshot.version
        with self.buffers.update_for_store(key, self.left <= 1) if self.buffers else nullcontext():
            terms = self.learning.compute_gradient(self.batch, snapshot.steps, self.add_auxiliary_gradient, key)
        for hook in self.hooks:
            if hook.active:
                terms |= hook.adjust()
        gradient[self.policy.trainable :] = 0
        self.loss = terms["loss"]
        self.norm = self.learning.measure_norm(gradient)
        if not (math.isfinite(self.norm) and math.isfinite(self.loss)):
            self._report_non_finite(terms)
            return False
        if not self.settings.joint:
            self._clip()
        if self.buffers is not None:
            self.buffers.add_to_gradient(gradient, any(hook.holds_actor for hook in self.hooks))
        self.record_terms(terms)
        self._watch_divergence(rows, terms)
        return True

    def _report_non_finite(self, terms: dict[str, float]) -> None:
        wrong = [name for name, value in terms.items() if name != "explained_variance" and not math.isfinite(value)]
        why = f"{' and '.join(wrong) or 'gradient'} not finite (gradient norm {self.norm})"
        self.context.report_non_finite(why, self.policy.snapshot, get_arrays(self.experience))

    def _clip(self) -> None:
        max_norm = self.settings.hyper.max_gradient_norm
        norms = [self.norm]
        if 0 < max_norm < self.norm:
            parts = self.learning.split_by_network(self.policy.gradient, self.norm)
            norms = [norm for _, norm in parts]
            for part, norm in parts:
                clip_gradient(part, norm, max_norm)
        count_clipping(self.context.row, norms, max_norm)

    def _watch_divergence(self, rows: int, terms: dict[str, float]) -> None:
        """Keep the KL divergence for the learning rate and for the other workers, or stop the epochs at its limit."""
        if "approx_kl" in terms:
            sums = np.array([rows, rows * terms["approx_kl"]])
            if self.settings.reports_kl:
                self.last_kl = sums
            if self.settings.shares_kl:
                self.kl = sums
                return
        too_far = self.learning.algorithm.too_far
        if self.epochs.left and too_far is not None and too_far(self.settings.hyper, terms):
            self.epochs.stop()

    def record_terms(self, terms: dict[str, float]) -> None:
        """Count one update, and add the terms of its loss to the metrics."""
        row = self.context.row
        row[Counter.LEARNED] += 1
        row[Counter.LOSS] += terms["loss"]
        row[Counter.NONFINITE_IN_A_ROW] = 0
        for name, value in terms.items():
            if name != "loss" and math.isfinite(value):
                self.context.numbers.add(name, value)

    def save(self) -> Saved:
        """Return the state that `restore` takes, as (JSON values, arrays)."""
        values: Json = {}
        arrays: dict[str, Array] = {}
        if self.epochs.left:
            values["left"] = self.epochs.left
            values["samples"] = self.steps
            arrays |= _add_prefix("data.", self.epochs.data)
            arrays |= _add_prefix("new.", self.auxiliary)
        if self.replays is not None:
            values["replays"] = self.replays.left
            values["samples"] = self.steps
            arrays |= _add_prefix("replay.", self.replays.buffer.save())
        for number, transform in enumerate(self.transforms):
            arrays |= _add_prefix(f"transform{number}.", transform.save())
        if self.compressor is not None:
            values["compress"] = self.settings.compress
            values["compressor"], kept = self.compressor.save()
            arrays |= _add_prefix("compressor.", kept)
        return values, arrays

    def restore(self, values: Json, arrays: dict[str, Array]) -> None:
        """Restore the state that `save` returned."""
        self.steps = values.get("samples", 0)
        self.auxiliary = _select_prefix("new.", arrays)
        self.epochs = Epochs()
        if values.get("left"):
            self._restore_epochs(_select_prefix("data.", arrays), values["left"])
        if self.replays is not None:
            self.replays.buffer.restore(_select_prefix("replay.", arrays))
            self.replays.left = 0 if self.replays.buffer.is_empty else values["replays"]
        for number, transform in enumerate(self.transforms):
            transform.restore(_select_prefix(f"transform{number}.", arrays))
        if self.compressor is None or "compressor" not in values:
            return
        try:
            self.compressor.restore(values["compressor"], _select_prefix("compressor.", arrays))
        except KeyError:  # the run resumes with another method, which starts without a state
            if values.get("compress") == self.settings.compress:
                raise

    def _restore_epochs(self, data: dict[str, Array], left: int) -> None:
        self.epochs = Epochs(data)
        self.epochs.left = left
        advantage_sums = self.learning.algorithm.advantage_sums
        if "standard" in data or "unscaled" in data or advantage_sums is None:
            return
        if self.settings.joint:  # it was saved under another rule
            hyper = replace(self.settings.hyper, epochs=1, minibatches=self.epochs.count)
            self.sums = advantage_sums(hyper, self.policy.network, data)


def _add_prefix(prefix: str, arrays: dict[str, Array]) -> dict[str, Array]:
    return {prefix + name: array for name, array in arrays.items()}


def _select_prefix(prefix: str, arrays: dict[str, Array]) -> dict[str, Array]:
    return {name.removeprefix(prefix): array for name, array in arrays.items() if name.startswith(prefix)}
