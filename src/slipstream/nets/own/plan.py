"""The layers of a network of the user's that the kernels cover."""

from __future__ import annotations

from dataclasses import dataclass, field

from slipstream.config.values import Json

CONVOLUTION = "convolution"
LINEAR = "linear"
NORMALIZATION = "normalization"
ACTIVATION = "activation"
LSTM = "lstm"
GRU = "gru"
RECURRENT = (LSTM, GRU)


@dataclass(frozen=True)
class Step:
    """A layer with its activation. One of the kind `ACTIVATION` has nothing else.

    Attributes:
        parameters: the names of a weight and its bias, or the four of a recurrent layer. A normalization has two, of
            which an absent one is empty.
        factor: of the activation's negative side.
        width: of a layer without a matrix.
    """

    kind: str
    parameters: tuple[str, ...]
    activation: str = "none"
    stride: int = 0
    inputs_first: bool = False
    factor: float = 0.0
    padding: int = 0
    width: int = 0
    epsilon: float = 0.0


@dataclass(frozen=True)
class Plan:
    """The `shared` layers, and those of each head.

    Attributes:
        shapes: of all parameters, in their order.
        scale: the factor of the observations before the first layer.
        value: None for Q-values.
        log_std: the name of that parameter, for continuous actions; with `has_plain_std` it is no logarithm.
    """

    shapes: list[tuple[str, tuple[int, ...]]]
    scale: float
    shared: list[Step] = field(default_factory=list)
    policy: list[Step] = field(default_factory=list)
    value: list[Step] | None = None
    log_std: str = ""
    has_plain_std: bool = False

    @staticmethod
    def from_dict(values: Json) -> Plan:
        """Invert `dataclasses.asdict`, also after JSON."""

        def read_steps(name: str) -> list[Step]:
            return [Step(**each | {"parameters": tuple(each["parameters"])}) for each in values[name]]

        shapes = [(name, tuple(shape)) for name, shape in values["shapes"]]
        value = None if values["value"] is None else read_steps("value")
        read: Json = {"shapes": shapes, "shared": read_steps("shared"), "policy": read_steps("policy"), "value": value}
        return Plan(**values | read)
