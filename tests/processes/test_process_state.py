"""A worker runs the simulator that the user's script runs."""

from __future__ import annotations

import decimal
import json
import os
import pickle
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest

import slipstream as ss
from slipstream.examination.planning import make_request
from slipstream.examination.planning import plan_run as plan
from slipstream.processes.pickling import pickle_job
from slipstream.system.forked_call import call_in_fork
from slipstream.system.processes import CAN_FORK
from slipstream.training.trials.runner import TrialRunner

needs_fork = pytest.mark.skipif(not CAN_FORK, reason="the user's process is compared in a fork")
PLANT = """
import argparse, decimal, multiprocessing, sys
import gymnasium as gym
import numpy as np


def read_state():
    parser = argparse.ArgumentParser()
    parser.add_argument("--loss", type=float, default=1.0)
    torch = sys.modules.get("torch")
    return {
        "loss": parser.parse_args().loss,
        "script": getattr(sys.modules["__main__"], "__file__", None),
        "asserts": __debug__,
        "recursion": sys.getrecursionlimit(),
        "third": str(decimal.Decimal(2) / 3),
        "start": multiprocessing.get_start_method(True),
        "dtype": str(torch and torch.get_default_dtype()),
    }


class Plant(gym.Env):
    observation_space = gym.spaces.Box(-9, 9, (1,))
    action_space = gym.spaces.Box(-1, 1, (1,))

    def __init__(self, counter=None):
        self.state = read_state()
        if counter is not None:
            counter.value += 1

    def reset(self, *, seed=None, options=None):
        super().reset(seed=seed)
        self.time = 0
        return np.float32([0]), {}

    def step(self, action):
        self.time += 1
        gain = vars(read_state).get("_gain", 1.0)
        return np.float32([self.np_random.random()]), gain, False, self.time == 5, self.state
"""
SCRIPT = """
import decimal, json, multiprocessing, sys
import torch
import plant
import slipstream as ss

if __name__ == "__main__":
    torch.set_default_dtype(torch.float64)
    sys.setrecursionlimit(4321)
    decimal.getcontext().prec, decimal.getcontext().rounding = 5, decimal.ROUND_DOWN
    multiprocessing.set_start_method("fork" if sys.platform == "linux" else "spawn")
    counter = multiprocessing.Manager().Value("i", 0)
    seen = []
    run = ss.train(
        lambda: plant.Plant(counter), total_steps=200, workers=1, copies=2, show="plain", run="run",
        on_episode=lambda run, episode: seen.append(episode.info),
    )
    print(json.dumps([plant.read_state(), seen[-1], counter.value, ss.load(run).run.backend]))
"""


def run_python(folder: Path, *arguments: str) -> str:
    done = subprocess.run([sys.executable, *arguments], cwd=folder, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.slow
@pytest.mark.trains
def test_workers_have_the_settings_of_the_script(tmp_path: Path) -> None:
    (tmp_path / "plant.py").write_text(PLANT)
    (tmp_path / "script.py").write_text(SCRIPT)
    output = run_python(tmp_path, "-O", "script.py", "--loss", "4")
    own, in_worker, count, backend = json.loads(output.splitlines()[-1])
    assert (own["loss"], own["asserts"], own["third"], own["dtype"]) == (4, False, "0.66666", "torch.float64")
    assert in_worker == own
    assert count >= 2
    assert backend == "process"
    assert "read this program's command line" in output


@pytest.mark.heavy
def test_a_simulator_does_not_see_the_arguments_of_our_command(tmp_path: Path) -> None:
    (tmp_path / "plant.py").write_text(PLANT + "\n\ndef rule(obs):\n    return obs\n")
    command = "-m", "slipstream", "eval", "plant.py:rule", "--env", "plant.py:Plant", "--episodes", "2", "--json"
    assert json.loads(run_python(tmp_path, *command))["infos"][0]["loss"] == 1


@pytest.mark.heavy
def test_our_command_shows_a_warning_without_its_source(tmp_path: Path) -> None:
    (tmp_path / "plant.py").write_text(PLANT + "\n\ndef rule(obs):\n    return obs\n")
    (tmp_path / "table.csv").write_text("name,seed\na,1\n# c,3\nb,2\n")
    options = "plant.py:rule", "--env", "plant.py:Plant", "--scenarios", "table.csv"
    command = sys.executable, "-m", "slipstream", "eval", *options
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True)
    assert done.stderr.startswith("warning: scenarios: table.csv: line 3 (")
    assert "warnings.warn" not in done.stderr


