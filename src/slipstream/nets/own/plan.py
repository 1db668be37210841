"""The layers of a network of the user's that the kernels cover."""

from __future__ import annotations

from dataclasses import dataclass, field

from slipstream.config.values import Json

CONVOLUTION = "convolution"
LINEAR = "linear"
LSTM = "lstm"


@dataclass(frozen=True)
class Step:
    """A layer with its activation. `parameters` are the names of its weight and its bias, or of the four of an LSTM."""

    kind: str
    parameters: tuple[str, ...]
    activation: str = "none"
    stride: int = 0
    inputs_first: bool = False


@dataclass(frozen=True)
class Plan:
    """The `shared` layers, and those of each head.

    Attributes:
        shapes: of all parameters, in their order.
        scale: the factor of the observations before the first layer.
        value: None for Q-values.
        log_std: the name of that parameter, for continuous actions.
    """

    shapes: list[tuple[str, tuple[int, ...]]]
    scale: float
    shared: list[Step] = field(default_factory=list)
    policy: list[Step] = field(default_factory=list)
    value: list[Step] | None = None
    log_std: str = ""

    @staticmethod
    def from_dict(values: Json) -> Plan:
        """Invert `dataclasses.asdict`, also after JSON."""

        def read_steps(name: str) -> list[Step]:
            return [Step(**each | {"parameters": tuple(each["parameters"])}) for each in values[name]]

        shapes = [(name, tuple(shape)) for name, shape in values["shapes"]]
        value = None if values["value"] is None else read_steps("value")
        return Plan(shapes, values["scale"], read_steps("shared"), read_steps("policy"), value, values["log_std"])
