"""The test tasks for the families of development_control.py. No default and no portfolio may be chosen by them."""

from __future__ import annotations

import heapq
import math
from functools import cache
from typing import Any

import numpy as np
from gymnasium import spaces

from benchmarks.learning.demanding.methods import DelayedPlant, DrivenLevel, LinearModel, compute_lqr_gain
from benchmarks.learning.demanding.task import Array, Task, clip, make_box, sample_autoregression


class Drone(Task):
    """Keep a planar drone of 1 kg over a circling mark by the thrusts of two rotors (N). The cost is in cm².

    The plant is unstable, and gusts push it.
    """

    STEPS = 200
    EPISODES = 200
    DT = 0.04
    GRAVITY = 9.81
    TORQUE = 12.0  # rad/s² for each newton of difference
    EFFORT = 4.0
    ROOM = 5.0  # walls, in metres from the centre
    observation_space = spaces.Dict(
        drone=make_box(-np.inf, np.inf, (6,)),  # east, its speed, roll, its rate, height, its speed
        mark=make_box(-np.inf, np.inf, (3,)),  # east, height, rad/s
    )
    action_space = make_box(0, 10, (2,))

    def begin(self, rng: np.random.Generator) -> None:
        self.radius, self.pace, self.phase = rng.uniform([0.3, 0.6, 0], [0.9, 1.5, 2 * np.pi]).tolist()
        east, up = self.locate_mark(0)
        on_mark = np.array([east, -self.pace * up, 0, 0, up, self.pace * east])
        self.state = (on_mark + rng.normal(0, 0.03, 6)).tolist()
        self.gusts = rng.normal(0, 0.012, (self.STEPS, 2)).tolist()

    def locate_mark(self, t: int) -> tuple[float, float]:
        angle = self.phase + self.pace * self.DT * t
        return self.radius * math.cos(angle), self.radius * math.sin(angle)

    def observe(self) -> dict[str, Array]:
        return {"drone": np.float32(self.state), "mark": np.float32([*self.locate_mark(self.t), self.pace])}

    def move_within_walls(self, place: float, speed: float, acceleration: float, gust: float) -> tuple[float, float]:
        place += speed * self.DT + acceleration * self.DT**2 / 2
        if abs(place) > self.ROOM:
            return math.copysign(self.ROOM, place), 0.0
        return place, speed + acceleration * self.DT + gust

    def advance(self, action: Array) -> tuple[float, bool]:
        left = clip(float(action[0]), 0, 10)
        right = clip(float(action[1]), 0, 10)
        east, east_speed, roll, rate, up, up_speed = self.state
        thrust = left + right
        spin = self.TORQUE * (left - right)
        tilt = roll + rate * self.DT / 2
        east_gust, up_gust = self.gusts[self.t]
        east, east_speed = self.move_within_walls(east, east_speed, thrust * math.sin(tilt), east_gust)
        up, up_speed = self.move_within_walls(up, up_speed, thrust * math.cos(tilt) - self.GRAVITY, up_gust)
        roll = math.remainder(roll + rate * self.DT + spin * self.DT**2 / 2, math.tau)
        rate = clip(rate + spin * self.DT, -20, 20)
        self.state = [east, east_speed, roll, rate, up, up_speed]
        mark_east, mark_up = self.locate_mark(self.t + 1)
        error = 1e4 * ((east - mark_east) ** 2 + (up - mark_up) ** 2)
        return -error - self.EFFORT * ((thrust - self.GRAVITY) ** 2 + (left - right) ** 2), False

    @classmethod
    @cache
    def compute_gains(cls) -> tuple[Array, Array]:
        """Compute the gains of the difference of the thrusts, and of their sum."""
        dt = cls.DT
        g = cls.GRAVITY
        effort = np.array([[cls.EFFORT]])
        a = np.array(
            [[1, dt, g * dt**2 / 2, g * dt**3 / 4], [0, 1, g * dt, g * dt**2 / 2], [0, 0, 1, dt], [0, 0, 0, 1]]
        )
        b = np.array([[0], [0], [dt**2 / 2], [dt]])
        lateral = compute_lqr_gain(a, cls.TORQUE * b, np.diag([1e4, 0, 0, 0]), effort)
        vertical = compute_lqr_gain(a[2:, 2:], b[2:], np.diag([1e4, 0]), effort)
        return lateral[0], vertical[0]

    def mix_thrusts(self, thrust: float, difference: float) -> Array:
        return np.clip([(thrust + difference) / 2, (thrust - difference) / 2], 0, 10).astype(np.float32)

    def reference(self, obs: dict[str, Array]) -> Array:
        """LQR about the trajectory that follows the mark exactly."""
        east, up, pace = obs["mark"].tolist()
        lateral, vertical = self.compute_gains()
        lift = self.GRAVITY - pace**2 * up
        roll = math.atan2(-(pace**2) * east, lift)
        wanted = np.array([east, -pace * up, roll, pace**3 * up / lift, up, pace * east])
        error = obs["drone"] - wanted
        thrust = lift / math.cos(roll) - vertical @ error[4:]
        return self.mix_thrusts(thrust, -(pace**2) * roll / self.TORQUE - lateral @ error[:4])

    def naive(self, obs: dict[str, Array]) -> Array:
        """A PD loop for the height, and two nested ones for the position."""
        east, east_speed, roll, rate, up, up_speed = obs["drone"].tolist()
        mark_east, mark_up, pace = obs["mark"].tolist()
        wanted_roll = clip(1.6 * (mark_east - east) + 0.7 * (-pace * mark_up - east_speed), -0.5, 0.5)
        thrust = self.GRAVITY + 25 * (mark_up - up) + 8 * (pace * mark_east - up_speed)
        return self.mix_thrusts(thrust, (200 * (wanted_roll - roll) - 22 * rate) / self.TORQUE)


