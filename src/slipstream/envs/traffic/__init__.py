"""Road traffic simulated by SUMO: the agents are vehicles or traffic signals."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np

from slipstream.envs.multi_agent.rows import Agents, Seen
from slipstream.envs.traffic import scenes
from slipstream.envs.traffic.rows import Kind, Traffic


def make(
    env: str,
    seeds: np.random.SeedSequence,
    kwargs: dict[str, Any],
    failures: int,
    seen: Seen,
    revised: bool = True,
    outputs: Path | None = None,
    all_controllers: bool = True,
) -> Agents:
    """The rows of a scenario. `revised`: see `Run.revised_traffic`; `outputs`: see `Simulation`.

    `all_controllers`: see `Run.revised_adapters`.

    Raises:
        ConfigError: SUMO or a file is missing or damaged, or there is no such option.
    """
    from slipstream.envs.traffic.elsewhere import Elsewhere
    from slipstream.envs.traffic.leaders import Leaders
    from slipstream.envs.traffic.options import options
    from slipstream.envs.traffic.signals import Signals
    from slipstream.envs.traffic.simulation import Simulation
    from slipstream.envs.traffic.vehicles import Vehicles

    scene, rest = scenes.load(env, kwargs, revised)
    chosen = options(scene, rest, scenes.own_options(env), revised)
    if Simulation.taken():
        return Elsewhere(env, seeds, kwargs, failures, seen, revised, outputs, all_controllers)
    simulation = Simulation(scene, chosen, outputs)
    try:
        kind: Kind
        if chosen.agents == "signals" and revised:
            kind = Signals(simulation, all_controllers)
        elif chosen.agents == "signals":
            from slipstream.compat.signals_by_lane import SignalsByLane

            kind = SignalsByLane(simulation)
        else:
            kind = Leaders(simulation) if chosen.agents == "leaders" else Vehicles(simulation, seen, revised)
        return Traffic(kind, simulation, seeds, failures, seen)
    except BaseException:
        simulation.close()
        raise
