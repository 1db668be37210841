"""The development tasks with continuous control of a plant, a position or a robot."""

from __future__ import annotations

import math
from functools import cache
from typing import Any

import numpy as np
from gymnasium import spaces

from benchmarks.learning.demanding.methods import DelayedPlant, DrivenLevel, LinearModel, compute_lqr_gain
from benchmarks.learning.demanding.task import Array, Task, clip, make_box, sample_autoregression


class BallBeam(Task):
    """Make a ball follow a swinging mark by the beam's angular acceleration (rad/s²). The cost is in mm²."""

    STEPS = 200
    EPISODES = 300
    DT = 0.05
    PULL = 9.81 * 5 / 7  # on a solid ball that rolls
    EFFORT = 5.0
    observation_space = make_box(-np.inf, np.inf, (7,))  # ball m, m/s; beam rad, rad/s; mark m, m/s, rad/s
    action_space = make_box(-15, 15, (1,))

    def begin(self, rng: np.random.Generator) -> None:
        self.swing, self.pace, self.phase = rng.uniform([0.1, 0.8, 0], [0.35, 2.0, 2 * np.pi]).tolist()
        place, speed = self.locate_mark(0)
        self.state = (np.array([place, speed, 0, 0]) + rng.normal(0, [0.02, 0.02, 0.02, 0.05])).tolist()
        self.bumps = rng.normal(0, 0.004, self.STEPS).tolist()

    def locate_mark(self, t: int) -> tuple[float, float]:
        angle = self.phase + self.pace * self.DT * t
        return self.swing * math.sin(angle), self.swing * self.pace * math.cos(angle)

    def observe(self) -> Array:
        return np.array([*self.state, *self.locate_mark(self.t), self.pace], np.float32)

    def advance(self, action: Array) -> tuple[float, bool]:
        push = clip(float(action[0]), -15, 15)
        dt = self.DT
        place, speed, tilt, turn = self.state
        acceleration = 5 / 7 * place * turn**2 - self.PULL * math.sin(tilt + turn * dt / 2)
        place = place + speed * dt + acceleration * dt**2 / 2
        speed = speed + acceleration * dt + self.bumps[self.t]
        tilt = tilt + turn * dt + push * dt**2 / 2
        turn = turn + push * dt
        if abs(place) > 1:
            place = math.copysign(1, place)
            speed = 0.0
        if abs(tilt) > 0.6:
            tilt = math.copysign(0.6, tilt)
            turn = 0.0
        self.state = [place, speed, tilt, turn]
        error = 1000 * (place - self.locate_mark(self.t + 1)[0])
        return -(error**2) - self.EFFORT * push**2, False

    @classmethod
    @cache
    def compute_gain(cls) -> Array:
        dt = cls.DT
        k = cls.PULL
        a = [[1, dt, -k * dt**2 / 2, -k * dt**3 / 4], [0, 1, -k * dt, -k * dt**2 / 2], [0, 0, 1, dt], [0, 0, 0, 1]]
        b = [[0], [0], [dt**2 / 2], [dt]]
        return compute_lqr_gain(np.array(a), np.array(b), np.diag([1e6, 0, 0, 0]), np.array([[cls.EFFORT]]))[0]

    def reference(self, obs: Array) -> Array:
        """LQR about the trajectory that follows the mark exactly."""
        place, speed, pace = obs[4:]
        ratio = pace**2 / self.PULL
        feedforward = -ratio * pace**2 * (place + speed * self.DT / 2)
        error = obs[:4] - [place, speed, ratio * place, ratio * speed]
        return np.float32([clip(feedforward - self.compute_gain() @ error, -15, 15)])

    def naive(self, obs: Array) -> Array:
        """Two nested PD loops, with the tilt that the mark's acceleration asks for."""
        tilt = clip(obs[6] ** 2 * obs[4] / self.PULL + 1.5 * (obs[0] - obs[4]) + 0.8 * (obs[1] - obs[5]), -0.4, 0.4)
        return np.float32([clip(200 * (tilt - obs[2]) - 22 * obs[3], -15, 15)])


