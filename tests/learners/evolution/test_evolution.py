"""Runs of `cmaes`: what they learn, their files, and their faults."""

from __future__ import annotations

import os
import signal
from functools import partial
from pathlib import Path
from typing import Any

import gymnasium as gym
import harness
import numpy as np
import pytest
import torch
from gymnasium import spaces
from table_envs import Heaters, Neighbours, Offers

import slipstream as ss
from benchmarks.common.clients import Client, serving
from slipstream.errors import ConfigError
from slipstream.learners.search.batches import BatchEpisode, EpisodeBatch, Purpose
from slipstream.learners.search.parts import BoardShape
from slipstream.learners.search.workers.dispatcher import Dispatcher
from slipstream.policies.linear_weights import list_linear_weights
from slipstream.tools.replay.execute import Differs
from slipstream.tools.report.write import report

QUICK: dict[str, Any] = {"algorithm": "cmaes", "workers": 2, "show": "none", "verdict": False, "total_steps": 30_000}


class Oven(gym.Env):
    """The best power is 40 + 2 (200 - temperature) - 0.5 load."""

    observation_space = spaces.Dict(load=spaces.Box(0, 99, (1,)), temperature=spaces.Box(0, 999, (1,)))

    def __init__(self, form: str = "box", steps: int = 5, shift: float = 0) -> None:
        self.form, self.steps, self.shift = form, steps, shift
        self.action_space = {
            "box": spaces.Box(0, 100, (1,)),
            "mixed": spaces.Dict(power=spaces.Box(0, 100, (1,)), on=spaces.Discrete(2)),
        }[form]

    def reset(self, *, seed: int | None = None, options: Any = None) -> tuple[Any, dict]:
        super().reset(seed=seed)
        self.time = 0
        return self.observe(), {}

    def observe(self) -> dict[str, np.ndarray]:
        self.load, self.temperature = self.np_random.uniform([0, 190], [20, 210])
        return {"load": np.float32([self.load]), "temperature": np.float32([self.temperature])}

    def step(self, action: Any) -> tuple[Any, float, bool, bool, dict]:
        power = action["power"][0] * action["on"] if self.form == "mixed" else action[0]
        error = power - (40 + 2 * (200 - self.temperature) - 0.5 * self.load) + self.shift
        self.time += 1
        return self.observe(), -abs(float(error)), False, self.time == self.steps, {}


def heat_too_little(obs: dict[str, np.ndarray]) -> np.ndarray:
    return 36 + 2 * (200 - obs["temperature"]) - 0.5 * obs["load"]


class Shelf(gym.Env):
    """Order 0 to 20 pieces, so that the shelf has 20."""

    observation_space = spaces.Box(0, 40, (2,))
    action_space = spaces.Discrete(21)

    def reset(self, *, seed: int | None = None, options: Any = None) -> tuple[Any, dict]:
        super().reset(seed=seed)
        self.time, self.stock = 0, 10
        return np.float32([self.stock, 0]), {}

    def step(self, action: int) -> tuple[Any, float, bool, bool, dict]:
        cost = abs(self.stock + action - 20)
        self.time, self.stock = self.time + 1, int(self.np_random.integers(21))
        return np.float32([self.stock, action]), -float(cost), False, self.time == 5, {}


class Echo(gym.Env):
    """Repeat the previous observation."""

    observation_space = action_space = spaces.Box(-1, 1, (1,))

    def reset(self, *, seed: int | None = None, options: Any = None) -> tuple[Any, dict]:
        super().reset(seed=seed)
        self.time, self.seen = 0, self.np_random.uniform(-1, 1, (12, 1)).astype(np.float32)
        self.seen[0] = self.seen[1]
        return self.seen[1], {}

    def step(self, action: np.ndarray) -> tuple[Any, float, bool, bool, dict]:
        self.time += 1
        return (
            self.seen[self.time + 1],
            -abs(float(action[0] - self.seen[self.time - 1, 0])),
            False,
            self.time == 10,
            {},
        )


