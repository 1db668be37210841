"""Where the data of the releases is, and how a test gets a copy of it. `stored_pairs.py` says how to add a release."""

from __future__ import annotations

import hashlib
import shutil
from collections.abc import Collection
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import pytest

import slipstream as ss

DATA = Path(__file__).parents[1] / "data"
COMMITS = {
    "runs-format-1": "b0a9f86",
    "runs-format-2": "13d0cc3",
    "runs-format-3": "4956add",
    "runs-format-4": "08393bc",
    "runs-0.5": "92be953e",
    "runs-0.6": "031af882",
    "runs-0.7": "9f22c60e",
    "runs-0.8": "9d0c2f5b",
    "runs-0.9": "f77d5474",
    "runs-0.10": "c87402c8",
    "runs-0.11": "aa8a6b2c",
}
USER_FILES = ("my_ppo.py", "nema.net.xml", "nema.rou.xml")
MODULES = {  # by the first word of a run's name
    "sumo": "libsumo",
    "gymnax": "gymnax",
    "smax": "jaxmarl",
    "hanabi": "jaxmarl",
    "tictactoe": "pyspiel",
    "tag": "mpe2",
    "duel": "pettingzoo",
}


def list_folders() -> list[str]:
    """List the runs, searches, comparisons and populations, by their paths from `DATA`."""
    files = [file for release in COMMITS for file in sorted((DATA / release).rglob("*.pairs.npz"))]
    return [file.relative_to(DATA).as_posix().removesuffix(".pairs.npz") for file in files]


FOLDERS = list_folders()
RUNS = [name for name in FOLDERS if "/tools/" not in name and "/unfinished/" not in name]


def get_release(name: str) -> str:
    return name.partition("/")[0]


def require_environment(name: str) -> None:
    """Skip a test if the package of a stored run's environment is not installed."""
    module = MODULES.get(Path(name).name.partition("-")[0])
    if module and not find_spec(module):
        pytest.skip(f"needs {module}")


def copy_stored(name: str, place: Path) -> Path:
    """Copy a stored folder, with its policy file and the user's files beside it, and trust it."""
    source = DATA / name
    copy = Path(shutil.copytree(source, place / source.name))
    for file in (f"{source.name}.safetensors", *USER_FILES):
        if (source.parent / file).exists():
            shutil.copy(source.parent / file, place)
    ss.trust(copy)
    return copy


def locate_scenario(run: Path) -> dict[str, Any]:
    """Return the keywords that name a run's own SUMO files, whose stored path is of the machine that trained it."""
    if run.name != "sumo-nema":
        return {}
    arguments = {"agents": "signals", "routes": str(run.parent / "nema.rou.xml"), "seconds": 150}
    return {"env": f"sumo:{run.parent / 'nema.net.xml'}", "env_kwargs": arguments}


def hash_files(folder: Path) -> dict[str, str]:
    """Return a digest of each file in a folder, and an empty one for each folder in it."""
    return {
        path.relative_to(folder).as_posix(): hashlib.sha256(path.read_bytes()).hexdigest() if path.is_file() else ""
        for path in folder.rglob("*")
    }


def mark_cases(names: Collection[str], in_ci: Collection[str]) -> list[Any]:
    """Make the cases `in_ci` guarantees and the others slow. CI would also run a slow guarantee."""
    assert set(in_ci) <= set(names)
    return [pytest.param(name, marks=pytest.mark.guarantee if name in in_ci else pytest.mark.slow) for name in names]
