"""The development tasks from operations: inventory, queues, routing, charging and investment."""

from __future__ import annotations

import itertools
import math
from functools import cache
from typing import Any, ClassVar

import numpy as np
from gymnasium import spaces

from benchmarks.learning.demanding.methods import DrivenLevel, QueueingNetwork
from benchmarks.learning.demanding.task import Array, Task, clip, make_box, sample_counts


class LostSales(Task):
    """Order 0 to 60 pieces a week from a supplier who takes eight weeks.

    A piece in stock costs 1 euro a week. Unmet demand is lost, and costs 19 euros a piece.
    """

    STEPS = 200
    EPISODES = 300
    LEAD = 8
    TARGET = 58.0
    observation_space = make_box(0, 20_000, (8,))  # the stock, then the orders by their arrival
    action_space = spaces.Discrete(61)

    def begin(self, rng: np.random.Generator) -> None:
        self.stock, *self.coming = rng.integers(10, 30, self.LEAD).tolist()
        self.demand = sample_counts(rng, 20, 200, self.STEPS).tolist()

    def observe(self) -> Array:
        return np.array([self.stock, *self.coming], np.float32)

    def advance(self, action: int) -> tuple[float, bool]:
        left = self.stock - self.demand[self.t]
        self.coming.append(int(action))
        self.stock = max(left, 0) + self.coming.pop(0)
        return min(-left, 19 * left), False

    @classmethod
    @cache
    def sample_scenarios(cls) -> Array:
        demand = sample_counts(np.random.default_rng(0), 20, 200, (cls.LEAD, 512))
        return demand * 20 / demand.mean(1, keepdims=True)

    def reference(self, obs: Array) -> int:
        """Order up to a tuned target for the expected stock at the order's arrival."""
        left = np.zeros(1)
        for arriving, demand in zip(obs, self.sample_scenarios(), strict=True):
            left = np.maximum(left + arriving - demand, 0)
        return int(clip(round(self.TARGET - left.mean()), 0, 60))

    def naive(self, obs: Array) -> int:
        """The best constant order. At this lead time it beats a base stock."""
        return 18


class CrissCross(QueueingNetwork):
    """A saw cuts parts for a lathe (0) or parts that leave at once (1), in heavy traffic.

    Each waiting part costs, and a full buffer scraps one.
    """

    EPISODES = 200
    EVENTS = 5
    CHOICES: ClassVar = [0, 1]
    SHAPE = (31, 26, 26)
    START = (8, 8, 8)
    RATES = np.array([0.9, 0.9, 2.0, 1.0])  # two arrivals, the saw, the lathe
    observation_space = make_box(0, 30, (3,))  # parts before the saw for the lathe, at the lathe, for the saw alone
    action_space = spaces.Discrete(2)

    @staticmethod
    def apply_event(state: tuple[int, ...], choice: int, kind: int) -> tuple[tuple[int, ...], float]:
        first, second, third = state
        cost = 1.5 * first + second + third
        if (kind == 0 and first == 30) or (kind == 1 and third == 25):
            return state, cost + 1500
        if kind == 0:
            return (first + 1, second, third), cost
        if kind == 1:
            return (first, second, third + 1), cost
        if kind == 3:
            return (first, max(second - 1, 0), third), cost
        if first and second < 25 and (choice == 0 or not third):
            return (first - 1, second + 1, third), cost
        return (first, second, max(third - 1, 0)), cost

    def naive(self, obs: Array) -> int:
        """Serve the longer queue."""
        return int(obs[2] > obs[0])


