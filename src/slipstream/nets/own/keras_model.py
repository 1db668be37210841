"""A Keras 3 model on its torch back end, as a plain torch module."""

from __future__ import annotations

import sys
from contextlib import suppress
from copy import deepcopy
from typing import Any

import torch
from torch import Tensor, nn

from slipstream.errors import ConfigError


def is_keras_model(thing: object) -> bool:
    """Tell whether this is a model of Keras, on any back end."""
    keras = sys.modules.get("keras")
    return keras is not None and isinstance(thing, keras.Model)


class KerasModule(nn.Module):
    """Holds a copy of a model. Its weights are named by their places, as Keras numbers layers through a process."""

    model: Any

    def __init__(self, original: Any, shape: tuple[int, ...]) -> None:
        """`shape` is that of an observation, with which a model is built that has no input yet."""
        super().__init__()
        if not isinstance(original, nn.Module):
            raise ConfigError(
                "network: a Keras model needs Keras 3 on its torch back end; set KERAS_BACKEND=torch before keras is "
                "imported"
            )
        model: Any = _copy_model(original)
        if not model.built:
            with suppress(Exception):  # the probe reports it
                model(torch.zeros(2, *shape))
        vars(self)["model"] = model  # as a child it would have each parameter twice
        self.shape = shape
        for number, variable in enumerate(model.weights):
            if "moving_" in variable.name and _is_batch_norm_trained(model):
                raise ConfigError(
                    "network: BatchNormalization changes its statistics, which workers do not share; use "
                    "LayerNormalization, or set the layer's trainable to False"
                )
            variable.value.requires_grad_(variable.trainable)
            self.register_parameter(f"{number}_{variable.name}", variable.value)

    def __deepcopy__(self, memo: dict[int, object]) -> KerasModule:
        made = KerasModule(self.model, self.shape)
        for theirs, ours in zip(made.parameters(), self.parameters(), strict=True):
            theirs.requires_grad_(ours.requires_grad)
        return made.train(self.training)

    @property
    def state_sizes(self) -> list[int]:
        """The widths of the inputs after the first, which are its recurrent state."""
        with suppress(AttributeError, TypeError, ValueError):  # a subclassed model declares none
            return [int(each.shape[-1]) for each in self.model.inputs[1:]]
        return []

    def forward(self, obs: object, *state: Tensor) -> Any:
        """Call the model."""
        return self.model([obs, *state] if state else obs, training=self.training)


def _is_batch_norm_trained(model: Any) -> bool:
    kind = sys.modules["keras"].layers.BatchNormalization
    return any(isinstance(layer, kind) and layer.trainable for layer in model.modules())


def _copy_model(model: Any) -> Any:
    """Keras copies a model through its file format, in which a class of the user's must be known by its name."""
    classes = {type(each).__name__: type(each) for each in model.modules() if hasattr(each, "get_config")}
    own = {name: kind for name, kind in classes.items() if not kind.__module__.startswith("keras.")}
    with sys.modules["keras"].saving.custom_object_scope(own):
        return deepcopy(model)