@pytest.fixture
def plant(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    (tmp_path / "patched_plant.py").write_text(PLANT)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "argv", ["script.py"])
    monkeypatch.delitem(sys.modules, "patched_plant", raising=False)
    monkeypatch.setattr("slipstream.examination.same_steps.FORK_SECONDS", 60.0)
    return __import__("patched_plant")


@pytest.mark.slow
@needs_fork
def test_a_simulator_that_only_this_process_has_is_trained_and_judged_here(plant: Any, tmp_path: Path) -> None:
    vars(plant.read_state).update(_gain=3.0)  # which no worker gets
    with pytest.warns(UserWarning, match="other observations or rewards in a worker process"):
        run = ss.train(plant.Plant, total_steps=200, workers=2, show="none", run=tmp_path / "run")
    assert run.mean_return == run.verdict.mean == 15
    with pytest.raises(ss.ConfigError, match="other observations or rewards in a worker process"):
        ss.train(plant.Plant, total_steps=200, backend="process", show="none", run=tmp_path / "refused")


RULES = """
import numpy as np

GAIN = _gain = 0.0
PRICE = 1.0


def act(obs):
    return np.float32([GAIN + _gain + vars(act).get("gain", 0.0) + vars(act).get("_trim", 0.0)])


def bill(env):
    return PRICE
"""


class Valve(gym.Env):
    observation_space = gym.spaces.Box(-1, 1, (1,))
    action_space = gym.spaces.Box(-1, 1, (1,))

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        super().reset(seed=seed)
        return np.float32([self.np_random.random()]), {}

    def step(self, action: Any) -> Any:
        return np.float32([0]), float(action[0]), True, False, {"digits": decimal.getcontext().prec}


@pytest.mark.slow
@needs_fork
@pytest.mark.filterwarnings("ignore:a function has other values")
@pytest.mark.parametrize(
    ("setting", "backend"), [("GAIN", "process"), ("_gain", "process"), ("gain", "process"), ("_trim", "thread")]
)
def test_the_controller_and_the_metrics_are_judged_as_the_script_has_set_them(
    setting: str, backend: str, plant: Any, tmp_path: Path
) -> None:
    (tmp_path / f"rules_{setting}_{backend}.py").write_text(RULES)
    rules = __import__(f"rules_{setting}_{backend}")
    setattr(rules if hasattr(rules, setting) else rules.act, setting, 1.0)
    rules.PRICE = 3.0
    options = {"total_steps": 200, "workers": 1, "show": "none", "run": tmp_path / "run"}
    run = ss.train(Valve, against=rules.act, metrics={"bill": rules.bill}, **options)
    assert ss.load(run).run.backend == backend
    assert run.verdict.comparisons[0].mean == 1
    assert run.verdict.metrics["bill"].mean == 3


SLOW_VALVE = """
import time
import gymnasium as gym
import numpy as np


class Valve(gym.Env):
    observation_space = action_space = gym.spaces.Box(-1, 1, (1,))

    def __init__(self):
        time.sleep(0.3)

    def reset(self, *, seed=None, options=None):
        super().reset(seed=seed)
        return np.float32([self.np_random.random()]), {}

    def step(self, action):
        return np.float32([0]), float(action[0]), True, False, {}
"""
SETS_GAIN = """
import slipstream as ss, rules, valve

if __name__ == "__main__":
    rules.act.gain = 1.0
    run = ss.train(valve.Valve, against=rules.act, total_steps=200, workers=1, copies=2, show="none", run="run")
    assert run.verdict.comparisons[0].mean == 1
"""


CLOSURE = """
import argparse
import numpy as np


class Settings:
    def __init__(self, others=()):
        self.gain = 0.0
        self.others = others


def make_rule():
    gain = 0.0
    table = {"gain": 0.0}
    settings = Settings([Settings()])
    settings.others[0].others = [settings] * 100
    options = argparse.Namespace(gain=0.0)
    drawn = np.random.default_rng().random()

    def act(obs):
        return np.float32([gain + table["gain"] + settings.gain + settings.others[0].gain + options.gain + 0 * drawn])

    def tune(place):
        nonlocal gain
        gain = float(place == "number")
        table["gain"] = float(place == "entry")
        for name, each in {"attribute": settings, "nested": settings.others[0], "library": options}.items():
            each.gain = float(place == name)

    return act, tune


inner, tune = make_rule()


def act(obs):
    return inner(obs)


def bill(env):
    return float(inner(None)[0])
"""
FEW_STEPS = {"total_steps": 200, "workers": 1, "copies": 2, "show": "none"}


