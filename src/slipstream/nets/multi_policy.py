"""Several policies as one, whose parameters are pieces of the same flat vector."""

from __future__ import annotations

import math
import re
from itertools import accumulate
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn

from slipstream.nets.actor_critic import ActorCritic
from slipstream.nets.distributions import Head
from slipstream.nets.policy import Policy, locate_parameters
from slipstream.nets.transfers import upload
from slipstream.rollout import Array, Batch


class MultiPolicy(nn.Module):
    """A `Policy` that routes each column to the network whose index is its last feature.

    A column belongs to one agent (policy_mapping.py). A network with smaller inputs, outputs or hidden state uses the
    first entries, and the rest are 0. The environment masks the actions that an agent lacks.
    """

    def __init__(self, members: dict[str, Policy], shape: tuple[int, ...], head: Head) -> None:
        """`members` in the order of their numbers; `shape` and `head` are those of a row."""
        super().__init__()
        named = {f"{i}_{re.sub(r'[^0-9A-Za-z_]', '_', name)}": one for i, (name, one) in enumerate(members.items())}
        self.members = nn.ModuleDict(named)  # which rejects dots, and names of its own attributes
        self.each: list[Policy] = list(members.values())
        self.shape, self.head = shape, head
        self.state_size = max(one.state_size for one in self.each)
        self.outputs = head.parameters

    def networks(self, obs: Any) -> list[Any]:
        """Group the columns of `obs [T, B, ...]` by network."""
        number = obs[0, :, -1].cpu().numpy() if isinstance(obs, Tensor) else obs[0, :, -1]
        return [np.flatnonzero(number == g) for g in range(len(self.each))]

    def select_features(self, one: Policy, rows: Any) -> Any:
        """Select one network's input features from rows `[..., features]`."""
        return rows[..., : math.prod(one.shape)].reshape(*rows.shape[:-1], *one.shape)

    def locate_outputs(self, one: Policy, provided: int) -> Array:
        """Locate the `provided` outputs of one network among a row's distribution parameters.

        What follows one for each action (log standard deviations, the spread of quantiles) begins a part of its own.
        """
        n, widest = one.head.outputs, self.head.outputs
        if one.head.kind == "squashed":  # whose outputs are means, then these
            n, widest = n // 2, widest // 2
        return np.concatenate([np.arange(n), widest + np.arange(provided - n)])

    def forward(
        self, obs: Tensor, state: Tensor, starts: Tensor, carry: bool = True, whole: bool = False
    ) -> tuple[tuple[Tensor, Tensor], Tensor]:
        """Distribution parameters `[T, B, P]`, values `[T, B]`, and the state `[B, S]` after the last step."""
        params, values, order, after = [], [], [], torch.zeros_like(state) if carry else state
        for one, mine in zip(self.each, self.networks(obs), strict=True):
            if not len(mine):
                continue
            columns, n = upload(mine, obs.device), one.state_size
            rows = self.select_features(one, obs[:, columns])
            (said, value), kept = one(rows, state[columns, :n], starts[:, mine], carry, whole)
            width = said.shape[-1]
            row = said.new_zeros(*said.shape[:-1], self.head.outputs * width // one.head.outputs)
            row[..., upload(self.locate_outputs(one, width), obs.device)] = said
            params.append(row)
            values.append(value)
            order.append(mine)
            if carry:
                after[columns, :n] = kept
        back = upload(np.argsort(np.concatenate(order)), obs.device)
        return (torch.cat(params, 1)[:, back], torch.cat(values, 1)[:, back]), after

    def split_batch(self, batch: Batch) -> list[tuple[Array, Batch]]:
        """A batch split by network: the indices, and the transitions in that network's spaces."""
        made = []
        for g, (one, mine) in enumerate(zip(self.each, self.networks(batch.obs[None]), strict=True)):
            width = one.head.action_shape[0]
            made.append(
                (
                    mine,
                    Batch(
                        obs=self.select_features(one, batch.obs[mine]),
                        action=batch.action[mine, :width],
                        reward=batch.reward[mine],
                        discount=batch.discount[mine],
                        following=self.select_features(one, batch.next_obs[mine]),
                        mask=batch.mask[mine],
                        weight=batch.weight[mine],
                        error=batch.error[mine],
                        version=batch.version,
                        seeds=(*batch.seeds, g),
                    ),
                )
            )
        return made

    @property
    def resting(self) -> tuple[tuple[int, int], ...]:
        """See `Layout`: the actor's and the critics' weights of each network."""
        spans, begin = [], 0
        for one in self.each:
            size = locate_parameters(one)[1]
            of_actor = ((0, one.own_weights),) if isinstance(one, ActorCritic) else one.resting
            for _, end in of_actor:
                spans += [(begin, begin + end), (begin + end, begin + size)]
            begin += size
        return tuple(spans)

    @property
    def beginnings(self) -> tuple[int, ...]:
        """The offset of each network's weights in the flat vector."""
        return tuple(accumulate((locate_parameters(one)[1] for one in self.each[:-1]), initial=0))


Network = Policy | MultiPolicy
