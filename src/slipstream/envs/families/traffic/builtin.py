"""The built-in scenarios. SUMO's tools generate each on first use, and it is cached."""

from __future__ import annotations

import hashlib
import math
import tempfile
from collections.abc import Callable
from itertools import pairwise
from pathlib import Path

from slipstream.config.values import Json
from slipstream.envs.families.traffic import tools
from slipstream.envs.families.traffic.scene import Scene

VERSION = 1  # of the scenarios; another one generates them again
VISIBILITY_METRES = 100  # metres from which drivers see the other road at a crossing
COLLISIONS = ("--collision.check-junctions", "true")


def _build_cached_files(name: str, options: Json, write: Callable[[Path], None]) -> tuple[str, ...]:
    """The files of a scene, written by `write(directory)` if they are not there yet; as a whole or not at all."""
    mark = hashlib.sha256(repr((VERSION, sorted(options.items()))).encode()).hexdigest()[:12]
    place = tools.get_cache_directory() / f"{name}-{mark}"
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


def _build_streets(name: str, size: float, rate: float, length: float) -> tuple[str, ...]:
    """`size` x `size` junctions with lights and two lanes each way; vehicles come and leave at the edges."""

    def write(place: Path) -> None:
        net, side = str(place / "net.xml"), f"{length:g}"
        tools.run(
            "bin/netgenerate",
            "--grid",
            "--grid.number",
            str(int(size)),
            "--grid.length",
            side,
            "--grid.attach-length",
            side,
            "--default.lanenumber",
            "2",
            "--default-junction-type",
            "traffic_light",
            "--tls.green.time",
            "20",
            "--no-turnarounds",
            "true",
            "--output-file",
            net,
        )
        tools.run(
            "tools/randomTrips.py",
            "-n",
            net,
            "-o",
            str(place / "routes.xml"),
            "--flows",
            str(40 * int(size)),
            "--poisson",
            "-p",
            f"{3600 / rate:.6f}",
            "-e",
            "1000000",
            "--fringe-factor",
            "max",
            "--seed",
            "0",
        )

    return _build_cached_files(name, {"size": int(size), "rate": rate, "length": length}, write)


def _build_grid(size: float, rate: float, length: float) -> Scene:
    return Scene(_build_streets("grid", size, rate, length), options={"seconds": 1200})


def _build_signals(size: float, rate: float, length: float) -> Scene:
    return Scene(_build_streets("grid", size, rate, length), "signals")


def _build_network(place: Path, nodes: str, edges: str, connections: str = "") -> None:
    """Build a SUMO network from its nodes, edges and connections."""
    parts = {"nodes": nodes, "edges": edges, "connections": connections}
    arguments = []
    for name, text in parts.items():
        if text:
            (place / f"{name}.xml").write_text(f"<{name}>{text}</{name}>")
            arguments += [{"nodes": "-n", "edges": "-e", "connections": "-x"}[name], str(place / f"{name}.xml")]
    tools.run("bin/netconvert", *arguments, "--no-turnarounds", "true", "--output-file", str(place / "net.xml"))


def _build_ring(length: float, cars: float) -> Scene:
    """A ring road, on which imperfect car following causes stop-and-go waves (Sugiyama et al. 2008)."""
    cars, radius = int(cars), length / (2 * math.pi)

    def write(place: Path) -> None:
        def format_point(angle: float) -> str:
            return f"{radius * math.cos(angle):.3f},{radius * math.sin(angle):.3f}"

        quarter = math.pi / 2
        nodes = "".join(
            '<node id="n{}" x="{}" y="{}" type="priority"/>'.format(i, *format_point(i * quarter).split(","))
            for i in range(4)
        )
        edges = "".join(
            f'<edge id="e{i}" from="n{i}" to="n{(i + 1) % 4}" numLanes="1" speed="30" '
            f'shape="{" ".join(format_point((i + k / 10) * quarter) for k in range(11))}"/>'
            for i in range(4)
        )
        _build_network(place, nodes, edges)
        side = length / 4
        driver = (  # a delayed reaction; SUMO's default model forms no waves
            '<vType id="car" carFollowModel="EIDM" length="5" minGap="2" accel="1" decel="1.5" tau="1" speedDev="0"/>'
        )
        routes = [
            f'<route id="r{i}" edges="{" ".join(f"e{(i + k) % 4}" for k in range(4))}" repeat="500"/>' for i in range(4)
        ]
        places = [divmod(k * length / cars, side) for k in range(cars)]
        drivers = [
            f'<vehicle id="v{k}" type="car" route="r{int(edge) % 4}" depart="0" departPos="{rest:.2f}" '
            'departSpeed="0"/>'
            for k, (edge, rest) in enumerate(places)
        ]
        (place / "routes.xml").write_text(f"<routes>{driver}{''.join(routes)}{''.join(drivers)}</routes>")

    files = _build_cached_files("ring", {"length": length, "cars": cars}, write)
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


