"""A SUMO scenario, ready to be simulated."""

from __future__ import annotations

from dataclasses import dataclass, field

from slipstream.config.values import Json


@dataclass(frozen=True)
class Scene:
    """The files and options of a SUMO scenario.

    Attributes:
        files: SUMO's arguments that name the network and the demand, or the configuration.
        agents: the kind of agents, unless `env_kwargs` names another.
        options: its defaults of `env_kwargs`.
        additional: files that are loaded after the configuration's own additional files.
        start: the simulation time at which episodes begin; 0: at the scenario's `begin`.
        scale: the scenario's own factor of the demand.
        users: the files are the user's, so they may ask for outputs and have scheduled stops.
    """

    files: tuple[str, ...]
    agents: str = "vehicles"
    options: Json = field(default_factory=dict)
    additional: tuple[str, ...] = ()
    start: float = 0.0
    scale: float = 1.0
    users: bool = False

    def build_arguments(self, *additional: str) -> list[str]:
        """SUMO's arguments for the files, with further additional ones; `+` appends to a configuration's list."""
        more = [*self.additional, *additional]
        option = "+additional-files" if "--configuration-file" in self.files else "--additional-files"
        return [*self.files, *((option, ",".join(more)) if more else ())]
