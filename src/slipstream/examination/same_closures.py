"""Tests that a worker has the closures and function attributes of the user's program, which its imports reset.

It opens no environment, so it serves every simulator, however slow it is and whether or not it is examined.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

from slipstream.assembly.user_code.own_code import list_own_code
from slipstream.assembly.user_code.user_objects import find_unsendable
from slipstream.config.run import Run
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.config.values import Json
from slipstream.envs.controllers.fingerprint import identify_hidden_settings, is_users_code
from slipstream.envs.identity import module_state
from slipstream.errors import USER_ERRORS, SlipstreamError
from slipstream.examination.probe import run_in_worker
from slipstream.processes.launcher import Launcher


def list_code_with_closures(objects: UserObjects, options: Json) -> list[object]:
    """List the controllers, metrics and other functions of the user's that have any, and that workers would call."""
    players = objects.players.values()
    code = list_own_code(objects, options)
    called = [each for each in code if is_users_code(each) or any(each is player for player in players)]
    return [each for each in called if _identify_settings(each) and not find_unsendable(UserObjects(), against=each)]


def do_closures_differ(code: Sequence[object], run: Run, objects: UserObjects, launcher: Launcher | None) -> bool:
    """Tell whether two workers agree on a variable, and this process does not. An import may compute a random value."""
    own = _identify_all_settings(code)
    job = partial(_write_settings, code)
    with suppress(SlipstreamError):  # the examination or the training reports it
        first = run_in_worker(job, run, objects, launcher)[0]
        if first != own:
            second = run_in_worker(job, run, objects, None, solo=True)[0]
            return any(own.get(name) != first.get(name) == second.get(name) for name in own | first)
    return False


def _write_settings(code: Sequence[object], _: Run, objects: UserObjects, file: Path) -> None:
    module_state.apply(objects.module_state)
    file.write_text(json.dumps(_identify_all_settings(code)), encoding="utf-8")


def _identify_all_settings(code: Sequence[object]) -> dict[str, str]:
    found = enumerate(map(_identify_settings, code))
    return {f"{index}:{name}": checksum for index, settings in found for name, checksum in settings.items()}


def _identify_settings(code: object) -> dict[str, str]:
    with suppress(*USER_ERRORS):  # such as a proxy that raises for any attribute
        return identify_hidden_settings(code)
    return {}
