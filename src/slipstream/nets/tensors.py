"""Experience as a loss reads it: the arrays of a rollout or batch as tensors on the learner's device."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Generic, TypeVar

import numpy as np
import torch
from torch import Tensor

from slipstream import returns
from slipstream.nets.transfers import CPU, download, upload
from slipstream.rollout import Array, Batch, Rollout, Sequences

Host = TypeVar("Host", bound=Rollout | Batch | Sequences)
Terms = dict[str, Tensor | float]  # the scalars of a loss that become metrics


class Tensors(Generic[Host]):
    """The attributes of `host`, whose arrays are uploaded when they are first read.

    `starts` stays on the CPU, because recurrent cores branch on it.
    """

    obs: Tensor
    action: Tensor
    reward: Tensor
    bonus: Tensor | None
    samples: int
    version: int
    td_errors: Tensor | None = None  # on a device, until the learner downloads them

    def __init__(self, host: Host, device: torch.device) -> None:
        self.host, self.device = host, device

    def set_errors(self: Tensors[Batch] | Tensors[Sequences], error: Tensor) -> None:
        """Store the TD errors, from which prioritized replay makes its priorities."""
        if error.is_cpu:
            self.host.set_errors(error.detach().numpy())
        else:
            self.td_errors = error.detach()

    if not TYPE_CHECKING:  # so that mypy knows the declared attributes only

        def __getattr__(self, name: str) -> object:
            if name == "host":  # `copy` looks up attributes before it has set any
                raise AttributeError(name)
            value = getattr(self.host, name)
            if isinstance(value, np.ndarray):
                value = vars(self)[name] = upload(value, CPU if name == "starts" else self.device)
            return value


class RolloutTensors(Tensors[Rollout]):
    """A `Rollout` as tensors."""

    state: Tensor
    starts: Tensor
    valid: Tensor
    mask: Tensor | None
    weight: Tensor | None
    log_prob: Tensor | None

    def observations(self) -> Tensor:
        """Return the policy's observations, `[T+1, B, *shape]`. A device gets each frame once, and stacks them."""
        host = self.host
        if self.device == CPU and host.uploaded_obs is None:
            return torch.from_numpy(host.observations())
        obs = self.obs if host.uploaded_obs is None else host.uploaded_obs
        return obs if host.stack == 1 else stack_frames(obs.flatten(0, 1), upload(host.index_frames(), obs.device))

    def scan(self, recursion: Callable[..., Sequence[Array]], *inputs: Tensor) -> list[Tensor]:
        """Run a recursion over time, such as GAE, on the host, in NumPy. A device waits for that."""
        return [upload(output, self.device) for output in recursion(*download(inputs))]

    def estimate(self, recursion: Callable[..., Sequence[Any]], *inputs: Tensor) -> list[Tensor]:
        """Run `recursion(rollout, *inputs)` where the rollout lies. Like those of returns.py, it takes tensors too."""
        return self.scan(partial(recursion, self.host), *inputs)


class BatchTensors(Tensors[Batch]):
    """A `Batch` as tensors."""

    next_obs: Tensor
    discount: Tensor
    mask: Tensor
    weight: Tensor
    rng: np.random.Generator

    def sample_normal(self, *shape: int) -> Tensor:
        """Sample standard normal noise, which is the same on every device and in a deterministic replay."""
        return upload(self.rng.standard_normal(shape, dtype=np.float32), self.device)


class SequenceTensors(Tensors[Sequences]):
    """`Sequences` as tensors."""

    state: Tensor
    starts: Tensor
    then: Tensor
    discount: Tensor
    mask: Tensor
    weight: Tensor
    valid: Tensor
    burn_in: int


def convert_to_tensors(experience: object, device: torch.device) -> object:
    """Return a rollout, batch or minibatch as tensors; the same object if it holds tensors already."""
    if isinstance(experience, dict):
        arrays = {name: array for name, array in experience.items() if isinstance(array, np.ndarray)}
        tensors = {name: upload(array, CPU if name == "starts" else device) for name, array in arrays.items()}
        return experience | tensors if tensors else experience
    if isinstance(experience, Rollout):
        return RolloutTensors(experience, device)
    if isinstance(experience, Batch):
        return BatchTensors(experience, device)
    return SequenceTensors(experience, device) if isinstance(experience, Sequences) else experience


def stack_frames(frames: Tensor, places: Tensor) -> Tensor:
    """Gather images `[..., stack * channels, h, w]` from `frames [N, channels, h, w]` at `places [..., stack]`."""
    return frames.index_select(0, places.flatten()).reshape(*places.shape[:-1], -1, *frames.shape[2:])


def detach_coefficient(scalar: Tensor) -> Tensor:
    """Return a coefficient without its gradient: in float64 on the CPU, as recorded runs have it, else in float32."""
    return scalar.detach().double() if scalar.is_cpu else scalar.detach()


def compute_explained_variance(prediction: Tensor, target: Tensor, valid: Tensor | None = None) -> Tensor | float:
    """Compute 1 - Var(target - prediction) / Var(target) over the valid steps; NaN where the target is constant."""
    prediction = prediction.detach()
    is_recorded = type(prediction) is not Tensor
    if prediction.is_cpu and not is_recorded:  # NumPy takes a fifth of the time for so few numbers
        return returns.explained_variance(prediction.numpy(), target.numpy(), None if valid is None else valid.numpy())
    both = torch.stack([target - prediction, target]).flatten(1)
    if valid is not None:
        both = torch.where(valid.flatten(), both, torch.nan)
    unexplained, total = (both - both.nanmean(1, keepdim=True)).square().nansum(1)
    return torch.where(total > 0, 1 - unexplained / total, torch.nan)