class Distillation(DelayedPlant):
    """Hold a column's top and bottom compositions (mol %) by reflux and steam (lb/min); a step is a minute.

    The analysers are noisy, and the feed is not measured. Gains, lags and dead times are the Wood-Berry model's.
    """

    STEPS = 200
    EPISODES = 200
    MOVE_COST = 30.0
    NOMINAL = np.array([1.95, 1.71])
    PURITY = np.array([96.25, 0.5] * 2)
    NOISE = np.array([0.12, 0.12, 1e-4, 1e-4])
    observation_space = make_box(-np.inf, np.inf, (6,))  # two readings, two set points, the last reflux and steam
    action_space = make_box([1.55, 1.41], [2.35, 2.01])

    @classmethod
    @cache
    def get_model(cls) -> LinearModel:
        """States: 0-5 the lags, 6-12 past reflux, 13-15 past steam, 16-23 past feed, 24-25 the set points."""
        a = np.zeros((26, 26))
        b = np.zeros((26, 2))
        rows = np.eye(26)
        top = [(12.8, 16.7, 6), (-18.9, 21, 15), (3.8, 14.9, 23)]
        bottom = [(6.6, 10.9, 12), (-19.4, 14.4, 15), (4.9, 13.2, 18)]
        for i, (gain, lag, source) in enumerate(top + bottom):
            a[i, i] = math.exp(-1 / lag)
            a[i, source] = gain * (1 - math.exp(-1 / lag))
        for i in set(range(7, 24)) - {13, 16}:
            a[i, i - 1] = 1
        b[6, 0] = b[13, 1] = 1
        a[16, 16] = 0.985
        a[24, 24] = a[25, 25] = 0.999
        outputs = np.array([rows[:3].sum(0), rows[3:6].sum(0)])
        variances = np.zeros(26)
        variances[[16, 24, 25]] = 0.015**2, 0.01, 0.01
        return LinearModel(a, b, np.vstack([outputs, rows[24:]]), outputs - rows[24:], rows[[6, 13]], variances)

    def begin(self, rng: np.random.Generator) -> None:
        self.x = np.zeros(26)
        self.flows = self.NOMINAL
        self.feed = rng.normal(0, 0.015, self.STEPS)
        self.noise = rng.normal(0, self.NOISE * [1, 1, 0, 0], (self.STEPS + 1, 4))
        changes = np.cumsum(rng.random(self.STEPS + 1) < 1 / 50)
        self.set_points = rng.uniform([-0.75, -0.2], [0.75, 0.4], (changes[-1] + 1, 2))[changes]
        self.x[24:] = self.set_points[0]

    def observe(self) -> Array:
        readings = self.PURITY + self.get_model().measured @ self.x + self.noise[self.t]
        return np.concatenate([readings, self.flows], dtype=np.float32)

    def advance(self, action: Array) -> tuple[float, bool]:
        model = self.get_model()
        flows = self.clip_inputs(action)
        self.x = model.a @ self.x + model.b @ (flows - self.NOMINAL)
        self.x[16] += self.feed[self.t]
        error = model.errors @ self.x
        move = flows - self.flows
        self.flows = flows
        self.x[24:] = self.set_points[self.t + 1]
        return -error @ error - self.MOVE_COST * move @ move, False

    def reference(self, obs: Array) -> Array:
        """LQG control."""
        return self.control_by_lqg(obs[:4] - self.PURITY, obs[4:])

    def naive(self, obs: Array) -> Array:
        """Two cautious PI loops: reflux for the top, steam for the bottom."""
        error = obs[2:4] - obs[:2]
        self.memo = error if self.memo is None else error + self.memo
        flows = self.NOMINAL + np.array([0.12, -0.06]) * (error + self.memo / [10, 20])
        return self.clip_inputs(flows).astype(np.float32)


