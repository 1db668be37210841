"""The `Differentiator` of any loss: autograd, on the CPU or a GPU."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import cast

import numpy as np
import torch

from slipstream.algos._tensor_loss import TensorLoss
from slipstream.assembly.pipeline import has_probability_ratio
from slipstream.config.registry import find_algorithm
from slipstream.config.run import Run
from slipstream.errors import ConfigError
from slipstream.exploration.interface import Predictor
from slipstream.nets.actor_critic import ActorCritic
from slipstream.nets.device import DeviceCopy, check_views, select_device
from slipstream.nets.multi_policy import MultiPolicy, Network
from slipstream.nets.precision import set_precision
from slipstream.nets.tensors import Tensors, Terms, convert_to_tensors
from slipstream.nets.transfers import CPU, download, read_terms
from slipstream.nets.user_modules.buffers import gather_roles
from slipstream.nets.user_modules.torch_defaults import GENERATOR
from slipstream.rollout import Array, Batch
from slipstream.warning import warn

Shortcut = Callable[[object, int, Callable[[], dict[str, float]], tuple[int, ...]], dict[str, float] | None]
"""A faster `compute_gradient`, which returns None for a call that it leaves to autograd."""


def _may_learn_in_training_mode(run: Run, network: Network) -> bool:
    """A policy must give the probabilities with which it has acted. Dropout may change them, but not in a ratio."""
    has_statistics = gather_roles(network).is_updated_by_calls
    if run.traits.by_value or run.traits.critics:
        return not (has_statistics and network.state_size)  # a timestep of sequences has too few rows for statistics
    return not (has_probability_ratio(run) or has_statistics)


class Backward:
    """An algorithm's loss and its gradient with respect to a policy's weights."""

    def __init__(self, run: Run, policy: Network, target: Network | None, log: Callable[..., None]) -> None:
        own = (p for name, p in policy.named_parameters() if not name.startswith(("novelty.", "ensemble.")))
        if not any(parameter.requires_grad for parameter in own):
            raise ConfigError("net.frozen: all parameters are frozen, so there is nothing to train")
        self.policy = policy
        self.run = run
        self.algorithm = find_algorithm(run.algorithm)
        networks = [n for n in (policy, target) if n is not None]
        self.twins: list[DeviceCopy] = []
        self.networks = [self.copy_to_device(network) for network in networks] if run.has_owner else networks
        self.device = self.twins[0].device if self.twins else CPU
        self.takes_tensors = self.algorithm.takes_tensors
        self.shortcut: Shortcut | None = None
        for text in {set_precision(network, run.precision) for network in self.networks} - {""}:
            warn("speed", text, log)
        # With Q-networks, each network of a multi-agent team learns from its own transitions.
        first = self.networks[0]
        self.team = first if isinstance(first, MultiPolicy) and isinstance(first.each[0], ActorCritic) else None
        self.own_torsos = [p for p in (first.each if isinstance(first, MultiPolicy) else [first]) if p.own_torso]
        self.learns_in_training_mode = _may_learn_in_training_mode(run, first)
        self.each: list[Sequence[Network]] = [self.networks]
        if self.team is not None:
            members = [n.each for n in self.networks if isinstance(n, MultiPolicy)]
            self.each = list(zip(*members, strict=True))

    def copy_to_device(self, network: Network) -> Network:
        """Return a network's copy on the run's device."""
        self.twins.append(DeviceCopy(network, select_device(self.run.device)))
        return self.twins[-1].network

    def get_predictor(self) -> Predictor:
        """Return the learning network's part for exploration."""
        return cast(Predictor, self.networks[0].novelty)

    def training_mode(self, *key: int) -> AbstractContextManager[None]:
        """Keep a user's module in the mode of learning while a gradient is computed; `key` seeds its dropout."""
        return self.set_mode(key, self.learns_in_training_mode) if self.own_torsos else nullcontext()

    @contextmanager
    def set_mode(self, key: tuple[int, ...], is_training: bool) -> Iterator[None]:
        """Seed torch's generator by `key`, and put a user's module into this mode for a while."""
        with GENERATOR, torch.random.fork_rng(devices=[]):
            torch.default_generator.manual_seed(int(np.random.SeedSequence([self.run.seed, *key]).generate_state(1)[0]))
            try:
                for policy in self.own_torsos:
                    policy.set_training_mode(is_training)
                yield
            finally:
                for policy in self.own_torsos:
                    policy.set_training_mode(False)

    def get_network(self) -> Network:
        """Return the online network with the current weights."""
        return self.networks[0]

    def compute_gradient(
        self, batch: object, steps: int, auxiliary: Callable[[], dict[str, float]], key: tuple[int, ...]
    ) -> dict[str, float]:
        """Call `differentiate` within `training_mode(*key)`, unless the `shortcut` gives the terms."""
        if self.shortcut and (terms := self.shortcut(batch, steps, auxiliary, key)) is not None:
            return terms
        with self.training_mode(*key):
            return self.differentiate(batch, steps, auxiliary)

    def measure_norm(self, gradient: Array) -> float:
        """See `Differentiator.measure_norm`."""
        return math.sqrt(np.dot(gradient, gradient))

    def split_by_network(self, gradient: Array, norm: float) -> list[tuple[Array, float]]:
        """See `Differentiator.split_by_network`."""
        if not isinstance(self.policy, MultiPolicy):
            return [(gradient, norm)]
        parts = np.split(gradient, self.policy.beginnings[1:])
        return [(part, float(torch.linalg.vector_norm(torch.from_numpy(part)))) for part in parts]

    def differentiate(
        self, batch: object, steps: int, auxiliary: Callable[[], dict[str, float]] = dict
    ) -> dict[str, float]:
        """Add the gradient of the loss to the policy's gradients, which are zero; returns the terms of the loss.

        `steps` are those of the run so far; `auxiliary()` adds the gradient of another loss and returns its terms.
        """
        return read_terms(self.accumulate_gradient(batch, steps)) | auxiliary()

    def accumulate_gradient(self, batch: object, steps: int) -> Terms:
        """Add the gradient of the loss to that of the learning network; the terms may be tensors on its device."""
        if self.team is None:
            return self._learn(0, batch, steps)
        return self._learn_each(self.team, cast(Batch, batch.host if isinstance(batch, Tensors) else batch), steps)

    def compute_loss(self, g: int, experience: object, steps: int) -> tuple[torch.Tensor, Terms]:
        """Compute the loss of one of the networks that learn by themselves, from experience in the form it takes."""
        run = self.run
        net, *target = self.each[g]
        loss_function = self.algorithm.loss
        if isinstance(loss_function, TensorLoss):
            loss_function = loss_function.function
        collecting: AbstractContextManager[list[torch.Tensor]] = nullcontext([])
        if run.network:
            collecting = self.own_torsos[0].collect_auxiliary_losses()
        with torch.enable_grad(), collecting as added:  # a simulator in torch may have turned gradients off
            loss, terms = loss_function(run.algo, net, experience, steps, run.total_steps, *target)
            if added:
                auxiliary = torch.stack(added).mean()
                terms = {**terms, "auxiliary_loss": auxiliary.detach()}
                loss = loss + auxiliary
        return loss, terms

    def _learn(self, g: int, batch: object, steps: int) -> Terms:
        """Accumulate the gradient of that loss."""
        experience = convert_to_tensors(batch, self.device) if isinstance(self.algorithm.loss, TensorLoss) else batch
        loss, terms = self.compute_loss(g, experience, steps)
        loss.backward()  # type: ignore[no-untyped-call]
        if self.own_torsos:
            for network in self.networks:
                check_views(network)
        if experience is not batch and isinstance(experience, Tensors) and experience.td_errors is not None:
            experience.host.set_errors(download([experience.td_errors])[0])
        return dict(terms)

    def _learn_each(self, team: MultiPolicy, batch: Batch, steps: int) -> Terms:
        """Each network learns from its own transitions; the terms are the means over all of these."""
        terms: Terms = {}
        for g, (mine, own) in enumerate(team.split_batch(batch)):
            if not len(mine):
                continue
            for name, value in read_terms(self._learn(g, own, steps)).items():
                terms[name] = terms.get(name, 0.0) + value * len(mine) / batch.samples
            batch.error[mine] = own.error
        return terms
