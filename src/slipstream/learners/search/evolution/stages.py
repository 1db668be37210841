"""The search for a small policy: stages with more and more tanh units, each of which measures its inputs again."""

from __future__ import annotations

import numpy as np

from slipstream.config.run import Run
from slipstream.learners.search.batches import News, Purpose, Results
from slipstream.learners.search.evolution import calibration
from slipstream.learners.search.evolution.director import Director
from slipstream.learners.search.evolution.space import Space
from slipstream.nets.small.blocks import Blocks, count_used_units
from slipstream.rollout import Array

PREPARATIONS = (Purpose.UNITS, Purpose.RANDOM_UNITS, Purpose.CALIBRATION)
FIRST_UNITS = 4  # after the linear stage
STAGES_PER_DOUBLING = 5  # of the units, up to `net.units`; a stage without a new incumbent doubles them at once
UNIT_EPISODES = 16  # from which a stage takes the units of its inputs
# Each stage measures its inputs again. While the policy improves, that helps more than the covariance that is lost.
FIRST_GENERATIONS, STAGE_GROWTH = 25, 1.5
SMALL_POLICY_WEIGHTS = 60  # a stage of a larger policy is longer in proportion
GROWTH_STEP_FRACTION = 0.25  # of `algo.step_size`, for a stage that starts at the incumbent


class StagedDirector(Director):
    """Its `space` has the coordinates of the present stage."""

    PARTS = (*Director.PARTS, "space")

    def __init__(self, run: Run, blocks: Blocks, weights: Array) -> None:
        super().__init__(run, blocks, weights)
        self.space = Space(count_used_units(blocks, weights), np.zeros(blocks.inputs), np.zeros(blocks.inputs))
        purpose = Purpose.UNITS if run.starts_near_policy else Purpose.RANDOM_UNITS
        self.main = self._make_batch(purpose, weights[None].copy(), UNIT_EPISODES)

    def _decode(self, points: Array) -> Array:
        return self.space.decode(self.blocks, points)

    def _list_stage_metrics(self) -> dict[str, float]:
        return {"tanh_units": self.space.units}

    def complete(self, results: Results) -> News:
        """Take also the results of the batches with which a stage begins."""
        if results.batch.purpose not in PREPARATIONS:
            return super().complete(results)
        self.progress.steps += int(results.get_lengths().sum())
        if results.batch.purpose != Purpose.CALIBRATION:
            return self._complete_units(results)
        step_size = calibration.choose_step_size(results.get_returns().mean(1), self.run.algo.step_size)
        return self._begin_stage(self.progress.candidates[0], step_size)

    def _complete_units(self, results: Results) -> News:
        progress = self.progress
        moments = [episode.moments for episode in results.list_episodes() if episode.moments is not None]
        if moments:  # an episode that has killed its worker has none
            self.space.measure(self.blocks, np.array(moments))
        rng = self._make_rng(2, progress.batches)
        step_size = self.run.algo.step_size
        if progress.is_restart:
            return self._begin_stage(self.space.encode(self.blocks, 0 * self.incumbent.weights, rng), step_size)
        start = self.space.encode(self.blocks, self.incumbent.weights, rng)
        if self.run.starts_near_policy:
            progress.candidates = calibration.sample_points(start, step_size, rng)
            weights = self._decode(progress.candidates)
            self.main = self._make_batch(Purpose.CALIBRATION, weights, calibration.SEEDS)
            return News()
        if progress.stage:
            step_size *= GROWTH_STEP_FRACTION
        return self._begin_stage(start, step_size)

    def _begin_stage(self, start: Array, step_size: float) -> News:
        self._begin_search(start, step_size)
        size = f"{self.space.units} tanh units, {len(start):,} weights"
        return News(line=f"stage {self.progress.stage + 1} of the search: {size}, step size {step_size:.2g}")

    def _is_stage_over(self) -> bool:
        length = FIRST_GENERATIONS * STAGE_GROWTH ** min(max(self.progress.stage - 1, 0), 50)
        length *= max(1.0, len(self.search.mean) / SMALL_POLICY_WEIGHTS)
        return self.progress.generations >= length or bool(self.search.has_converged())

    def _begin_next_stage(self) -> None:
        """Measure the inputs under the last candidates: the incumbent alone may hold an input still that matters."""
        progress = self.progress
        weights = self._decode(progress.candidates[: UNIT_EPISODES // 2])
        self.main = self._make_batch(Purpose.UNITS, weights, 2)
        self.search = None
        has_stalled = self.incumbent.number == progress.first_incumbent
        can_grow = self.space.units < self.blocks.units
        # The incumbent may be in a poor local optimum. The user's start is not given up.
        progress.is_restart = has_stalled and not (can_grow or progress.is_restart or self.run.starts_near_policy)
        if has_stalled or progress.stage % STAGES_PER_DOUBLING == 0:
            self.space.units = min(self.blocks.units, max(FIRST_UNITS, 2 * self.space.units))
        progress.stage += 1
