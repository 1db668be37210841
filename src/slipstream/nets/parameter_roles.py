"""What the parameters of a network are for. Features ask for a role, so they need not know the names of layers."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from slipstream.config.values import Json
from slipstream.nets.pieces import Piece

OWN_ROLES = "_slipstream_parameter_roles"  # the attribute of a policy that has a network of the user's
ACTOR_PARTS = ("torso", "core", "pi", "log_std", "log_temperature")
HIDDEN_PARTS = {"torso", "value_torso", "encoder", "core"}
SMALL_BIAS = "small.0.first.bias"
OFFSETS = ("bias", "embed", "background", "distance")  # in the names of tables that are added, and map nothing


@dataclass(frozen=True)
class Layer:
    """The names of a layer's parameters. With its `weights` at zero, the `biases` alone decide its outputs.

    Attributes:
        is_linear: a factor of all these parameters is a factor of the outputs.
    """

    weights: list[str] = field(default_factory=list)
    biases: list[str] = field(default_factory=list)
    is_linear: bool = False

    @property
    def names(self) -> list[str]:
        """The weights, and then the biases; none if the network has no such layer."""
        return [*self.weights, *self.biases]


@dataclass(frozen=True)
class ParameterRoles:
    """The names of a network's parameters, by their roles.

    Attributes:
        actor: all on which the distribution of the actions depends. The others are the critic's, or serve a method.
        hidden: the number of rows of each matrix of a hidden layer. A convolution has a row for each output channel.
        inputs: the linear layers that read a vector of observations, which nothing else reads.
        output: the last layer of the logits, the Q-values or the means.
        row_outputs: the same for each table whose rows have actions.
        spread: the last layer of the standard deviations of a policy gradient.
        value: the last layer of the value; it `is_linear` only if the actions do not depend on it.
    """

    actor: list[str] = field(default_factory=list)
    hidden: dict[str, int] = field(default_factory=dict)
    inputs: list[Layer] = field(default_factory=list)
    output: Layer = Layer()
    row_outputs: list[Layer] = field(default_factory=list)
    spread: Layer = Layer()
    value: Layer = Layer()

    @staticmethod
    def from_dict(values: Json) -> ParameterRoles:
        """Invert `dataclasses.asdict`."""
        layers: Json = {role: Layer(**values[role]) for role in ("output", "spread", "value")}
        layers |= {role: [Layer(**each) for each in values[role]] for role in ("inputs", "row_outputs")}
        return ParameterRoles(**values | layers)


def name_roles(pieces: Sequence[Piece], own: Mapping[str, ParameterRoles]) -> ParameterRoles:
    """Name the roles in a whole policy. `own` are those of the user's networks in it, by the prefix of their names."""
    modules = tuple(f"{prefix}network." for prefix in own)
    built_in = _name_built_in_roles([piece for piece in pieces if not piece.name.startswith(modules)])
    hidden = {prefix + name: rows for prefix, roles in own.items() for name, rows in roles.hidden.items()}
    return replace(own.get("", built_in), hidden=built_in.hidden | hidden)


def _name_built_in_roles(pieces: Sequence[Piece]) -> ParameterRoles:
    names = [piece.name for piece in pieces]

    def find_layers(*paths: str) -> list[Layer]:
        found = [path for path in paths if f"{path}.bias" in names]
        return [Layer([f"{path}.weight"], [f"{path}.bias"], is_linear=True) for path in found]

    of_search = Layer(biases=[SMALL_BIAS]) if SMALL_BIAS in names else Layer()  # its outputs begin without weights
    tables = dict.fromkeys(name.rpartition(".")[0] for name in names if name.startswith("pi.rows."))
    return ParameterRoles(
        actor=[name for name in names if name.partition(".")[0] in ACTOR_PARTS],
        hidden={piece.name: piece.shape[0] for piece in pieces if _is_hidden(piece)},
        inputs=find_layers("torso.layers.0", "value_torso.layers.0"),
        output=next(iter(find_layers("pi", "pi.pooled")), of_search),
        row_outputs=find_layers(*tables),
        spread=Layer(biases=["log_std"]) if "log_std" in names else Layer(),
        value=next(iter(find_layers("v")), Layer()),
    )


def _is_hidden(piece: Piece) -> bool:
    *path, leaf = piece.name.split(".")
    if len(piece.shape) < 2 or "novelty" in path or any(word in leaf for word in OFFSETS):
        return False
    return bool(HIDDEN_PARTS.intersection(path))
