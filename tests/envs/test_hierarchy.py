"""An agent of two levels: turns that last several steps, sub-goals, returns, and a run."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from ctypes.util import find_library
from dataclasses import replace
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest
from gymnasium import spaces

import slipstream as ss
from slipstream.assembly.exploration import compute_epsilons
from slipstream.config.files import run_from_dict
from slipstream.store import checkpoint
from slipstream.training.features.hierarchy.levels import LOWER, UPPER, Levels, TwoLevels, make

Floats = np.ndarray[Any, np.dtype[np.float32]]
FEW = {"updates_per_step": 0.05, "batch": 32}


class Plane(gym.Env[Any, Any]):
    """A point is to get from the middle to a place 3 away; each step moves it by at most 0.2."""

    def __init__(self, steps: int = 60) -> None:
        place = spaces.Box(-np.inf, np.inf, (2,), np.float32)
        names = ("observation", "achieved_goal", "desired_goal")
        self.observation_space = spaces.Dict(dict.fromkeys(names, place))
        self.action_space, self.steps = spaces.Box(-1, 1, (2,), np.float32), steps

    def _see(self) -> dict[str, Floats]:
        return {"observation": self.at.copy(), "achieved_goal": self.at.copy(), "desired_goal": self.goal}

    def reset(self, *, seed: int | None = None, options: dict[str, Any] | None = None) -> tuple[Any, Any]:
        super().reset(seed=seed)
        angle = self.np_random.uniform(0, 2 * np.pi)
        self.at, self.goal = np.zeros(2, np.float32), 3 * np.array([np.cos(angle), np.sin(angle)], np.float32)
        self.age = 0
        return self._see(), {}

    def step(self, action: Any) -> tuple[Any, float, bool, bool, dict[str, Any]]:
        self.at = self.at + np.float32(0.2) * np.asarray(action, np.float32)
        self.age += 1
        there = self.compute_terminated(self.at, self.goal, {})
        return self._see(), float(there), there, self.age >= self.steps, {"is_success": there}

    def compute_reward(self, reached: Any, wanted: Any, info: Any) -> Any:
        return (np.linalg.norm(reached - wanted, axis=-1) < 0.5).astype(np.float32)

    def compute_terminated(self, reached: Any, wanted: Any, info: Any) -> bool:
        return bool(np.linalg.norm(reached - wanted) < 0.5)


class QuickPlane(Plane):
    """The same, whose ends are told for many places at once."""

    def compute_terminated(self, reached: Any, wanted: Any, info: Any) -> Any:
        found = np.linalg.norm(reached - wanted, axis=-1) < 0.5
        return found if found.ndim else bool(found)


class Finger(gym.ObservationWrapper[Any, Any, Any]):
    """An arm of MuJoCo's whose goals are places of its fingertip."""

    def __init__(self, env: gym.Env[Any, Any]) -> None:
        super().__init__(env)
        place = spaces.Box(-np.inf, np.inf, (2,), np.float64)
        names = ("observation", "achieved_goal", "desired_goal")
        self.observation_space = spaces.Dict(dict.fromkeys(names, place))

    def observation(self, observation: Any) -> Any:
        tip = self.unwrapped.get_body_com("fingertip")[:2]  # type: ignore[attr-defined]
        return {"observation": observation[:2], "achieved_goal": tip, "desired_goal": observation[4:6]}


@pytest.mark.heavy
@pytest.mark.skipif(find_library("EGL") is None, reason="MuJoCo draws by EGL where there is no display")
def test_the_subgoal_is_in_the_image() -> None:
    """In a process of its own: MuJoCo reads once how it is to draw."""
    pytest.importorskip("mujoco")
    code = "import sys; sys.path[:0] = sys.argv[1:]; import test_hierarchy; test_hierarchy.draw_subgoals()"
    command = [sys.executable, "-c", code, str(Path(__file__).parent)]
    done = subprocess.run(command, env={"MUJOCO_GL": "egl", **os.environ}, capture_output=True, text=True, timeout=100)
    assert done.returncode == 0, done.stderr


def draw_subgoals() -> None:
    env = TwoLevels(Finger(gym.make("Reacher-v5", render_mode="rgb_array")), every=3, reach=0.1)
    env.reset(seed=0)

    def yellow() -> np.ndarray[Any, Any]:
        red, green, blue = np.moveaxis(env.render().astype(int), -1, 0)
        return np.argwhere((red > 120) & (green > 100) & (blue < 60)).mean(0)

    env.goal = np.array([-0.1, 0.0], np.float32)
    left = yellow()
    env.goal = np.array([0.1, 0.0], np.float32)
    assert np.abs(yellow() - left).max() > 40, "it is where the sub-goal is, and nowhere else"
    env.close()


