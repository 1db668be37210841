"""SUMO scenarios: the built-in ones, or the user's files.

`sumo:grid`, `sumo:signals`, `sumo:junction`, `sumo:ramp` and `sumo:ring` are built by SUMO's tools on first use, and
cached. `sumo:FILE.net.xml` and `sumo:FILE.sumocfg` are validated once in a subprocess, because a damaged network would
crash this one.
"""

from __future__ import annotations

import gzip
import hashlib
import importlib
import importlib.util
import math
import os
import subprocess
import sys
import tempfile
import xml.parsers.expat
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from slipstream.config.values import Json
from slipstream.errors import ConfigError, nearest

PREFIX = "sumo:"
INSTALL = "Install it with: pip install 'slipstream-rl[sumo]'"
PATIENCE = 300.0  # seconds for a tool of SUMO's
VERSION = 1  # of the scenes below; another one builds them again


@dataclass(frozen=True)
class Scene:
    """What a simulation is of.

    Attributes:
        files: SUMO's arguments that name them.
        agents: who acts, unless `env_kwargs` says otherwise.
        options: values of `env_kwargs` that are usual for it.
    """

    files: tuple[str, ...]
    agents: str = "vehicles"
    options: Json = field(default_factory=dict)


def owns(env: object) -> bool:
    """Whether an environment is one of SUMO's, by its name."""
    return isinstance(env, str) and env.startswith(PREFIX)


def home() -> Path:
    """Where SUMO is installed.

    Raises:
        ConfigError: it is not, or without the library.
    """
    for name in ("sumo", "libsumo"):
        if importlib.util.find_spec(name) is None:
            raise ConfigError(f"env: SUMO is not installed ({name}). {INSTALL}")
    place = Path(importlib.import_module("sumo").SUMO_HOME)
    os.environ["SUMO_HOME"] = str(place)  # libsumo looks for its schemes there
    return place


def find(env: str) -> None:
    """Look a scene or a file up by its name, before anything is started.

    Raises:
        ConfigError: SUMO is not installed, or there is no such scene or file.
    """
    home()
    name = env.removeprefix(PREFIX)
    if name in SCENES:
        return
    if not name.endswith((".net.xml", ".net.xml.gz", ".sumocfg")):
        near = nearest(name, SCENES) or list(SCENES)
        raise ConfigError(
            f"env: no scene {name!r}. Did you mean {' or '.join(PREFIX + n for n in near)}? Files end in .net.xml or "
            ".sumocfg"
        )
    if not Path(name).is_file():
        raise ConfigError(f"env: there is no file {name}")


def load(env: str, kwargs: dict[str, Any]) -> tuple[Scene, Json]:
    """The scene of a name, ready to be simulated, and those of `kwargs` that are no options of its own.

    Raises:
        ConfigError: as `find`; a file that SUMO does not take, with what it says; an option that is out of range.
    """
    find(env)
    name, rest = env.removeprefix(PREFIX), dict(kwargs)
    if name in SCENES:
        build, known = SCENES[name]
        own = {key: number(key, rest.pop(key), *known[key][1:]) for key in list(rest) if key in known}
        return build(**{**{key: value[0] for key, value in known.items()}, **own}), rest
    files = ["--configuration-file" if name.endswith(".sumocfg") else "--net-file", os.path.abspath(name)]
    for key, option in (("routes", "--route-files"), ("additional", "--additional-files")):
        provided = rest.pop(key, None)
        if provided is not None:
            paths = [str(p) for p in (provided if isinstance(provided, list | tuple) else str(provided).split(","))]
            files += [option, ",".join(os.path.abspath(p.strip()) for p in paths)]
    if name.endswith((".net.xml", ".net.xml.gz")) and "--route-files" not in files:
        raise ConfigError(f"env: {name} has no traffic; give --env-kwargs '{{routes: FILE.rou.xml}}'")
    _checked(files)
    return Scene(tuple(files)), rest


def number(name: str, value: object, least: float, most: float) -> float:
    """A value of `env_kwargs`, if it is a number within bounds.

    Raises:
        ConfigError: it is not.
    """
    if isinstance(value, bool) or not isinstance(value, int | float) or not least <= value <= most:
        raise ConfigError(f"env_kwargs: {name}: {value!r} is not a number from {least:g} to {most:g}")
    return value


# -- the user's files ------------------------------------------------------------------------------


def _checked(files: list[str]) -> None:
    """Have SUMO load files once; what it has accepted is not looked at again until it changes.

    Raises:
        ConfigError: a file is missing, is no XML, or SUMO rejects it.
    """
    paths = [Path(p) for option in files[1::2] for p in option.split(",")]
    for path in paths:
        if not path.is_file():
            raise ConfigError(f"env: there is no file {path}")
        _well_formed(path)
    stamps = [(str(p), p.stat().st_mtime_ns, p.stat().st_size) for p in paths]
    mark = _cache() / f"checked-{hashlib.sha256(repr(stamps).encode()).hexdigest()[:16]}"
    if not mark.exists():
        _tool("bin/sumo", *files, "--end", "0", "--route-steps", "0", "--no-step-log", "true", "--no-warnings", "true")
        mark.touch()