class Deliveries(Task):
    """Choose a van's next stop among 20 to 40 customers, or the depot (0) to reload. The reward is minus kilometres."""

    STEPS = 100
    EPISODES = 400
    CAPACITY = 35
    observation_space = spaces.Dict(
        stops=make_box(0, 100, (41, 5)),  # east, north, parcels, km from the van, km from the depot; zeros when done
        van=make_box(0, 100, (3,)),  # east, north, parcels on board
    )
    action_space = spaces.Discrete(41)

    def count_places(self, rng: np.random.Generator) -> int:
        """Sample the number of customers, plus one for the depot."""
        return int(rng.integers(21, 42))

    def begin(self, rng: np.random.Generator) -> None:
        size = self.count_places(rng)
        rows = self.action_space.n
        self.at = 0
        self.load = self.CAPACITY
        self.places = rng.uniform(0, 30, (rows, 2))
        self.km = np.hypot(*(self.places.T[:, None] - self.places.T[:, :, None]))
        self.table = np.zeros((rows, 5), np.float32)
        self.table[:size] = np.column_stack([self.places, rng.integers(1, 10, rows), self.km[0], self.km[0]])[:size]
        self.table[0, 2] = 0
        self.open = np.arange(rows) < size
        self.left = size - 1

    def observe(self) -> dict[str, Array]:
        self.table[:, 3] = self.km[self.at] * self.open
        return {"stops": self.table.copy(), "van": np.array([*self.places[self.at], self.load], np.float32)}

    def action_masks(self) -> Array:
        mask = self.open & (self.table[:, 2] <= self.load)
        mask[0] = self.at != 0 or not self.left
        return mask

    def advance(self, action: int) -> tuple[float, bool]:
        if not self.action_masks()[action]:
            return -50, False
        km = self.km[self.at, action]
        self.at = int(action)
        if not action:
            self.load = self.CAPACITY
            return -km, not self.left
        self.load -= int(self.table[action, 2])
        self.table[action] = 0
        self.open[action] = False
        self.left -= 1
        return -km, False

    def merge_routes(self, km: Array, parcels: list[float], shape: float) -> list[list[int]]:
        """Join routes at their ends, in the order of the savings."""
        routes = {i: [i] for i in range(1, len(km))}
        first, second = np.triu_indices(len(km) - 1, 1) + np.ones((2, 1), int)
        order = np.argsort(shape * km[first, second] - km[0, first] - km[0, second])
        for i, j in zip(first[order].tolist(), second[order].tolist(), strict=True):
            one = routes[i]
            two = routes[j]
            if one is two or i not in (one[0], one[-1]) or j not in (two[0], two[-1]):
                continue
            if sum(parcels[k] for k in one + two) <= self.CAPACITY:
                joined = (one if one[-1] == i else one[::-1]) + (two if two[0] == j else two[::-1])
                routes.update(dict.fromkeys(joined, joined))
        return [[0, *route, 0] for i, route in routes.items() if route[0] == i]

    def plan_tour(self, km: Array, parcels: list[float], shape: float) -> list[int]:
        tour = [0]
        table = km.tolist()
        for route in self.merge_routes(km, parcels, shape):
            for _, (i, j) in itertools.product(range(3), itertools.combinations(range(1, len(route) - 1), 2)):
                before, after = route[i - 1], route[j + 1]
                reversed_km = table[before][route[j]] + table[route[i]][after]
                if reversed_km < table[before][route[i]] + table[route[j]][after] - 1e-6:
                    route[i : j + 1] = route[i : j + 1][::-1]
            tour += route[1:]
        return tour

    def reference(self, obs: dict[str, Array]) -> int:
        """The best of four tours by the savings algorithm, each improved by 2-opt."""
        if self.memo is None:
            stops = obs["stops"][: 1 + np.count_nonzero(obs["stops"][:, 2])]
            km = np.linalg.norm(stops[:, None, :2] - stops[:, :2], axis=2)
            tours = [self.plan_tour(km, stops[:, 2].tolist(), shape) for shape in (0.6, 1, 1.3, 1.7)]
            self.memo = min(tours, key=lambda tour: km[tour[:-1], tour[1:]].sum())[1:]
        return self.memo.pop(0)

    def naive(self, obs: dict[str, Array]) -> int:
        """The nearest customer whose parcels are on board."""
        parcels = obs["stops"][:, 2]
        return int(np.argmin(np.where((parcels > 0) & (parcels <= obs["van"][2]), obs["stops"][:, 3], np.inf)))


class CarPark(Task):
    """Set the power of 20 chargers (kW) from 6:00 to 22:00, under a time-of-use tariff.

    A site limit scales them down. Energy that is missing at a car's stated departure costs 1 euro a kWh.
    """

    STEPS = 96
    EPISODES = 150
    FINITE = True
    POWER = 6.6
    SITE = 55.0
    HOURS = 1 / 6
    RESERVE = 0.3
    SLOPE = 0.02
    TARIFF = np.repeat([18, 34, 38, 30, 20, 12, 10, 10, 14, 22, 36, 46, 48, 40, 26, 18], 6) / 100
    observation_space = spaces.Dict(
        cars=make_box(0, 100, (20, 3)),  # plugged in, kWh wanted, hours until it leaves
        site=make_box(0, 24, (2,)),  # the hour, euros a kWh
    )
    action_space = make_box(0, 6.6, (20,))

    def begin(self, rng: np.random.Generator) -> None:
        come = np.clip(rng.normal([[15], [50]], [[8], [12]], (2, 20)), 0, 80).astype(int)
        stay = rng.integers([[10], [8]], [[60], [40]], (2, 20))
        come[1] = np.maximum(come[1], come[0] + stay[0] + 1)
        go = np.minimum(come + stay, self.STEPS)
        need = np.minimum(rng.uniform(0.2, 0.8, (2, 20)) * (go - come) * self.POWER * self.HOURS, 40)
        self.arrivals: list[list[tuple[int, float, int]]] = [[] for _ in range(self.STEPS + 1)]
        for visit, charger in np.argwhere((rng.random((2, 20)) < 0.9) & (come < 88)):
            self.arrivals[come[visit, charger]].append((charger, need[visit, charger], go[visit, charger]))
        self.need = np.zeros(20)
        self.go = np.zeros(20, int)
        self.plug_in(0)

    def plug_in(self, t: int) -> None:
        for charger, need, go in self.arrivals[t]:
            self.need[charger] = need
            self.go[charger] = go

    def observe(self) -> dict[str, Array]:
        cars = np.empty((20, 3), np.float32)
        cars[:, 0] = self.go > self.t
        cars[:, 1] = self.need
        cars[:, 2] = np.maximum(self.go - self.t, 0) * self.HOURS
        return {"cars": cars, "site": np.array([6 + self.t * self.HOURS, self.TARIFF[min(self.t, 95)]], np.float32)}

    def advance(self, action: Array) -> tuple[float, bool]:
        kwh = np.minimum(np.minimum(np.maximum(action, 0), self.POWER) * self.HOURS, self.need)
        asked = kwh.sum()
        given = min(asked, self.SITE * self.HOURS)
        self.need = np.maximum(self.need - kwh * (given / max(asked, 1e-9)), 0)
        leaving = self.go == self.t + 1
        missing = self.need @ leaving
        self.need[leaving] = 0
        self.plug_in(self.t + 1)
        return -self.TARIFF[self.t] * given - missing, False

    def reference(self, obs: dict[str, Array]) -> Array:
        """Plan at each step: by least laxity, each car books its cheapest slots; some room is kept for later cars."""
        t = round((obs["site"][0] - 6) / self.HOURS)
        need = obs["cars"][:, 1] / self.HOURS
        slots = np.rint(obs["cars"][:, 2] / self.HOURS).astype(int)
        power = np.zeros(20, np.float32)
        cheapest = np.argsort(self.TARIFF[t:], kind="stable")
        room = self.SITE * np.maximum(self.RESERVE, 1 - self.SLOPE * np.arange(len(cheapest)))
        for car in sorted(np.flatnonzero(need > 1e-4), key=lambda car: slots[car] - need[car] / self.POWER):
            own = cheapest[cheapest < slots[car]]
            free = np.minimum(room[own], self.POWER)
            booked = np.minimum(free, np.maximum(need[car] - free.cumsum() + free, 0))
            room[own] -= booked
            power[car] = booked[own.argmin()]
        return power

    def naive(self, obs: dict[str, Array]) -> Array:
        """Charge every car at once."""
        return np.full(20, self.POWER, np.float32)


