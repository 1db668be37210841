"""Computes the gradients of a worker or learner: experience -> minibatches -> loss -> gradient (clip, NaN guard).

The code for one update has a compiled twin in `training/workers/bursts.py`, which an edit to this file turns off.
"""

from __future__ import annotations

import math
from dataclasses import replace
from time import perf_counter
from typing import TYPE_CHECKING, cast

import numpy as np

from slipstream.config.registry import find_algorithm
from slipstream.config.run import Run
from slipstream.config.seeding import Role, derive_seeds
from slipstream.config.values import Json
from slipstream.envs.description import describe
from slipstream.rollout import Array, Drawn, Rollout, Saved
from slipstream.store.contribution import NO_SUMS, Contribution
from slipstream.store.counters import Counter, Phase
from slipstream.store.layout import Stage
from slipstream.training.assembly.environment import Described
from slipstream.training.assembly.network import Compiled
from slipstream.training.assembly.pipeline import make_rollout_transforms
from slipstream.training.assembly.policy_copy import PolicyCopy
from slipstream.training.assembly.updates import make_compressor, make_kl_control
from slipstream.training.assembly.worker_context import WorkerContext, get_arrays
from slipstream.training.workers.compiled_backward import CompiledBackward

if TYPE_CHECKING:
    from slipstream.nets.multi_policy import Network
    from slipstream.training.workers.backward import Backward
    from slipstream.training.workers.imitation import Imitation


def _standardizes_before_loss(run: Run) -> bool:
    """Tell whether advantages are standardized outside the loss: across workers, or on the host of a device."""
    return (run.processes.joint_batch or run.stays_on_device) and find_algorithm(run.algorithm).standardize is not None


def make_backward(context: WorkerContext, policy: PolicyCopy) -> CompiledBackward | Backward:
    """The backward pass for a policy's kind of network."""
    run = context.run
    if _standardizes_before_loss(run):
        run = replace(run, algo=replace(run.algo, normalize_advantages=False))
    if isinstance(policy.network, Compiled):
        return CompiledBackward(run, policy.network, policy.target)
    from slipstream.nets.device import seed_device  # imports torch
    from slipstream.training.workers.backward import Backward

    assert not isinstance(policy.target, Compiled)
    made = Backward(run, policy.network, policy.target, context.log, lambda: policy.snapshot.held)
    seed_device(
        run.device, int(derive_seeds(run, Role.DEVICE, context.index, context.incarnation).generate_state(1)[0])
    )
    if run.stays_on_device and policy.magnets:
        policy.magnets = (made.copy_to_device(cast("Network", policy.magnets[0])),)
    if policy.exploration.has_loss:
        policy.exploration.attach(made.choose_predictor())
    return made


