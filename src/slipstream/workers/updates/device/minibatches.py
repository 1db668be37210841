"""PPO's minibatches, cut on the device from a batch that is uploaded once."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np
import torch
from torch import Tensor

from slipstream.algos._minibatches import WHOLE
from slipstream.nets.tensors import stack_frames
from slipstream.nets.transfers import upload
from slipstream.rollout import Array


def cut_minibatches(data: dict[str, Array], obs: Tensor | None, device: torch.device) -> Iterator[dict[str, Tensor]]:
    """Yield what `ppo.minibatch` gives for each row of the order; `obs` is the rollout's `uploaded_obs`."""
    order = data["order"]
    chosen, sizes = order[order >= 0], np.count_nonzero(order >= 0, 1).tolist()
    index = upload(chosen, device)
    # One gather for all epochs launches far fewer kernels. Only the observations are too large for that.
    gathered = {
        name: upload(array, device).index_select(1, index)
        for name, array in data.items()
        if name not in (*WHOLE, "starts", "obs")
    }
    gathered["starts"] = torch.from_numpy(data["starts"].take(chosen, 1))
    if "standard" in data:
        network = data["obs"][0, chosen, -1].astype(np.int64) if data["standard"].shape[1] > 1 else 0
        mean, scale = upload(data["standard"][np.nonzero(order >= 0)[0], network], device).unbind(1)
        gathered["advantage"] = (gathered["advantage"] - mean) * scale
    parts = {name: torch.split(tensor, sizes, 1) for name, tensor in gathered.items()}
    parts["state"] = torch.split(upload(data["state"], device).index_select(0, index), sizes)
    if "obs" in data:
        source = upload(data["obs"], device)
    else:
        source = upload(data["frames"], device) if obs is None else obs.flatten(0, 1)
    for number, columns in enumerate(torch.split(index, sizes)):
        batch = {name: tensors[number] for name, tensors in parts.items()}
        batch["obs"] = source.index_select(1, columns) if "obs" in data else stack_frames(source, batch.pop("places"))
        yield batch