class Futures(Task):
    """Hold up to 100 contracts, long or short, on three weak signals that fade at different speeds.

    The reward is the day's dollars minus quadratic costs of risk and of trading.
    """

    STEPS = 250
    EPISODES = 400
    RISK = 4.0
    IMPACT = 40.0
    MEMORY = 0.5 ** (1 / np.array([2.4, 15, 120]))
    EDGE = np.array([130.0, 80.0, -50.0])
    observation_space = make_box(-np.inf, np.inf, (6,))  # three signals, the position, the price, its last change
    action_space = make_box(-100, 100, (1,))

    def begin(self, rng: np.random.Generator) -> None:
        signals = np.array([sample_autoregression(rng, self.STEPS + 1, memory) for memory in self.MEMORY]).T
        self.changes = [0.0, *(signals[:-1] @ self.EDGE + rng.normal(0, 1000, self.STEPS)).tolist()]
        prices = rng.uniform(120_000, 180_000) + np.cumsum(self.changes)
        self.rows = np.column_stack([signals, 0 * prices, prices, self.changes]).astype(np.float32)
        self.position = 0.0

    def observe(self) -> Array:
        self.rows[self.t, 3] = self.position
        return self.rows[self.t].copy()

    def advance(self, action: Array) -> tuple[float, bool]:
        held = clip(float(action[0]), -100, 100)
        traded = held - self.position
        self.position = held
        return held * self.changes[self.t + 1] - self.RISK / 2 * held**2 - self.IMPACT / 2 * traded**2, False

    def reference(self, obs: Array) -> Array:
        """The linear-quadratic optimum: trade part of the way to an aim in which slow signals count for more."""
        curvature = (math.sqrt(self.RISK**2 + 4 * self.RISK * self.IMPACT) - self.RISK) / 2
        keep = self.IMPACT / (self.IMPACT + self.RISK + curvature)
        push = obs[:3] @ (self.EDGE / (1 - keep * self.MEMORY)) / self.IMPACT
        return np.float32([clip(keep * (obs[3] + push), -100, 100)])

    def naive(self, obs: Array) -> Array:
        """Stay out, which is the best constant action. Following the signals without regard to costs loses money."""
        return np.zeros(1, np.float32)


class Reservoir(DrivenLevel):
    """Release up to 500 m³/s through a wet season with lognormal autoregressive inflows.

    A full lake earns more for its water. Overtopping costs 30 million and ends the episode.
    """

    STEPS = 150
    EPISODES = 500
    MEMORY = 0.7
    SHOCK = math.sqrt(1 - 0.7**2)
    FULL = 220.0
    LEVELS = np.linspace(0, 220, 56)
    DRIVERS = np.linspace(-4.5, 5.5, 81)
    CHOICES = np.array([0, 20, 40, 60, 80, 100, 120, 150, 200, 250, 300, 400, 500.0])
    observation_space = make_box(0, np.inf, (3,))  # the storage in hm³, yesterday's inflow in m³/s, the day
    action_space = make_box(0, 500, (1,))

    @staticmethod
    def compute_median_inflow(t: int) -> float:
        return 45 + 75 * math.exp(-(((t - 70) / 30) ** 2))

    @classmethod
    def compute_outcome(cls, t: int, driver: Any, level: Any, choice: Any) -> tuple[Any, Any, Any]:
        release = np.minimum(choice, level / 0.0864)
        euros = 12.7 * np.minimum(release, 120) * (15 + 55 * level / cls.FULL)
        level = level + 0.0864 * (cls.compute_median_inflow(t) * np.exp(0.6 * driver) - release)
        return level, euros - 30e6 * (level > cls.FULL), level <= cls.FULL

    def begin(self, rng: np.random.Generator) -> None:
        self.level = rng.uniform(90, 170)
        self.drivers = sample_autoregression(rng, self.STEPS + 1, self.MEMORY)

    def observe(self) -> Array:
        inflow = self.compute_median_inflow(self.t - 1) * math.exp(0.6 * self.drivers[self.t])
        return np.array([max(self.level, 0), inflow, self.t], np.float32)

    def advance(self, action: Array) -> tuple[float, bool]:
        release = clip(float(action[0]), 0, 500)
        self.level, reward, alive = self.compute_outcome(self.t, self.drivers[self.t + 1], self.level, release)
        return reward, not alive

    def reference(self, obs: Array) -> Array:
        """Stochastic dynamic programming."""
        t = int(obs[2])
        driver = math.log(obs[1] / self.compute_median_inflow(t - 1)) / 0.6
        return np.float32([self.CHOICES[self.find_best_choice(t, driver, obs[0])]])

    def naive(self, obs: Array) -> Array:
        """Pass the inflow on, and steer for a lake that is 60 % full."""
        return np.float32([clip(obs[1] + 4 * (obs[0] - 0.6 * self.FULL), 0, 500)])