class Gradients:
    """Computes successive contributions from the experience that it is given.

    Where the algorithm has minibatches, several are made of one rollout, each with the weights pulled for it: then
    `left` says how many are still to come. Synchronous workers exchange the sums by which they standardize advantages
    before the first, and those of the KL divergence after each, if that can stop the epochs.
    """

    def __init__(self, context: WorkerContext, policy: PolicyCopy, env: Described) -> None:
        run = context.run
        self.transforms = make_rollout_transforms(run, env, policy.normalizer)
        self.context, self.policy = context, policy
        self.learning = make_backward(context, policy)
        self.compressor = make_compressor(run, context.index, context.incarnation, len(policy.gradient))
        self.needs_read = run.rule_options.delay_compensation != "none"
        self.imitation: Imitation | None = None
        if run.teacher:
            from slipstream.training.workers import imitation  # imports torch

            self.imitation = imitation.Imitation(context, policy, describe(env))
        self.no_moments = np.zeros(0)
        self.experience: Rollout | Drawn | None = None  # the rollout or batch that is learned from
        self.data: dict[str, Array] = {}  # the same as minibatches are cut from it
        self.valid: list[int] = []  # rows of each minibatch
        self.left = 0  # minibatches of it not yet learned from
        self.auxiliary: dict[str, Array] = {}  # data of the auxiliary loss
        self.steps = 0  # environment steps that are counted when it is done with
        self.loss = self.norm = 0.0  # fingerprints of the last gradient, for the record
        self.joint = run.processes.joint_batch
        self.standardizes = _standardizes_before_loss(run)
        self.shares_kl = self.joint and bool(vars(run.algo).get("target_kl"))
        self.sums: Array | None = None  # of its advantages, until those of all workers have been applied
        self.kl: Array | None = None  # likewise the samples of the last minibatch, and their summed KL divergence
        self.reports_kl = make_kl_control(run) is not None
        self.last_kl = NO_SUMS  # the same, for the control of the learning rate at the end of the batch

    def begin(self, experience: Rollout | Drawn, finite: bool, rng: np.random.Generator) -> None:
        """Start on a rollout or batch; nothing is learned from it unless it is `finite`."""
        policy, algorithm = self.policy, self.learning.algorithm
        self.steps, self.auxiliary = experience.steps, {}
        if policy.exploration.has_loss and not len(experience.moments):
            experience.moments = np.zeros(len(policy.snapshot.moments))
        moments = experience.moments
        if finite and isinstance(experience, Rollout):
            for transform in self.transforms:
                experience = transform(experience, rng)
        self.experience = experience
        if finite and policy.exploration.has_loss and experience.samples:
            self.learning.get_network()  # brings the newest weights to the device
            self.auxiliary = policy.exploration.before_update(experience, moments, self.context.numbers)
        if finite and algorithm.prepare is not None:
            network = self.learning.get_network()
            self._divide(algorithm.prepare(self.context.run.algo, network, experience, rng, *policy.magnets))
            self.left = len(self.data["order"])
            if self.standardizes and algorithm.advantage_sums is not None:
                self.sums = algorithm.advantage_sums(self.context.run.algo, network, self.data)

    def _divide(self, data: dict[str, Array]) -> None:
        self.data, order = data, data["order"]
        self.valid = (np.count_nonzero(data["valid"], 0)[order] * (order >= 0)).sum(1).tolist()

    def make_empty_contribution(self, stage: Stage, moments: Array | None = None, mark: int = 0) -> Contribution:
        """Make a contribution without a gradient, with the `moments` and fingerprint `mark` of the last rollout."""
        context, snap = self.context, self.policy.snapshot
        return Contribution(
            gradient=self.policy.gradient,
            finite=True,
            samples=0,
            tick=snap.tick,
            version=snap.version,
            worker=context.index,
            incarnation=context.incarnation,
            rollout=max(0, context.rollouts - 1),
            moments=self.no_moments if moments is None else moments,
            weight=0,
            fingerprint=mark,
            stage=stage if self.joint else Stage.COLLECT,
        )

    def compute_first_contribution(self, fresh: Rollout, finite: bool, mark: int) -> Contribution:
        """Compute a rollout's first contribution: its advantage sums if workers exchange them, else a gradient."""
        if self.sums is None:
            return self.compute_next_contribution(fresh, finite, mark)
        return replace(self.make_empty_contribution(Stage.EXCHANGE, fresh.moments, mark), sums=self.sums.reshape(-1))

    def apply_shared_statistics(self) -> bool:
        """Apply the sums of all workers, which were pulled last; False if they stop the epochs."""
        own, self.sums, kl, self.kl = self.sums, None, self.kl, None
        snapshot, algorithm, hyper = self.policy.snapshot, self.learning.algorithm, self.context.run.algo
        exchanged = snapshot.stage == Stage.EXCHANGE  # else this worker has only its own
        if own is not None and algorithm.standardize is not None:
            sums = snapshot.sums[: own.size].reshape(own.shape) if exchanged else own
            algorithm.standardize(hyper, self.policy.network, self.data, sums)
        if kl is None or algorithm.too_far is None:
            return True
        samples, total = (snapshot.sums if exchanged else kl)[:2].tolist()
        return not algorithm.too_far(hyper, {"approx_kl": total / max(samples, 1)})

    def compute_next_contribution(
        self, fresh: Rollout | Drawn | None, finite: bool = True, mark: int = 0
    ) -> Contribution:
        """Compute the next gradient with the weights that were pulled last.

        Args:
            fresh: the rollout or batch that was newly collected or sampled for this gradient, if any.
            finite: whether that was numbers only.
            mark: the fingerprint of that data.
        """
        context, snap, begun = self.context, self.policy.snapshot, perf_counter()
        context.row[Counter.PHASE] = Phase.GRADIENT
        self.loss = self.norm = 0.0
        if (self.sums is not None or self.kl is not None) and not self.apply_shared_statistics():
            self.left = 0
            return replace(self.make_empty_contribution(Stage.COLLECT), samples=self.steps, sums=self.last_kl)
        rows, self.last_kl = self.rows, NO_SUMS
        finite = finite and self._learn(rows)
        self.left = max(0, self.left - 1)
        context.spans.add(Counter.T_GRADIENT, begun, snap.version)
        c = Contribution(
            gradient=self.policy.gradient,
            finite=finite,
            samples=0 if self.left else self.steps,
            tick=snap.tick,
            version=snap.version,
            worker=context.index,
            incarnation=context.incarnation,
            rollout=context.rollouts - 1,
            moments=self.no_moments if fresh is None else fresh.moments,
            loss=self.loss,
            norm=self.norm,
            weight=rows,
            read=snap.weights if self.needs_read else None,
            fingerprint=mark,
        )
        if self.joint and self.left:
            c.stage = Stage.LEARN
            if self.kl is not None:
                c.stage, c.sums = Stage.EXCHANGE, self.kl
        else:
            self.kl, c.sums = None, NO_SUMS if self.left else self.last_kl
        if self.compressor is not None and finite:
            c.payload = self.compressor.encode(self.policy.gradient, snap.steps)
        return c

    @property
    def rows(self) -> int:
        """Valid rows the next gradient is the mean of."""
        if not self.left:
            return self.experience.samples if self.experience else 0
        return self.valid[-self.left]

    @property
    def batch(self) -> object:
        """The data of the next gradient: the rollout, or its next minibatch."""
        minibatch = self.learning.algorithm.minibatch
        if not self.left or minibatch is None:
            return self.experience
        return minibatch(self.data, len(self.data["order"]) - self.left)

    def add_auxiliary_gradient(self) -> dict[str, float]:
        """Add the gradient of the exploration method's loss, which uses each sample once over all minibatches."""
        if not self.auxiliary:
            return {}
        parts = len(self.data["order"]) if self.left else 1
        part = {k: v[parts - max(1, self.left) :: parts] for k, v in self.auxiliary.items()}
        return self.policy.exploration.auxiliary_loss(part)

    def _learn(self, rows: int) -> bool:
        """Fill the gradient, clipped to the global norm; False if it is not finite."""
        context, gradient = self.context, self.policy.gradient
        hyper, algorithm = context.run.algo, self.learning.algorithm
        gradient.view(np.uint8).fill(0)  # bytes are filled by memset, which is faster
        if not rows:
            return True  # nothing but resets: a gradient of 0
        snapshot = self.policy.snapshot
        terms = self.learning.compute_gradient(
            self.batch, snapshot.steps, self.add_auxiliary_gradient, (context.index, snapshot.version)
        )
        if self.imitation is not None and self.imitation.active:
            terms |= self.imitation.adjust()
        gradient[self.policy.trainable :] = 0  # what is frozen
        norm = self.learning.norm(gradient)
        self.loss, self.norm = terms["loss"], norm
        if not (math.isfinite(norm) and math.isfinite(terms["loss"])):
            wrong = [k for k, v in terms.items() if k != "explained_variance" and not math.isfinite(v)] or ["gradient"]
            why = f"{' and '.join(wrong)} not finite (gradient norm {norm})"
            context.report_non_finite(why, self.policy.snapshot, get_arrays(self.experience))
            return False
        if not self.joint:  # else the optimizer clips the mean
            self._clip(norm)
        self.record_terms(terms)
        if self.reports_kl and "approx_kl" in terms:
            self.last_kl = np.array([rows, rows * terms["approx_kl"]])
        if self.shares_kl and "approx_kl" in terms:
            self.kl = np.array([rows, rows * terms["approx_kl"]])
        elif self.left and algorithm.too_far is not None and algorithm.too_far(hyper, terms):
            self.left = 1  # the rest of this rollout is left
        return True

    def record_terms(self, terms: dict[str, float]) -> None:
        """Count one update, and add the terms of its loss to the metrics."""
        context, row = self.context, self.context.row
        row[Counter.LEARNED] += 1
        row[Counter.LOSS] += terms["loss"]
        row[Counter.NONFINITE_IN_A_ROW] = 0
        for name, value in terms.items():  # every term of the loss is a metric
            if name != "loss" and math.isfinite(value):
                context.numbers.add(name, value)

    def _clip(self, norm: float) -> None:
        """Clip the gradient to the global norm. Its compiled twin is `clip` in nets/kernels/c/store.h."""
        row, most, clipped = self.context.row, self.context.run.algo.max_gradient_norm, norm
        if 0 < most < norm:
            clipped = self.learning.clip(self.policy.gradient, norm, most)
            row[Counter.CLIPPED] += 1
        row[Counter.GRADIENT_NORM] += norm
        row[Counter.GRADIENT_NORM_CLIPPED] += clipped

    def save(self) -> Saved:
        """Return the state that `restore` takes, as (JSON values, arrays)."""
        values: Json = {}
        arrays: dict[str, Array] = {}
        if self.left:
            values["left"], values["samples"] = self.left, self.steps
            arrays |= {f"data.{k}": v for k, v in self.data.items()} | {
                f"new.{k}": v for k, v in self.auxiliary.items()
            }
        if self.compressor is not None:
            values["compress"] = self.context.run.compress
            values["compressor"], kept = self.compressor.save()
            arrays |= {f"compressor.{k}": v for k, v in kept.items()}
        return values, arrays

    def restore(self, values: Json, arrays: dict[str, Array]) -> None:
        """Restore the state that `save` returned."""
        self.left, self.steps = values.get("left", 0), values.get("samples", 0)
        if self.left:
            self._divide({k[5:]: v for k, v in arrays.items() if k.startswith("data.")})
        algorithm, hyper = self.learning.algorithm, self.context.run.algo
        unstandardized = self.left and "standard" not in self.data and "unscaled" not in self.data
        if self.joint and unstandardized and algorithm.advantage_sums is not None:  # it was saved under another rule
            parts = replace(hyper, epochs=1, minibatches=len(self.data["order"]))
            self.sums = algorithm.advantage_sums(parts, self.policy.network, self.data)
        self.auxiliary = {k[4:]: v for k, v in arrays.items() if k.startswith("new.")}
        if self.compressor is not None and "compressor" in values:
            kept = {k[11:]: v for k, v in arrays.items() if k.startswith("compressor.")}
            try:
                self.compressor.restore(values["compressor"], kept)
            except KeyError:  # the run resumes with another method, which starts without a state
                if values.get("compress") == self.context.run.compress:
                    raise
