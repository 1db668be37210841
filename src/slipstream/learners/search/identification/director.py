"""The course of an identification: rounds that excite the plant, fit models, and race their designs.

Each round is half as long as all before it. While the learner fits, the workers play a second batch of excitation.
"""

from __future__ import annotations

import math
from contextlib import suppress
from dataclasses import dataclass, field

import numpy as np

from slipstream.config.run import Run
from slipstream.config.seeding import Role, derive_seeds
from slipstream.learners.search.batches import EpisodeBatch, News, Purpose, Results
from slipstream.learners.search.evolution.incumbent import MAX_SEEDS, Incumbent
from slipstream.learners.search.identification.data import PlantData, count_kept_rows
from slipstream.learners.search.identification.design import REDRAWN, Settings, design_policy, list_orders, write_policy
from slipstream.learners.search.identification.model import Fit, Model, Weighting
from slipstream.learners.search.identification.recording import MEAN_LENGTH, trim_rows
from slipstream.nets.small.feedback import Feedback
from slipstream.rollout import Array

FIRST_ROUND_STEPS, MAX_ROUND_STEPS, GROWTH = 1_500, 60_000, 1.5
EXCITED_FRACTION, MAX_EXCITED_STEPS = 0.5, 10_000  # of a round
AHEAD_FRACTION = 0.25  # of those steps, which are played during the fit
MIN_RIVALS, MIN_TEST_SEEDS = 2, 2
MIN_SAMPLES = 30
PRIOR_EPISODES = 30  # as which the earlier mean length of excited episodes counts


@dataclass
class Round:
    """The position of the identification.

    Attributes:
        end: the step at which this round is to end.
        fits: the rounds so far that have fitted models.
        excited_length, longest: the mean steps of recent excited episodes, and the most of any other.
        leader, settings: the weights and the `Settings` of the last race's winner, which excites the plant.
    """

    leader: Array
    settings: Array = field(default_factory=lambda: np.array(Settings(), np.float64))
    steps: int = 0
    batches: int = 0
    end: float = 0.0
    fits: int = 0
    excited_length: float = MEAN_LENGTH
    longest: float = 1.0


@dataclass
class Contest:
    """The designs that are still in the race after the incumbent: their `Settings`, and all returns so far."""

    settings: Array = field(default_factory=lambda: np.zeros((0, len(Settings._fields))))
    returns: Array = field(default_factory=lambda: np.zeros((0, 0)))


