"""Lists the user's code that a run calls beside its environment, whether an object or a name has given it."""

from __future__ import annotations

import sys
from contextlib import suppress
from operator import attrgetter
from typing import Any

from slipstream.assembly.networks.network_source import NetworkSource, PairSource
from slipstream.config.protection.named_code import COMPONENTS, Code, list_named_code
from slipstream.config.registry import find_component_module
from slipstream.config.run import Run
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.config.values import Json
from slipstream.envs import factories
from slipstream.envs.controllers.controller import is_controller
from slipstream.errors import USER_ERRORS

NETWORK_OPTIONS = ("forward", "net.torso")
GIVEN_OPTIONS = ("env", "network", "torso", "own_torso")  # `UserObjects` has them, or what the user gave in their place


def list_options(run: Run) -> Json:
    """Return the options that may name code, without copying the large ones."""
    return vars(run) | {"net": vars(run.net), "pool": vars(run.pool)}


def list_own_code(objects: UserObjects, options: Json, may_import: bool = False) -> list[Any]:
    """List controllers, metrics, networks, bonuses, algorithms, and the functions among the arguments.

    Unless it `may_import`, it leaves out names whose modules this process lacks, as most of them would load torch.
    """
    code = [*filter(is_controller, objects.players.values()), *objects.anchors.values()]
    code += filter(callable, objects.arguments.values())
    code += _list_parts(objects.bonus, may_import)
    given = [option for option, each in (objects.players | {"explore": objects.bonus}).items() if each is not None]
    for named in list_named_code(options):
        if named.option not in (*GIVEN_OPTIONS, *NETWORK_OPTIONS, *given):
            code += _find_definition(named, named.option == "metrics" or (may_import and named.option != "init"))
    return code + list_network_code(objects, options, may_import)


def list_network_code(objects: UserObjects, options: Json, may_import: bool = False) -> list[Any]:
    """List the user's network or torso with its layers, and the function of `forward`."""
    code = _list_parts(objects.torso, may_import)
    for named in list_named_code(options):
        if named.option in NETWORK_OPTIONS:
            code += _find_definition(named, may_import)
    return code


def _list_parts(given: Any, may_import: bool) -> list[Any]:
    if isinstance(given, PairSource):
        return [part for source in given.sources.values() for part in _list_parts(source, may_import)]
    if isinstance(given, NetworkSource):
        is_named = given.given is None and given.is_importable
        named = _find_definition(Code(given.option, given.name), may_import) if is_named else []
        return named + _list_parts(given.given, may_import) + _list_parts(given.forward, may_import)
    if hasattr(given, "named_modules") and not isinstance(given, type):
        return list(given.modules())
    return [] if given is None else [given]


def _find_definition(named: Code, may_import: bool) -> list[Any]:
    """Return it in a list, which is empty if it is not at hand."""
    place, _, path = named.name.rpartition(":" if ":" in named.name else ".")
    if named.name.endswith(".py"):
        place, path = named.name, ""
    with suppress(*USER_ERRORS):  # whatever needs it reports a wrong name with its option
        if named.option in COMPONENTS:  # every configuration imports its components
            return [find_component_module(named.option, named.name)]
        if may_import or _is_imported(place):
            module = factories.import_env_module(place, named.name)
            return [attrgetter(path)(module) if path else module]
    return []


def _is_imported(place: str) -> bool:
    return place in sys.modules or any(module.__file__ == place for module in factories.FILE_MODULES.values())