def _build_ramp(rate: float, joining: float) -> Scene:
    """A motorway of two lanes, `rate` vehicles an hour on it, and a ramp on which others come."""

    def write(place: Path) -> None:
        nodes = "".join(
            f'<node id="{n}" x="{x}" y="{y}" type="priority"/>'
            for n, x, y in [("a", 0, 0), ("b", 700, 0), ("c", 950, 0), ("d", 1700, 0), ("r", 400, -90)]
        )
        edges = "".join(
            f'<edge id="{a}{b}" from="{a}" to="{b}" numLanes="{n}" speed="{v}"/>'
            for a, b, n, v in [("a", "b", 2, 30), ("r", "b", 1, 20), ("b", "c", 3, 30), ("c", "d", 2, 30)]
        )
        lanes = [("ab", 0, "bc", 1), ("ab", 1, "bc", 2), ("rb", 0, "bc", 0), ("bc", 1, "cd", 0), ("bc", 2, "cd", 1)]
        joined = "".join(f'<connection from="{a}" fromLane="{i}" to="{b}" toLane="{j}"/>' for a, i, b, j in lanes)
        _build_network(place, nodes, edges, joined)
        flows = "".join(
            f'<flow id="{name}" begin="0" end="1000000" period="exp({number / 3600:.6f})" from="{start}" to="cd" '
            'departLane="best" departSpeed="max"/>'
            for name, start, number in (("main", "ab", rate), ("joining", "rb", joining))
            if number
        )
        (place / "routes.xml").write_text(f"<routes>{flows}</routes>")

    files = _build_cached_files("ramp", {"rate": rate, "joining": joining}, write)
    return Scene(files, options={"vehicles": 256, "seconds": 600})


def _build_figure_eight(radius: float, cars: float) -> Scene:
    """Two loops that cross without a signal, where drivers take turns (Yan et al. 2022, arXiv 2208.00268)."""
    cars, r = int(cars), radius

    def write(place: Path) -> None:
        def format_arc(x: float, first: float, turn: float) -> list[str]:
            angles = (math.pi * (first + turn * k / 30) for k in range(31))
            return [f"{x + r * math.cos(a):.3f},{x + r * math.sin(a):.3f}" for a in angles]

        nodes, edges = '<node id="centre" x="0" y="0" type="right_before_left"/>', ""
        for i, points in enumerate(
            (format_arc(r, -0.5, 1.5), format_arc(-r, 0, -1.5))
        ):  # each loop is a road out and a road back
            nodes += '<node id="n{}" x="{}" y="{}" type="priority"/>'.format(i, *points[15].split(","))
            for k, (ends, shape) in enumerate(
                [
                    (f'from="centre" to="n{i}"', ["0,0", *points[:16]]),
                    (f'from="n{i}" to="centre"', [*points[15:], "0,0"]),
                ]
            ):
                edges += f'<edge id="e{2 * i + k}" {ends} speed="30" spreadType="center" shape="{" ".join(shape)}"/>'
        _build_network(place, nodes, edges, _format_connection("e1", "e2") + _format_connection("e3", "e0"))
        driver = '<vType id="car" carFollowModel="IDM" minGap="2" accel="1" decel="1.5" tau="1" speedDev="0"/>'
        loops = {i: " ".join(f"e{(i + k) % 4}" for k in range(4)) for i in range(4)}
        routes = "".join(f'<route id="r{i}" edges="{edges}" repeat="500"/>' for i, edges in loops.items())
        drivers = "".join(
            f'<vehicle id="v{k}" type="car" route="r{k % 4}" depart="0" departPos="random_free"/>' for k in range(cars)
        )
        (place / "routes.xml").write_text(f"<routes>{driver}{routes}{drivers}</routes>")

    usual = {
        "vehicles": cars,
        "controlled": 1 / cars + 1e-9,
        "reward": {"flow": 1.0},
        "seconds": 600,
        "step": 0.5,
        "every": 2,
        "action": "speed",
    }
    return Scene(
        (*_build_cached_files("figure-eight", {"radius": radius, "cars": cars}, write), *COLLISIONS), options=usual
    )


