"""The derived options of PPO for a million cheap steps or more; `benchmarks/learning/remedies.py` measures each.

So many steps allow fresh data instead of many epochs, and a precision that the scales of random play would prevent.
"""

from __future__ import annotations

from slipstream.config.facts import Facts
from slipstream.config.request import find_foreign_options
from slipstream.planning.derivation import Derived, Options, get_step_budget, starts_from_weights
from slipstream.planning.table_defaults import uses_tables

MIN_STEPS = 1_000_000
MIN_EPOCHS, MAX_EPOCHS = 2, 4
USUAL_SAMPLES = 6_000_000  # that the learner takes in a run, over all epochs
HORIZON_FRACTION, MIN_HORIZON_BATCHES = 0.01, 3  # of the steps, for `normalize_horizon`
CRITIC_FRACTION = 0.03  # of the steps, in which only the critic of a clone learns
MAX_EPISODE_STEPS = 500
# The statistics cannot forget with these, or might not.
OWN_LAYOUT = ("update", "device", "cluster", "explore", "split.inference", "algo.magnet", "algo.hindsight")


def is_long_run(facts: Facts, asked: Options) -> bool:
    """Tell whether one agent that observes numbers has cheap steps and copies, short episodes and dense rewards."""
    if get_step_budget(asked) < MIN_STEPS or facts.expensive or facts.waits or asked.get("waits"):
        return False
    if facts.most_copies is not None or facts.costly_copies:
        return False
    # With many environments and white noise, the policy would settle before any episode has got far.
    if max(facts.length, facts.lockstep) > MAX_EPISODE_STEPS:
        return False
    if facts.agents > 1 or facts.game or facts.images or facts.bytes or facts.goals or facts.sparse is not None:
        return False
    if starts_from_weights(asked) or asked.get("exclusive") or facts.vector_size or facts.conflict:
        return False
    return not find_foreign_options(asked.get("algorithm") or "ppo", {"algo.barrier": 0})


def derive_long_run(facts: Facts, asked: Options, batch: int) -> Derived:
    """Derive the options that replace those of a shorter run."""
    budget = get_step_budget(asked)
    options: Options = {"net.activation": "relu"}  # tanh saturates as the gains of a precise controller grow
    if not uses_tables(asked):
        options["algo.epochs"] = min(MAX_EPOCHS, max(MIN_EPOCHS, round(USUAL_SAMPLES / budget)))
    if facts.dimensions:
        options["correlated_noise"] = 0.0  # it biases the gradient where the last action is part of the state
        if facts.bounded:
            options["algo.bound_penalty"] = 1.0
    if facts.actions != "gaussian":
        options["algo.barrier"] = 0.005
        options["algo.entropy_schedule"] = "linear"
    if asked.get("teacher"):
        options["critic_steps"] = int(CRITIC_FRACTION * budget)
        options["stagger"] = MAX_EPISODE_STEPS  # `init` rules out the random play that would tell
        if "net.log_std" not in asked:
            options["relative_noise"] = 0.5
    if any(name in asked for name in OWN_LAYOUT):
        return options, []
    horizon = max(MIN_HORIZON_BATCHES * batch, int(HORIZON_FRACTION * budget))
    options["normalize_horizon"] = horizon
    if "normalize_horizon" in asked:
        return options, []
    return options, [f"the statistics follow the last {horizon:,} steps, as errors may shrink (normalize_horizon)"]