def test_levels_take_turns() -> None:
    """The upper sets a goal every 3 steps; the lower is paid for coming nearer, the upper by the environment."""
    env = TwoLevels(Plane(), every=3, reach=1.0)
    seen, _ = env.reset(seed=0)
    assert {name: len(row) for name, row in seen.items()} == {UPPER: 6, LOWER: 6}
    right = np.array([1.0, 0.0], np.float32)
    turns = []
    for t in range(7):
        asked = {LOWER: right} | ({UPPER: right} if t % 3 == 0 else {})
        seen, reward, _, _, info = env.step(asked)
        turns.append(not info[UPPER]["waits"])
        if t:
            assert reward[LOWER] == pytest.approx(0.2, abs=1e-5)
    assert turns == [False, False, True, False, False, True, False]
    np.testing.assert_allclose(env.goal, [1.2 + 1, 0], atol=1e-5)
    np.testing.assert_allclose(seen[LOWER][-2:], env.goal - env.place, atol=1e-5)


def test_the_low_level_does_not_act_at_random_later() -> None:
    run = run_from_dict({"algorithm": "td3", "hierarchy": {"every": 5}, "algo": {"random_share": 0.25}})
    rows, begun = np.arange(4), run.algo.random_steps
    assert compute_epsilons(run, 0, rows, 4).tolist() == [1, 1, 1, 1]
    assert compute_epsilons(run, begun, rows, 4).tolist() == [0.25, 0, 0.25, 0]
    alone = replace(run, hierarchy=replace(run.hierarchy, every=0))
    assert compute_epsilons(alone, begun, rows, 4).tolist() == [0.25] * 4


def test_steps_of_a_waiting_agent_are_not_counted() -> None:
    env = make(Plane, 2, np.random.SeedSequence(0), {"steps": 5}, 0, every=3, reach=1.0)
    assert isinstance(env, Levels)
    env.reset()
    steps = [env.step(np.zeros((4, 2), np.float32)) for _ in range(6)]
    upper = [(bool(s.valid[0]), bool(s.starts[0]), bool(s.truncated[0])) for s in steps]
    assert upper == [
        (True, False, False),
        (False, False, False),
        (False, False, False),
        (True, False, False),
        (False, False, True),
        (False, True, False),
    ]
    assert [bool(s.valid[1]) for s in steps] == [True] * 5 + [False]
    assert [episode[:2] for episode in steps[4].over if episode[2] == 0] == [(0.0, 5)] * 2


@pytest.mark.guarantee
@pytest.mark.trains
@pytest.mark.exhaustive(keep=1)
@pytest.mark.parametrize("algorithm", ["a3c", "appo", "td3"])
def test_a_run_is_replayed_and_resumed(algorithm: str, tmp_path: Path) -> None:
    replay = FEW if algorithm == "td3" else {}
    run = ss.train(
        Plane,
        algorithm=algorithm,
        hierarchy={"every": 5},
        total_steps=1_500,
        algo={"rollout_steps": 23},
        workers=2,
        run=tmp_path / "r",
        show="none",
        replay=replay,
        net={"hidden": (32, 32)},
    )
    ss.resume(run, total_steps=2_500, show="none", env=Plane)
    assert ss.replay(tmp_path / "r", env=Plane).identical
    policy, env = ss.load(run, env=Plane), Plane()
    policy.reset()
    assert env.action_space.contains(policy.act(env.reset(seed=0)[0]))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("rule", "algorithm"),
    [
        ("lock", "a3c"),
        *(pytest.param(*which, marks=pytest.mark.slow) for which in (("gossip", "ppo"), ("lock", "td3"))),
    ],
)
def test_a_low_level_goes_from_run_to_run(rule: str, algorithm: str, tmp_path: Path) -> None:
    """Frozen it stays bit for bit, with its statistics; the run needs the other one only to begin."""
    common: dict[str, Any] = {
        "algorithm": algorithm,
        "update": rule,
        "workers": 2,
        "normalize_observations": True,
        "show": "none",
        "total_steps": 1_500,
        "replay": FEW if algorithm == "td3" else {},
    }
    ss.train(Plane, hierarchy={"every": 5}, run=tmp_path / "skill", **common)
    taken = {"every": 10, "lower": str(tmp_path / "skill"), "frozen": True}
    run = ss.train(Plane, hierarchy=taken, run=tmp_path / "r", seed=1, **common)
    before, after = (_levels(checkpoint.load_newest(tmp_path / name)) for name in ("skill", "r"))
    assert all(map(np.array_equal, before[LOWER], after[LOWER]))
    assert not any(map(np.array_equal, before[UPPER], after[UPPER]))
    shutil.rmtree(tmp_path / "skill")
    ss.resume(run, total_steps=6_000, show="none", env=Plane)
    assert all(map(np.array_equal, before[LOWER], _levels(checkpoint.load_newest(tmp_path / "r"))[LOWER]))
    assert ss.replay(tmp_path / "r", env=Plane).identical


def _levels(loaded: checkpoint.Loaded) -> dict[str, tuple[np.ndarray[Any, Any], np.ndarray[Any, Any]]]:
    """Weights of each level, and the statistics of what it observes."""
    first = next(at for name, _, at in loaded.state["parts"]["pieces"] if name.startswith("members.1_lower."))
    upper, lower = np.split(loaded.arrays["moments"], 2)  # rewards are as they are
    return {UPPER: (loaded.arrays["weights"][:first], upper), LOWER: (loaded.arrays["weights"][first:], lower)}


