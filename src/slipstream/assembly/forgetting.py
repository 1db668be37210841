"""Finds the weights of a run's network that follow its running statistics; see `store/forgetting.py`."""

from __future__ import annotations

from dataclasses import replace

from slipstream.assembly.compute_path import get_torso_name
from slipstream.assembly.normalization import make_normalizer
from slipstream.assembly.tables import locate_network_tables
from slipstream.config.run import Run, UserObjects
from slipstream.envs.description import Description
from slipstream.errors import ConfigError
from slipstream.nets.pieces import Piece
from slipstream.nets.torsos.kind import Inputs, list_torsos
from slipstream.store.forgetting import Forgetting, Reader


def plan_forgetting(run: Run, objects: UserObjects, env: Description, pieces: list[Piece]) -> Forgetting | None:
    """Return `Layout.forgetting`, even under an update rule that cannot use it: a later segment may have another.

    Raises:
        ConfigError: the environment has several agents.
    """
    if env.team is not None and run.forgets:
        raise ConfigError(f"normalize_horizon: {run.normalize_horizon} is for a single agent; use 0 for {run.env}")
    by_name = {piece.name: piece for piece in pieces}
    if not run.normalize_horizon or env.team is not None or "v.weight" not in by_name:
        return None
    normalizer = make_normalizer(run, env)
    readers: list[Reader] = []
    if normalizer.obs and objects.torso is None and not run.net.frozen:
        readers = _locate_readers(run, env, by_name)
    value = [by_name[name] for name in ("v.weight", "v.bias") if not run.net.freezes(name)]
    return Forgetting(
        horizon=run.normalize_horizon,
        observations=normalizer.obs_size,
        returns=normalizer.size - normalizer.obs_size,
        readers=tuple(readers),
        value=tuple((piece.offset, piece.end) for piece in value),
    )


def _locate_readers(run: Run, env: Description, pieces: dict[str, Piece]) -> list[Reader]:
    kind = list_torsos().get(get_torso_name(run, env))
    if kind is None:
        return []
    inputs = Inputs(env.shape, tables=locate_network_tables(run, env))
    torsos = [kind.list_input_layers("torso", inputs, run.net)]
    if any(name.startswith("value_torso.") for name in pieces):
        torsos.append(kind.list_input_layers("value_torso", inputs, replace(run.net, hidden=run.net.critic_widths)))
    if not all(torsos) or not run.net.critic_widths:
        return []
    readers = []
    for layers in torsos:
        for layer in layers:
            weight = pieces[layer.weight]
            outputs, width = weight.shape
            bias = pieces[layer.bias]
            readers.append(Reader(weight.offset, bias.offset, outputs, width, layer.first, layer.features))
    return readers
