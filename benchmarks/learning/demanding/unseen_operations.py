"""The test tasks for the families of development_operations.py. No default and no portfolio may be chosen by them."""

from __future__ import annotations

import itertools
import math
from functools import cache
from typing import Any, ClassVar

import numpy as np
from gymnasium import spaces

from benchmarks.learning.demanding.methods import DrivenLevel, QueueingNetwork
from benchmarks.learning.demanding.task import Array, Task, clip, make_box, sample_autoregression, sample_counts


class SpareParts(Task):
    """Order spare parts each week by ship, which takes ten weeks, and by air, which takes one and costs 12 euros more.

    A part in stock costs 1 euro a week, and a backorder 30.
    """

    STEPS = 200
    EPISODES = 300
    LEAD = 10
    observation_space = spaces.Dict(stock=make_box(-np.inf, np.inf, (1,)), at_sea=make_box(0, 15, (9,)))
    action_space = spaces.MultiDiscrete([16, 21])
    AIR_LEVEL = 18
    SHIP_LEVEL = 78
    SHIP_CAP = 6
    BASE_STOCK = 89

    def begin(self, rng: np.random.Generator) -> None:
        self.stock = int(rng.integers(10, 30))
        self.at_sea = rng.integers(3, 8, self.LEAD - 1).tolist()
        self.demand = sample_counts(rng, 5, 25, self.STEPS).tolist()

    def observe(self) -> dict[str, Array]:
        return {"stock": np.float32([self.stock]), "at_sea": np.float32(self.at_sea)}

    def advance(self, action: Array) -> tuple[float, bool]:
        by_ship, by_air = map(int, action)
        left = self.stock - self.demand[self.t]
        self.at_sea.append(by_ship)
        self.stock = left + self.at_sea.pop(0) + by_air
        return min(-left, 30 * left) - 12 * by_air, False

    def reference(self, obs: dict[str, Array]) -> Array:
        """A capped dual-index policy with tuned levels: one order-up-to level for each supplier, and a cap by ship."""
        by_air = clip(self.AIR_LEVEL - obs["stock"][0] - obs["at_sea"][0], 0, 20)
        by_ship = clip(self.SHIP_LEVEL - obs["stock"][0] - obs["at_sea"].sum() - by_air, 0, self.SHIP_CAP)
        return np.array([by_ship, by_air], np.int64)

    def naive(self, obs: dict[str, Array]) -> Array:
        """The best base stock by ship alone."""
        return np.array([clip(self.BASE_STOCK - obs["stock"][0] - obs["at_sea"].sum(), 0, 15), 0], np.int64)


class CallCentre(QueueingNetwork):
    """Three lines of callers, two teams. Each team serves its own line (0), or more slowly the third (1).

    Waiting costs most in the third line, and a full line loses its caller.
    """

    EPISODES = 200
    EVENTS = 4
    CHOICES: ClassVar = [[0, 0], [0, 1], [1, 0], [1, 1]]
    SHAPE = (21, 21, 21)
    START = (6, 6, 6)
    RATES = np.array([0.7, 0.45, 0.65, 0.5, 0.5, 0.8, 0.4])  # three arrivals; two parts of each team's speed
    observation_space = spaces.MultiDiscrete([21, 21, 21])
    action_space = spaces.MultiDiscrete([2, 2])

    @staticmethod
    def apply_event(state: tuple[int, ...], choice: list[int], kind: int) -> tuple[tuple[int, ...], float]:
        lines = list(state)
        cost = lines[0] + 1.5 * lines[1] + 8 * lines[2]
        if kind < 3:
            if lines[kind] == 20:
                return state, cost + 800
            lines[kind] += 1
            return tuple(lines), cost
        team, is_extra_speed = divmod(kind - 3, 2)
        helps = lines[2] and (choice[team] or not lines[team])
        if helps and not is_extra_speed:
            lines[2] -= 1
        elif not helps and lines[team]:
            lines[team] -= 1
        return tuple(lines), cost

    def naive(self, obs: Array) -> Array:
        """The best fixed priorities: only the faster team puts the third line first. The longer line is worse."""
        return np.array([0, 1])