class PaperMachine(DelayedPlant):
    """Hold the basis weight (g/m²), ash (%) and moisture (%) of paper by stock (l/s), filler (l/s) and steam (bar).

    The scanner is noisy and 3 to 6 steps away, the inputs are coupled, and the stock's consistency drifts unseen.
    """

    STEPS = 200
    EPISODES = 150
    MOVE_COST = 3.0
    NOMINAL = np.array([50.0, 6.0, 4.0])
    GRADE = np.array([80.0, 12.0, 7.0] * 2)
    NOISE = np.array([0.3, 0.15, 0.15, 1e-4, 1e-4, 1e-4])
    # output, gain, lag, and the state that holds the delayed input
    PATHS = (
        (0, 1.5, 5, 14),
        (0, 1.0, 9, 20),
        (0, 1.0, 5, 24),
        (1, -0.3, 5, 14),
        (1, 1.6, 12, 20),
        (2, 0.7, 6, 14),
        (2, 0.3, 9, 20),
        (2, -2.5, 15, 23),
        (2, 0.5, 6, 24),
    )
    observation_space = spaces.Dict(
        scanner=make_box(-np.inf, np.inf, (3,)),
        set_points=make_box(0, 100, (3,)),
        valves=make_box(0, 100, (3,)),
    )
    action_space = make_box([45, 4, 2], [55, 8, 6])

    @classmethod
    @cache
    def get_model(cls) -> LinearModel:
        """States: 0-8 the lags, 9-14 past stock, 15-20 past filler, 21-23 past steam, 24 drift, 25-27 set points."""
        a = np.zeros((28, 28))
        b = np.zeros((28, 3))
        rows = np.eye(28)
        outputs = np.zeros((3, 28))
        for i, (output, gain, lag, source) in enumerate(cls.PATHS):
            a[i, i] = math.exp(-1 / lag)
            a[i, source] = gain * (1 - a[i, i])
            outputs[output, i] = 1
        for i in set(range(10, 24)) - {15, 21}:
            a[i, i - 1] = 1
        b[9, 0] = b[15, 1] = b[21, 2] = 1
        a[24, 24] = 0.98
        a[25, 25] = a[26, 26] = a[27, 27] = 0.999
        variances = np.zeros(28)
        variances[24:] = 0.2**2, 0.05, 0.05, 0.05
        return LinearModel(a, b, np.vstack([outputs, rows[25:]]), outputs - rows[25:], rows[[9, 15, 21]], variances)

    def begin(self, rng: np.random.Generator) -> None:
        self.x = np.zeros(28)
        self.valves = self.NOMINAL
        self.drift = rng.normal(0, 0.2, self.STEPS)
        self.noise = rng.normal(0, self.NOISE * [1, 1, 1, 0, 0, 0], (self.STEPS + 1, 6))
        grades = np.cumsum(rng.random(self.STEPS + 1) < 1 / 70)
        self.set_points = rng.uniform([-2, -1, -0.5], [2, 1, 0.5], (grades[-1] + 1, 3))[grades]
        self.x[25:] = self.set_points[0]

    def observe(self) -> dict[str, Array]:
        readings = np.float32(self.GRADE + self.get_model().measured @ self.x + self.noise[self.t])
        return {"scanner": readings[:3], "set_points": readings[3:], "valves": np.float32(self.valves)}

    def advance(self, action: Array) -> tuple[float, bool]:
        model = self.get_model()
        valves = self.clip_inputs(action)
        self.x = model.a @ self.x + model.b @ (valves - self.NOMINAL)
        self.x[24] += self.drift[self.t]
        error = model.errors @ self.x
        move = valves - self.valves
        self.valves = valves
        self.x[25:] = self.set_points[self.t + 1]
        return -error @ error - self.MOVE_COST * move @ move, False

    def reference(self, obs: dict[str, Array]) -> Array:
        """LQG control."""
        return self.control_by_lqg(np.concatenate([obs["scanner"], obs["set_points"]]) - self.GRADE, obs["valves"])

    def naive(self, obs: dict[str, Array]) -> Array:
        """Three PI loops, each tuned for its own lag and dead time."""
        error = obs["set_points"] - obs["scanner"]
        self.memo = error if self.memo is None else error + self.memo
        valves = self.NOMINAL + np.array([0.28, 0.5, -0.7]) * (error + self.memo / [7, 12, 15])
        return self.clip_inputs(valves).astype(np.float32)


