"""A network for tables, with the same weights for every row (Deep Sets: Zaheer et al. 2017, arXiv 1703.06114).

With the features x outside the tables, a table's n rows r_i, and c = [x, log(1 + n) of each table]:

    h_i = f(A r_i + B c + b)                      one such layer for each width of `net.row_hidden`
    g   = MLP([c, mean_i h_i, max_i h_i])         the layers of `net.hidden`; the value and other actions read g
    y_i = W f(C h_i + D g + d) + w                the outputs of row i

Padding is left out of n, the mean and the maximum. Its own outputs are a linear function of g.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from slipstream.config.options import Net
from slipstream.nets.kernels.parameters import Parameters, Shapes, list_linear_shapes, list_mlp_shapes
from slipstream.nets.torsos.kind import CompiledTorso, InputLayer, Inputs, StatedSize, Torso
from slipstream.nets.torsos.table.compiled import CompiledTableTorso
from slipstream.nets.torsos.table.widths import Widths

if TYPE_CHECKING:
    from slipstream.nets.torsos.module import TorsoModule


class DeepSets(Torso):
    """See `Torso`."""

    name = "table"
    has_own_critic = True

    def make_module(self, inputs: Inputs, net: Net) -> TorsoModule:
        from slipstream.nets.torsos.table.module import TableTorso

        return TableTorso(Widths(inputs, net), net.activation)

    def add_stated_size(self, size: StatedSize) -> None:
        widths = size.read_widths("row_hidden", Net.row_hidden)
        tables = max(1, len(size.net.get("tables", ())))
        widest = max(1, *widths, *size.read_widths("hidden", Net.hidden))
        size.weights += max(widths, default=1) * (size.features + tables * (len(widths) + 3) * widest)
        size.layers += 2 * tables * (len(widths) + 1)

    def is_covered(self) -> bool:
        return True

    def list_parameter_shapes(self, prefix: str, inputs: Inputs, net: Net) -> tuple[Shapes, int]:
        widths = Widths(inputs, net)
        shapes: Shapes = []
        for t, table in enumerate(widths.tables.each):
            for depth, (before, after) in enumerate(widths.list_row_layers(table)):
                shapes += _list_row_layer_shapes(f"{prefix}.rows.{t}.{depth}", before, widths.context, after)
        shapes += list_mlp_shapes(f"{prefix}.pooled", [widths.pooled, *net.hidden])
        for t in range(len(widths.tables.with_actions)):
            shapes += _list_row_layer_shapes(f"{prefix}.acting.{t}", widths.row, widths.features, widths.row)
        return shapes, widths.features

    def list_head_shapes(self, inputs: Inputs, net: Net) -> Shapes:
        widths = Widths(inputs, net)
        shapes: Shapes = []
        for t, table in enumerate(widths.tables.with_actions):
            shapes += list_linear_shapes(f"pi.rows.{t}", widths.row, table.width)
        if shapes:
            shapes += list_linear_shapes("pi.pooled", widths.features, widths.pooled_outputs)
        return shapes

    def list_input_layers(self, prefix: str, inputs: Inputs, net: Net) -> list[InputLayer]:
        if not net.hidden:
            return []
        tables = Widths(inputs, net).tables
        plain = len(tables.locate_plain_features())
        layers = [InputLayer(f"{prefix}.pooled.layers.0.weight", f"{prefix}.pooled.layers.0.bias", 0, plain)]
        first = plain
        for t, table in enumerate(tables.each):
            name = f"{prefix}.rows.{t}"
            layers.append(InputLayer(f"{name}.0.own.weight", f"{name}.0.context.bias", first, table.columns))
            first += table.columns
            for depth in range(len(net.row_hidden)):
                context = f"{name}.{depth}.context"
                layers.append(InputLayer(f"{context}.weight", f"{context}.bias", 0, plain))
        return [layer for layer in layers if layer.features]

    def make_compiled(self, flat: Parameters, prefix: str, inputs: Inputs, net: Net) -> CompiledTorso:
        return CompiledTableTorso(flat, prefix, Widths(inputs, net), net.activation)


def _list_row_layer_shapes(name: str, inputs: int, context: int, outputs: int) -> Shapes:
    return [(f"{name}.own.weight", (outputs, inputs)), *list_linear_shapes(f"{name}.context", context, outputs)]


TORSOS = [DeepSets()]
