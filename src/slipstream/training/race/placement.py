"""The cores, memory and simulators of a budget's attempts, and the plans that follow from them."""

from __future__ import annotations

from dataclasses import replace

from slipstream.config.completion import complete_run
from slipstream.config.memory import USABLE_FRACTION, estimate_mib
from slipstream.config.plan import OptionSource, Origin, Plan, list_values
from slipstream.config.resolver import LAYOUT_OPTIONS, resolve_again
from slipstream.config.run import Run
from slipstream.config.values import Json
from slipstream.envs import registry
from slipstream.examination.precision import decide_precision
from slipstream.training.race.state import BudgetState
from slipstream.training.trials import on_cluster

SCALING_EXPONENT = 0.85  # speed ~ cores ** this, until it is measured


def count_slots(state: BudgetState) -> int:
    """Count the attempts that can run at the same time without opening more simulators than one would."""
    plan = state.plan
    scarce = plan.run.waits or registry.takes_index(state.objects.env or plan.run.env)
    if scarce or plan.run.backend == "thread" or plan.run.device != "cpu" or (plan.facts and plan.facts.conflict):
        return 1
    chosen = "workers" in plan.request.stated or plan.request.base is not None
    slots = plan.machine.cores // (plan.run.worker_count if chosen else 1)
    if plan.facts is not None and not plan.run.cluster:
        each = estimate_mib(resolve_again(plan, cores=1).run, plan.facts)
        slots = int(min(slots, USABLE_FRACTION * plan.machine.free_mib / each))
    return max(1, slots)


def count_node_cores(plan: Plan) -> int:
    """Count the most cores of one attempt in a race, which does not span the nodes of a cluster."""
    return on_cluster.measure_capacity(plan.run.cluster, "cpu")[1] if plan.run.cluster else plan.machine.cores


def uses_node(state: BudgetState, cores: int) -> bool:
    """Tell whether an attempt with so many cores is a whole run on one node of a cluster."""
    plan = state.plan
    return bool(plan.run.cluster) and (state.ledger.is_race or cores < plan.machine.cores)


def resolve_attempt(state: BudgetState, options: Json, cores: int, plan: Plan | None = None) -> Plan:
    """Make the plan of an attempt from `plan`, by default the budget's."""
    plan = plan or state.plan
    if uses_node(state, cores):
        options = options | {"cluster": ""}
    if cores < plan.machine.cores:
        plan = replace(plan, machine=replace(plan.machine, free_mib=plan.machine.free_mib / state.ledger.slots))
    plan = decide_precision(resolve_again(plan, options, cores), state.objects, None)
    chosen = options.keys() - state.plan.request.stated.keys()
    origins = plan.origins | dict.fromkeys(chosen, Origin(OptionSource.DERIVED, "for an attempt of the time budget"))
    return replace(plan, run=complete_run(replace(plan.run, time_budget=0.0)), origins=origins)


def list_layout(run: Run) -> Json:
    """List the options that divide a run's batch among its processes."""
    values = list_values(run)
    return {name: values[name] for name in values if name in LAYOUT_OPTIONS or name.startswith("split.")}


def scale_speed(speed: float, measured_cores: int, cores: int, useful_cores: int) -> float:
    """Estimate the steps/s on another number of cores."""
    most = max(1, useful_cores)
    return float(speed * (min(cores, most) / min(measured_cores, most)) ** SCALING_EXPONENT)
