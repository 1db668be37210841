"""A Keras 3 model on its torch back end, as a plain torch module."""

from __future__ import annotations

import sys
from contextlib import suppress
from typing import Any

import torch
from torch import Tensor, nn

from slipstream.errors import ConfigError
from slipstream.rollout import Array


def is_keras_model(thing: object) -> bool:
    """Tell whether this is a model of Keras, on any back end."""
    keras = sys.modules.get("keras")
    return keras is not None and isinstance(thing, keras.Model)


class _Uncopied:
    """Keras copies a model through its file format, which loses many a subclass and lambda."""

    def __init__(self, model: Any) -> None:
        self.model = model

    def __deepcopy__(self, memo: dict[int, object]) -> _Uncopied:
        return self


class KerasModule(nn.Module):
    """Calls a model with weights of its own, so the model stays as it is.

    The weights are named by their places, as Keras numbers its layers through a process.
    """

    def __init__(self, model: Any, shape: tuple[int, ...]) -> None:
        """`shape` is that of an observation, with which a model is built that has no input yet."""
        super().__init__()
        if not isinstance(model, nn.Module):
            raise ConfigError(
                "network: a Keras model needs Keras 3 on its torch back end; set KERAS_BACKEND=torch before keras is "
                "imported"
            )
        self.kept = _Uncopied(model)
        if not self.kept.model.built:
            with suppress(Exception):  # the probe reports it
                model(torch.zeros(2, *shape))
        for number, variable in enumerate(self.kept.model.weights):
            own = nn.Parameter(variable.value.detach().cpu().clone(), requires_grad=variable.trainable)
            self.register_parameter(f"{number}_{variable.name}", own)

    def get_weights(self) -> list[Array]:
        """Return the weights as `set_weights` of the model takes them."""
        return [parameter.detach().cpu().numpy().copy() for parameter in self.parameters()]

    @property
    def state_sizes(self) -> list[int]:
        """The widths of the inputs after the first, which are its recurrent state."""
        with suppress(AttributeError, TypeError, ValueError):  # a subclassed model declares none
            return [int(each.shape[-1]) for each in self.kept.model.inputs[1:]]
        return []

    def forward(self, obs: object, *state: Tensor) -> Any:
        """Call the model; raise ConfigError if that changes one of its weights."""
        keras, model = sys.modules["keras"], self.kept.model
        weights = list(zip(model.weights, self.parameters(), strict=True))
        seeds = self._draw_seeds() if self.training else []
        with keras.device(str(weights[0][1].device)), keras.StatelessScope([*weights, *seeds]) as scope:
            before = [scope.get_current_value(variable) for variable, _ in weights]
            outputs = model([obs, *state] if state else obs, training=self.training)
        for (variable, _), value in zip(weights, before, strict=True):
            if scope.get_current_value(variable) is not value:
                raise ConfigError(
                    f"network: training changes {variable.path} (running statistics, as in BatchNormalization), which "
                    "workers do not share; use LayerNormalization, or set that layer's trainable to False"
                )
        return outputs

    def _draw_seeds(self) -> list[tuple[Any, Tensor]]:
        """Dropout then follows the generator of torch, which each update seeds."""
        model = self.kept.model
        weights = set(map(id, model.weights))
        return [(each, torch.randint(2**30, each.shape)) for each in model.variables if id(each) not in weights]
