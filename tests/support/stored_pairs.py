"""Pairs of observations and actions that show how a stored policy acted in the release that stored it.

To store a new release, copy its runs to tests/data, and run this file with the source of that release on the path:

    PYTHONPATH=RELEASE/src:tests/support:. python tests/support/stored_pairs.py tests/data/runs-VERSION/NAME ...

It writes NAME.pairs.npz, with one episode for each policy in the folder NAME, and for NAME.safetensors.
A key is `POLICY|ENTRY`, where POLICY is a path from the folder that holds NAME. Each array has a row for each step.

    observations, masks, actions   what `Policy.act` got and returned; `/KEY` follows for each entry of a dictionary
    outputs                        those of the network, as an untrained policy may always choose the same action
    deterministic                  `Policy.deterministic`
    batched                        whether the environment exists only as a batch of Slipstream's. The pairs are then
                                   those of `Policy.choose`, and the observations those of the batch for `SEED`
    simulator                      the version of SUMO or JAX that computed the observations

All releases run this file, so it imports only what they all have.
"""

from __future__ import annotations

import importlib
import os
import shutil
import sys
import tempfile
from collections.abc import Iterator
from contextlib import closing, suppress
from importlib.metadata import version
from pathlib import Path
from typing import Any

import gymnasium
import numpy as np
import yaml

import slipstream as ss

SEED = 7
STEPS = 24
SIMULATORS = {"sumo": "libsumo", "gymnax": "jax", "jaxmarl": "jax", "openspiel": "open_spiel"}
BATCH_FACTORIES = [  # newest first
    ("slipstream.assembly.environment", "make_environment"),
    ("slipstream.training.assembly.environment", "make_environment"),
    ("slipstream.training.factory", "environment"),
    ("slipstream.build", "environment"),
]
Pairs = dict[str, np.ndarray]


def read_options(run: Path) -> dict[str, Any]:
    return yaml.safe_load((run / "config.yaml").read_text())


def list_policies(folder: Path) -> list[Path]:
    """List the runs in a folder, their named checkpoints, proofs and past versions, and the policy file beside it."""
    runs = [checkpoints.parent for checkpoints in folder.rglob("checkpoints")]
    patterns = "checkpoints/[a-z]*", "proof/*", "pool/*.safetensors"
    others = [path for run in runs for pattern in patterns for path in run.glob(pattern)]
    # A run with `base` may deliver its controller, and then only a checkpoint acts by the network.
    others += [max(run.glob("checkpoints/[0-9]*")) for run in runs if read_options(run).get("base")]
    return sorted([*runs, *others, *folder.parent.glob(f"{folder.name}.safetensors")])


def read_pairs(folder: Path) -> dict[str, Pairs]:
    """Read the pairs of each policy of a folder."""
    policies: dict[str, Pairs] = {}
    with np.load(f"{folder}.pairs.npz") as file:
        for key in file:
            policy, entry = key.split("|")
            policies.setdefault(policy, {})[entry] = file[key]
    return policies


def flatten(name: str, value: Any) -> Iterator[tuple[str, np.ndarray]]:
    if isinstance(value, dict):
        for key, entry in value.items():
            yield from flatten(f"{name}/{key}", entry)
    elif value is not None:
        yield name, np.array(value)


def stack(steps: list[dict[str, Any]]) -> Pairs:
    rows = [dict(pair for name, value in step.items() for pair in flatten(name, value)) for step in steps]
    return {key: np.stack([row[key] for row in rows]) for key in rows[0]}


def get_value(pairs: Pairs, name: str, step: int) -> Any:
    """Return what `stack` got under a name at one step."""
    if name in pairs:
        return pairs[name][step]
    keys = dict.fromkeys(key.removeprefix(f"{name}/").split("/")[0] for key in pairs if key.startswith(f"{name}/"))
    return {key: get_value(pairs, f"{name}/{key}", step) for key in keys} or None


def count_steps(pairs: Pairs) -> int:
    return next(len(array) for key, array in pairs.items() if key.startswith("actions"))


