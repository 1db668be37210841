"""PPO's minibatches, cut on the device from data that were prepared on the host, or there."""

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


def select_minibatch(data: dict[str, Tensor], part: Tensor) -> dict[str, Tensor]:
    """Select the columns in the row `part [1]` of the order. Its padding becomes invalid steps, so shapes are fixed."""
    order = data["order"].index_select(0, part)
    columns = order[0].clamp(min=0)
    batch = {name: tensor.index_select(1, columns) for name, tensor in data.items() if name not in WHOLE}
    batch["valid"] &= order >= 0
    return batch | {"state": data["state"].index_select(0, columns)}
