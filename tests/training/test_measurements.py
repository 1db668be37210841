"""What is measured before training is robust, and what is not measured is named."""

from __future__ import annotations

import random
import time
from functools import partial
from pathlib import Path

import gymnasium as gym
import numpy as np
import pytest
from own_envs import Corridor

import slipstream as ss
from slipstream.envs.core.sync_vector import Copies
from slipstream.envs.random_actions import sample_random_actions
from slipstream.envs.remote import Local
from slipstream.examination import copy_comparison, planning, play_facts, probe
from slipstream.examination.shared_state import SeededCopy, find_shared_state
from slipstream.examination.step_cost import StepCost


class Plant(gym.Env):
    """A noisy integrator that ignores its seed; its state is in `world`."""

    observation_space = gym.spaces.Box(-np.inf, np.inf, (1,), np.float32)
    action_space = gym.spaces.Discrete(2)

    def __init__(self, world: dict, noise: random.Random, visible: bool = True) -> None:
        self.world, self.noise, self.visible = world, noise, visible

    def reset(self, *, seed=None, options=None):
        self.world.update(x=self.noise.random(), t=0)
        return np.float32([self.world["x"]]), {}

    def step(self, action):
        self.world["t"] += 1
        self.world["x"] += action - 0.5 + self.noise.gauss(0, 1)
        return (
            np.float32([self.world["x"] if self.visible else self.noise.random()]),
            0.0,
            self.world["t"] >= 20,
            False,
            {},
        )


def make_player(plant: Plant, seed: int) -> SeededCopy:
    env = Copies(lambda: plant, 1, np.random.SeedSequence(0), 0)
    player = SeededCopy(env, lambda: lambda obs, mask, rng: sample_random_actions(env.head, 1, rng, mask), seed)
    player.restart()
    return player


@pytest.mark.heavy
@pytest.mark.parametrize("visible", [True, False])
@pytest.mark.parametrize("shared", [True, False])
def test_shared_state_is_found_without_a_seed(shared: bool, visible: bool) -> None:
    for seed in range(8):
        world, noise = {}, random.Random(seed)
        first, second = (partial(make_player, Plant(world if shared else {}, noise, visible), i) for i in range(2))
        assert bool(find_shared_state(first(), Local(second), 1e-5, [] if visible else [20] * 10)) == shared


class TwoDays(Plant):
    """Its episodes take turns, whatever the seed."""

    def __init__(self) -> None:
        super().__init__({}, random.Random())
        self.day = 0

    def reset(self, *, seed=None, options=None):
        self.day = 1 - self.day
        self.noise.seed(self.day)
        return super().reset()


def test_episodes_that_take_turns_are_not_taken_for_shared_state() -> None:
    assert find_shared_state(make_player(TwoDays(), 0), Local(partial(make_player, TwoDays(), 1)), 1e-5, []) == ""


class Regulator(Plant):
    """A seeded environment that counts its resets in `world`, and keeps its `shared` attributes there."""

    def __init__(self, world: dict, shared: str) -> None:
        self.world = world
        self.places = {name: world if name == shared else {} for name in ("goal", "level")}

    def reset(self, *, seed=None, options=None):
        self.world["resets"] += 1
        self.places["goal"]["goal"], self.places["level"]["level"] = random.Random(seed).random(), 0
        return np.float32([0]), {}

    def step(self, action):
        self.places["level"]["level"] += 1 + action
        return np.float32([self.places["level"]["level"]]), self.places["goal"]["goal"], False, False, {}


@pytest.mark.parametrize("shared", ["", "goal", "level"])
def test_independent_copies_are_compared_with_one_reset_each(shared: str) -> None:
    world = {"resets": 0}
    _, objects = planning.make_request(lambda: Regulator(world, shared), None, {})
    run, env = probe.open_environment(ss.Run(env="regulator", total_steps=2_000), objects)
    played = probe.play(run, objects, env)
    world["resets"] = 0
    facts = copy_comparison.compare_copies(run, objects, env, played, play_facts.collect_facts(run, played, False))
    env.close()
    assert ("share state" in facts.conflict, world["resets"] == 2) == (bool(shared), not shared)


class Client(Corridor):
    """The client of a simulator whose clock is a file, or else a class attribute."""

    clock = 0

    def __init__(self, file: Path | None = None) -> None:
        super().__init__()
        self.file = file

    def reset(self, **arguments):
        Client.clock = 0
        if self.file:
            self.file.write_text("0")
        return super().reset(**arguments)

    def step(self, action):
        time.sleep(0.002)
        self.t = min(9, int(self.file.read_text()) if self.file else Client.clock)
        result, Client.clock = super().step(action), self.t
        if self.file:
            self.file.write_text(str(self.t))
        return result


@pytest.mark.slow
@pytest.mark.parametrize(("one_simulator", "workers"), [(True, 1), (False, 8)])
def test_waiting_copies_are_compared_across_processes(one_simulator: bool, workers: int, tmp_path: Path) -> None:
    file = tmp_path / "clock" if one_simulator else None
    checked = ss.check_env(Client, env_kwargs={"file": file}, total_steps=1_000, waits=True, step_cost="cheap")
    assert (min(8, checked.config["workers"]), checked.ok) == (workers, not one_simulator)


def test_the_cost_of_a_step_leaves_out_a_warm_up_but_not_regular_waits() -> None:
    assert StepCost([(0.1, 0.0)] * 11).expensive is None
    warm = StepCost([(0.1, 0.1)] * 12 + [(1e-5, 0.0)] * 11 + [(0.0, 0.3)])
    assert (warm.seconds, warm.expensive, warm.waits) == (pytest.approx(1e-5), False, False)
    uneven = StepCost(([(1e-5, 0.0)] * 9 + [(1e-5, 0.1)]) * 10)
    assert (uneven.expensive, uneven.waits) == (True, True)