@pytest.mark.slow
def test_the_low_level_of_the_best_policy_learns_on(tmp_path: Path) -> None:
    common: dict[str, Any] = {"algorithm": "a3c", "workers": 1, "show": "none", "total_steps": 500}
    ss.train(Plane, hierarchy={"every": 5}, run=tmp_path / "skill", evaluate_every=200, evaluate_episodes=1, **common)
    best = tmp_path / "skill" / "checkpoints" / "best"
    taken = {"every": 5, "lower": str(best)}
    ss.train(Plane, hierarchy=taken, run=tmp_path / "r", seed=1, algo={"learning_rate": 1e-9}, **common)
    after = _levels(checkpoint.load_newest(tmp_path / "r"))[LOWER][0]
    before = checkpoint.read_policy(best).arrays["weights"][-len(after) :]
    np.testing.assert_allclose(before, after, atol=1e-6)
    assert not np.array_equal(before, after)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"hierarchy": {"lower": "skill"}}, "give hierarchy.every, too"),
        ({"hierarchy": {"every": 5, "frozen": True}}, "name its run by hierarchy.lower"),
        ({"hierarchy": {"every": 5, "lower": "nothing"}}, "nothing: no such run directory"),
        ({"hierarchy": {"every": 5, "lower": "skill", "reach": 2.0}}, "reach: 2.0 is not that of"),
        ({"hierarchy": {"every": 5, "lower": "flat"}}, "flat is not hierarchical"),
        ({"normalize_observations": True}, "was trained with plain observations"),
        ({"net": {"hidden": [8]}}, r"another form: members.1_lower.* is \[64, 6\], here \[8, 6\]"),
    ],
)
def test_low_levels_that_do_not_fit(
    options: dict[str, Any], words: str, skills: Path, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.chdir(skills)
    given = {"hierarchy": {"every": 5, "lower": "skill"}} | options
    with pytest.raises(ss.ConfigError, match=words):
        ss.train(Plane, algorithm="a3c", run=tmp_path / "r", show="none", **given)


@pytest.fixture(scope="module")
def skills(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A run of two levels, and one of one."""
    room = tmp_path_factory.mktemp("runs")
    for name, every in (("skill", 5), ("flat", 0)):
        ss.train(
            Plane, algorithm="a3c", hierarchy={"every": every}, run=room / name, total_steps=200, workers=1, show="none"
        )
    return room


@pytest.mark.slow
def test_an_off_policy_hierarchy_needs_few_steps(tmp_path: Path) -> None:
    """By hindsight on both levels; see the next test. Without a cost of actions one run in four fails."""
    run = ss.train(
        QuickPlane,
        algorithm="td3",
        hierarchy={"every": 5},
        total_steps=20_000,
        copies=4,
        workers=1,
        seed=0,
        net={"hidden": (64, 64), "activation": "relu"},
        replay={"updates_per_step": 0.3},
        run=tmp_path / "r",
        algo={"gamma": 0.95, "random_share": 0.3, "action_cost": 0.1},
        show="none",
    )
    assert (ss.evaluate(run, episodes=40, env=QuickPlane).success_rate or 0) >= 0.9
    policy, env, reached = ss.load(run, env=QuickPlane), QuickPlane(), 0.0
    for seed in range(20):  # one observation after the other, as a user's own program has them
        policy.reset()
        (obs, _), over = env.reset(seed=seed), False
        while not over:
            obs, reward, terminated, truncated, _ = env.step(policy.act(obs))
            over, reached = terminated or truncated, reached + reward / 20
    assert reached >= 0.9


@pytest.mark.slow
def test_a_run_learns_on_both_levels(tmp_path: Path) -> None:
    """From one place in ten to nearly all."""
    run = ss.train(
        Plane,
        algorithm="ppo",
        hierarchy={"every": 5},
        total_steps=300_000,
        target_return=0.9,
        copies=16,
        seed=1,
        normalize_observations=True,
        algo={"rollout_steps": 100},
        run=tmp_path / "r",
        show="none",
        workers=1,
    )
    found = ss.evaluate(run, episodes=40, env=Plane)
    assert found.mean >= 0.8
    assert found.success_rate == pytest.approx(found.mean)


@pytest.mark.trains
@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"env": "CartPole-v1", "algorithm": "ppo"}, "subgoals are for goal-conditioned environments"),
        (
            {"env": Plane, "algorithm": "cmaes"},
            "is for a3c, appo, dqn, impala, nstep_q, ppo, sac, td3, tqc, xqc, not for 'cmaes'",
        ),
        ({"env": "CartPole-v1", "algorithm": "ppo", "agent_id": True}, "agent_id: True is incompatible with hierarchy"),
    ],
)
def test_invalid_requests(options: dict[str, Any], words: str, tmp_path: Path) -> None:
    env = options.pop("env")
    with pytest.raises(ss.ConfigError, match=words):
        ss.train(env, hierarchy={"every": 10}, run=tmp_path / "r", **options)