def _well_formed(path: Path) -> None:
    """Networks that end early crash SUMO, so this is found out before."""
    parser = xml.parsers.expat.ParserCreate()
    try:
        with gzip.open(path) if path.suffix == ".gz" else path.open("rb") as file:
            parser.ParseFile(file)
    except (xml.parsers.expat.ExpatError, OSError, EOFError, LookupError, ValueError) as e:
        raise ConfigError(f"env: {path} is no XML: {e}") from None


def _tool(name: str, *arguments: str) -> None:
    """Run one of SUMO's programs.

    Raises:
        ConfigError: it failed; what it said, in one line.
    """
    program = home() / name
    place = _cache()  # randomTrips.py leaves a file where it is run
    command = [sys.executable, str(program)] if program.suffix == ".py" else [str(program)]
    try:
        done = subprocess.run(
            [*command, *arguments],
            capture_output=True,
            text=True,
            errors="replace",
            timeout=PATIENCE,
            check=False,
            cwd=place,
        )
    except subprocess.TimeoutExpired:
        raise ConfigError(f"env: SUMO's {program.name} was not done after {PATIENCE:g} s") from None
    if done.returncode:
        lines = [" ".join(line.split()) for line in (done.stderr or done.stdout).splitlines()]
        start = next((i for i, line in enumerate(lines) if line.startswith("Error")), max(0, len(lines) - 3))
        said = " ".join(line for line in lines[start:] if line and not line.startswith("Quitting"))
        raise ConfigError(f"env: SUMO: {said.removeprefix('Error: ') or f'exit code {done.returncode}'}")


# -- scenes of our own -----------------------------------------------------------------------------


def _cache() -> Path:
    place = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "slipstream" / "traffic"
    try:
        place.mkdir(parents=True, exist_ok=True)
    except OSError:  # no home that can be written to
        place = Path(tempfile.gettempdir()) / f"slipstream-traffic-{os.getuid() if hasattr(os, 'getuid') else 0}"
        place.mkdir(parents=True, exist_ok=True)
    return place


def _built(name: str, options: Json, write: Callable[[Path], None]) -> tuple[str, ...]:
    """The files of a scene, written by `write(directory)` if they are not there yet; as a whole or not at all."""
    mark = hashlib.sha256(repr((VERSION, sorted(options.items()))).encode()).hexdigest()[:12]
    place = _cache() / f"{name}-{mark}"
    if not place.exists():
        with tempfile.TemporaryDirectory(dir=place.parent) as room:
            made = Path(room) / "scene"
            made.mkdir()
            write(made)
            try:
                made.rename(place)
            except OSError:  # another worker was first
                if not place.exists():
                    raise
    return "--net-file", str(place / "net.xml"), "--route-files", str(place / "routes.xml")


def _streets(name: str, size: float, rate: float, length: float) -> tuple[str, ...]:
    """`size` x `size` junctions with lights and two lanes each way; vehicles come and leave at the edges."""

    def write(place: Path) -> None:
        net, side = str(place / "net.xml"), f"{length:g}"
        _tool(
            "bin/netgenerate", "--grid", "--grid.number", str(int(size)), "--grid.length", side,
            "--grid.attach-length", side, "--default.lanenumber", "2", "--default-junction-type", "traffic_light",
            "--tls.green.time", "20", "--no-turnarounds", "true", "--output-file", net,
        )  # fmt: skip
        _tool(
            "tools/randomTrips.py", "-n", net, "-o", str(place / "routes.xml"), "--flows", str(40 * int(size)),
            "--poisson", "-p", f"{3600 / rate:.6f}", "-e", "1000000", "--fringe-factor", "max", "--seed", "0",
        )  # fmt: skip

    return _built(name, {"size": int(size), "rate": rate, "length": length}, write)


def _grid(size: float, rate: float, length: float) -> Scene:
    return Scene(_streets("grid", size, rate, length), options={"seconds": 1200})


def _signals(size: float, rate: float, length: float) -> Scene:
    return Scene(_streets("grid", size, rate, length), "signals")


def _network(place: Path, nodes: str, edges: str, connections: str = "") -> None:
    """Have a network made of its description."""
    parts = {"nodes": nodes, "edges": edges, "connections": connections}
    arguments = []
    for name, text in parts.items():
        if text:
            (place / f"{name}.xml").write_text(f"<{name}>{text}</{name}>")
            arguments += [{"nodes": "-n", "edges": "-e", "connections": "-x"}[name], str(place / f"{name}.xml")]
    _tool("bin/netconvert", *arguments, "--no-turnarounds", "true", "--output-file", str(place / "net.xml"))


