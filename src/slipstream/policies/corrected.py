"""A policy that consists of the user's controller and a network that corrects it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from slipstream.config.run import Run, UserObjects
from slipstream.envs.controllers import ControlledEpisode, Situation, import_controller, is_controller
from slipstream.envs.description import Description
from slipstream.envs.residual.forms import make_form
from slipstream.errors import ConfigError
from slipstream.rollout import Array


def find_base(run: Run, objects: UserObjects) -> Callable[..., Any]:
    """Return the controller that `base` names.

    Raises:
        ConfigError: only another program has it.
    """
    if objects.base is None and not is_controller(run.base):
        raise ConfigError(
            f"base: this policy needs the controller {run.base}, which cannot be imported here; give it as base= in "
            "Python, or as --base FILE.py:NAME"
        )
    return import_controller(run.base if objects.base is None else objects.base)


class CorrectedEpisode:
    """The controller's part of one episode, before and after the network's step."""

    def __init__(self, run: Run, objects: UserObjects, plant: Description, follows_base: bool) -> None:
        """`plant` has the environment's own spaces. A policy that `follows_base` has no use for its network."""
        self.follows_base = follows_base
        self.form = make_form(plant.observation_space, plant.action_space, run.residual)
        self.controller: Any = None  # a network that has replaced it runs without it
        if follows_base or run.residual.form != "none":
            self.controller = ControlledEpisode(find_base(run, objects), plant.decoder)

    def observe(self, situation: Situation) -> tuple[object, Array | None]:
        """Return the network's observation and action mask."""
        return self.form.observe(self.controller, situation), self.form.extend_mask(situation.mask)

    def correct(self, situation: Situation, action: object) -> object:
        """Return the environment's action for the network's."""
        return self.form.correct(self.controller, situation, action)
