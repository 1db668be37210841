"""The options of a run whose whole network is the user's."""

from __future__ import annotations

from dataclasses import replace

from slipstream.config.options import Net
from slipstream.config.run import Run
from slipstream.config.values import Json
from slipstream.errors import ConfigError

DEFAULT_ALGORITHM = "ppo"
# These describe a built-in network.
ARCHITECTURE = (
    *("torso", "centre", "hidden", "value_hidden", "tables", "row_hidden", "orthogonal", "activation"),
    *("relative_goals", "core", "core_size", "window", "heads", "critic"),
)
ADDED_HEADS = {"dueling": False, "quantiles": 0}
ADDED_NETWORKS = ("rnd", "ucb")


def drop_network_defaults(run: Run, stated: Json) -> Run:
    """Undo what a preset or a decision has chosen for a built-in network. The module gets raw observations."""
    net = {name: getattr(Net, name) for name in ARCHITECTURE if f"net.{name}" not in stated}
    algo = {name: off for name, off in ADDED_HEADS.items() if name in vars(run.algo) and f"algo.{name}" not in stated}
    run = replace(run, net=replace(run.net, **net), algo=replace(run.algo, **algo))
    if run.explore in ADDED_NETWORKS and "explore" not in stated:
        run = replace(run, explore="none")
    return run if "normalize_observations" in stated else replace(run, normalize_observations=False)


def check_own_network(run: Run) -> None:
    """Raise ConfigError for an option that would add to the user's network, or change its inputs."""
    traits = run.traits
    if not traits.has_loss or traits.critics:
        raise ConfigError(
            f"network: it is for a3c, a2c, ppo, impala, appo, dqn and nstep_q, not for {run.algorithm!r}. sac, td3, "
            "tqc and xqc take your feature extractor as torso="
        )
    conflicts = {f"net.{name}": getattr(run.net, name) != getattr(Net, name) for name in ARCHITECTURE}
    conflicts |= {f"algo.{name}": bool(vars(run.algo).get(name)) for name in ADDED_HEADS}
    conflicts |= {name: bool(getattr(run, name)) for name in ("base", "compile", "cloning_steps", "teacher")}
    conflicts |= {"explore": run.explore in ADDED_NETWORKS, "hierarchy.every": bool(run.hierarchy.every)}
    for name, is_set in conflicts.items():
        if is_set:
            raise ConfigError(
                f"{name}: it is incompatible with network=, which is used as it is; to keep only your feature "
                "extractor, give that as torso="
            )
