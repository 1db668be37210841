"""The policy that a run starts from: where it is read, the copy that the run keeps, and the options that it implies."""

from __future__ import annotations

from pathlib import Path

from slipstream.config.files import run_from_dict
from slipstream.config.registry import find_algorithm
from slipstream.config.run import UserObjects
from slipstream.config.values import Json, flatten_options
from slipstream.errors import ConfigError
from slipstream.nets import policy_file
from slipstream.nets.pieces import Piece
from slipstream.nets.policy_file import PolicyFile
from slipstream.store import checkpoint
from slipstream.training.assembly.fine_tuning import sb3_zip
from slipstream.training.assembly.policy_contents import collect_policy_contents

FILE = "init.safetensors"  # in a run's directory
EXAMPLES_FILE = "cloning.safetensors"  # likewise: the states of cloning, with the clone's outputs
NOT_INHERITED = (
    "seed",
    "copies",
    "exclusive",
    "kernels",
    "explore",
    "net.log_std",
    "net.orthogonal",
    "net.sparse",
    "net.fast_lstm",
    "net.standardize_rnd",
    "revised_adapters",
    "autograd",
)
# With the same algorithm these are inherited too: they shape its networks, or set the scale of its values.
OF_ALGORITHM = (
    "gamma",
    "dueling",
    "quantiles",
    "critics",
    "layer_norm",
    "initial_temperature",
    "critic_hidden",
    "atoms",
    "support",
)


def read(name: str, directory: Path | None = None) -> PolicyFile:
    """Read the policy of a run, checkpoint, policy file or Stable-Baselines3 zip, preferring a copy in `directory`.

    Raises:
        ConfigError: there is none.
    """
    path = directory / FILE if directory is not None and (directory / FILE).exists() else Path(name).expanduser()
    if not path.exists():
        raise ConfigError(f"init: {name} does not exist; it names a run, a policy, a log or file.py:controller")
    if path.is_file() and path.suffix == ".zip" and not policy_file.is_marked(path):
        if what := (file := sb3_zip.read(path)).notes["lacking"]:
            raise ConfigError(f"init: {path} cannot be imported, as it has {what}; `load` of slipstream.sb3 takes it")
        return file
    try:
        file = policy_file.read(path) if policy_file.is_policy_file(path) else _read_run_policy(path)
    except ConfigError as e:
        raise ConfigError(f"init: {e}") from None
    if policy_file.FLAT in file.weights:
        raise ConfigError(f"init: {name} was copied out of a run; `slipstream export --format policy` converts it")
    return file


def _read_run_policy(path: Path) -> PolicyFile:
    loaded = checkpoint.read_stored_policy(path)
    parts = loaded.state.get("parts", {})
    if "pieces" not in parts:  # the best policy has only the description
        parts = checkpoint.load_newest(checkpoint.find_run_directory(path)).state["parts"]
    pieces = [Piece(name, tuple(shape), offset) for name, shape, offset in parts["pieces"]]
    run = run_from_dict(loaded.state["config"])
    stored = collect_policy_contents(run, UserObjects(), pieces, loaded.arrays["weights"], loaded.arrays["moments"])
    stored.steps, stored.description = int(loaded.state["steps"]), parts.get("environment")
    return stored


def inherit_options(source: PolicyFile, asked: Json) -> Json:
    """The options, by dotted names, that keep the meaning of the source's weights; the user's `asked` override them.

    Raises:
        ConfigError: an algorithm with gradients is to start from a small policy.
    """
    theirs = flatten_options(source.options)
    algorithm = asked.get("algorithm", theirs["algorithm"])
    is_search = find_algorithm(algorithm).Search is not None
    was_search = find_algorithm(theirs["algorithm"]).Search is not None
    if was_search and not is_search:
        raise ConfigError(
            f"init: it is a small policy of {theirs['algorithm']}, whose weights {algorithm} cannot take; leave out "
            "the algorithm to continue the search, or clone it with init=ss.load(...).act"
        )
    kept = {name: value for name, value in theirs.items() if not name.startswith("algo.") and name not in NOT_INHERITED}
    switches = "net.parts", "net.background", "revised_traffic"
    kept |= {name: False for name in switches if name in kept and kept[name] is None}
    if algorithm == theirs["algorithm"]:
        kept |= {name: theirs[name] for name in (f"algo.{part}" for part in OF_ALGORITHM) if name in theirs}
    else:
        for name in ("normalize_rewards", "reward_scale", "net.critic"):
            kept.pop(name, None)
    if is_search and not was_search:
        kept["net.base"] = True
        if theirs.get("net.critic", "auto") != "auto":
            kept["net.critic"] = theirs["net.critic"]
    hyper = vars(find_algorithm(algorithm).Hyperparameters())
    if "random_steps" in hyper:  # a trained policy explores better than random actions do
        kept["algo.random_steps"] = 0
    if "explore_start" in hyper and asked.get("algo.explore", "linear") == "linear":
        kept["algo.explore_start"] = asked.get("algo.explore_end", 0.1)
    return {name: value for name, value in kept.items() if name not in asked}