class Tiles(Corridor):
    def __init__(self, values: int, beside_numbers: bool = False) -> None:
        super().__init__()
        grid, self.values = gym.spaces.Box(0, 255, (5, 5, 1), np.uint8), values
        self.observation_space = gym.spaces.Dict(grid=grid, t=Corridor.observation_space) if beside_numbers else grid

    def observe(self, t):
        grid = (255 - self.np_random.integers(self.values, size=(5, 5, 1))).astype(np.uint8)
        return grid if self.observation_space.shape else {"grid": grid, "t": t}

    def reset(self, **arguments):
        return self.observe(super().reset(**arguments)[0]), {}

    def step(self, action):
        t, *rest = super().step(action)
        return self.observe(t), *rest


@pytest.mark.parametrize(("values", "mixed", "torso"), [(5, False, "codes"), (5, True, "codes"), (200, False, "auto")])
@pytest.mark.heavy
def test_categories_are_recognized_by_their_number(values: int, mixed: bool, torso: str) -> None:
    checked = ss.check_env(lambda: Tiles(values, mixed), total_steps=4_000)
    assert (checked.ok, checked.config["net"]["torso"]) == (True, torso)


def test_a_constant_observation_and_untested_needs_are_named() -> None:
    text = str(ss.check_env(lambda: Tiles(1), total_steps=500))
    assert "the observation never changed" in text
    assert "an LSTM (net.core) was not tested, as random play had only 25 steps" in text
    assert "an exploration bonus (explore) was not tested" in text


@pytest.mark.heavy
def test_episodes_that_never_ended_are_not_called_equal() -> None:
    reasons = ss.check_env(lambda: gym.make("Pendulum-v1").unwrapped, total_steps=4_000).reasons
    assert "  episodes are staggered over 200 steps, as none ended sooner in random play" in reasons


@pytest.mark.guarantee
@pytest.mark.trains
def test_a_resume_reports_what_it_cannot_honour(tmp_path: Path) -> None:
    common = {"run": tmp_path / "run", "resume": True, "total_steps": 200, "workers": 1, "show": "none"}
    first = ss.train(Corridor, **common)
    for env, options in (("CartPole-v1", {}), (Corridor, {"algorithm": "dqn"}), (Corridor, {"seed": 5})):
        with pytest.raises(ss.ConfigError, match="holds another experiment"):
            ss.train(env, **common, **options)
    with pytest.raises(ss.ConfigError, match=r"without these changes: algo\.gamma"):
        ss.train(Corridor, **common, algo={"gamma": 0.5})
    assert ss.train(Corridor, **common, watch={"every": 5}).steps == first.steps
    ss.resume(first, total_steps=2_000, show="none")
    assert "derived for a budget of 200 steps" in (first.directory / "log.jsonl").read_text()


@pytest.mark.slow
def test_a_misjudged_cost_and_missing_updates_are_reported(tmp_path: Path) -> None:
    class SlowBeforeTraining(Corridor):
        def step(self, action):
            if not (tmp_path / "run").exists():
                time.sleep(0.02)
            return super().step(action)

    options = {"total_steps": 1_500, "workers": 1, "replay": {"updates_per_step": 200}}
    log = (
        ss.train(SlowBeforeTraining, run=tmp_path / "run", show="none", **options).directory / "log.jsonl"
    ).read_text()
    assert "--step-cost cheap may learn more" in log
    assert "planned updates" in log


class Server(Regulator):
    """A waiting regulator that logs its resets in a folder, and keeps its `shared` attribute there."""

    def __init__(self, folder: str, shared: str, env_index: int = 0) -> None:
        self.log = Path(folder, f"resets-{env_index}")
        self.files = {
            name: Path(folder, name if name == shared else f"{name}-{env_index}") for name in ("goal", "level")
        }
        self.is_seeded = shared != "nothing, but unseeded"
        if shared == "port" and env_index:
            raise OSError("the port is in use")

    def _write(self, name: str, value: float) -> None:
        draft = self.log.with_suffix(".draft")
        draft.write_text(str(value))
        draft.replace(self.files[name])

    def reset(self, *, seed=None, options=None):
        with self.log.open("a") as log:
            log.write("x")
        self._write("goal", random.Random(seed if self.is_seeded else None).random())
        self._write("level", 0)
        return np.float32([0]), {}

    def step(self, action):
        time.sleep(0.006)
        level = float(self.files["level"].read_text()) + 1 + action
        self._write("level", level)
        return np.float32([level]), float(self.files["goal"].read_text()), False, False, {}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("shared", "conflict"),
    [("", ""), ("goal", "share state"), ("level", "share state"), ("port", "in use"), ("nothing, but unseeded", "")],
)
def test_waiting_simulators_are_compared_during_random_play(shared: str, conflict: str, tmp_path: Path) -> None:
    request, objects = planning.make_request(Server, None, {"env_kwargs": {"folder": str(tmp_path), "shared": shared}})
    facts = planning.make_plan(request, objects).facts
    assert facts.waits
    assert conflict in facts.conflict
    assert bool(facts.conflict) == bool(conflict)
    assert ((tmp_path / "resets-0").read_text() == "x") == (not shared)
    low, high = facts.ranges
    assert high - low <= 2 * probe.MAX_EXPENSIVE_STEPS  # the steps of a second copy are not among the facts
