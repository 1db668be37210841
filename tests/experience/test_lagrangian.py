"""The multipliers, and the costs that they weigh."""

from __future__ import annotations

import numpy as np
import pytest
from weeks import Plant, read_carbon

from slipstream.config.values import METRICS_KEY
from slipstream.envs.wrappers.metrics import EpisodeMeter, Measured
from slipstream.experience.lagrangian import Lagrangian
from slipstream.verdict.metrics import Constraint, Metric


def follow_multiplier(limit: float, reward_unit: float = 1.0, cost_unit: float = 1.0) -> tuple[float, float]:
    """Let a load a approach the best of a - λ a² slowly, and return the last a² and λ."""
    constraint = Constraint(Metric("cost", "sum", "cost"), limit * cost_unit, int(np.sign(cost_unit)))
    lagrangian = Lagrangian([constraint], 100)
    sums = np.zeros(lagrangian.size)
    load = 0.5
    for _ in range(2_000):
        price = -float(lagrangian.weights[1] / lagrangian.weights[0]) * cost_unit / reward_unit
        load += 0.03 * (1 / max(1, 2 * price) - load)
        sums += lagrangian.gather(100, [[reward_unit * load, 100, cost_unit * load**2]])
        lagrangian.use(sums)
    return load**2, price


@pytest.mark.parametrize("units", [(1, 1), (1e6, 1e-4), (1e-4, 1e6), (1, -1)], ids=str)
def test_the_multiplier_finds_its_optimum_in_any_units(units: tuple[float, float]) -> None:
    assert follow_multiplier(0.04, *units) == pytest.approx((0.04, 2.5), rel=0.05)


def test_a_limit_that_is_never_reached_costs_nothing() -> None:
    assert follow_multiplier(2.0) == pytest.approx((1, 0))


@pytest.mark.parametrize("reduction", ["sum", "mean", "max", "min", "last", "within", "function"])
def test_the_costs_of_an_episode_add_up_to_its_metric(reduction: str) -> None:
    metric = Metric("figure", reduction, "" if reduction == "function" else "power", 1, 4, read_carbon)
    meter = EpisodeMeter([metric], [Constraint(metric, 0.0)])
    meter.keep_costs()
    env = Measured(Plant(), meter, 0)
    for actions in np.random.default_rng(0).random((20, 10, 1)):
        env.reset(options={"week": 1})
        infos = [env.step(action)[-1] for action in actions]
        costs = meter.take_costs(np.ones((10, 1), bool))
        total = costs.mean() if reduction in ("mean", "within") else costs.sum()
        assert total == pytest.approx(infos[-1][METRICS_KEY]["figure"], abs=1e-4)
