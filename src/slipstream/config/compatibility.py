"""The compatibility switches of a run: a new run has them on, and a stored run computes as when it was stored.

Switches that stored files have inside `net`, `replay` or `algo` are fields of those groups.
"""

from __future__ import annotations

from dataclasses import dataclass

from slipstream.config.declarations import on_in_new_runs


@dataclass(frozen=True, kw_only=True)
class Compatibility:
    """The switches, which `Run` inherits."""

    hindsight_info: bool | None = on_in_new_runs()
    """HER passes each step's info to compute_reward, not an empty one."""
    revised_traffic: bool | None = on_in_new_runs(fixed=True, in_policy=True)
    """SUMO scenarios keep their own times and signal plans, signals observe by stage, and only agents change lanes."""
    whole_batch: bool | None = on_in_new_runs()
    """Synchronous workers normalize, standardize and clip over their joint batch, not each over its own part."""
    whole_signal: bool | None = on_in_new_runs()
    """Final observations stay out of the statistics, and with unit_invariant normalized rewards are not clipped. Early
    batches of a replay buffer are not sampled far ahead."""
    revised_adapters: bool | None = on_in_new_runs(in_policy=True)
    """Rewards of agents that have left count, and so do JaxMARL's legal moves and time limits, the seeds of OpenSpiel's
    sampled games, and SUMO's NEMA controllers and ramp meters. Duplicated generators are reseeded."""
    revised_search: bool | None = on_in_new_runs()
    """CMA-ES computes its candidates' actions by the kernels, and tests a policy that has met the target at once."""
    uncaused_ends: bool | None = on_in_new_runs()
    """MBPG's probability of termination depends on what the policy controls only if a test shows that it does."""
    autograd: bool | None = on_in_new_runs(in_policy=True)
    """What the kernels do not cover is differentiated by autograd, not by the derivatives in NumPy."""
    independent_draws: bool | None = on_in_new_runs()
    """Each actuator has errors of its own, and `numpy.random` has another seed than the episode."""
    revised_batches: bool | None = on_in_new_runs()
    """Each episode of an environment in JAX follows from a seed of its own."""
    mixed_moves: bool | None = on_in_new_runs(in_policy=True)
    """Opponents that act at the same time sample their moves, and PPO trains them with a magnet."""
    openings_in_turns: bool | None = on_in_new_runs()
    """`random_opening` acts in every game in turns, not only in two-player zero-sum games of perfect information."""