class PrintShop(Task):
    """Choose a press's next job among 15 to 30. A change of ink takes 25 minutes. The cost is weighted tardiness."""

    STEPS = 30
    EPISODES = 200
    FINITE = True
    SETUP = 25.0
    observation_space = make_box(-3_000, 3_000, (30, 5))  # minutes, minutes until due, weight, setup, ink; or zeros
    action_space = spaces.Discrete(30)

    def begin(self, rng: np.random.Generator) -> None:
        size = rng.integers(15, 31)
        minutes = rng.uniform(5, 60, 30)
        due = rng.uniform(0.15, 1.0, 30) * (minutes[:size].sum() + 6 * size)
        self.jobs = np.column_stack([minutes, due, rng.integers(1, 11, 30), np.zeros(30), rng.integers(1, 5, 30)])
        self.open = np.arange(30) < size
        self.ink = 1.0

    def observe(self) -> Array:
        self.jobs[:, 3] = self.SETUP * (self.jobs[:, 4] != self.ink)
        return np.float32(self.jobs * self.open[:, None])

    def action_masks(self) -> Array:
        return self.open.copy()

    def advance(self, action: int) -> tuple[float, bool]:
        if not self.open[action]:
            return -10_000, False
        minutes, _, weight, setup, self.ink = self.jobs[action]
        self.jobs[:, 1] -= minutes + setup
        self.open[action] = False
        return weight * min(self.jobs[action, 1], 0), not self.open.any()

    def compute_costs(self, jobs: Array, orders: Array) -> Array:
        """Compute the weighted tardiness of each order of the jobs, `[orders, jobs]`."""
        minutes, due, weights, first_setups, inks = np.moveaxis(jobs[orders], 2, 0)
        setups = np.column_stack([first_setups[:, 0], self.SETUP * (inks[:, 1:] != inks[:, :-1])])
        return (weights * np.maximum((minutes + setups).cumsum(1) - due, 0)).sum(1)

    def dispatch_by_tardiness_cost(self, jobs: Array, foresight: float) -> Array:
        """Order the jobs by the rule of apparent tardiness cost with setups."""
        minutes, due, weights, setups, inks = jobs.T
        order: list[int] = []
        now = 0.0
        for _ in jobs:
            slack = np.maximum(due - minutes - now, 0) / (foresight * minutes.mean())
            priority = np.log(weights / minutes) - slack - setups / 15
            priority[order] = -np.inf
            order.append(int(priority.argmax()))
            now += minutes[order[-1]] + setups[order[-1]]
            setups = self.SETUP * (inks != inks[order[-1]])
        return np.array(order)

    @staticmethod
    @cache
    def list_insertions(size: int) -> Array:
        """List the permutations that move a block of up to three jobs, the identity among them."""
        moves = set()
        for length, start, place in itertools.product((1, 2, 3), range(size), range(size)):
            rest = [*range(start), *range(start + length, size)]
            moves.add((*rest[:place], *range(start, min(start + length, size)), *rest[place:]))
        return np.array(sorted(moves))

    def improve_order(self, jobs: Array, order: Array) -> Array:
        while True:
            neighbours = order[self.list_insertions(len(order))]
            costs = self.compute_costs(jobs, neighbours)
            if costs.min() >= costs[0] - 1e-6:
                return order
            order = neighbours[costs.argmin()]

    def reference(self, obs: Array) -> int:
        """The best of three dispatched orders, improved by local search over insertions."""
        if self.memo is None:
            jobs = obs[obs[:, 0] > 0].astype(float)
            orders = np.array([self.dispatch_by_tardiness_cost(jobs, foresight) for foresight in (1.5, 3, 6)])
            self.memo = self.improve_order(jobs, orders[self.compute_costs(jobs, orders).argmin()]).tolist()
        return self.memo.pop(0)

    def naive(self, obs: Array) -> int:
        """The least weighted modified due date: max(minutes with the setup, minutes until due) / weight."""
        urgency = np.maximum(obs[:, 0] + obs[:, 3], obs[:, 1]) / np.maximum(obs[:, 2], 1)
        return int(np.argmin(np.where(obs[:, 0] > 0, urgency, np.inf)))