def _ring(length: float, cars: float) -> Scene:
    """A ring road, on which imperfect car following causes stop-and-go waves (Sugiyama et al. 2008)."""
    cars, radius = int(cars), length / (2 * math.pi)

    def write(place: Path) -> None:
        def at(angle: float) -> str:
            return f"{radius * math.cos(angle):.3f},{radius * math.sin(angle):.3f}"

        quarter = math.pi / 2
        nodes = "".join(
            '<node id="n{}" x="{}" y="{}" type="priority"/>'.format(i, *at(i * quarter).split(",")) for i in range(4)
        )
        edges = "".join(
            f'<edge id="e{i}" from="n{i}" to="n{(i + 1) % 4}" numLanes="1" speed="30" '
            f'shape="{" ".join(at((i + k / 10) * quarter) for k in range(11))}"/>'
            for i in range(4)
        )
        _network(place, nodes, edges)
        side = length / 4
        driver = (  # a delayed reaction; SUMO's default model forms no waves
            '<vType id="car" carFollowModel="EIDM" length="5" minGap="2" accel="1" decel="1.5" tau="1" speedDev="0"/>'
        )
        routes = [f'<route id="r{i}" edges="{" ".join(f"e{(i + k) % 4}" for k in range(4))}" repeat="500"/>'
                  for i in range(4)]  # fmt: skip
        places = [divmod(k * length / cars, side) for k in range(cars)]
        drivers = [f'<vehicle id="v{k}" type="car" route="r{int(edge) % 4}" depart="0" departPos="{rest:.2f}" '
                   'departSpeed="0"/>' for k, (edge, rest) in enumerate(places)]  # fmt: skip
        (place / "routes.xml").write_text(f"<routes>{driver}{''.join(routes)}{''.join(drivers)}</routes>")

    files = _built("ring", {"length": length, "cars": cars}, write)
    usual = {
        "vehicles": cars,
        "controlled": 1 / min(cars, 22),  # one agent suffices, and its exploration is not masked by that of others
        "reward": {"speed": 1.0},
        "seconds": 600,
        "step": 0.5,
        "every": 5,
        "action": "speed",
    }
    return Scene(files, options=usual)


def _ramp(rate: float, joining: float) -> Scene:
    """A motorway of two lanes, `rate` vehicles an hour on it, and a ramp on which others come."""

    def write(place: Path) -> None:
        nodes = "".join(f'<node id="{n}" x="{x}" y="{y}" type="priority"/>' for n, x, y in
                        [("a", 0, 0), ("b", 700, 0), ("c", 950, 0), ("d", 1700, 0), ("r", 400, -90)])  # fmt: skip
        edges = "".join(f'<edge id="{a}{b}" from="{a}" to="{b}" numLanes="{n}" speed="{v}"/>' for a, b, n, v in
                        [("a", "b", 2, 30), ("r", "b", 1, 20), ("b", "c", 3, 30), ("c", "d", 2, 30)])  # fmt: skip
        lanes = [("ab", 0, "bc", 1), ("ab", 1, "bc", 2), ("rb", 0, "bc", 0), ("bc", 1, "cd", 0), ("bc", 2, "cd", 1)]
        joined = "".join(f'<connection from="{a}" fromLane="{i}" to="{b}" toLane="{j}"/>' for a, i, b, j in lanes)
        _network(place, nodes, edges, joined)
        flows = "".join(
            f'<flow id="{name}" begin="0" end="1000000" period="exp({number / 3600:.6f})" from="{start}" to="cd" '
            'departLane="best" departSpeed="max"/>'
            for name, start, number in (("main", "ab", rate), ("joining", "rb", joining))
        )
        (place / "routes.xml").write_text(f"<routes>{flows}</routes>")

    files = _built("ramp", {"rate": rate, "joining": joining}, write)
    return Scene(files, options={"vehicles": 256, "seconds": 600})


# name: (what builds it, its options with their usual value, the least and the greatest)
Known = dict[str, tuple[float, float, float]]
SCENES: dict[str, tuple[Callable[..., Scene], Known]] = {
    "grid": (_grid, {"size": (6, 1, 30), "rate": (14_000, 1, 200_000), "length": (300, 50, 2000)}),
    "signals": (_signals, {"size": (3, 1, 30), "rate": (5_000, 1, 200_000), "length": (200, 50, 2000)}),
    "junction": (_signals, {"size": (1, 1, 1), "rate": (1_800, 1, 20_000), "length": (300, 50, 2000)}),
    "ring": (_ring, {"length": (260, 100, 10_000), "cars": (22, 2, 2000)}),
    "ramp": (_ramp, {"rate": (3_000, 1, 10_000), "joining": (900, 0, 3_000)}),
}
OPTIONS = sorted({"routes", "additional", *(name for _, known in SCENES.values() for name in known)})
