"""The user's own players, with which a run's policy is compared: those of `base`, `against` and `init`."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from pathlib import Path

from slipstream.config.run import Run, UserObjects
from slipstream.envs.controllers import Controller, is_controller, name_controller
from slipstream.evaluation import players
from slipstream.policies.policy import Policy


@dataclass(frozen=True)
class Opponent:
    """A controller or a policy of the user's. `controller` is None for a policy."""

    make: players.MakePlayer
    controller: Controller | None = None


class Opponents(dict[str, Opponent]):
    """A run's opponents by their names, the most important first.

    Attributes:
        base_name, init_name: the names of those of `base`, which may be empty, and of `init`.
    """

    def __init__(self, run: Run, objects: UserObjects) -> None:
        super().__init__()
        self.base_name = f"the controller {name_controller(run.base)}" if run.base else ""
        if run.base:
            self._add_controller(self.base_name, objects.base or run.base)
        against = objects.against.value or run.against
        if isinstance(against, Policy):
            stored = players.StoredPolicy(against.run, against.objects, against.snapshot(), against.deterministic)
            self[f"the policy {run.against}"] = Opponent(partial(players.ForeignPolicyPlayer, stored))
        elif against and (is_controller(against) or not Path(against).is_absolute()):  # a path is absolute
            name = f"the controller {name_controller(against)}"
            if run.against != run.base or name_controller(against) == "<lambda>":
                self._add_controller(f"{name} of against" if name in self else name, against)
        elif against:
            self[f"the policy {against}"] = Opponent(partial(players.ForeignPolicyPlayer, against))
        self.init_name = f"the controller {name_controller(run.init)}"
        teacher = objects.controller or run.init
        if run.clones_policy:
            self.init_name = f"the policy {run.init}"
            self[self.init_name] = Opponent(partial(players.ForeignPolicyPlayer, run.init, base=objects.base))
        elif run.teacher == "controller" and teacher != against:
            if self.init_name in self:
                self.init_name += " of init"
            self._add_controller(self.init_name, teacher)

    def _add_controller(self, name: str, controller: Controller) -> None:
        self[name] = Opponent(partial(players.ControllerPlayer, controller), controller)

    @property
    def controllers(self) -> dict[str, Controller]:
        """The controllers among them that this program has."""
        found = {name: each.controller for name, each in self.items()}
        return {name: each for name, each in found.items() if each is not None and is_controller(each)}
