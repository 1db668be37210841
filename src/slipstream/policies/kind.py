"""Says in one line what kind of policy a run has, such as `PPO, MLP 64 × 64, fine-tuned by CMA-ES`."""

from __future__ import annotations

from slipstream.config.options import Net
from slipstream.config.registry import shorten_name
from slipstream.config.run import Run
from slipstream.envs.controllers import name_controller
from slipstream.envs.description import Description

TIMES = " \N{MULTIPLICATION SIGN} "
ALGORITHMS = {"cmaes": "CMA-ES", "nstep_q": "n-step Q-learning"}  # the others are written in capitals


def describe_policy(run: Run, env: Description | None, has_own_torso: bool = False, parent: Run | None = None) -> str:
    """Name the algorithm and the network. `parent` is the run whose network a search has fine-tuned, if it is known."""
    text = _describe_network(run, env, has_own_torso, parent)
    if not run.base or run.residual.form == "none":
        return text
    return f"{name_controller(run.base)} with its {run.residual.form} corrected by {text}"


def _describe_network(run: Run, env: Description | None, has_own_torso: bool, parent: Run | None) -> str:
    net = run.net
    if run.traits.design_feedback is not None and not net.base:
        return f"{_name_algorithm(run)}, linear feedback on up to {net.lags} steps"
    if run.is_search and not net.base:
        if net.lags and parent is not None:
            return f"{_describe_network(parent, env, False, None)}, fine-tuned by {_name_algorithm(run)}"
        return f"{_name_algorithm(run)}, {_describe_small_policy(net)}"
    parts = ["custom network" if has_own_torso else _describe_torso(net, env)]
    if net.core != "none":
        parts.append(f"LSTM {net.core_size}")
    if net.core == "attention":
        parts.append(f"attention over {net.window} steps")
    network = " + ".join(parts)
    if run.hierarchy.every:
        network = f"hierarchical, {network}"
    if not run.is_search:
        return f"{_name_algorithm(run)}, {network}"
    if parent is not None:
        network = f"{_name_algorithm(parent)}, {network}"
    return f"{network}, fine-tuned by {_name_algorithm(run)}{_describe_averages(net)}"


def _name_algorithm(run: Run) -> str:
    name = shorten_name(run.algorithm)
    if name == "a3c" and run.update == "sync":
        return "A2C"
    return ALGORITHMS.get(name, name.upper() if name == run.algorithm else name)


def _describe_torso(net: Net, env: Description | None) -> str:
    widths = TIMES.join(map(str, net.hidden))
    if net.has_tables:
        return f"Deep Sets over the rows of {', '.join(net.tables) or 'the observation'}"
    torso = env.torso if net.torso == "auto" and env is not None else net.torso
    if env is not None and env.images_apart:
        return f"CNN + MLP {widths}"
    if torso in ("auto", "mlp"):
        return f"MLP {widths}" if widths else "linear policy"
    return f"CNN ({torso})" if torso.isalnum() else "custom network"


def _describe_small_policy(net: Net) -> str:
    text = "linear policy"
    if net.lags:
        text = f"linear feedback on up to {net.lags} steps"
    if net.units:
        text += f" with up to {net.units} tanh units"
    if net.has_tables:
        text += ", shared by the rows of a table"
    return text + _describe_averages(net)


def _describe_averages(net: Net) -> str:
    return ", with moving averages" if net.averages else ""
