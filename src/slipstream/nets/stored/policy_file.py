"""A policy as one safetensors file: named weights, normalization statistics, spaces and the network's options.

Reading one imports nothing that it names. Its options are a fixed list, its algorithm and torso are built-in names, and
an environment that is Python code is only a text.
"""

from __future__ import annotations

import base64
import json
import re
from contextlib import suppress
from dataclasses import dataclass, field
from hashlib import blake2b
from pathlib import Path

import numpy as np

from slipstream.config.declarations import list_settings, read_declarations
from slipstream.config.protection.private_values import hide_arguments, is_private
from slipstream.config.registry import list_built_in_names
from slipstream.config.run import Run
from slipstream.config.user_code.arguments import unpack_value
from slipstream.config.values import Json
from slipstream.errors import ConfigError, explain_read_errors
from slipstream.migrations import FORMAT, Stored, check_format, lift
from slipstream.nets.stored.policy_limits import check_sizes
from slipstream.store import checkpoint
from slipstream.store.checkpoint import Arrays
from slipstream.system.outputs import check_output

MARKER = "slipstream_policy"  # the key of the format's number
SUFFIX = ".safetensors"
PREFIX = "network."  # of the weights' names
DESIGN_PREFIX = "design."
FLAT = ""  # the name of the whole flat vector, in a policy that was copied out of a run's directory
OPTIONS = tuple(name for name, declaration in read_declarations(Run).items() if declaration.in_policy)
# The defaults of the options that refer to other runs, by section and name.
LEFT_OUT = {
    tuple(setting.name.split(".")): setting.default
    for setting in list_settings(Run())
    if setting.declaration.in_policy is False
}


@dataclass(frozen=True)
class Usage:
    """Observations from training about how the policy is used; 0 means unknown.

    Attributes:
        samples: its deterministic actions are clearly worse, so it samples by default.
        follows_base: no correction has beaten the controller of `base`, which therefore acts alone.
        follows_tuned: it acts alone with its tuned values, which the network has not beaten.
        network_beats_base: that network has beaten the controller as it came.
        has_pure_moves: it has not learned a mixed strategy against opponents that move at the same time.
        environments: the number that training had open, and whether their steps wait off the CPU.
    """

    samples: bool = False
    longest_episode: int = 0
    environments: int = 0
    waits: bool = False
    follows_base: bool = False
    follows_tuned: bool = False
    network_beats_base: bool = False
    has_pure_moves: bool = False

    def __post_init__(self) -> None:
        if not all(isinstance(value, int) and value >= 0 for value in vars(self).values()):
            raise ValueError("its usage is not whole numbers")


@dataclass
class PolicyFile:
    """The contents of a policy file.

    Attributes:
        options: the values of `OPTIONS`.
        weights: by name, in the order of the flat vector.
        moments: the normalization statistics.
        description: the environment's spaces; None if the source did not have them.
        env: the name of the environment that it was trained on.
        env_kwargs: its arguments; None if they cannot be stored. The file has a placeholder for each private one.
        custom_torso: the name of the user's torso, if it has one.
        notes: plain values of the program that saved it.
        base_sample: the fields of the `ControllerSample` of a policy with `base`.
        design: the arrays of the linear model on which a regulator rests, in the copy that a run starts from.
        signature: some outputs of a whole network of the user's, by which another one is refused.
        env_arguments: those of an environment that the user must give again, with placeholders likewise.
        scenario_marks: the mark, seed and labels of each `MarkedScenario` of training, so that no test wins on them.
    """

    options: Json
    weights: Arrays
    moments: np.ndarray = field(default_factory=lambda: np.zeros(0))
    description: Json | None = None
    env: str = ""
    env_kwargs: Json | None = None
    custom_torso: str = ""
    steps: int = 0
    version: int = 0
    notes: Json = field(default_factory=dict)
    usage: Usage = field(default_factory=Usage)
    base_sample: Json | None = None
    design: Arrays = field(default_factory=dict)
    signature: list[float] = field(default_factory=list)
    env_arguments: Json = field(default_factory=dict)
    scenario_marks: list[tuple[str, int | None, tuple[str, ...]]] = field(default_factory=list)

    def write(self, path: Path) -> None:
        """Write it atomically; of existing files, only a policy file is replaced.

        Raises:
            ConfigError: another file is there, or the path cannot be written.
        """
        if path.is_dir():
            raise ConfigError(f"{path} is a directory; name a file, such as {path / f'policy{SUFFIX}'}")
        check_output("save", path, rb"\A.{0,128}" + MARKER.encode())
        values = {name: value for name, value in vars(self).items() if name not in ("weights", "moments", "design")}
        values = {MARKER: FORMAT, **values, "usage": vars(self.usage), "order": list(self.weights)}
        for name in ("env_kwargs", "env_arguments"):
            if isinstance(values[name], dict):
                values[name] = hide_arguments(values[name])
        if isinstance(self.options, dict) and isinstance(kwargs := self.options.get("network_kwargs"), dict):
            values["options"] = self.options | {"network_kwargs": hide_arguments(kwargs)}
        values["base_sample"] = self.base_sample and _drop_private_steps(self.base_sample)
        arrays = {PREFIX + name: array for name, array in self.weights.items()} | {"moments": self.moments}
        arrays |= {DESIGN_PREFIX + name: array for name, array in self.design.items()}
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
            checkpoint.write_part(path, values | {"checksum": _compute_checksum(values, arrays)}, arrays, shared=True)
        except OSError as e:
            raise ConfigError(f"{path}: cannot be written: {e.strerror}") from None