def choose_action(policy: Any, observation: Any, mask: Any, is_batched: bool, env: Any = None) -> dict[str, Any]:
    """Return the deterministic action, and the outputs of the network if it took part."""
    step = {}
    forward = policy.forward

    def noting_forward(*arguments: Any) -> Any:
        result = forward(*arguments)
        step["outputs"] = np.array(result[0])
        return result

    policy.forward = noting_forward
    if is_batched:
        action = policy.choose(observation, True, mask)
    elif has_base(policy):
        action = policy.act(observation, deterministic=True, action_mask=mask, env=env)
    else:
        action = policy.act(observation, deterministic=True, action_mask=mask)
    policy.forward = forward
    return step | {"actions": action}


def has_base(policy: Any) -> bool:
    return bool(getattr(policy.run, "base", ""))


def make_plain_env(name: str, arguments: dict[str, Any]) -> Any:
    """Make an environment as its user would, without Slipstream."""
    if name.startswith("pettingzoo:mpe/"):
        return importlib.import_module(f"mpe2.{name.partition('/')[2]}").parallel_env(**arguments)
    module, _, attribute = name.rpartition(":")
    if module and attribute.isidentifier():
        return getattr(importlib.import_module(module), attribute)(**arguments)
    return gymnasium.make(name, **arguments)


def make_batch(policy: Any) -> Any:
    """Make one environment of a policy as its evaluation does."""
    objects = getattr(policy, "objects", None) or getattr(policy, "given", None)
    if objects is None:
        objects = importlib.import_module("slipstream.config").Given(None, None)
    package = Path(ss.__file__).parents[1]
    module, name = next(each for each in BATCH_FACTORIES if (package / f"{each[0].replace('.', '/')}.py").exists())
    return getattr(importlib.import_module(module), name)(policy.run, objects, 1, np.random.SeedSequence(SEED))


def play_plain_env(policy: Any, env: Any) -> Iterator[dict[str, Any]]:
    observation, info = env.reset(seed=SEED)
    for _ in range(STEPS):
        mask = info.get("action_mask")
        step = choose_action(policy, observation, mask, False, env)
        yield dict(flatten("observations", observation)) | {"masks": mask} | step
        observation, _, terminated, truncated, info = env.step(step["actions"])
        if (not env.agents) if isinstance(terminated, dict) else terminated or truncated:
            return


def play_batch(policy: Any, batch: Any) -> Iterator[dict[str, Any]]:
    observation, mask = batch.reset()
    for _ in range(STEPS):
        step = choose_action(policy, observation, mask, True)
        yield {"observations": observation.copy(), "masks": None if mask is None else mask.copy()} | step
        result = batch.step(step["actions"])
        observation, mask = result.obs, result.mask
        if np.all(result.terminated | result.truncated):
            return


def record(path: Path, options: dict[str, Any]) -> Pairs:
    policy = ss.load(path)
    policy.reset()
    simulator = SIMULATORS.get(options["env"].partition(":")[0])
    if simulator:
        with closing(make_batch(policy)) as batch:
            pairs = stack(list(play_batch(policy, batch)))
        pairs["simulator"] = np.array(f"{simulator} {version(simulator)}")
    else:
        with suppress(Exception):
            make_batch(policy).close()  # which registers Slipstream's own ids
        pairs = stack(list(play_plain_env(policy, make_plain_env(options["env"], options["env_kwargs"]))))
    is_deterministic = getattr(policy, "deterministic", True)
    return pairs | {"batched": np.array(bool(simulator)), "deterministic": np.array(is_deterministic)}


def write_pairs(folder: Path) -> None:
    """Write the pairs of a folder. They are computed on a copy, as a release may write to the runs that it opens."""
    arrays = {}
    with tempfile.TemporaryDirectory() as temporary:
        place = shutil.copytree(folder.parent, Path(temporary, "copy"))
        os.chdir(place)
        options = read_options(min((place / folder.name).rglob("config.yaml")).parent)
        for path in list_policies(place / folder.name):
            name = path.relative_to(place).as_posix()
            arrays |= {f"{name}|{entry}": array for entry, array in record(path, options).items()}
        os.chdir(folder.parent)
    np.savez_compressed(f"{folder}.pairs.npz", **arrays)


if __name__ == "__main__":
    for given in [Path(argument).resolve() for argument in sys.argv[1:]]:
        write_pairs(given)
        print(f"{given.name}: {len(read_pairs(given))} policies, by {Path(ss.__file__).parent}")
