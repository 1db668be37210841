"""The options of a run whose whole network is the user's."""

from __future__ import annotations

from dataclasses import replace

from slipstream.config.options import Net
from slipstream.config.run import Run
from slipstream.config.values import Json
from slipstream.errors import ConfigError

PAIR = "actor="  # begins the option `network` for an actor and a critic
# These describe a built-in network.
ARCHITECTURE = (
    *("torso", "centre", "hidden", "value_hidden", "tables", "row_hidden", "orthogonal", "activation"),
    *("relative_goals", "core", "core_size", "window", "heads", "critic"),
)
ADDED_LAYERS = {"dueling": False, "quantiles": 0, "layer_norm": False}


def choose_algorithm(network: str) -> str:
    """Return the default algorithm for a value of the option `network`."""
    return "sac" if network.startswith(PAIR) else "ppo"


def _list_added_layers(run: Run) -> Json:
    """Return the options that add layers, with the values that turn them off. A critic returns its own quantiles."""
    names = [
        name for name in ADDED_LAYERS if name in vars(run.algo) and not (run.traits.critics and name == "quantiles")
    ]
    return {name: ADDED_LAYERS[name] for name in names}


def drop_network_defaults(run: Run, stated: Json) -> Run:
    """Undo what a preset or a decision has chosen for a built-in network. The module gets raw observations."""
    net = {name: getattr(Net, name) for name in ARCHITECTURE if f"net.{name}" not in stated}
    algo = {name: off for name, off in _list_added_layers(run).items() if f"algo.{name}" not in stated}
    run = replace(run, net=replace(run.net, **net), algo=replace(run.algo, **algo))
    return run if "normalize_observations" in stated else replace(run, normalize_observations=False)


def check_own_network(run: Run, explicit: frozenset[str] = frozenset()) -> None:
    """Raise ConfigError for an option that would add to the user's network, or change its inputs."""
    traits = run.traits
    is_pair = run.network.startswith(PAIR)
    if run.only_tunes:
        raise ConfigError("network: tune alone trains none; with a time_budget it corrects the tuned controller")
    if not traits.has_loss or (traits.critics and traits.critics(run.algo).support):
        raise ConfigError(
            f"network: it is for a3c, a2c, ppo, impala, appo, dqn, nstep_q, sac, td3 and tqc, not for {run.algorithm!r}"
            + ("; that takes your feature extractor as torso=" if traits.critics else "")
        )
    if traits.critics and not is_pair:
        raise ConfigError(
            f"network: {run.algorithm} needs an actor and a critic; give network={{'actor': ..., 'critic': ...}}, or "
            "--network actor=FILE.py:NAME,critic=FILE.py:NAME"
        )
    if is_pair and not traits.critics:
        raise ConfigError(
            f"network: an actor and a Q-function are for sac, td3 and tqc; {run.algorithm} takes one module, "
            "which may hold both"
        )
    conflicts = {
        f"net.{name}": getattr(run.net, name) != getattr(Net, name) or f"net.{name}" in explicit
        for name in ARCHITECTURE
    }
    conflicts |= {f"algo.{name}": bool(vars(run.algo)[name]) for name in _list_added_layers(run)}
    for name, is_set in conflicts.items():
        if is_set:
            raise ConfigError(
                f"{name}: it is incompatible with network=, which is used as it is; to keep only your feature "
                "extractor, give that as torso="
            )
