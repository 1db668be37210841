"""The two interfaces of an update.

An `Updater` makes all updates of a batch: on the host (`host.py`) or on a device (`../device/`). Its gradients come
from a `Differentiator`: the kernels (`kernels.py`) or autograd (`autograd.py`).
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import Any, Protocol

from slipstream.assembly.flat_network import AnyNetwork
from slipstream.assembly.updates import make_kl_control
from slipstream.config.contracts import Algorithm
from slipstream.config.run import Run
from slipstream.rollout import Array


class Updater(Protocol):
    """Turns a learner's batches into versions of the weights."""

    def open(self) -> AbstractContextManager[None]:
        """Enclose all further calls."""

    def pull(self) -> None:
        """Bring the learner's snapshot up to date."""

    def learn_from_batch(self) -> None:
        """Take the next batch, if one arrives, and make its updates."""

    def publish(self) -> None:
        """Publish the updates that the store does not have yet."""


class Differentiator(Protocol):
    """Computes the gradient of an algorithm's loss."""

    run: Run
    algorithm: Algorithm

    def get_network(self) -> AnyNetwork:
        """Return the online network with the current weights."""

    def compute_gradient(
        self, batch: object, steps: int, auxiliary: Callable[[], dict[str, float]], key: tuple[int, ...]
    ) -> dict[str, float]:
        """Set the gradient of the loss and of an `auxiliary` one, and return their terms; `key` seeds dropout."""

    def measure_norm(self, gradient: Array) -> float:
        """Return the Euclidean norm of the flat gradient."""

    def split_by_network(self, gradient: Array, norm: float) -> list[tuple[Array, float]]:
        """Return each network's part of a flat gradient of this norm, with the part's own norm."""


@dataclass(frozen=True)
class UpdateSettings:
    """All that the computation of gradients needs to know of a run's options.

    Attributes:
        hyper: the algorithm's hyperparameters.
        joint: several workers compute each update together, and the optimizer clips their mean.
        standardizes: advantages are standardized outside the loss: across workers or shards.
        shares_kl: workers exchange the KL divergence after each minibatch, as it can stop the epochs.
        reports_kl: the KL divergence controls the learning rate.
        needs_read: a gradient travels with the weights that it was computed from.
        compress: see `Run.compress`.
    """

    hyper: Any
    joint: bool
    standardizes: bool
    shares_kl: bool
    reports_kl: bool
    needs_read: bool
    compress: str

    @staticmethod
    def from_run(run: Run) -> UpdateSettings:
        """Read the settings of a run."""
        joint = run.processes.joint_batch
        return UpdateSettings(
            hyper=run.algo,
            joint=joint,
            standardizes=(joint or run.split.shards > 1) and run.traits.standardize is not None,
            shares_kl=joint and bool(vars(run.algo).get("target_kl")),
            reports_kl=make_kl_control(run) is not None,
            needs_read=run.rule_options.delay_compensation != "none",
            compress=run.compress,
        )