@pytest.fixture(scope="module")
def trained(tmp_path_factory: pytest.TempPathFactory) -> Path:
    run = tmp_path_factory.mktemp("search") / "run"
    ss.train(Oven, run=run, **QUICK | {"net": {"units": 0}, "verdict": True})
    return run


@pytest.mark.slow
def test_the_linear_weights_are_in_the_users_units(trained: Path) -> None:
    (block,) = list_linear_weights(ss.load(trained))
    assert (block.inputs, block.outputs) == (["load", "temperature", "constant"], ["action"])
    np.testing.assert_allclose(block.weights[:, 0], [-0.5, -2, 440], rtol=0.02)
    assert ">temperature</th><td>\N{MINUS SIGN}" in report([trained]).read_text(encoding="utf-8")


@pytest.mark.guarantee
@pytest.mark.trains
def test_another_environment_is_noticed_in_the_replay(trained: Path) -> None:
    assert ss.replay(trained, until_update=20).updates == 20
    with pytest.raises(Differs, match="differs at update 1: the mean return"):
        ss.replay(trained, env=partial(Oven, shift=1))


CASES: dict[str, tuple[Any, dict[str, Any], float]] = {
    "a quantity": (Shelf, {}, -1),
    "moving averages": (Echo, {"net": {"averages": [0.1]}}, -1),
    "a choice of a row": (partial(Offers, further=1), {}, 130),
    "an action for each row": (Heaters, {"total_steps": 8_000}, -0.3),
    "mixed actions": (partial(Oven, "mixed"), {}, -5),
    "a controller": (Oven, {"init": heat_too_little}, -5),
}


@pytest.mark.slow
@pytest.mark.trains
@pytest.mark.parametrize("case", CASES)
def test_it_learns_and_its_files_act_alike(case: str, tmp_path: Path) -> None:
    env, options, least = CASES[case]
    returns = []
    for seed in range(5 if env is Heaters else 1):  # its asynchronous search sometimes stalls
        run = ss.train(env, seed=seed, run=tmp_path / str(seed), **QUICK | options)
        policy = ss.load(ss.load(run).save(tmp_path / "policy.safetensors"))
        returns.append(ss.evaluate(policy, env, episodes=50).mean)
        assert all(len(block.inputs) == len(block.weights) for block in list_linear_weights(policy))
    assert np.median(returns) > least

    rows = np.random.default_rng(0).uniform(0, 9, (1, 4, *policy.description.shape)).astype(np.float32)
    expected = policy.forward(rows[0], np.zeros((4, policy.state_size), np.float32), np.ones(4, bool))[0]
    (params, _), _ = policy.network(torch.from_numpy(rows), torch.zeros(4, policy.state_size), torch.ones(1, 4) > 0)
    np.testing.assert_allclose(params[0].detach(), expected, rtol=1e-3, atol=1e-3)
    if case != "mixed actions":
        for kind in ("c", "numpy"):
            assert ss.export(run, kind, env=env).observations >= 1_000


@pytest.mark.trains
@pytest.mark.exhaustive(keep=1)
@pytest.mark.parametrize(
    ("env", "ordered"),
    [("CartPole-v1", False), (lambda: gym.wrappers.FlattenObservation(Oven()), False), ("CartPole-v1", True)],
)
def test_numpy_acts_alike(env: object, ordered: bool, tmp_path: Path) -> None:
    net = {"ordered": ordered, "averages": ()}
    run = ss.train(env, run=tmp_path / "run", **QUICK | {"total_steps": 30_000, "net": net})
    made = ss.export(run, "numpy", out=tmp_path / "policy.npz", env=env)
    assert made.difference < 1e-3
    assert np.load(tmp_path / "policy.npz")["policy.0.weight"].any()


@pytest.mark.trains
def test_onnx_acts_alike(trained: Path) -> None:
    assert ss.export(trained, "onnx").difference < 1e-3


