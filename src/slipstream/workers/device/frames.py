"""The frames of all rollouts on the device, each once, and a rollout as a loss reads it there."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import fields
from functools import cached_property
from typing import Any

import numpy as np
import torch
from torch import Tensor

from slipstream.nets.tensors import RolloutTensors, Tensors
from slipstream.nets.transfers import upload
from slipstream.rollout import Array, Rollout, compute_priorities
from slipstream.store.running_stats import CLIP
from slipstream.workers.device.lanes import convert_dtype


class Frames:
    """A cell holds the frames of one column of a rollout, as `Rollout.obs` does.

    The cells of the actors' rings come first (`locate_cells`), and then those of the rollouts that are kept for replay.

    Attributes:
        rows: all cells' frames, one after the other.
        first_served: for each actor, the first rollout whose frames the server has written.
    """

    def __init__(self, obs: tuple[tuple[int, ...], np.dtype[Any]], cells: int, actors: int, device: torch.device):
        """`obs` are the shape and the type of a rollout's frames."""
        (rows, _, *frame), dtype = obs
        self.cells = torch.zeros((1 + cells, rows, *frame), dtype=convert_dtype(dtype), device=device)
        self.rows = self.cells.flatten(0, 1)
        self.first_served = [math.inf] * actors

    def upload_rollout(self, obs: Array, cells: Array) -> None:
        """Upload the frames of a rollout that was not acted on here."""
        self.cells[cells[0] : cells[-1] + 1] = upload(obs, self.cells.device).transpose(0, 1)


def normalize_observations(obs: Tensor, statistics: Tensor) -> Tensor:
    """Do what `Normalizer.observations` does, by its mean and its scale; without any, return `obs` itself."""
    if not statistics.numel():
        return obs
    mean, scale = statistics.unbind()
    return ((obs - mean) * scale).clamp(-CLIP, CLIP)


class ResidentRollout(Tensors[Rollout]):
    """A batch of rollouts whose arrays, `starts` too, are on the device. Reading `host` downloads them."""

    error: Tensor | None
    valid: Tensor
    scan = RolloutTensors.scan

    def __init__(self, tensors: dict[str, Tensor], samples: int, version: int) -> None:
        absent = dict.fromkeys(each.name for each in fields(Rollout) if each.default is None)
        vars(self).update(absent | {"waits": None} | tensors, stack=1, entropy_floor=0.0, steps=samples)
        self.device = tensors["obs"].device
        self.samples = samples
        self.version = version

    @cached_property
    def host(self) -> Rollout:  # type: ignore[override]
        """The same in NumPy."""
        tensors = {each.name: vars(self).get(each.name) for each in fields(Rollout)}
        arrays: Any = {name: each.cpu().numpy() for name, each in tensors.items() if isinstance(each, Tensor)}
        return Rollout(**arrays, samples=self.samples, version=self.version)

    def observations(self) -> Tensor:
        """See `RolloutTensors.observations`."""
        return self.obs

    def estimate(self, recursion: Callable[..., Sequence[Any]], *inputs: Tensor) -> list[Tensor]:
        """See `RolloutTensors.estimate`."""
        return list(recursion(self, *(each.detach() for each in inputs)))

    def set_errors(self, error: Tensor) -> None:
        """See `Rollout.set_errors`."""
        self.error = compute_priorities(error.detach(), self.valid)

    def get_errors(self) -> Tensor | None:
        """Return the priorities that the loss has set, here or within a `scan`."""
        if "host" in vars(self) and self.host.error is not None:
            return upload(self.host.error, self.device)
        return self.error
