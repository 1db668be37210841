"""Road traffic simulated by SUMO: the agents are vehicles or traffic signals."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from slipstream.envs.families.multi_agent.rows import Agents, InputOptions
from slipstream.envs.families.traffic import scenes
from slipstream.envs.families.traffic.rows import AgentKind, Traffic


def make(
    env: str,
    seeds: np.random.SeedSequence,
    kwargs: dict[str, Any],
    failures: int,
    seen: InputOptions,
    former_signals: Callable[..., AgentKind] | None = None,
    outputs: Path | None = None,
    all_controllers: bool = True,
) -> Agents:
    """The rows of a scenario. `outputs`: see `Simulation`.

    `former_signals` makes the signals of a stored run without `Run.revised_traffic`, and marks such a run.
    `all_controllers`: see `Run.revised_adapters`.

    Raises:
        ConfigError: SUMO or a file is missing or damaged, or there is no such option.
    """
    from slipstream.envs.families.traffic.elsewhere import Elsewhere
    from slipstream.envs.families.traffic.leaders import Leaders
    from slipstream.envs.families.traffic.options import parse_options
    from slipstream.envs.families.traffic.signals import Signals
    from slipstream.envs.families.traffic.simulation import Simulation
    from slipstream.envs.families.traffic.vehicles import Vehicles

    revised = former_signals is None
    scene, rest = scenes.load(env, kwargs, revised)
    chosen = parse_options(scene, rest, scenes.list_scenario_options(env), revised)
    if Simulation.is_taken():
        return Elsewhere(partial(make, env, seeds, kwargs, failures, seen, former_signals, outputs, all_controllers))
    simulation = Simulation(scene, chosen, outputs)
    try:
        kind: AgentKind
        if chosen.agents == "signals":
            kind = former_signals(simulation) if former_signals else Signals(simulation, all_controllers)
        else:
            kind = Leaders(simulation) if chosen.agents == "leaders" else Vehicles(simulation, seen, revised)
        return Traffic(kind, simulation, seeds, failures, seen)
    except BaseException:
        simulation.close()
        raise