def import_tuned_rules(place: str, folder: Path) -> Any:
    name = f"closure_{folder.name}"
    (folder / f"{name}.py").write_text(CLOSURE)
    sys.modules.pop(name, None)
    rules = __import__(name)
    rules.tune(place)
    return rules


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:a function has other values")
@pytest.mark.parametrize(
    ("role", "place"),
    [("base", "entry"), *(("against", place) for place in ("number", "attribute", "nested", "library", ""))],
)
def test_a_closure_of_the_controller_holds_in_a_slow_simulator(
    role: str, place: str, plant: Any, tmp_path: Path
) -> None:
    rules = import_tuned_rules(place, tmp_path)
    (tmp_path / f"valve_{role}_{place}.py").write_text(SLOW_VALVE)
    run = ss.train(__import__(f"valve_{role}_{place}").Valve, run=tmp_path / "run", **{role: rules.act}, **FEW_STEPS)
    assert run.verdict.comparisons[0].mean == bool(place)
    assert (ss.load(run).run.backend == "thread") == bool(place)


@pytest.mark.slow
@pytest.mark.parametrize("is_named", [False, True])
def test_a_closure_holds_in_an_environment_with_a_preset(is_named: bool, plant: Any, tmp_path: Path) -> None:
    rules = import_tuned_rules("number", tmp_path)
    against = f"{rules.__name__}:act" if is_named else rules.act
    options = {"env_kwargs": {"max_episode_steps": 10}, "metrics": {"torque": read_torque}, **FEW_STEPS}
    with pytest.warns(UserWarning, match="other values in its closure"):
        run = ss.train("Pendulum-v1", against=against, run=tmp_path / "run", **options)
    assert run.verdict.metrics["torque"].other_mean == 1


def read_torque(env: Any) -> float:
    return float(env.unwrapped.last_u)


@pytest.mark.slow
def test_a_closure_of_a_metric_holds(plant: Any, tmp_path: Path) -> None:
    options = {"metrics": {"bill": import_tuned_rules("entry", tmp_path).bill}, **FEW_STEPS}
    with pytest.warns(UserWarning, match="other values in its closure"):
        run = ss.train(Valve, run=tmp_path / "run", **options)
    assert run.verdict.metrics["bill"].mean == 1
    with pytest.raises(ss.ConfigError, match="other values in its closure"):
        ss.train(Valve, run=tmp_path / "refused", backend="process", **options)


@pytest.mark.slow
def test_an_attribute_of_a_function_holds_in_a_slow_simulator_and_in_a_later_call(tmp_path: Path) -> None:
    judge = "import slipstream as ss\nassert ss.judge('run', 1000, show='none').comparisons[0].mean == 1"
    for name, source in {"rules": RULES, "valve": SLOW_VALVE, "first": SETS_GAIN, "second": judge}.items():
        (tmp_path / f"{name}.py").write_text(source)
    for script in ("first.py", "second.py"):
        subprocess.run([sys.executable, script], cwd=tmp_path, check=True)


@pytest.mark.trains
def test_threads_have_the_decimal_context_of_the_caller(tmp_path: Path) -> None:
    seen: set[int] = set()
    options = {"total_steps": 200, "workers": 2, "backend": "thread", "show": "none", "run": tmp_path / "run"}
    with decimal.localcontext(prec=6):
        ss.train(Valve, on_episode=lambda run, episode: seen.add(episode.info["digits"]), **options)
        with TrialRunner() as runner:
            seen.update(runner.map(lambda _: decimal.getcontext().prec, [0]))
    assert seen == {6}


@pytest.mark.slow
def test_a_program_without_the_command_line_of_the_run_is_refused(
    plant: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "argv", ["script.py", "--loss", "4"])
    run = ss.train(plant.Plant, total_steps=200, workers=1, show="none", run=tmp_path / "run")
    assert ss.evaluate(run, 4).infos[0]["loss"] == 4
    monkeypatch.setattr(sys, "argv", ["script.py"])
    for command in (ss.evaluate, ss.judge, lambda run: ss.resume(run, total_steps=5_000)):
        with pytest.raises(ss.ConfigError, match=r"from the command line of script\.py"):
            command(run)