def _format_connection(before: str, after: str) -> str:
    """Format a straight connection across a junction, with enough visibility that nobody brakes for an empty road."""
    return f'<connection from="{before}" to="{after}" fromLane="0" toLane="0" visibility="{VISIBILITY_METRES}"/>'


def _build_crossings(size: float, rate: float, length: float) -> Scene:
    """`size` x `size` crossings of one-way streets in alternating directions, with priority to the right."""
    n = int(size)

    def write(place: Path) -> None:
        streets = []
        for k in range(1, n + 1):
            along = range(n + 2) if k % 2 else range(n + 1, -1, -1)
            streets += [[(i, k) for i in along], [(k, i) for i in along]]
        nodes = "".join(
            f'<node id="{x}/{y}" x="{x * length}" y="{y * length}" type="right_before_left"/>'
            for x, y in sorted({point for street in streets for point in street})
        )
        edges = straight = flows = ""
        for s, street in enumerate(streets):
            names = [f"s{s}e{i}" for i in range(n + 1)]
            for name, ((x, y), (u, v)) in zip(names, pairwise(street), strict=True):
                edges += f'<edge id="{name}" from="{x}/{y}" to="{u}/{v}" speed="13.89" spreadType="center"/>'
            straight += "".join(_format_connection(*pair) for pair in pairwise(names))
            flows += (
                f'<flow id="s{s}" begin="0" end="1000000" period="exp({rate / 3600:.6f})" departSpeed="max">'
                f'<route edges="{" ".join(names)}"/></flow>'
            )
        _build_network(place, nodes, edges, straight)
        (place / "routes.xml").write_text(f"<routes>{flows}</routes>")

    files = _build_cached_files("crossings", {"size": n, "rate": rate, "length": length}, write)
    return Scene((*files, *COLLISIONS), "leaders", {"seconds": 900})


# name: (what builds it, its options with their usual value, the least and the greatest)
Known = dict[str, tuple[float, float, float]]
SCENES: dict[str, tuple[Callable[..., Scene], Known]] = {
    "grid": (_build_grid, {"size": (6, 1, 30), "rate": (14_000, 1, 200_000), "length": (300, 50, 2000)}),
    "signals": (_build_signals, {"size": (3, 1, 30), "rate": (5_000, 1, 200_000), "length": (200, 50, 2000)}),
    "junction": (_build_signals, {"size": (1, 1, 1), "rate": (1_800, 1, 20_000), "length": (300, 50, 2000)}),
    "ring": (_build_ring, {"length": (260, 100, 10_000), "cars": (22, 2, 2000)}),
    "ramp": (_build_ramp, {"rate": (3_000, 1, 10_000), "joining": (900, 0, 3_000)}),
    "figure-eight": (_build_figure_eight, {"radius": (30, 15, 500), "cars": (14, 2, 200)}),
    "crossings": (_build_crossings, {"size": (10, 1, 30), "rate": (800, 1, 3_000), "length": (200, 50, 2000)}),
}
