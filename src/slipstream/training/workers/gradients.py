"""Where a worker or learner computes its gradient: experience -> minibatches -> loss -> gradient (clip, NaN guard)."""

from __future__ import annotations

import math
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from time import perf_counter
from typing import Any

import numpy as np
import torch

from slipstream.config.registry import find_algorithm
from slipstream.config.run import Run
from slipstream.exploration.rnd import Distillation
from slipstream.nets import critics_backprop, device, novelty_backprop, sparse_backprop
from slipstream.nets.actor_critic import ActorCritic
from slipstream.nets.multi_policy import MultiPolicy, Network
from slipstream.nets.numpy_backprop import derivative_of
from slipstream.nets.precision import configure
from slipstream.rollout import Drawn, Rollout
from slipstream.store.contribution import Contribution
from slipstream.store.counters import Counter, Phase
from slipstream.training.assembly import factory, low_level_policy
from slipstream.training.assembly.policy_copy import PolicyCopy
from slipstream.training.assembly.worker_context import WorkerContext, arrays_of

GENERATOR = threading.Lock()  # torch has one for all threads


class Gradients:
    """Makes one contribution after the other, of experience that it is given.

    Where the algorithm has minibatches, several are made of one rollout, each with the weights pulled for it: then
    `left` says how many are still to come.
    """

    def __init__(self, context: WorkerContext, policy: PolicyCopy, env: factory.Described) -> None:
        run = context.run
        self.hindsight = factory.hindsight_rollouts(run, env)
        self.context, self.policy = context, policy
        self.flat_gradient = torch.from_numpy(policy.gradient)
        self.learning = Learning(run, policy.network, policy.target, context.log, lambda: policy.snapshot.held)
        self.compressor = factory.compressor(run, context.index, context.incarnation, len(policy.gradient))
        self.learned = low_level_policy.begin(policy.network) if run.hierarchy.frozen else len(policy.gradient)
        self.needs_read = run.rule_options.delay_compensation != "none"
        self.no_moments = np.zeros(0)
        self.experience: Any = None  # the rollout or batch that is learned from
        self.data: dict[str, Any] = {}  # the same as minibatches are cut from it
        self.valid: list[int] = []  # rows of each minibatch
        self.left = 0  # minibatches of it not yet learned from
        self.new: dict[str, Any] = {}  # observations, of which it is to be learned what is new in them
        self.steps = 0  # environment steps that are counted when it is done with
        self.loss = self.norm = 0.0  # fingerprints of the last gradient, for the record

    def begin(self, experience: Rollout | Drawn, finite: bool, rng: np.random.Generator) -> None:
        """Take up a rollout or batch; nothing is learned from it if it is not `finite`."""
        self.experience, self.steps, self.new = experience, experience.steps, {}
        if not len(experience.moments) and isinstance(self.policy.normalizer.novelty, Distillation):
            experience.moments = np.zeros(self.policy.normalizer.size)
        moments = experience.moments
        if finite and self.hindsight is not None and isinstance(experience, Rollout):
            self.experience = experience = self.hindsight(experience, rng)
            if (by := self.policy.normalizer).obs:
                seen = experience.obs.reshape(-1, *experience.obs.shape[2:])
                by.observations(seen, out=seen)
        algorithm, teller = self.learning.algorithm, self.policy.normalizer.novelty
        if finite and isinstance(teller, Distillation) and experience.samples:
            self.learning.network()  # with the weights as they are now, on a GPU, too
            self.new, bonus = teller.begin(self.learning.novelty, experience, moments)
            self.context.numbers.add("exploration_bonus", bonus)
        if finite and algorithm.prepare is not None:
            self._divide(algorithm.prepare(self.context.run.algo, self.learning.network(), experience, rng))
            self.left = len(self.data["order"])

    def _divide(self, data: dict[str, Any]) -> None:
        self.data, order = data, data["order"]
        self.valid = (np.count_nonzero(data["valid"], 0)[order] * (order >= 0)).sum(1).tolist()

    def next(self, fresh: Rollout | Drawn | None, finite: bool = True, mark: int = 0) -> Contribution:
        """The next gradient, with the weights pulled last.

        Args:
            fresh: what was collected or drawn for it, if anything was.
            finite: whether that was numbers only.
            mark: its fingerprint.
        """
        context, snap, begun = self.context, self.policy.snapshot, perf_counter()
        context.row[Counter.PHASE] = Phase.GRADIENT
        self.loss = self.norm = 0.0
        rows = self.rows
        finite = finite and self._learn(rows)
        self.left = max(0, self.left - 1)
        context.spans.add(Counter.T_GRADIENT, begun, snap.version)
        c = Contribution(
            self.policy.gradient, finite, 0 if self.left else self.steps, snap.tick, snap.version, context.index,
            context.incarnation, context.rollouts - 1, self.no_moments if fresh is None else fresh.moments,
            self.loss, self.norm, rows, snap.weights if self.needs_read else None, fingerprint=mark,
        )  # fmt: skip
        if self.compressor is not None and finite:
            c.payload = self.compressor.encode(self.policy.gradient, snap.steps)
        return c

    @property
    def rows(self) -> int:
        """Valid rows the next gradient is the mean of."""
        if not self.left:
            return int(self.experience.samples)
        return self.valid[-self.left]

    @property
    def batch(self) -> Any:
        """What the next gradient is made of: the rollout, or its next minibatch."""
        minibatch = self.learning.algorithm.minibatch
        if not self.left or minibatch is None:
            return self.experience
        return minibatch(self.data, len(self.data["order"]) - self.left)

    def _share(self) -> dict[str, Any]:
        """Observations that are learned to be no longer new with the next minibatch: each once in all of these."""
        parts = len(self.data["order"]) if self.left else 1
        return {k: v[parts - max(1, self.left) :: parts] for k, v in self.new.items()}

    def _learn(self, rows: int) -> bool:
        """Fill the gradient, clipped to the global norm; False if it is not finite."""
        context, gradient = self.context, self.policy.gradient
        hyper, row, algorithm = context.run.algo, context.row, self.learning.algorithm
        gradient.fill(0)
        if not rows:
            return True  # nothing but resets: a gradient of 0
        snapshot = self.policy.snapshot
        with self.learning.training_mode(context.index, snapshot.version):
            terms = self.learning.differentiate(self.batch, snapshot.steps, self._share())
        gradient[self.learned :] = 0  # what is frozen
        norm = math.sqrt(np.dot(gradient, gradient))
        self.loss, self.norm = terms["loss"], norm
        if not (math.isfinite(norm) and math.isfinite(terms["loss"])):
            wrong = [k for k, v in terms.items() if k != "explained_variance" and not math.isfinite(v)] or ["gradient"]
            why = f"{' and '.join(wrong)} not finite (gradient norm {norm})"
            context.not_finite(why, self.policy.snapshot, arrays_of(self.experience))
            return False
        clipped = norm
        if 0 < hyper.max_gradient_norm < norm:
            clipped = self.policy.network.clip(self.flat_gradient, norm, hyper.max_gradient_norm)
            row[Counter.CLIPPED] += 1
        row[Counter.LEARNED] += 1
        row[Counter.LOSS] += terms["loss"]
        row[Counter.GRADIENT_NORM] += norm
        row[Counter.GRADIENT_NORM_CLIPPED] += clipped
        row[Counter.NONFINITE_IN_A_ROW] = 0
        for name, value in terms.items():  # whatever the algorithm says of its loss is a metric
            if name != "loss" and math.isfinite(value):
                context.numbers.add(name, value)
        if self.left and algorithm.too_far is not None and algorithm.too_far(hyper, terms):
            self.left = 1  # the rest of this rollout is left
        return True

    def save(self) -> tuple[dict[str, Any], dict[str, Any]]:
        """What `restore` goes on from, as (JSON values, arrays)."""
        values: dict[str, Any] = {}
        arrays: dict[str, Any] = {}
        if self.left:
            values["left"], values["samples"] = self.left, self.steps
            arrays |= {f"data.{k}": v for k, v in self.data.items()} | {f"new.{k}": v for k, v in self.new.items()}
        if self.compressor is not None:
            values["compressor"], kept = self.compressor.save()
            arrays |= {f"compressor.{k}": v for k, v in kept.items()}
        return values, arrays

    def restore(self, values: dict[str, Any], arrays: dict[str, Any]) -> None:
        """Go on from what `save` gave."""
        self.left, self.steps = values.get("left", 0), values.get("samples", 0)
        if self.left:
            self._divide({k[5:]: v for k, v in arrays.items() if k.startswith("data.")})
        self.new = {k[4:]: v for k, v in arrays.items() if k.startswith("new.")}
        if self.compressor is not None and "compressor" in values:
            kept = {k[11:]: v for k, v in arrays.items() if k.startswith("compressor.")}
            self.compressor.restore(values["compressor"], kept)


