"""The options of a run that starts from the clone of a controller or of a log."""

from __future__ import annotations

from slipstream.config.facts import Facts
from slipstream.config.registry import find_algorithm
from slipstream.config.run import Run
from slipstream.config.values import Json
from slipstream.planning.allotment import Span, allot_span
from slipstream.planning.learner_kind import find_learner
from slipstream.planning.time_limits import get_time_limit

USUAL_FRACTION, MAX_FRACTION = 0.1, 0.6  # of the steps, for cloning
MIN_STEPS, MAX_STEPS = 3_000, 15_000
LABELLING_SECONDS = 3e-4  # what a step of cloning adds to its cost
LOG_STD = -1.5  # of the clone's continuous actions
MAX_GREEDY_PROBABILITY = 0.9  # of the greedy action on average, so that RL still explores
Q_TEMPERATURE = 0.03  # Q-values over it are the logits of the clone, and of its exploration


def choose_cloning_options(run: Run, facts: Facts | None, own_torso: bool) -> Json:
    """Return the options with which RL explores around the clone, and never acts uniformly at random."""
    algorithm = find_algorithm(run.algorithm)
    hyper: Json = dict.fromkeys(("random_steps", "random_share", "explore_start", "explore_end"), 0)
    hyper["dueling"] = True  # the value can then be fitted while the order of the actions stays
    options: Json = {f"algo.{name}": value for name, value in hyper.items() if name in vars(run.algo)}
    if not (algorithm.by_value or algorithm.critics) and (facts is None or facts.dimensions):
        options["net.log_std"] = LOG_STD
    options |= find_learner(run.algorithm).list_clone_options()
    if run.correlated_noise:  # a clone needs no wide exploration, and with little noise its bias grows
        options["correlated_noise"] = 0.0
        if facts and not (facts.images or own_torso) and run.net.torso in ("auto", "mlp"):
            options["net.activation"] = "relu"  # tanh saturates where RL leaves the controller's states and returns
    if run.teacher == "controller":
        steps = min(MAX_FRACTION * run.total_steps, max(MIN_STEPS, USUAL_FRACTION * run.total_steps), MAX_STEPS)
        simulators = run.workers if run.waits and isinstance(run.workers, int) else 1
        seconds = LABELLING_SECONDS + (facts.call_seconds + facts.action_seconds if facts else 0.0) / max(1, simulators)
        options["cloning_steps"] = max(1, int(min(steps, allot_span(Span.CLONING, get_time_limit(run)) / seconds)))
    return options