class Drifting(gym.Env):
    """Its steps differ between processes, or between copies, through no setting of the program's."""

    observation_space = gym.spaces.Box(-np.inf, np.inf, (1,))
    action_space = gym.spaces.Discrete(2)
    made = 0

    def __init__(self, source: str) -> None:
        Drifting.made += 1
        sources = {"pid": os.getpid(), "count": Drifting.made, "entropy": None, "hash": abs(hash("name"))}
        self.rng = np.random.default_rng(sources[source])

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        return np.float32([0]), {}

    def step(self, action: Any) -> Any:
        return np.float32([self.rng.random()]), 0.0, False, False, {}


@pytest.mark.slow
@pytest.mark.heavy
@pytest.mark.parametrize("source", ["pid", "count", "entropy", "hash"])
def test_random_numbers_that_no_seed_covers_are_no_difference(source: str) -> None:
    made = Drifting.made
    request, objects = make_request(Drifting, None, {"env_kwargs": {"source": source}, "total_steps": 400})
    assert plan(request, objects)[0].run.backend == "process"
    assert Drifting.made == made


@needs_fork
def test_a_call_in_a_fork_may_crash_or_hang(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(sys.modules, "jax", raising=False)
    assert call_in_fork(lambda: b"x" * 200_000, 60) == b"x" * 200_000
    assert call_in_fork(lambda: os._exit(3), 60) is None
    assert call_in_fork(lambda: time.sleep(600), 0.05) is None


class Caching:
    """Adds to a dictionary while that is pickled, as another thread may."""

    def __init__(self, cache: dict[str, object]) -> None:
        self.cache = cache

    def __reduce__(self) -> tuple[type, tuple[()]]:
        self.cache["cached"] = 1
        return int, ()


def test_a_job_is_sent_although_a_cache_in_it_grows() -> None:
    cache: dict[str, object] = {}
    cache.update(first=Caching(cache), second=2)
    assert pickle.loads(pickle_job(cache)) == {"first": 0, "second": 2, "cached": 1}


PHYSICS = """
import gymnasium as gym
import numpy as np
import torch

torch.set_default_dtype(torch.float64)
torch.set_grad_enabled(False)


class Spring(gym.Env):
    observation_space = gym.spaces.Box(-9, 9, (2,), np.float64)
    action_space = gym.spaces.Box(-1, 1, (1,))

    def reset(self, *, seed=None, options=None):
        super().reset(seed=seed)
        self.x, self.time = torch.tensor(self.np_random.normal(size=2).tolist()), 0
        return self.x.numpy(), {}

    def step(self, action):
        assert torch.ones(1).dtype is self.x.dtype is torch.float64
        self.x, self.time = 0.9 * self.x + 0.1 * float(action[0]), self.time + 1
        return self.x.numpy(), -self.x.square().sum(), False, self.time == 10, {}


def rule(obs):
    return np.clip(-obs[:1], -1, 1)
"""
IN_DOUBLE_PRECISION = """
import torch
import physics
import slipstream as ss

for number, options in enumerate([
    {"algorithm": "ppo", "init": physics.rule, "cloning_steps": 100, "net": {"core": "attention"}},
    {"algorithm": "tqc", "kernels": False, "explore": "rnd", "replay": {"start": 100, "batch": 16}},
]):
    run = ss.train(physics.Spring, total_steps=300, workers=1, verdict=False, show="none", run=f"{number}", **options)
    policy = ss.load(run)
    action, _ = policy.as_module()(torch.zeros(3, 2), state=torch.zeros(3, policy.state_size))
    assert policy.version > 0 and action.shape == (3, 1)
    ss.export(run, "torchscript")
assert torch.get_default_dtype() is torch.float64 and not torch.is_grad_enabled()
"""


@pytest.mark.slow
def test_a_simulator_keeps_its_settings_of_torch_and_the_networks_do_without_them(tmp_path: Path) -> None:
    (tmp_path / "physics.py").write_text(PHYSICS)
    run_python(tmp_path, "-c", IN_DOUBLE_PRECISION)