class Crowd(Task):
    """Drive a robot (m/s east and north) across a hall with 6 to 18 walkers who ignore it.

    Touching a walker ends the episode. Points are complex numbers.
    """

    STEPS = 120
    EPISODES = 500
    DT = 0.25
    MARGIN = 0.06
    GROWTH = 0.12
    CAUTION = 4.0
    MOVES = np.array([0, *(speed * np.exp(2j * np.pi * k / 24) for speed in (0.5, 1) for k in range(24))])
    observation_space = spaces.Dict(
        robot=make_box(-20, 20, (4,)),  # its place, and the offset of its goal
        people=make_box(-20, 20, (18, 5)),  # present, place relative to the robot, velocity
    )
    action_space = make_box(-1, 1, (2,))

    def begin(self, rng: np.random.Generator) -> None:
        """Walkers drift in their heading, and turn back at the walls of a square of 9 m."""
        size = rng.integers(6, 19)
        start, goal = rng.uniform(-3, 3, 2).tolist()
        heading = rng.uniform(0, 2 * np.pi, size) + rng.normal(0, 0.06, (self.STEPS + 2, size)).cumsum(0)
        strides = rng.uniform(0.5, 1.3, size) * self.DT * np.exp(1j * heading)
        unbounded = strides.cumsum(0).view(float) + rng.uniform(0, 18, 2 * size)
        places = (np.abs(unbounded % 18 - 9) - 4.5).view(complex)
        self.places = places[1:]
        self.at = complex(start, -5.5)
        self.goal = complex(goal, 5.5)
        self.rows = np.zeros((self.STEPS + 1, 18, 5), np.float32)
        self.rows[:, :size, 0] = 1
        self.rows[:, :size, 3:] = (np.diff(places, axis=0) / self.DT).view(float).reshape(-1, size, 2)

    def observe(self) -> dict[str, Array]:
        people = self.rows[self.t].copy()
        offsets = self.places[self.t] - self.at
        people[: len(offsets), 1:3] = offsets.view(float).reshape(-1, 2)
        way = self.goal - self.at
        return {"robot": np.array([self.at.real, self.at.imag, way.real, way.imag], np.float32), "people": people}

    def advance(self, action: Array) -> tuple[float, bool]:
        move = complex(action[0], action[1])
        before = abs(self.goal - self.at)
        at = self.at + self.DT * move / max(1, abs(move))
        self.at = complex(clip(at.real, -4, 4), clip(at.imag, -6, 6))
        if np.abs(self.places[self.t + 1] - self.at).min() < 0.6:
            return -10, True
        left = abs(self.goal - self.at)
        arrived = left < 0.3
        return 0.3 * (before - left) - 0.05 + 10 * arrived, arrived

    def reference(self, obs: dict[str, Array]) -> Array:
        """Sampled velocity obstacles: progress, minus the intrusions into a widening margin in the next 2.5 s."""
        people = obs["people"][obs["people"][:, 0] > 0]
        east = obs["robot"][0]
        way = complex(*obs["robot"][2:])
        times = self.DT * np.array([1, 2, 3, 4, 6, 8, 10])[:, None]
        paths = times * self.MOVES
        paths = np.clip(paths.real, -4 - east, 4 - east) + 1j * paths.imag
        walkers = people[:, 1] + 1j * people[:, 2] + times * (people[:, 3] + 1j * people[:, 4])
        gaps = np.abs(walkers[:, :, None] - paths[:, None]).min(1)
        danger = (np.maximum(0.6 + self.MARGIN + self.GROWTH * times - gaps, 0) / times**2).sum(0)
        move = self.MOVES[np.argmin(np.abs(way - paths[0]) / self.DT + self.CAUTION * danger)]
        return np.float32([move.real, move.imag])

    def naive(self, obs: dict[str, Array]) -> Array:
        """A potential field: head for the goal, pushed away by every walker who is near."""
        offsets = obs["people"][obs["people"][:, 0] > 0, 1:3]
        gaps = np.linalg.norm(offsets, axis=1, keepdims=True)
        repulsion = 3 * (offsets / gaps * np.maximum(1.5 - gaps, 0)).sum(0)
        move = obs["robot"][2:] / np.linalg.norm(obs["robot"][2:]) - repulsion
        return (move / max(1, np.linalg.norm(move))).astype(np.float32)
