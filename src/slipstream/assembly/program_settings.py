"""What a run has taken from the user's program and cannot store, so that another program plays without it."""

from __future__ import annotations

import sys
from pathlib import Path

from slipstream.config.scenario_lists import identify_value
from slipstream.config.user_objects import UserObjects
from slipstream.config.values import Json
from slipstream.envs.core import module_state
from slipstream.errors import format_one_line
from slipstream.system.process_state import has_read_arguments


def describe_program_settings(objects: UserObjects) -> Json:
    """Return `RunParts.program`, in a worker that has made the environment."""
    settings = list(module_state.apply(objects.module_state)[0])
    reads_arguments = has_read_arguments()
    if reads_arguments:
        settings.append("the command line")
    if objects.is_local:
        settings.append("changes to the modules of the simulator or the controller")
    if not settings:
        return {}
    name, checksum = _identify_program(reads_arguments)
    return {"settings": settings, "reads_arguments": reads_arguments, "name": name, "checksum": checksum}


def explain_other_program(program: Json | None) -> str:
    """Return the warning that this program may lack the settings of `RunParts.program`; empty if it is that one."""
    if not program or _identify_program(program["reads_arguments"])[1] == program["checksum"]:
        return ""
    return (
        f"the run took {format_one_line(', '.join(program['settings']))} from {program['name']}, and has not stored "
        "that. Unless this program sets the same, it plays another simulator or controller than the run did"
    )


def _identify_program(with_arguments: bool) -> tuple[str, str]:
    """The arguments are kept as a checksum, as they may hold a password."""
    script, *arguments = sys.argv.copy() or [""]
    name = Path(script).name
    return name, identify_value([name, arguments if with_arguments else []])
