"""A policy that consists of the user's controller and a network that corrects it."""

from __future__ import annotations

import functools
import inspect
import warnings
from collections.abc import Callable
from typing import Any

from slipstream.config.run import Run, UserObjects
from slipstream.config.values import Json
from slipstream.envs.controller_copies import copy_controller, list_owners
from slipstream.envs.controller_sample import find_changed_action, has_other_code
from slipstream.envs.controllers import ControlledEpisode, Situation, import_controller, is_controller, name_controller
from slipstream.envs.description import Description
from slipstream.envs.residual.forms import make_form
from slipstream.envs.residual.parameters import list_class_constants, read_own_values
from slipstream.errors import ConfigError
from slipstream.rollout import Array


def find_base(run: Run, objects: UserObjects) -> Callable[..., Any]:
    """Return the controller that `base` names.

    Raises:
        ConfigError: only another program has it.
    """
    if objects.base is None and not is_controller(run.base):
        raise ConfigError(
            f"base: this policy needs the controller {run.base}; give it as base= in Python, or as --base FILE.py:NAME."
            " A policy file imports no code, and a run only a controller that has an importable name"
        )
    return import_controller(run.base if objects.base is None else objects.base)


def may_have_state(controller: Callable[..., Any]) -> bool:
    """Tell whether each episode gets its own instance of a controller, as of anything but a plain function."""
    function = controller.func if isinstance(controller, functools.partial) else controller
    if not inspect.isfunction(function) or list_owners(controller):
        return True
    return copy_controller(function)[0] is not function


def check_same_base(run: Run, objects: UserObjects, plant: Description) -> None:
    """Warn if the controller's code has changed since training. One that is not at hand is missed when it is to act.

    Raises:
        ConfigError: its actions have changed.
    """
    sample = objects.base_sample
    if sample is None:
        return
    try:
        controller = find_base(run, objects)
    except ConfigError:
        return
    name = name_controller(run.base)
    if change := find_changed_action(controller, plant.decoder, sample):
        remedy = "Restore that controller, also to the state that it had, or train with this one in a new run"
        if own := read_own_values(run.residual):
            values = ", ".join(f"{key} = {value}" for key, value in own.items())
            remedy = f"Give it as it came, with {values}, as the policy applies the tuned values itself"
        raise ConfigError(
            f"base: {name_controller(controller)} has changed, or is not the controller {name} that the policy was "
            f"trained and tested with: {change}. {remedy}"
        )
    if has_other_code(controller, name, sample):
        evidence = (
            "its actions on the stored observations have not" if sample.steps else "its actions cannot be checked"
        )
        warnings.warn(
            f"base: the code or the settings of {name} have changed since training, and {evidence}; the verdict is of "
            "the earlier controller",
            stacklevel=4,
        )


class CorrectedEpisode:
    """The controller's part of one episode, before and after the network's step."""

    def __init__(self, run: Run, objects: UserObjects, plant: Description, is_alone: bool, parameters: Json) -> None:
        """`plant` has the environment's own spaces. A controller that `is_alone` has no use for the network."""
        self.is_alone = is_alone
        self.form = make_form(plant.observation_space, plant.action_space, run.residual)
        self.controller: Any = None  # a network that has replaced it runs without it
        if is_alone or run.residual.form != "none":
            controller = find_base(run, objects)
            self.controller = ControlledEpisode(
                controller,
                plant.decoder,
                must_reset=True,
                parameters=parameters,
                constants=list_class_constants(run.residual),
            )

    def warn_of_missing_context(self, situation: Situation) -> None:
        """After the first action, name an optional argument that the controller had in training and lacks now."""
        for name in ("env", "info"):
            if name in self.controller.call.names and situation._asdict()[name] is None:
                warnings.warn(
                    f"act: {self.controller.name} was given {name} in training and in the verdict, and may act "
                    f"differently without it; give {name}=",
                    stacklevel=4,
                )

    def observe(self, situation: Situation) -> tuple[object, Array | None]:
        """Return the network's observation and action mask."""
        return self.form.observe(self.controller, situation), self.form.extend_mask(situation.mask)

    def correct(self, situation: Situation, action: object) -> object:
        """Return the environment's action for the network's."""
        return self.form.correct(self.controller, situation, action)