@pytest.mark.trains
def test_a_server_acts_alike(trained: Path) -> None:
    policy = ss.load(trained)
    env = Oven()
    obs, _ = env.reset(seed=0)
    policy.reset()
    with serving(trained) as (_, port):
        assert Client(port, env).episode().act(obs, None) == pytest.approx(policy.act(obs), abs=1e-4)


@pytest.mark.slow
def test_ppo_clones_it_instead_of_taking_its_weights(trained: Path, tmp_path: Path) -> None:
    options = QUICK | {"algorithm": "ppo", "workers": 1, "total_steps": 1_500}
    for name, start in (("run", trained), ("method", ss.load(trained).act)):
        cloned = ss.train(Oven, init=start, run=tmp_path / name, **options)
        assert ss.evaluate(ss.load(cloned, "clone"), 50).mean > ss.evaluate(trained, 50).mean - 5
    assert "as its weights do not fit" in (tmp_path / "run/log.jsonl").read_text()


@pytest.mark.slow
def test_it_refines_a_policy_of_ppo(tmp_path: Path) -> None:
    start = ss.train(Oven, run=tmp_path / "ppo", **QUICK | {"algorithm": "ppo", "workers": 1, "total_steps": 3_000})
    refined = ss.train(Oven, init=start, run=tmp_path / "refined", **QUICK)
    before, after = (ss.evaluate(run, episodes=50).mean for run in (start, refined))
    assert after > before / 2
    options = {"algo": {"learning_rate": 1e-30}, "total_steps": 100, "show": "none"}
    back = ss.load(ss.train(Oven, init=refined, run=tmp_path / "back", **options))
    assert "without the correction" in (tmp_path / "back/log.jsonl").read_text()
    np.testing.assert_allclose(back.weights, ss.load(start).weights, atol=1e-6)


@pytest.mark.guarantee
@pytest.mark.trains
def test_killed_processes_lose_nothing_and_the_resumed_run_is_replayed(tmp_path: Path) -> None:
    def kill_each_kind(live: harness.Live) -> bool:
        for index in (0, 2):
            live.steps_reach(live.steps + 3_000)
            pid = live.worker(index)
            os.kill(pid, signal.SIGKILL)
            live.worker(index, but=pid)
        live.steps_reach(live.steps + 3_000)
        return True

    run = tmp_path / "run"
    stopped = harness.train(run, kill_each_kind, env=Oven, **QUICK | {"total_steps": 10**8})
    assert len(stopped.log("replaced")) == 2
    steps = stopped.state["steps"] + 3_000
    resumed = harness.resume(run, total_steps=steps, workers=1)
    assert resumed.result.steps >= steps
    replayed = ss.replay(run)
    assert (replayed.steps, replayed.compared_with_checkpoint) == (resumed.result.steps, True)
    assert ss.replay(run, begin=f"{stopped.state['steps']}").final_checksum == replayed.final_checksum


@pytest.mark.trains
def test_endless_episodes_are_cut_and_the_run_says_so(tmp_path: Path) -> None:
    outcome = harness.train(tmp_path / "run", env=partial(Oven, steps=-1), algo={"episode_steps": 7}, **QUICK)
    assert len(outcome.log("episodes are cut after 7 steps")) == 1
    assert set(outcome.state["lengths"]) == {7}


@pytest.mark.slow
def test_a_custom_search_is_one_file(tmp_path: Path) -> None:
    (tmp_path / "best_of.py").write_text(
        "from slipstream.algos.cmaes import Hyperparameters\n"
        "class Search:\n"
        "    def __init__(self, hyper, mean, step_size):\n"
        "        self.mean, self.step_size, self.count = mean, step_size, hyper.population\n"
        "    def ask(self, rng): return rng.normal(self.mean, self.step_size, (self.count, len(self.mean)))\n"
        "    def tell(self, candidates, returns): self.mean = candidates[returns.argmax()]\n"
        "    def has_converged(self): return False\n"
    )
    run = ss.train(Oven, run=tmp_path / "run", **QUICK | {"algorithm": str(tmp_path / "best_of.py")})
    assert ss.evaluate(ss.load(run).save(tmp_path / "policy.safetensors"), Oven, episodes=20).mean > -20


