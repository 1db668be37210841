"""The way in which a test opens and uses its environments, as the control experiment has found it to be fair."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

Order = Literal["seeded", "in order", "unseeded"]
Renewal = Literal["never", "player", "scenario", "episode"]


@dataclass(frozen=True)
class Staging:
    """By default, parallel copies in several processes serve all players, and may be lent from training.

    Attributes:
        order: what decides an episode: its seed, its position in the environment's sequence, or neither.
        renewal: what gets a new environment: each player, each scenario for all players, or each episode.
        is_alone: a process has one environment.
        is_serial: there is one process.
        has_new_processes: each episode has a process of its own.
        may_borrow: the copies of `keep_open` serve.
        seeds_globals: each episode seeds `random` and `numpy.random`.
        seeds_begin_alike: several seeds have given the same first steps.
        can_skip: a reset without a step advances the environment's sequence.
        takes_turns: the copies may differ, so all players use the same ones, in a random order.
        remedy: a sentence on the cause and the remedy; empty if none was needed.
    """

    order: Order = "seeded"
    renewal: Renewal = "never"
    is_alone: bool = False
    is_serial: bool = False
    has_new_processes: bool = False
    may_borrow: bool = True
    seeds_globals: bool = False
    seeds_begin_alike: bool = False
    can_skip: bool = False
    takes_turns: bool = False
    remedy: str = ""

    @property
    def is_plain(self) -> bool:
        """Whether one batch can play the scenarios in any order."""
        return self.renewal == "never" and not self.has_new_processes

    @property
    def repeats_by_seed(self) -> bool:
        """Whether its seed alone gives an episode again."""
        return self.order == "seeded" and self.renewal == "never"

    @property
    def keeps_episodes(self) -> bool:
        """Whether an episode in the control experiment's environment is one of the test."""
        return self.order == "seeded" and self.is_plain

    @property
    def shares_environments(self) -> bool:
        """Whether the players must meet the same environment objects."""
        return self.takes_turns or self.renewal == "scenario"


AS_IT_IS = Staging(takes_turns=True)  # of an environment that is vectorized, or exists once
