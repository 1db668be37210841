"""The choice of how a run's network is computed: by the compiled kernels where they cover it, else by torch."""

from __future__ import annotations

import inspect
import sys
from dataclasses import replace

import numpy as np

from slipstream.algos.compiled import has_kernels
from slipstream.assembly.networks.own_network import get_findings
from slipstream.config.registry import get_defaults_name, list_built_in_names
from slipstream.config.run import Run
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.envs.description import Description
from slipstream.nets.kernels import library
from slipstream.nets.kernels.definitions import PACKAGE, find_edited_file, list_loss_files
from slipstream.nets.kernels.library import Library
from slipstream.nets.torsos.kind import list_torsos


def get_kernels(run: Run) -> Library | None:
    """The kernels, if the run uses them and this machine has them. The optimizer uses them under any network."""
    return library.get_library() if run.kernels else None


def choose(run: Run, objects: UserObjects, env: Description | None = None) -> Library | str:
    """Return the kernels if they cover the run, or else the reason for torch. Without `env`, only options count."""
    if file := find_edited_file(run.algorithm):
        return f"{file} has been edited"
    if not run.kernels:
        return "kernels is false"
    kernels = library.find()
    if isinstance(kernels, str):
        return f"there are no kernels: {kernels}"
    if uncovered := _find_uncovered_option(run, objects) or (
        "" if env is None else _find_uncovered_env_feature(run, objects, env)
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
    modules = (sys.modules.get(f"slipstream.{file[:-3].replace('/', '.')}") for file in list_loss_files(run.algorithm))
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
    if run.net.has_tables:
        return "table"
    if run.net.torso != "auto":
        return run.net.torso
    return env.torso


def _find_uncovered_option(run: Run, objects: UserObjects) -> str:
    if run.traits.has_loss and not has_kernels(run.traits):
        return run.algorithm if run.algorithm in list_built_in_names("algorithm") else "a custom algorithm"
    if objects.torso is not None and not run.network:
        return "a custom torso"
    if run.net.torso != "auto" and not _is_torso_covered(run.net.torso):
        return f"net.torso {run.net.torso}"
    if run.net.frozen:
        return "net.frozen"
    if run.has_exploration_networks:
        return "a custom exploration bonus" if run.has_own_bonus else f"explore {run.explore}"
    return _find_uncovered_head(run) or _find_uncovered_arithmetic(run)


def _is_torso_covered(name: str) -> bool:
    return name in list_torsos() and list_torsos()[name].is_covered()


def _find_uncovered_head(run: Run) -> str:
    net = run.net
    if net.core == "attention" or (net.core != "none" and run.traits.explore is not None):
        return f"net.core {net.core} with {run.algorithm}"
    if run.traits.critics and net.critic not in ("auto", "separate"):
        return f"net.critic {net.critic} with {run.algorithm}"
    if run.traits.by_value and vars(run.algo).get("quantiles"):
        return "algo.quantiles with dqn"
    return ""


def _find_uncovered_arithmetic(run: Run) -> str:
    if run.has_owner:  # these then concern the learner alone, and the kernels only act
        return ""
    if run.precision == "bfloat16":
        return "precision bfloat16"
    if run.compile:
        return "compile, which asks for torch's compiler"
    if run.split.threads > 1:
        return "several split.threads"
    return ""


def _find_uncovered_env_feature(run: Run, objects: UserObjects, env: Description) -> str:
    if run.network and not env.has_levels:
        return str(get_findings(run, objects, env)["uncovered"])
    torso = get_torso_name(run, env)
    if len(env.groups) > 1:
        return "agents with different networks"
    if env.team is None and env.encoder.parts is not None:
        return "images among other observations"
    if not _is_torso_covered(torso):
        return f"net.torso {torso}"
    if run.traits.critics and torso != "mlp":
        return f"a separate critic for net.torso {torso}"
    has_bytes = env.dtype == np.uint8 and not run.normalize_observations
    return list_torsos()[torso].find_uncovered_use(has_bytes, run.net.critic not in ("auto", "shared"))