class Learning:
    """An algorithm's loss and its derivative by a policy's weights, in the fastest way that policy has."""

    def __init__(
        self,
        run: Run,
        policy: Network,
        target: Network | None,
        log: Callable[..., None],
        target_version: Callable[[], int] = lambda: -1,
    ) -> None:
        """`target_version()` is the update at which the target network last changed, or -1 if that is unknown."""
        self.run, self.algorithm = run, find_algorithm(run.algorithm)
        networks = [n for n in (policy, target) if n is not None]
        self.twins = [] if run.device == "cpu" else [device.DeviceCopy(n, device.there(run.device)) for n in networks]
        self.networks = [twin.network for twin in self.twins] or networks
        self.target_version = target_version
        for level, text in configure(self.networks[0], run.precision, run.compile):
            log(level, text)
        for follower in self.networks[1:]:  # the target network, which only evaluates
            configure(follower, run.precision, compile=False)
        # where critics judge actions, each network of many agents learns from its own transitions
        first = self.networks[0]
        self.team = first if isinstance(first, MultiPolicy) and isinstance(first.each[0], ActorCritic) else None
        self.novelty: Any = getattr(first, "novelty", None)  # what tells what is new, if anything does
        self.own_torsos = [p for p in (first.each if isinstance(first, MultiPolicy) else [first]) if p.own_torso]
        self.each: list[Any] = [self.networks]
        if self.team is not None:
            members = [n.each for n in self.networks if isinstance(n, MultiPolicy)]
            self.each = list(zip(*members, strict=True))
        # of each what takes the place of autograd; nothing where nothing does
        self.derivatives: list[list[Any]] = [[] for _ in self.each]
        plain = run.precision == "float32" and not run.compile and not self.twins
        if plain and self.novelty is not None and run.split.threads == 1:
            self.novelty = novelty_backprop.derivative_of(self.novelty) or self.novelty
        if plain and self.algorithm.differentiate is not None:
            found = [[self._derivative(n, i == 0) for i, n in enumerate(own)] for own in self.each]
            self.derivatives = [[] if None in own else own for own in found]
        if self.sparse and sparse_backprop.MISSING and any(self.derivatives):
            log("info", f"no sparse products, which only costs time: {sparse_backprop.MISSING}")

    @property
    def sparse(self) -> bool:
        """Whether products are to skip units that are off; only the libraries' dense ones use several threads."""
        net, threads = self.run.net, self.run.split.threads
        return bool(self.algorithm.critics and net.sparse) and net.activation == "relu" and threads == 1

    def _derivative(self, network: Network, learns: bool) -> Any:
        """What takes the place of autograd for a network, if anything does."""
        if isinstance(network, ActorCritic):
            if self.sparse and not sparse_backprop.MISSING:
                return critics_backprop.derivative_of(network, learns, sparse_backprop.SparseLayers)
            return critics_backprop.derivative_of(network, learns)
        return None if self.run.split.threads > 1 else derivative_of(network)  # NumPy has one thread

    def training_mode(self, *key: int) -> AbstractContextManager[None]:
        """While a gradient is computed, a user's torso is in `train()` mode; `key` seeds its dropout."""
        return self._training(key) if self.own_torsos else nullcontext()

    @contextmanager
    def _training(self, key: tuple[int, ...]) -> Iterator[None]:
        with GENERATOR, torch.random.fork_rng(devices=[]):
            torch.default_generator.manual_seed(int(np.random.SeedSequence([self.run.seed, *key]).generate_state(1)[0]))
            try:
                for policy in self.own_torsos:
                    policy.learning(True)
                yield
            finally:
                for policy in self.own_torsos:
                    policy.learning(False)

    def network(self) -> Network:
        """The network that learns, with the weights as they are now."""
        for twin, version in zip(self.twins, (-1, self.target_version()), strict=False):
            twin.fill(version)
        return self.networks[0]

    def differentiate(self, batch: Any, steps: int, new: dict[str, Any] | None = None) -> dict[str, float]:
        """Add the gradient of the loss to the policy's gradients, which are zero; returns the terms of the loss.

        `steps` are those of the run so far; `new`: what is learned besides, see `Distillation`.
        """
        self.network()
        terms = self._learn(0, batch, steps) if self.team is None else self._learn_each(self.team, batch, steps)
        if new and len(new["seen"]):
            terms = terms | {"distillation_loss": self.novelty.learn(**new)}
        for twin in self.twins[:1]:
            twin.fetch()
        return terms

    def _learn(self, g: int, batch: Any, steps: int) -> dict[str, float]:
        """The same for one of the networks that learn by themselves."""
        run, algorithm = self.run, self.algorithm
        if self.derivatives[g] and algorithm.differentiate is not None:
            net, *target = self.derivatives[g]
            return dict(algorithm.differentiate(run.algo, net, batch, steps, run.total_steps, *target))
        net, *target = self.each[g]
        loss, terms = algorithm.loss(run.algo, net, batch, steps, run.total_steps, *target)
        loss.backward()
        return dict(terms)

    def _learn_each(self, team: MultiPolicy, batch: Any, steps: int) -> dict[str, float]:
        """Each network learns from its own transitions; the terms are the means over all of these."""
        terms: dict[str, float] = {}
        for g, (mine, own) in enumerate(team.drawn(batch)):
            if not len(mine):
                continue
            for name, value in self._learn(g, own, steps).items():
                terms[name] = terms.get(name, 0.0) + value * len(mine) / batch.samples
            batch.error[mine] = own.error
        return terms
