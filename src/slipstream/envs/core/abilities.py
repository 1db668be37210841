"""What a batch of environments declares about itself, and what it knows of an episode that has ended."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple, Protocol

import numpy as np

from slipstream.envs.core.spaces import Space

if TYPE_CHECKING:
    from slipstream.verdict.perturbations import Ranges, Stress


@dataclass(frozen=True, kw_only=True)
class Abilities:
    """What a batch can do. Callers read it at set-up, never in a step.

    Attributes:
        single_agent: each copy has one agent and no opponent.
        multi_agent: each agent of a copy has a row. A batch with neither has one row for the two players of a game.
        takes_turns: it is a game, with `rival` and `opening`.
        seeds_each_copy: each copy takes the seeds of its episodes from its own generator in `rngs`.
        resets_one_copy: `replace` leaves the episodes of the other copies open.
        exposes_copies: `list_copies` has an object for each copy.
        exposes_players: these objects are games, whose agents a match can play.
        takes_wrappers: each copy is a Gymnasium environment, which options may wrap.
        takes_transforms: options may transform its observations and actions, for each copy or for all at once.
        takes_encoder: it is an `AdaptableBatch`.
        vectorized: it is a `VectorBatch`, in which one call steps all copies of a single agent.
        only_first: it shows only the first copy of a vectorized environment.
        resizable: it steps pure functions, and so can have any number of copies.
        stack, reward_clip: see `Description`.
    """

    single_agent: bool = False
    multi_agent: bool = False
    takes_turns: bool = False
    seeds_each_copy: bool = False
    resets_one_copy: bool = False
    exposes_copies: bool = False
    exposes_players: bool = False
    takes_wrappers: bool = False
    takes_transforms: bool = False
    takes_encoder: bool = False
    vectorized: bool = False
    only_first: bool = False
    resizable: bool = False
    stack: int = 1
    reward_clip: bool = False

    @property
    def two_players(self) -> bool:
        """Whether two players share each row by turns."""
        return self.takes_turns and not self.multi_agent

    @property
    def whole_vector(self) -> bool:
        """Whether the rows are all copies of a vectorized environment."""
        return self.vectorized and not self.only_first


@dataclass(frozen=True, kw_only=True)
class EpisodeDetails:
    """What a batch knows of one copy's episode beyond its steps.

    Attributes:
        seed: the argument of the copy's `reset`; None if the copy has no seed of its own.
        outcome: the return, the steps and the success, where the batch counts them itself.
        agents: each agent's return, by its name.
        metrics: the user's, by their names.
        metric_errors: why metrics have no value, by their names.
        is_unperturbed, has_mixed_errors, sizes: see `PlayedEpisode`.
    """

    seed: int | None = None
    outcome: tuple[float, int, float] | None = None
    agents: dict[str, float] = field(default_factory=dict)
    metrics: dict[str, float | None] = field(default_factory=dict)
    metric_errors: dict[str, str] = field(default_factory=dict)
    is_unperturbed: bool = False
    has_mixed_errors: bool = False
    sizes: dict[str, float] = field(default_factory=dict)


class Spaces(NamedTuple):
    """The spaces of one copy."""

    observation_space: Space
    action_space: Space


class Perturbing(Protocol):
    """Draws the perturbations of a batch's episodes; see `Perturber`."""

    includes_unchanged: bool

    def apply_stress(self, stress: Stress, bounds: Ranges) -> None:
        """Draw only this stress from now on."""


def spawn_generators(sequence: np.random.SeedSequence, copies: int, alike: bool = False) -> list[np.random.Generator]:
    """Make a generator for each copy; with `alike`, all give the same numbers."""
    return [np.random.default_rng(each) for each in ([sequence] * copies if alike else sequence.spawn(copies))]
