"""Says at the start what a time budget buys, from the measured cost of a step and of an episode."""

from __future__ import annotations

import math

from slipstream.config.step_cost import CostClass
from slipstream.errors import format_count
from slipstream.planning.plan import Plan
from slipstream.planning.time_limits import estimate_speed
from slipstream.training.race.scheduling.timetable import round_steps

# A rule of thumb for reaching a tuned controller from scratch. An easy problem needs a fifth of it.
ENOUGH_STEPS, ENOUGH_EPISODES = 200_000, 200
MINUTES = (2, 5, 10, 20, 30, 60)


def describe_reach(plan: Plan, seconds: float) -> str:
    """Say how many steps and episodes the time allows, and what would be enough; empty if steps are cheap."""
    facts = plan.facts
    if facts is None or not facts.step_seconds:
        return ""
    speed = estimate_speed(plan.run, facts.step_seconds, plan.machine.cores)
    steps = round_steps(max(1.0, seconds * speed))
    length = max(facts.length, facts.lockstep)
    enough = max(ENOUGH_STEPS, ENOUGH_EPISODES * length)
    if steps >= enough and facts.cost_class is CostClass.NEGLIGIBLE:
        return ""
    count = format_count(steps, "step")
    text = f"a step takes {1e3 * facts.step_seconds:.3g} ms, so this budget allows at most about {count}"
    if facts.length:
        text += f", or {steps / length:,.0f} episodes of {facts.episode_seconds:.2g} s"
    if steps >= enough or plan.run.has_start:
        return text
    return f"{text}; that is too few to learn from scratch, so give {_round_time(enough / speed)}, or your controller"


def _round_time(seconds: float) -> str:
    minutes = next((each for each in MINUTES if 60 * each >= seconds), None)
    return f"{minutes} minutes" if minutes else f"{math.ceil(seconds / 3600):,} hours"