def make_wide(shape: tuple[int, ...], dtype: type) -> gym.Env:
    space = spaces.Box(0, 255, shape, dtype)
    return gym.wrappers.TransformObservation(Oven(), lambda _: np.zeros(shape, dtype), space)


@pytest.mark.trains
@pytest.mark.parametrize(
    ("env", "options", "said"),
    [
        (partial(make_wide, (40, 40, 1), np.uint8), {}, "cannot read images; use ppo"),
        (partial(make_wide, (6_000,), np.float32), {}, "takes up to 5,000 linear weights, and these spaces need 6,001"),
        (Neighbours, {}, "is for a single agent"),
        (Oven, {"explore": "counts"}, "explore: counts is for algorithms with gradients"),
        (Oven, {"net": {"core": "lstm"}}, "has net.averages"),
        (Oven, {"net": {"log_std": -1.0}}, "net.log_std: -1.0 is for algorithms with gradients"),
        (Oven, {"algorithm": "ppo", "net": {"units": 3}}, "net.units: 3 is for the small policy of cmaes"),
    ],
)
def test_what_does_not_suit_it_is_refused(env: Any, options: dict[str, Any], said: str, tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=said):
        ss.train(env, run=tmp_path / "run", backend="thread", **QUICK | options | {"total_steps": 200})


def test_a_slow_worker_gets_only_tests_and_a_dead_ones_episodes_are_played_again() -> None:
    dispatcher = Dispatcher(BoardShape(workers=3, jobs=2, main_policies=4, weights=16, inputs=1, rows=0), tick=0)
    generation = EpisodeBatch(Purpose.GENERATION, 1, np.zeros((4, 16)), np.array([7]))
    test = EpisodeBatch(Purpose.TEST, 2, np.zeros((2, 16)), np.array([8]))
    dispatcher.open_batch(test, 4)
    dispatcher.open_batch(generation, 0)
    assert dispatcher.assign(np.array([10.0, 10.0, 1.0]))
    assert [{key[0] for key in jobs} for jobs in dispatcher.given] == [{generation.identity}] * 2 + [{test.identity}]

    dispatcher.recall(0)
    results = None
    while results is None:
        identity, index = next(iter(dispatcher.given[1]))
        results = dispatcher.accept(BatchEpisode(identity, index, float(index), 1), 1)
        dispatcher.assign(np.array([0.0, 10.0, 1.0]))
    assert results.get_returns().ravel().tolist() == [0, 1, 2, 3]


@pytest.mark.slow
def test_a_time_budget_searches_with_all_its_time(tmp_path: Path) -> None:
    run = ss.train(Oven, algorithm="cmaes", time_budget=12, run=tmp_path / "run", show="none")
    assert [attempt["name"] for attempt in run.summary["attempts"]] == ["CMA-ES"]
    assert ss.load(run).run.algorithm == "cmaes"


@pytest.mark.trains
def test_a_table_needs_no_option_and_gets_no_warning_of_one(tmp_path: Path) -> None:
    outcome = harness.train(tmp_path / "run", env=Heaters, backend="thread", **QUICK | {"total_steps": 50})
    assert ss.load(outcome.result).run.net.has_tables
    assert not outcome.log("changes nothing")


@pytest.mark.slow
def test_it_stops_at_the_target_of_the_preset(tmp_path: Path) -> None:
    result = ss.train("CartPole-v1", algorithm="cmaes", run=tmp_path / "r", show="none", verdict=False)
    assert result.solved_at is not None
    assert result.steps < 1_000_000
    assert ss.replay(tmp_path / "r").identical