class Freezers(Task):
    """Switch the compressors of 16 freezers in each quarter of an hour of a day, under a time-of-use tariff.

    Goods spoil above -18 °C, a colder freezer leaks more, and each compressor beyond the eleventh pays a surcharge.
    """

    STEPS = 96
    EPISODES = 150
    FINITE = True
    LEAKS = (0.006, 0.009, 0.012, 0.015)  # of the difference to the room's 20 °C, in a step
    COOLING = 1.0  # °C in a step
    LIMIT = 11
    SURCHARGE = 0.5
    TARIFF = np.repeat([0.10, 0.08, 0.12, 0.40, 0.28, 0.12, 0.08, 0.16, 0.45, 0.50, 0.22, 0.12], 8)  # euros a step
    GRID = np.linspace(-32, -8, 97)
    observation_space = spaces.Dict(
        freezers=make_box(-60, 60, (16, 2)),  # °C, leak in %
        site=make_box(0, 24, (2,)),  # the hour, the tariff
    )
    action_space = spaces.MultiDiscrete([2] * 16)

    def begin(self, rng: np.random.Generator) -> None:
        self.leaks = rng.choice(self.LEAKS, 16)
        self.degrees = rng.uniform(-22, -19, 16)
        self.doors = (rng.random((self.STEPS, 16)) < 0.1) * 0.8

    def observe(self) -> dict[str, Array]:
        freezers = np.column_stack([self.degrees, 100 * self.leaks]).astype(np.float32)
        return {"freezers": freezers, "site": np.float32([self.t / 4, self.TARIFF[min(self.t, 95)]])}

    @staticmethod
    def compute_spoilage(degrees: Array) -> Array:
        return 0.5 * np.maximum(degrees + 18, 0)

    def advance(self, action: Array) -> tuple[float, bool]:
        self.degrees = self.degrees + self.leaks * (20 - self.degrees) + self.doors[self.t] - self.COOLING * action
        running = action.sum()
        euros = self.TARIFF[self.t] * running + self.SURCHARGE * max(running - self.LIMIT, 0)
        return -euros - self.compute_spoilage(self.degrees).sum(), False

    @classmethod
    @cache
    def compute_savings(cls, leak: float) -> Array:
        """Compute what running one freezer's compressor saves, `[steps, GRID]`, by dynamic programming."""
        savings = np.zeros((cls.STEPS, len(cls.GRID)))
        costs = np.zeros(len(cls.GRID))
        warmed = cls.GRID + leak * (20 - cls.GRID)
        for t in reversed(range(cls.STEPS)):
            later = costs + cls.compute_spoilage(cls.GRID)
            off, on = (
                0.9 * np.interp(degrees, cls.GRID, later) + 0.1 * np.interp(degrees + 0.8, cls.GRID, later)
                for degrees in (warmed, warmed - cls.COOLING)
            )
            savings[t] = off - on - cls.TARIFF[t]
            costs = np.minimum(off, on + cls.TARIFF[t])
        return savings

    def reference(self, obs: dict[str, Array]) -> Array:
        """An index policy: each freezer's own optimum gives its saving, and the largest savings get the free places."""
        t = round(4 * obs["site"][0])
        savings = np.array(
            [
                np.interp(degrees, self.GRID, self.compute_savings(round(leak / 100, 3))[t])
                for degrees, leak in obs["freezers"].tolist()
            ]
        )
        ranks = np.argsort(np.argsort(-savings))
        return (savings > self.SURCHARGE * (ranks >= self.LIMIT)).astype(np.int64)

    def naive(self, obs: dict[str, Array]) -> Array:
        """A thermostat for each freezer."""
        return (obs["freezers"][:, 0] > -19.3).astype(np.int64)


class Harbour(DrivenLevel):
    """Each month of 20 years, dredge up to 4 m of silt from a harbour; less than 0.5 m is no order.

    Bringing the dredger costs 3 million euros, and a metre 0.6 million. Depth earns slowly, in proportion to the trade.
    """

    STEPS = 240
    EPISODES = 300
    MEMORY = 0.985
    SHOCK = math.sqrt(1 - 0.985**2)
    LEVELS = np.linspace(8, 16, 81)
    DRIVERS = np.linspace(-4, 4, 81)
    CHOICES = np.array([0, 1, 1.5, 2, 2.5, 3, 3.5, 4])
    observation_space = spaces.Dict(
        depth=make_box(8, 16, (1,)), month=make_box(0, 240, (1,)), trade=make_box(0, np.inf, (1,))
    )
    action_space = make_box(0, 4, (1,))

    @staticmethod
    def compute_trade(driver: Any) -> Any:
        return 100 * np.exp(0.6 * driver)

    @classmethod
    def compute_outcome(cls, t: int, driver: Any, level: Any, choice: Any) -> tuple[Any, Any, Any]:
        ordered = choice >= 0.5
        depth = np.minimum(level + choice * ordered, 16)
        fees = 4_000 * cls.compute_trade(driver) / (1 + np.exp(11.5 - depth))
        return depth - 0.012 * (depth - 8), fees - ordered * (3e6 + 6e5 * choice), True

    def begin(self, rng: np.random.Generator) -> None:
        self.level = rng.uniform(10.5, 13)
        self.drivers = sample_autoregression(rng, self.STEPS + 1, self.MEMORY)

    def observe(self) -> dict[str, Array]:
        values = [self.level, self.t, self.compute_trade(self.drivers[self.t])]
        return dict(zip(self.observation_space, np.float32(values)[:, None], strict=True))

    def advance(self, action: Array) -> tuple[float, bool]:
        metres = clip(float(action[0]), 0, 4)
        self.level, reward, _ = self.compute_outcome(self.t, self.drivers[self.t + 1], self.level, metres)
        return reward, False

    def reference(self, obs: dict[str, Array]) -> Array:
        """Stochastic dynamic programming."""
        driver = math.log(obs["trade"][0] / 100) / 0.6
        return np.float32([self.CHOICES[self.find_best_choice(int(obs["month"][0]), driver, obs["depth"][0])]])

    def naive(self, obs: dict[str, Array]) -> Array:
        """Dredge 4 m whenever the depth is below 12 m, except in the last four years."""
        return np.float32([4 * (obs["depth"][0] < 12 and obs["month"][0] < 192)])
