"""The scenario of a user's `.sumocfg` or `.net.xml`. SUMO loads the files once in a subprocess before they are used."""

from __future__ import annotations

import gzip
import hashlib
import json
import os
import tempfile
import xml.parsers.expat
from dataclasses import replace
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

from slipstream.config.values import Json
from slipstream.envs.families.traffic import tools
from slipstream.envs.families.traffic.scene import Scene
from slipstream.errors import ConfigError

SUFFIXES = (".net.xml", ".net.xml.gz", ".sumocfg", ".sumo.cfg")
OPTIONS = ("routes", "additional")
INPUTS = ("net-file", "net", "n", "route-files", "routes", "r", "additional-files", "additional", "a")
MAX_EMPTY_SECONDS = 60.0  # seconds without traffic at the beginning from which episodes start at the first departure


def load(name: str, kwargs: dict[str, Any], has_details: bool) -> Scene:
    """The scenario of a file with the `routes` and `additional` of `kwargs`.

    Args:
        has_details: see `Run.adapter_omits`; without it the scenario's times are not used.

    Raises:
        ConfigError: a file is missing or damaged, SUMO rejects it, or no vehicle departs.
    """
    main, configured = Path(name).absolute(), name.endswith("cfg")
    routes, additional = (_resolve_paths(kwargs.get(key), main.parent) for key in OPTIONS)
    if not configured and not routes and not additional:
        raise ConfigError(f"env: {name} has no traffic; give --env-kwargs '{{routes: FILE.rou.xml}}'")
    files = ["--configuration-file" if configured else "--net-file", str(main)]
    files += ["--route-files", ",".join(routes)] if routes else []
    scene = Scene(tuple(files), additional=tuple(additional), users=True)
    facts = _examine_cached(scene, [main, *map(Path, routes + additional)], configured)
    if facts["mesoscopic"]:
        raise ConfigError(f"env: {name} sets mesosim, whose vehicles have no lanes; agents need the microscopic model")
    begin, end, first = facts["begin"], facts["end"], facts["first_departure"]
    if first is None:
        until = f"until its end at {end:g} s" if end >= 0 else "on"
        raise ConfigError(f"env: no vehicle departs in {name} from its begin at {begin:g} s {until}")
    if not has_details:
        return scene
    start = first if first - begin > MAX_EMPTY_SECONDS else begin
    options: Json = {"step": facts["step"]} | ({"seconds": end - start} if end >= 0 else {})
    return replace(scene, options=options, start=start, scale=facts["scale"])


def _resolve_paths(given: object, beside: Path) -> list[str]:
    """Absolute paths of a list or of comma-separated names; a relative one may also be `beside` the network."""
    names = [] if given is None else given if isinstance(given, list | tuple) else str(given).split(",")
    paths = [Path(str(name).strip()).expanduser() for name in names]
    return [os.path.abspath(beside / p if not p.exists() and (beside / p).exists() else p) for p in paths]


def _examine_cached(scene: Scene, paths: list[Path], configured: bool) -> Json:
    """Return the result of `examine_files`, which is cached until a file changes."""
    for path in paths:
        if not path.is_file():
            raise ConfigError(f"env: there is no file {path}")
    if configured:
        paths = paths + _list_input_files(paths[0])
    stamps = [(str(p), p.stat().st_mtime_ns, p.stat().st_size) for p in paths]
    mark = (
        tools.get_cache_directory()
        / f"facts-{hashlib.sha256(repr((scene.files, stamps)).encode()).hexdigest()[:16]}.json"
    )
    if not mark.exists():
        for path in paths:
            _check_well_formed(path)
        with tempfile.TemporaryDirectory(dir=mark.parent) as room:
            arguments = *scene.build_arguments(), *tools.QUIET, *tools.redirect_outputs(room), "--route-steps", "0"
            printed = tools.run(Path(__file__).with_name("examine_files.py"), *arguments)
            (file := Path(room) / "facts.json").write_text(printed.splitlines()[-1], encoding="utf-8")
            file.replace(mark)
    return json.loads(mark.read_text(encoding="utf-8"))  # type: ignore[no-any-return]


def _list_input_files(configuration: Path) -> list[Path]:
    """The networks, routes and additional files that a configuration names and that exist; SUMO reports the others."""
    _check_well_formed(configuration)
    elements = (e for e in ElementTree.parse(configuration).iter() if e.tag in INPUTS)
    names = (name for e in elements for name in (e.get("value") or e.get("v") or e.text or "").split(","))
    return [path for name in names if (path := configuration.parent / name.strip()).is_file()]


def _check_well_formed(path: Path) -> None:
    """Check that a file is well-formed XML, as SUMO crashes on a truncated network without a message."""
    parser = xml.parsers.expat.ParserCreate()
    try:
        with gzip.open(path) if path.suffix == ".gz" else path.open("rb") as file:
            parser.ParseFile(file)
    except (xml.parsers.expat.ExpatError, OSError, EOFError, LookupError, ValueError) as e:
        raise ConfigError(f"env: {path} is no XML: {e}") from None
