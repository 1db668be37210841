"""What a time budget must know of a kind of learner."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class RaceProfile:
    """The costs and the needs of a learner. A ledger stores the name.

    Attributes:
        step_seconds: about what it adds to a step, beyond a policy gradient with a small MLP.
        least_steps, least_seconds: less of either teaches it too little for a place in a race.
        is_frugal: it makes many updates for each step, so a slow simulator need not give it all its `judged_steps`.
        takes_further_cores: a trial can continue with another number of workers.
        has_schedules: its learning depends on `total_steps`, so a deadline must not end it long before that.
        can_be_refined: an evolution strategy may fine-tune its policy.
        has_faster_long_runs: the options that are derived for more steps also make each step faster.
        judged_steps, judged_episodes: before so many of both its return says little, so a race does not validate it.
        takes_shared_steps: it learns from the steps of other trials too.
        learns_on_one_core: further cores make only its steps faster.
    """

    name: str
    step_seconds: float = 0.0
    least_steps: int = 0
    is_frugal: bool = False
    takes_further_cores: bool = True
    has_schedules: bool = True
    can_be_refined: bool = False
    has_faster_long_runs: bool = False
    judged_steps: int = 5_000
    judged_episodes: int = 3
    takes_shared_steps: bool = False
    least_seconds: float = 0.0
    learns_on_one_core: bool = False