def _drop_private_steps(sample: Json) -> Json:
    """The steps have the `info` that the controller was given. Without them its fingerprint identifies it."""
    with suppress(ConfigError), explain_read_errors("it has none, or damaged ones, which loading refuses"):
        situations, _ = unpack_value(base64.b64decode(sample["steps"]))
        if is_private([info for _, _, info in situations]):
            return sample | {"steps": ""}
    return sample


def _compute_checksum(values: Json, arrays: Arrays) -> str:
    digest = blake2b(json.dumps(values).encode(), digest_size=16)
    for name in sorted(arrays):
        digest.update(f"{name} {arrays[name].dtype} {arrays[name].shape}".encode() + arrays[name].tobytes())
    return digest.hexdigest()


def is_marked(path: Path) -> bool:
    """Whether a file begins as a policy file does."""
    try:
        with path.open("rb") as file:
            return MARKER.encode() in file.read(128)
    except OSError:
        return False


def is_policy_file(path: Path) -> bool:
    """Whether a path is to be read as a policy file, rather than as a part of a run."""
    return path.is_file() and (is_marked(path) or not checkpoint.is_policy(path))


def read(path: Path) -> PolicyFile:
    """Read and validate a policy file.

    Raises:
        ConfigError: it is no policy file, is damaged or cut off, or is of a newer format.
    """
    with explain_read_errors(f"{path}: not a valid policy file"):
        file = _read_marked(path) if is_marked(path) else _read_detached(path)
        if problem := _find_unsafe_option(file.options):
            raise ValueError(problem)
        net = file.options.get("net", {}) | ({"torso": None} if file.custom_torso else {})
        check_sizes(file.options | {"net": net}, file.description, file.weights)
        file.steps, file.version, file.notes = int(file.steps), int(file.version), file.notes or {}
        file.signature = [float(each) for each in file.signature]
        file.scenario_marks = [
            (str(mark), None if seed is None else int(seed), tuple(map(str, labels)))
            for mark, seed, labels in file.scenario_marks
        ]
    return file


def _read_detached(path: Path) -> PolicyFile:
    """Read a run's best policy outside its run, with the same distrust as a policy file."""
    try:
        state, arrays = checkpoint.read_part(path)
        lifted = lift("checkpoint", Stored(state, arrays), path)
        state, arrays = lifted.values, lifted.arrays
        config, weights = state["config"], {FLAT: arrays["weights"]}
    except (ConfigError, LookupError, TypeError):
        zipped = path.suffix == ".zip"
        hint = "; a Stable-Baselines3 model is imported by `train --init` or `slipstream.sb3`" if zipped else ""
        raise ConfigError(f"{path}: not a Slipstream policy file{hint}") from None
    options = {name: config[name] for name in OPTIONS if name in config}
    description = state.get("parts", {}).get("environment")
    if problem := _find_unsafe_option(options) or ("" if description else "it has no spaces"):
        raise ConfigError(f"{path} is a part of a run, and {problem}; load it from that run's directory")
    file = PolicyFile(options, weights, arrays["moments"], description, config["env"], config["env_kwargs"])
    file.steps, file.version = state["steps"], state["version"]
    file.usage = Usage(has_pure_moves="has_pure_moves" in state)
    return file


def _read_marked(path: Path) -> PolicyFile:
    try:
        values, arrays = checkpoint.read_part(path)
        number, stated = values[MARKER], values.pop("checksum", None)
    except (ConfigError, LookupError, TypeError, AttributeError):
        raise ConfigError(f"{path}: the policy file is cut off or damaged") from None
    check_format(number, path)
    if stated != _compute_checksum(values, arrays):
        raise ConfigError(f"{path}: the policy file is damaged (its checksum differs)")
    del values[MARKER]
    lifted = lift("policy", Stored(values | {"format": number}, arrays), path)
    values, arrays = lifted.values, lifted.arrays
    del values["format"]
    weights = {name: arrays[PREFIX + name] for name in values.pop("order")}
    values["usage"] = Usage(**values.get("usage", {}))
    values["design"] = {
        name.removeprefix(DESIGN_PREFIX): arrays[name] for name in arrays if name.startswith(DESIGN_PREFIX)
    }
    return PolicyFile(weights=weights, moments=arrays["moments"], **values)


def _find_unsafe_option(options: Json) -> str:
    """Name an option that could refer to code or files; the text is empty if there is none."""
    if others := sorted(set(options) - set(OPTIONS)):
        return f"it sets {others[0]!r}"
    if options["algorithm"] not in list_built_in_names("algorithm"):
        return f"the algorithm {options['algorithm']!r} is not built in"
    for section, values in options.items():  # other spellings are accepted for a name
        if isinstance(values, dict) and not all(key.islower() and key.isidentifier() for key in values):
            return f"an option of {section} is misspelled"
    if any(mark in str(options.get("base", "")) for mark in ":/\\") or str(options.get("base")).endswith(".py"):
        return f"base is {options['base']!r}"
    if re.search(r":|\.py", str(options.get("explore"))):
        return f"explore is {options['explore']!r}"
    torso = options.get("net", {}).get("torso", "auto")
    if not str.isalnum(torso):
        return f"net.torso is {torso!r}"
    for (section, name), default in LEFT_OUT.items():
        value = options.get(section, {}).get(name, default)
        if (tuple(value) if isinstance(value, list) else value) != default:
            return f"{section}.{name} is {value!r}"
    return ""