class Tickets(Task):
    """Price 60 seats on each of 100 days. Late customers pay more. The return depends mostly on the flight's demand."""

    STEPS = 100
    EPISODES = 1_000
    FINITE = True
    SEATS = 60
    FARES = np.arange(60, 460, 25.0)
    MARKETS = (0.8, 1.3, 2.0, 3.0, 4.5)  # customers a day
    MAX_CUSTOMERS = 16
    observation_space = spaces.Tuple([make_box(0, 100, (2,)), spaces.Discrete(5)])  # the day, free seats; the market
    action_space = spaces.Discrete(16)

    @staticmethod
    def compute_mean_budget(t: Any) -> Any:
        return 90 + 130 * (t / 100) ** 2

    def begin(self, rng: np.random.Generator) -> None:
        self.market = int(rng.integers(5))
        self.seats = self.SEATS
        customers = rng.poisson(self.MARKETS[self.market], self.STEPS)
        means = self.compute_mean_budget(np.arange(self.STEPS))[:, None]
        budgets = rng.exponential(means, (self.STEPS, self.MAX_CUSTOMERS))
        budgets *= np.arange(self.MAX_CUSTOMERS) < customers[:, None]
        self.buyers = (budgets[:, None, :] >= self.FARES[:, None]).sum(2).tolist()

    def observe(self) -> tuple[Array, int]:
        return np.float32([self.t, self.seats]), self.market

    def advance(self, action: int) -> tuple[float, bool]:
        sold = min(self.seats, self.buyers[self.t][action])
        self.seats -= sold
        return sold * self.FARES[action], not self.seats

    @classmethod
    @cache
    def compute_best_fares(cls, market: int) -> Array:
        """Compute the index of the best fare for each day and number of free seats."""
        buyers = np.arange(cls.MAX_CUSTOMERS + 1)
        factorials = np.array([math.factorial(count) for count in buyers], float)
        seats = np.arange(cls.SEATS + 1)[:, None, None]
        sold = np.minimum(seats, buyers)
        values = np.zeros(cls.SEATS + 1)
        best = np.zeros((cls.STEPS, cls.SEATS + 1), int)
        for t in reversed(range(cls.STEPS)):
            rates = cls.MARKETS[market] * np.exp(-cls.FARES / cls.compute_mean_budget(t))[:, None]
            probabilities = np.exp(-rates) * rates**buyers / factorials
            q_values = (probabilities * (sold * cls.FARES[:, None] + values[seats - sold])).sum(2)
            best[t] = q_values.argmax(1)
            values = q_values.max(1)
        return best

    def reference(self, obs: tuple[Array, int]) -> int:
        """The optimal policy, by dynamic programming."""
        return int(self.compute_best_fares(obs[1])[int(obs[0][0]), int(obs[0][1])])

    def naive(self, obs: tuple[Array, int]) -> int:
        """The best constant fare for each market."""
        return (3, 3, 4, 6, 8)[obs[1]]


