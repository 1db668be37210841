"""Lists the environments, algorithms, update rules, samplers and compressions that can be chosen by name."""

from __future__ import annotations

import ast
from importlib.util import find_spec
from pathlib import Path

from slipstream.config.machine import is_installed
from slipstream.config.presets import find_preset
from slipstream.config.registry import KINDS, list_built_in_names, list_entry_points
from slipstream.config.values import Json
from slipstream.system.syntax_trees import parse_text

NEEDS = {  # module of an entry point -> (package it imports, extra or None)
    "gymnasium.envs.box2d": ("Box2D", "box2d"),
    "gymnasium.envs.mujoco": ("mujoco", "mujoco"),
    "gymnasium.envs.phys2d": ("jax", None),
    "gymnasium.envs.tabular": ("jax", None),
}
ZOO_NEEDS = {  # of PettingZoo's, beyond the extra
    "atari/": "multi_agent_ale_py",
    "butterfly/pistonball": "pymunk",
    "classic/chess": "chess",
    "classic/leduc": "rlcard",
    "classic/texas": "rlcard",
    "classic/hanabi": "shimmy",
}


def list_environments() -> list[Json]:
    """Every registered environment: its id, whether it has a preset or a vectorized version, and what is missing."""
    import gymnasium as gym

    from slipstream.envs.families import atari, jax_envs
    from slipstream.envs.families import packages as families
    from slipstream.envs.families.gym import EXTRAS  # which registers ours, too
    from slipstream.envs.families.multi_agent import pettingzoo_envs
    from slipstream.envs.families.traffic import scenes
    from slipstream.envs.families.turn_based import spiel

    listed = []
    families.load_all()
    for start, package in families.FAMILIES.items():
        if not is_installed(package):
            needs = f"needs {package}: pip install 'slipstream-rl[{EXTRAS[package]}]'"
            listed.append({"id": f"{start}*", "preset": False, "vector": package == "ale_py", "needs": needs})
    for name, spec in sorted(gym.registry.items()):
        if str(spec.entry_point).startswith("ale_py") and not atari.owns(name):
            continue  # the same games without the usual preprocessing
        needs = "" if not callable(spec.entry_point) else "moved to a package of its own"
        for module, (package, extra) in NEEDS.items():
            if str(spec.entry_point or spec.vector_entry_point).startswith(module) and not is_installed(package):
                needs = f"needs {package}" + (f": pip install 'slipstream-rl[{extra}]'" if extra else "")
        vector = spec.vector_entry_point is not None or atari.owns(name)
        listed.append({"id": name, "preset": bool(find_preset(name)), "vector": vector, "needs": needs})
    for name in pettingzoo_envs.list_names():
        lacks = next((p for start, p in ZOO_NEEDS.items() if name.startswith(start) and not is_installed(p)), "")
        needs, name = f"needs {lacks}: pip install {lacks}" if lacks else "", f"{pettingzoo_envs.PREFIX}{name}"
        listed.append({"id": name, "preset": bool(find_preset(name)), "vector": False, "needs": needs})
    games = dict.fromkeys(spiel.list_names(), "")
    games = games or {"openspiel:*": "needs OpenSpiel: pip install 'slipstream-rl[openspiel]'"}
    listed += [{"id": n, "preset": bool(find_preset(n)), "vector": False, "needs": needs} for n, needs in games.items()]
    needs = "" if is_installed("libsumo") else "needs SUMO: pip install 'slipstream-rl[sumo]'"
    ours = (f"{scenes.PREFIX}{scene}" for scene in scenes.SCENES)
    listed += [{"id": name, "preset": bool(find_preset(name)), "vector": True, "needs": needs} for name in ours]
    # Their names are known only to JAX, which takes seconds to import.
    for library, (package, extra) in jax_envs.LIBRARIES.items():
        needs = "" if is_installed(package) else f"needs {package}: pip install 'slipstream-rl[{extra}]'"
        listed.append({"id": f"{library}:*", "preset": False, "vector": True, "needs": needs})
    return listed


def list_components() -> dict[str, dict[str, str]]:
    """Algorithms, rules, samplers and compressions, each with the first line of its documentation."""
    by_kind: dict[str, dict[str, str]] = {}
    for option, kind in KINDS.items():
        ours = {name: _read_summary_line(kind.folder / f"{name}.py") for name in list_built_in_names(option)}
        others = {name: _describe_entry_point(module) for name, module in list_entry_points(option).items()}
        by_kind[kind.what] = ours | others
    return by_kind


def _read_summary_line(file: Path) -> str:
    tree = parse_text(file.read_text(encoding="utf-8"))  # importing a rule would import torch
    text = (ast.get_docstring(tree) or "").partition("\n")[0]
    return text.split(": ", 1)[-1]


def _describe_entry_point(module: str) -> str:
    try:
        spec = find_spec(module)
    except ImportError as e:
        return f"{module} cannot be imported: {e}"
    if spec is None or spec.origin is None:
        return f"there is no module {module}"
    return f"{_read_summary_line(Path(spec.origin))} ({module})"
