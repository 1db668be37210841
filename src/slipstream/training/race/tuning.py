"""The first part of a time budget with `tune`: a search for the controller's values, which corrections build on."""

from __future__ import annotations

from dataclasses import replace

from slipstream.config.tuning import ONLY_TUNES
from slipstream.config.values import Json
from slipstream.envs.residual.parameters import flatten_values
from slipstream.evaluation.finished_run import FinishedRun
from slipstream.evaluation.tuned_values import read_policy_values
from slipstream.planning.allotment import Span, allot_span
from slipstream.planning.gradient_options import NEED_GRADIENTS
from slipstream.planning.plan import Plan
from slipstream.planning.resolver import resolve_again
from slipstream.training.callbacks import Callbacks
from slipstream.training.race.ledger_file import begin_ledger
from slipstream.training.race.state import BudgetState, resolve_trial
from slipstream.training.trials.trial import Trial
from slipstream.verdict.tuning import format_value
from slipstream.watch.terminal import format_duration

FOLDER = "tuning"  # in the budget's directory; it is an ordinary run
LEAST_EPISODES = 100
OF_NETWORKS = (  # the user's options that are only for the race
    *NEED_GRADIENTS,
    "algo",
    "net.",
    "residual.",
    "normalize_",
    "unit_invariant",
    "device",
    "target_return",
    "evaluate_every",
    "evaluate_target",
    "evaluate_patience",
)


def tune_controller(state: BudgetState, callbacks: Callbacks) -> None:
    """Search on all cores, and give the values to all trials. After a stop signal, `resume` continues the search.

    Raises:
        SlipstreamError: as `train`.
    """
    ledger = state.ledger
    cores = state.plan.machine.cores
    plan = resolve_trial(state, ONLY_TUNES, cores, _drop_network_options(state.plan))
    objects = replace(state.objects, torso=None)
    place = state.directory / FOLDER
    seconds = _choose_seconds(state)
    begun = state.now
    state.say(f"the controller is tuned for at most {format_duration(seconds)}")
    deadline = state.begun + begun + seconds
    result = state.runner.train(
        Trial(FOLDER, plan.run, place, objects, callbacks=(callbacks,), deadline=deadline, plan=plan)
    )
    ledger.add_work("tuning", cores * (state.now - begun))
    ledger.busy_seconds += cores * (state.now - begun)
    ledger.tuning_steps = result.steps
    state.timeline.end_phase("tuning")
    if state.runner.stopping.is_set():
        return
    values = read_policy_values(FinishedRun(place, objects, result.summary).final_policy)
    state.plan = resolve_again(state.plan, {"residual.values": flatten_values(values)})
    ledger.request = begin_ledger(state.plan, ledger.seconds).request
    state.save()
    shown = ", ".join(f"{name} {format_value(value)}" for name, value in values.items())
    if not result.steps:
        state.say(f"the time was too short for a single generation, so the controller keeps {shown}")
        return
    state.say(f"after {result.steps:,} steps the tuned controller has {shown}; corrections build on it")


def _drop_network_options(plan: Plan) -> Plan:
    def keep_others(options: Json) -> Json:
        return {name: value for name, value in options.items() if not name.startswith(OF_NETWORKS)}

    request = replace(plan.request, arguments=keep_others(plan.request.arguments), file=keep_others(plan.request.file))
    return replace(plan, request=request, access=replace(plan.access, own_torso=False))


def _choose_seconds(state: BudgetState) -> float:
    left = state.end_of_training - state.now
    facts = state.plan.facts
    needed = LEAST_EPISODES * facts.episode_seconds / max(state.plan.machine.cores, facts.vector_size) if facts else 0.0
    return min(max(allot_span(Span.TUNING, left), needed), allot_span(Span.SLOW_TUNING, left))