class Island(DrivenLevel):
    """Run 0 to 3 diesel generators in each hour of a week, beside wind and a battery of 1,200 kWh.

    Fuel costs euros, and a full battery wastes wind. A blackout costs 60,000 and ends the episode.
    """

    STEPS = 168
    EPISODES = 500
    MEMORY = 0.85
    SHOCK = math.sqrt(1 - 0.85**2)
    FULL = 1200.0
    LEVELS = np.linspace(0, 1200, 61)
    DRIVERS = np.linspace(-4.5, 4.5, 61)
    CHOICES = np.array([0, 110, 220, 330.0])  # kW
    observation_space = spaces.Dict(
        battery=make_box(0, 1200, (1,)),
        hour=make_box(0, 168, (1,)),
        load=make_box(0, 500, (1,)),
        wind=make_box(0, 700, (1,)),
    )
    action_space = spaces.Discrete(4)

    @staticmethod
    def compute_load(t: int) -> float:
        return 290 - 130 * math.cos(math.tau * (t - 5) / 24)

    @staticmethod
    def compute_wind(driver: Any) -> Any:
        return 700 / (1 + np.exp(0.7 - 1.3 * driver))

    @classmethod
    def compute_outcome(cls, t: int, driver: Any, level: Any, choice: Any) -> tuple[Any, Any, Any]:
        level = np.minimum(level + choice + cls.compute_wind(driver) - cls.compute_load(t), cls.FULL)
        return level, -0.3 * choice - 60_000 * (level < 0), level >= 0

    def begin(self, rng: np.random.Generator) -> None:
        self.level = rng.uniform(500, 1000)
        self.drivers = sample_autoregression(rng, self.STEPS + 1, self.MEMORY)

    def observe(self) -> dict[str, Array]:
        values = [max(self.level, 0), self.t, self.compute_load(self.t), self.compute_wind(self.drivers[self.t])]
        return dict(zip(self.observation_space, np.float32(values)[:, None], strict=True))

    def advance(self, action: int) -> tuple[float, bool]:
        driver = self.drivers[self.t + 1]
        self.level, reward, alive = self.compute_outcome(self.t, driver, self.level, self.CHOICES[action])
        return reward, not alive

    def reference(self, obs: dict[str, Array]) -> int:
        """Stochastic dynamic programming."""
        driver = (0.7 - math.log(700 / obs["wind"][0] - 1)) / 1.3
        return self.find_best_choice(int(obs["hour"][0]), driver, obs["battery"][0])

    def naive(self, obs: dict[str, Array]) -> int:
        """Cover what the wind does not, and steer for a battery that is two thirds full."""
        wanted = obs["load"][0] - obs["wind"][0] + 0.5 * (800 - obs["battery"][0])
        return int(clip(round(wanted / 110), 0, 3))


