"""The choice of how a run's network is computed: by the compiled kernels where they cover it, else by torch."""

from __future__ import annotations

import inspect
import sys
from dataclasses import replace

import numpy as np

from slipstream.algos.compiled import GRADIENTS
from slipstream.config.registry import find_algorithm, get_defaults_name, list_built_in_names
from slipstream.config.run import Run, UserObjects
from slipstream.envs.description import Description
from slipstream.nets.images import is_large_image
from slipstream.nets.kernels import convolutions, library
from slipstream.nets.kernels.definitions import LOSSES, PACKAGE, find_edited_file
from slipstream.nets.kernels.library import Library


def get_kernels(run: Run) -> Library | None:
    """The kernels, if the run uses them and this machine has them. The optimizer uses them under any network."""
    return library.get_library() if run.kernels else None


def choose(run: Run, objects: UserObjects, env: Description | None = None) -> Library | str:
    """Return the kernels if they cover the run, or else the reason for torch. Without `env`, only options count."""
    if file := find_edited_file(run.algorithm):
        return f"{file} has been edited"
    if not run.kernels:
        return "kernels is false" if run.kernels is False else "the run is of a format without kernels"
    kernels = library.find()
    if isinstance(kernels, str):
        return f"there are no kernels: {kernels}"
    if uncovered := _find_uncovered_option(run, objects) or (
        "" if env is None else _find_uncovered_env_feature(run, env)
    ):
        return f"the kernels do not cover {uncovered}"
    return kernels


def covers_original(run: Run) -> bool:
    """Whether the kernels would compute the run if its loss were not copied or edited; that keeps its schedule."""
    return get_kernels(run) is not None and not _find_uncovered_option(
        replace(run, algorithm=get_defaults_name(run.algorithm)), UserObjects()
    )


def is_modified(run: Run) -> bool:
    """Whether the run's loss or network is not one that Slipstream ships."""
    return run.algorithm not in list_built_in_names("algorithm") or bool(find_edited_file(run.algorithm))


def list_patched_functions(run: Run) -> list[str]:
    """Warnings of functions of the loss that this program has replaced in their modules."""
    modules = (sys.modules.get(f"slipstream.{file.replace('/', '.')}") for file in LOSSES.get(run.algorithm, ()))
    return [
        f"{module.__name__}.{name} is replaced in this program, which workers and kernels do not see; copy the "
        "algorithm's file and give algorithm='./its_name.py'"
        for module in filter(None, modules)
        for name, value in vars(module).items()
        if inspect.isfunction(value)
        and not value.__code__.co_filename.startswith(str(PACKAGE))
        and f"def {name}(" in inspect.getsource(module)
    ]


def describe_compute_path(path: Library | str) -> str:
    """Describe the result of `choose` for the log."""
    return f"computed by torch, as {path}" if isinstance(path, str) else f"computed by compiled kernels ({path.name})"


def get_torso_name(run: Run, env: Description) -> str:
    """The name of the torso, which may depend on the observations."""
    if run.net.torso != "auto":
        return run.net.torso
    return env.torso if run.net.parts else "nature" if is_large_image(env.shape) else "mlp"


def _find_uncovered_option(run: Run, objects: UserObjects) -> str:
    net, algorithm = run.net, find_algorithm(run.algorithm)
    by_values = algorithm.explore is not None
    uncovered = {
        run.algorithm if run.algorithm in list_built_in_names("algorithm") else "a custom algorithm": run.algorithm
        not in GRADIENTS,
        "a custom torso": objects.torso is not None,
        f"net.torso {net.torso}": net.torso not in ("auto", "mlp") and not convolutions.is_covered(net.torso),
        f"net.core {net.core} with {run.algorithm}": net.core == "attention" or (net.core != "none" and by_values),
        f"net.critic {net.critic} with {run.algorithm}": bool(algorithm.critics)
        and net.critic not in ("auto", "separate"),
        "algo.quantiles with dqn": algorithm.by_value and bool(vars(run.algo).get("quantiles")),
        f"explore {run.explore}": run.explore in ("rnd", "ucb"),
    }
    if run.device == "cpu":  # otherwise these concern the learner alone, and the kernels only act
        uncovered |= {
            "precision bfloat16": run.precision == "bfloat16",
            "compile": run.compile,
            "several split.threads": run.split.threads > 1,
        }
    return next((name for name, applies in uncovered.items() if applies), "")


def _find_uncovered_env_feature(run: Run, env: Description) -> str:
    torso = get_torso_name(run, env)
    images = convolutions.is_covered(torso)
    uncovered = {
        "agents with different networks": len(env.groups) > 1,
        "images among other observations": env.team is None and env.encoder.parts is not None,
        f"net.torso {torso}": torso != "mlp" and not images,
        "images that are not bytes": images and (env.dtype != np.uint8 or run.normalize_observations),
        "a separate critic for images": images
        and (bool(find_algorithm(run.algorithm).critics) or run.net.critic not in ("auto", "shared")),
    }
    return next((name for name, applies in uncovered.items() if applies), "")