class Expansion(DrivenLevel):
    """Each month of 20 years, order a plant of 0, 20, 50, 100 or 200 t a day. It opens 24 months later.

    Demand is a geometric Brownian motion, and building costs grow as size^0.6. Rewards are dollars.
    """

    STEPS = 240
    EPISODES = 300
    LEAD = 24
    MEMORY = 1.0
    SHOCK = 0.025
    TREND = 0.005
    MARGIN = 12_000.0
    UPKEEP = 2500.0
    PRICE = 1.5e6
    LEVELS = np.linspace(100, 1100, 101)
    DRIVERS = np.linspace(-1.4, 1.4, 95)
    CHOICES = np.array([0, 20, 50, 100, 200.0])
    GAUSS_HERMITE = ((-2.857, 0.01126), (-1.3556, 0.22208), (0, 0.53332), (1.3556, 0.22208), (2.857, 0.01126))
    observation_space = make_box(0, np.inf, (7,))  # the month, demand, capacity, and what opens in four half-years
    action_space = spaces.Discrete(5)

    def begin(self, rng: np.random.Generator) -> None:
        drivers = rng.normal(0, 0.1) + rng.normal(0, self.SHOCK, self.STEPS + 1).cumsum()
        self.demand = (100 * np.exp(drivers + self.TREND * np.arange(self.STEPS + 1))).tolist()
        self.capacity = 110.0
        self.coming = [0.0] * self.LEAD

    def observe(self) -> Array:
        halves = [sum(self.coming[i : i + 6]) for i in range(0, self.LEAD, 6)]
        return np.array([self.t, self.demand[self.t], self.capacity, *halves], np.float32)

    def advance(self, action: int) -> tuple[float, bool]:
        size = float(self.CHOICES[action])
        self.coming.append(size)
        self.capacity += self.coming.pop(0)
        sold = min(self.capacity, self.demand[self.t])
        return self.MARGIN * sold - self.UPKEEP * self.capacity - self.PRICE * size**0.6, False

    @classmethod
    def compute_known_reward(cls, t: int, driver: Any, level: Any, choice: Any) -> Any:
        """The level counts what is being built, so it decides the profit of the month in which this order opens."""
        profit = 0.0
        if t + cls.LEAD < cls.STEPS:
            for node, weight in cls.GAUSS_HERMITE:
                demand = 100 * np.exp(driver + cls.TREND * (t + cls.LEAD) + node * cls.SHOCK * math.sqrt(cls.LEAD))
                profit = profit + weight * cls.MARGIN * np.minimum(level + choice, demand)
            profit = profit - cls.UPKEEP * (level + choice)
        return profit - cls.PRICE * choice**0.6

    @classmethod
    def compute_outcome(cls, t: int, driver: Any, level: Any, choice: Any) -> tuple[Any, Any, Any]:
        return level + choice, 0.0, True

    def reference(self, obs: Array) -> int:
        """Stochastic dynamic programming."""
        t = int(obs[0])
        return self.find_best_choice(t, math.log(obs[1] / 100) - self.TREND * t, obs[2:].sum())

    def naive(self, obs: Array) -> int:
        """Order the smallest plant when demand exceeds all that is built or ordered, except in the last five years."""
        return int(obs[1] > obs[2:].sum() and obs[0] < 180)