class Rover(Task):
    """Drive across a generated map of 12 x 12 cells to a goal. Climbing, sand and rocks cost energy (Wh).

    The observation is the map with five float channels: height in metres, sand, rocks, the rover and the goal.
    """

    STEPS = 60
    EPISODES = 400
    SIZE = 12
    MOVES = ((0, 0), (-1, 0), (1, 0), (0, -1), (0, 1))
    observation_space = make_box(-20, 20, (12, 12, 5))
    action_space = spaces.Discrete(5)

    def sample_field(self, rng: np.random.Generator, width: float) -> Array:
        """Sample a smooth field with mean 0 and deviation 1."""
        cells = np.arange(self.SIZE)
        blur = np.exp(-0.5 * ((cells[:, None] - cells) / width) ** 2)
        field = blur @ rng.standard_normal((self.SIZE, self.SIZE)) @ blur
        return (field - field.mean()) / field.std()

    def begin(self, rng: np.random.Generator) -> None:
        self.map = np.zeros((self.SIZE, self.SIZE, 5), np.float32)
        self.map[..., 0] = 1.5 * self.sample_field(rng, 2.0)
        self.map[..., 1] = np.clip(self.sample_field(rng, 1.2), 0, 1)
        self.map[..., 2] = np.clip(2 * self.sample_field(rng, 0.7) - 1, 0, 1)
        self.at = self.goal = (0, 0)
        while self.count_moves(self.at, self.goal) < 10:
            self.at, self.goal = map(tuple, rng.integers(self.SIZE, size=(2, 2)).tolist())
        self.map[(*self.goal, 4)] = 1

    @staticmethod
    def count_moves(start: tuple[int, ...], end: tuple[int, ...]) -> int:
        return abs(start[0] - end[0]) + abs(start[1] - end[1])

    @staticmethod
    def compute_energy(cells: Any, start: tuple[int, ...], end: tuple[int, ...]) -> float:
        if start == end:
            return 0.5
        height, sand, rocks = cells[end[0]][end[1]][:3]
        return 1 + 2 * max(0, height - cells[start[0]][start[1]][0]) + 5 * sand + 15 * rocks

    def apply_move(self, at: tuple[int, ...], action: int) -> tuple[int, ...]:
        down, right = self.MOVES[action]
        return int(clip(at[0] + down, 0, self.SIZE - 1)), int(clip(at[1] + right, 0, self.SIZE - 1))

    def observe(self) -> Array:
        obs = self.map.copy()
        obs[(*self.at, 3)] = 1
        return obs

    def advance(self, action: int) -> tuple[float, bool]:
        start = self.at
        self.at = self.apply_move(start, action)
        progress = self.count_moves(start, self.goal) - self.count_moves(self.at, self.goal)
        arrived = self.at == self.goal
        return 2 * progress + 60 * arrived - self.compute_energy(self.map, start, self.at), arrived

    def locate(self, obs: Array, channel: int) -> tuple[int, ...]:
        return divmod(int(obs[..., channel].argmax()), self.SIZE)

    def reference(self, obs: Array) -> int:
        """The path of least energy, by Dijkstra's algorithm."""
        if self.memo is None:
            cells = obs.tolist()
            goal = self.locate(obs, 4)
            frontier: list[tuple[float, tuple[int, ...], list[int]]] = [(0.0, self.locate(obs, 3), [])]
            reached = set()
            while goal not in reached:
                energy, at, self.memo = heapq.heappop(frontier)
                if at in reached:
                    continue
                reached.add(at)
                for action in range(1, 5):
                    end = self.apply_move(at, action)
                    heapq.heappush(frontier, (energy + self.compute_energy(cells, at, end), end, [*self.memo, action]))
        return self.memo.pop(0)

    def naive(self, obs: Array) -> int:
        """The cheaper of the moves towards the goal."""
        at = self.locate(obs, 3)
        goal = self.locate(obs, 4)
        ends = {action: self.apply_move(at, action) for action in range(1, 5)}
        closer = [action for action, end in ends.items() if self.count_moves(end, goal) < self.count_moves(at, goal)]
        return min(closer, key=lambda action: self.compute_energy(obs, at, ends[action]))
