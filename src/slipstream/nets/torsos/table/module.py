"""The network for tables in torch. It computes padding and then masks it, so that its shapes are fixed for export."""

from __future__ import annotations

from typing import Any

import numpy as np
import torch
from torch import Tensor, nn

from slipstream.nets.activations import IN_TORCH
from slipstream.nets.torsos.mlp.module import MLP
from slipstream.nets.torsos.module import TorsoModule
from slipstream.nets.torsos.table.widths import Widths
from slipstream.twins import compiled_twin

LOWEST = -3e38  # padding's place in the maximum; finite, so that a table without rows gives no NaN


class RowLayer(nn.Module):
    """A linear layer for each row, whose bias is a linear function of a context that all rows share."""

    def __init__(self, inputs: int, context: int, outputs: int) -> None:
        super().__init__()
        self.own = nn.Linear(inputs, outputs, bias=False)
        self.context = nn.Linear(context, outputs)

    def forward(self, rows: Tensor, context: Tensor) -> Tensor:
        """Map rows `[N, R, inputs]` and their context `[N, context]` to `[N, R, outputs]`."""
        sums: Tensor = self.own(rows) + self.context(context).unsqueeze(1)
        return sums


class TableTorso(TorsoModule):
    """Returns g, followed by what `RowHead` reads of each row that has actions."""

    is_dense = True
    plain: Tensor

    def __init__(self, widths: Widths, activation: str) -> None:
        super().__init__()
        self.widths = widths
        self.activation = IN_TORCH[activation]
        self.out_features = widths.features
        tables = widths.tables
        self.rows: Any = nn.ModuleList()
        for t, table in enumerate(tables.each):
            layers = [RowLayer(before, widths.context, after) for before, after in widths.list_row_layers(table)]
            self.rows.append(nn.ModuleList(layers))
            self.register_buffer(f"cells_{t}", torch.from_numpy(table.cells.ravel()), persistent=False)
        self.pooled = MLP((widths.pooled,), widths.hidden, activation)
        self.acting = nn.ModuleList(RowLayer(widths.row, widths.features, widths.row) for _ in tables.with_actions)
        self.register_buffer("plain", torch.from_numpy(tables.locate_plain_features()), persistent=False)

    @compiled_twin("nets/torsos/table/compiled.py")
    def forward(self, x: Tensor) -> Tensor:
        """Compute the features of a batch of observations."""
        x = x.flatten(1)
        tables = self.widths.tables
        cells = []
        present = []
        for t, table in enumerate(tables.each):
            rows = x.index_select(1, getattr(self, f"cells_{t}")).reshape(-1, table.rows, table.columns)
            cells.append(rows)
            present.append((rows[..., : table.tested] != tables.padding).any(-1, keepdim=True))
        counts = [marks.to(x.dtype).sum(1) for marks in present]
        context = torch.cat([x.index_select(1, self.plain), *(torch.log(1 + count) for count in counts)], -1)

        hidden = []
        pools = [context]
        for layers, rows, marks, count in zip(self.rows, cells, present, counts, strict=True):
            for layer in layers:
                rows = self.activation(layer(rows, context))
            hidden.append(rows)
            pools.append(torch.where(marks, rows, 0.0).sum(1) / count.clamp(min=1))
            pools.append(torch.where(count > 0, torch.where(marks, rows.float(), LOWEST).amax(1), 0.0))
        pooled = self.pooled(torch.cat(pools, -1))

        features = [pooled]
        acted = [t for t, table in enumerate(tables.each) if table.width]
        for layer, t in zip(self.acting, acted, strict=True):
            features.append(self.activation(layer(hidden[t], pooled)).flatten(1))
            features.append(present[t].flatten(1).to(pooled.dtype))
        return torch.cat(features, -1)

    def make_head(self, repeats: int = 1) -> nn.Module | None:
        """See `TorsoModule.make_head`."""
        if not self.widths.tables.with_actions:
            return None
        return RowHead(self.widths, repeats)


class RowHead(nn.Module):
    """The last linear layers, which give `repeats` numbers for each output of the policy."""

    order: Tensor

    def __init__(self, widths: Widths, repeats: int) -> None:
        super().__init__()
        self.widths = widths
        self.repeats = repeats
        tables = widths.tables
        self.rows: Any = nn.ModuleList(nn.Linear(widths.row, table.width * repeats) for table in tables.with_actions)
        self.pooled = nn.Linear(widths.features, widths.pooled_outputs * repeats)
        self.others = len(tables.locate_other_outputs())
        places = np.concatenate(
            [tables.locate_other_outputs(), *(table.outputs.ravel() for table in tables.with_actions)]
        )
        order = np.argsort(places)[:, None] * repeats + np.arange(repeats)
        self.register_buffer("order", torch.from_numpy(order.ravel()), persistent=False)

    def forward(self, x: Tensor) -> Tensor:
        """Map the result of `TableTorso` to the outputs `[N, outputs * repeats]`."""
        start = self.widths.features
        of_pool = self.pooled(x[:, :start])
        first = self.others * self.repeats
        outputs = [of_pool[:, :first]]
        for layer, table in zip(self.rows, self.widths.tables.with_actions, strict=True):
            middle = start + table.rows * self.widths.row
            hidden = x[:, start:middle].reshape(-1, table.rows, self.widths.row)
            start = middle + table.rows
            present = x[:, middle:start].unsqueeze(-1) > 0
            of_padding = of_pool[:, first : first + layer.out_features].unsqueeze(1)
            first += layer.out_features
            outputs.append(torch.where(present, layer(hidden), of_padding).flatten(1))
        return torch.cat(outputs, -1).index_select(1, self.order)

    def scale_logits(self, choices: int, factor: float) -> None:
        """Multiply the first `choices` outputs by a factor."""
        tables = self.widths.tables
        places = [tables.locate_other_outputs(), *(table.outputs[0] for table in tables.with_actions)]
        for layer, own in zip([self.pooled, *self.rows], [np.concatenate(places), *places[1:]], strict=True):
            is_logit = torch.from_numpy(own < choices)
            layer.weight[is_logit] *= factor
            layer.bias[is_logit] *= factor