class Identification:
    """`main` is the batch that it waits for, and `test` the excitation beside it. See `evolution.director.Director`.

    Attributes:
        designed: the incumbent's model with its `gain` and its `errors` on later episodes, as plain arrays.
        shared: the episodes of a time budget's other trials.
    """

    PARTS = ("progress", "incumbent", "data", "fitted", "contest", "designed", "main", "test")

    def __init__(self, run: Run, sizes: Feedback, weights: Array, slack: Array) -> None:
        """`weights` are the policy's own, those of its feedback first."""
        self.run = run
        self.sizes = sizes
        weights = weights.copy()
        sizes.view_weights(weights).slack[:] = slack
        self.incumbent = Incumbent(weights)
        self.progress = Round(weights.copy())
        self.data = PlantData.make_empty(sizes.features + sizes.actions + 1)
        self.fitted = PlantData.make_empty(sizes.features + sizes.actions + 1)
        self.contest = Contest()
        self.designed = Designed()
        self.shared: list[Array] = []
        self.fits: dict[float, Fit] = {}
        self.test: EpisodeBatch | None = None
        self._begin_round()

    def list_batches(self) -> list[EpisodeBatch]:
        """List the open batches, the most urgent first."""
        return [self.main] if self.test is None else [self.main, self.test]

    def make_audit(self, number: int, episodes: int) -> None:
        """Give an idle worker nothing, as steps are few."""

    def complete(self, results: Results) -> News:
        """Take the results of an open batch, and open what follows from them."""
        purpose = results.batch.purpose
        lengths = results.get_lengths()
        self.progress.steps += int(lengths.sum())
        episodes = [trim_rows(each.moments) for each in results.list_episodes() if each.moments is not None]
        self.data.add(episodes, is_excited=purpose != Purpose.GENERATION)
        if purpose == Purpose.GENERATION:
            self.progress.longest = float(lengths.max())
            return self._complete_stage(results, episodes)
        share = lengths.size / (lengths.size + PRIOR_EPISODES)
        self.progress.excited_length += share * (float(lengths.mean()) - self.progress.excited_length)
        if purpose == Purpose.EXCITATION_AHEAD:
            self.test = None
            return News()
        self.progress.longest = max(self.progress.longest, float(lengths.max()))
        return self._begin_race()

    def _make_rng(self, *key: int) -> np.random.Generator:
        return np.random.default_rng(derive_seeds(self.run, Role.SEARCH, *key))

    def _make_batch(self, purpose: Purpose, weights: Array, episodes: float) -> EpisodeBatch:
        self.progress.batches += 1
        count = int(np.clip(episodes, 1, MAX_SEEDS))
        seeds = self._make_rng(1, self.progress.batches).integers(2**31, size=count)
        return EpisodeBatch(purpose, self.progress.batches, weights, seeds)

    def _begin_round(self) -> None:
        """The ends of the rounds are aligned with the end of the run, so that its last race is complete."""
        progress = self.progress
        total = self.run.total_steps - self.run.first_step
        end = float(total)
        while (earlier := max(end / GROWTH, end - MAX_ROUND_STEPS)) >= max(FIRST_ROUND_STEPS, 1.2 * progress.steps):
            end = earlier
        progress.end = max(end, progress.steps + 1.0)
        episodes = min(MAX_EXCITED_STEPS, EXCITED_FRACTION * (end - progress.steps)) / progress.excited_length
        leader = progress.leader[None].copy()
        self.main = self._make_batch(Purpose.EXCITATION, leader, (1 - AHEAD_FRACTION) * episodes + 1)
        if self.test is None:
            self.test = self._make_batch(Purpose.EXCITATION_AHEAD, leader, AHEAD_FRACTION * episodes)

    # -- a race

    def _begin_race(self) -> News:
        progress = self.progress
        if (self.data.ages > 0).sum() < MIN_SAMPLES:
            self._begin_round()
            return News()
        progress.fits += 1
        self.fitted = self.data.prepend(self.shared)
        self.fits = {}
        room = int(np.clip((progress.end - progress.steps) / (4 * progress.longest), MIN_RIVALS, self.run.algo.rivals))
        designs = self._design_rivals(min(room, self.run.algo.rivals))
        if not designs:
            self._begin_round()
            return News(line="no design has a minimum of the fitted cost")
        self.contest = Contest(np.array(list(designs), np.float64), np.zeros((1 + len(designs), 0)))
        self._open_stage(np.stack([self.incumbent.weights, *designs.values()]))
        return News({"cost_model_error": min(fit.cost_error for fit in self.fits.values())})

    def _design_rivals(self, count: int) -> dict[Settings, Array]:
        """Design by the leader's settings, every other time with a longer window, and then at random."""
        rng = self._make_rng(2, self.progress.fits)
        usual = Settings(*self.progress.settings.tolist())
        usual = usual._replace(order=min(usual.order, self.sizes.lags))
        designs: dict[Settings, Array] = {}
        tried = set()
        longer = [self._lengthen_window(usual)] if self.progress.fits % 2 else []
        redrawn = [usual.redraw(names, self.sizes.lags, rng) for names in REDRAWN * self.run.algo.rivals]
        for settings in [usual, *longer, *redrawn]:
            if len(designs) == count:
                break
            if settings not in tried and (design := self._design(settings)):
                designs[settings] = self.incumbent.weights.copy()
                write_policy(*design, self.sizes, designs[settings])
            tried.add(settings)
        return designs

    def _lengthen_window(self, settings: Settings) -> Settings:
        """Double the window. A dead time shows in the data only once the window covers it, so that may need more."""
        order = min(max(4, 2 * int(settings.order)), self.sizes.lags)
        with suppress(np.linalg.LinAlgError):
            order = max(order, self._fit(Weighting.ROBUST).estimate_order(list_orders(self.sizes.lags)))
        return settings._replace(order=order, weighting=Weighting.ROBUST)

    def _fit(self, weighting: Weighting) -> Fit:
        if weighting not in self.fits:
            rng = self._make_rng(3, self.progress.fits, int(weighting))
            self.fits[weighting] = Fit(self.fitted, self.sizes, weighting, rng)
        return self.fits[weighting]

    def _design(self, settings: Settings) -> tuple[Model, Array] | None:
        try:
            fit = self._fit(Weighting(int(settings.weighting)))
            if not fit.allows(int(settings.order)):
                return None
            return design_policy(self.run, fit.make_model(int(settings.order)), settings)
        except np.linalg.LinAlgError:  # the data of a plant that has diverged
            return None

    def _open_stage(self, weights: Array) -> None:
        """Successive halving: the remaining stages share the remaining steps. The incumbent plays in all of them."""
        progress = self.progress
        stages = max(1, math.ceil(math.log2(len(weights) - 1)))
        seeds = (progress.end - progress.steps) / stages / (len(weights) * progress.longest)
        least = MIN_TEST_SEEDS - self.contest.returns.shape[1] if stages == 1 else 1
        self.main = self._make_batch(Purpose.GENERATION, weights, max(least, round(seeds)))

    def _complete_stage(self, results: Results, episodes: list[Array]) -> News:
        contest = self.contest
        progress = self.progress
        weights = results.batch.weights
        contest.returns = np.hstack([contest.returns, results.get_returns()])
        ranked = np.argsort(-contest.returns[1:].mean(1), kind="stable")
        is_late = progress.steps >= progress.end and contest.returns.shape[1] >= MIN_TEST_SEEDS
        is_last = progress.steps >= self.run.total_steps - self.run.first_step
        if len(ranked) > 2 and not (is_late or is_last):
            kept = ranked[: (len(ranked) + 1) // 2]
            contest.settings = contest.settings[kept]
            contest.returns = contest.returns[np.r_[0, 1 + kept]]
            self._open_stage(weights[np.r_[0, 1 + kept]])
            return News()
        best = 1 + int(ranked[0])
        differences = contest.returns[best] - contest.returns[0]
        settings = Settings(*contest.settings[best - 1].tolist())
        if differences.mean() > 0:
            progress.leader = weights[best].copy()
            progress.settings = contest.settings[best - 1]
        else:
            progress.leader = self.incumbent.weights.copy()
        has_won = len(differences) >= MIN_TEST_SEEDS and self.incumbent.judge(
            weights[best].copy(), differences, np.full(len(differences), 1 / len(differences)), 0
        )
        line = ""
        if has_won:
            seeds = len(results.batch.seeds)
            self._note_design(settings, episodes[best * seeds : (best + 1) * seeds])
            data = Weighting(int(settings.weighting)).name.lower()
            line = f"a new controller reads {settings.order:.0f} steps, and is fitted on {data} data"
        self._begin_round()
        shown = best * has_won
        metrics = {"challenger_wins": float(has_won), "model_order": settings.order}
        return News(metrics, line, results.list_episodes_of(shown))

    def _note_design(self, settings: Settings, unseen: list[Array]) -> None:
        design = self._design(settings)
        assert design is not None
        model, gain = design
        vars(self.designed).update(vars(model), gain=gain, errors=model.measure_errors(unseen))
        del vars(self.designed)["moments"]


class Designed:
    """Holds arrays by name; it is empty until a design has become the incumbent."""


def count_state_floats(run: Run, sizes: Feedback, weights: int) -> int:
    """Count the float32 that hold the state of an identification whose policies have so many `weights`."""
    width = sizes.features + sizes.actions + 1
    policies = run.algo.rivals + 4
    inputs = 1 + sizes.actions + sizes.window
    model = 2 * (inputs * (inputs + sizes.row) + (sizes.outputs + 2) * (sizes.features + sizes.row))
    return int(2 * count_kept_rows(width) * (width + 2) + policies * (weights + 16 * MAX_SEEDS) + model)
