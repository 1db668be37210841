"""What a script sets in the module of a network or a metric holds in the workers, and in later programs."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

from slipstream.algos import ppo

pytestmark = [pytest.mark.trains, pytest.mark.slow]
PARTS = """
import gymnasium as gym
import numpy as np
import torch
from torch import nn

import settings

PRICE = 1.0


class Lever(gym.Env):
    observation_space = gym.spaces.Box(-1, 1, (2,))
    action_space = gym.spaces.Discrete(2)

    def reset(self, *, seed=None, options=None):
        super().reset(seed=seed)
        return self.np_random.uniform(-1, 1, 2).astype(np.float32), {}

    def step(self, action):
        return np.zeros(2, np.float32), PRICE * (action == 0), True, False, {}


def add_bias(logits):
    return logits + settings.BIAS * torch.tensor([0.0, 1.0])


class Plain(nn.Module):
    def __init__(self):
        super().__init__()
        self.actor = nn.Linear(2, 2)
        self.critic = nn.Linear(2, 1)

    def forward(self, obs):
        return self.actor(obs), self.critic(obs)


class Biased(Plain):
    def forward(self, obs):
        return add_bias(self.actor(obs)), self.critic(obs)


class Bias(nn.Module):
    def forward(self, logits):
        return add_bias(logits)


def call_biased(network, obs):
    return add_bias(network.actor(obs)), network.critic(obs)


class Torso(nn.Module):
    def __init__(self, shape):
        super().__init__()
        self.layer = nn.Linear(2, 4)
        self.out_features = 4

    def forward(self, obs):
        return self.layer(obs) * (settings.BIAS == 0)
"""
TRAINS = """
import slipstream as ss
from torch import nn
import lever, parts, settings

def make_instance():
    network = parts.Plain()
    network.actor = nn.Sequential(network.actor, parts.Bias())
    return network

if __name__ == "__main__":
    settings.BIAS = 1000.0
    run = ss.train(lever.Lever, algorithm="ppo", total_steps=12_000, workers=1, show="none", run="run", {option})
"""
LOADS = "import numpy as np\nimport slipstream as ss\npolicy = ss.load('run')\n"
IS_BIASED = "assert policy.distribution(np.zeros(2)).probabilities[1] == 1\n"
IS_BLIND = "assert policy.distribution(np.zeros(2)).value == policy.distribution(np.ones(2)).value\n"


@pytest.fixture
def project(tmp_path: Path) -> Path:
    """The simulator has a module of its own, which does not reach the others."""
    lever = PARTS[: PARTS.index("def add_bias")].replace("import settings\n", "")
    for name, source in {
        "parts": PARTS,
        "lever": lever,
        "late": LATE,
        "settings": "BIAS = 0.0\nKIND = float\n",
    }.items():
        (tmp_path / f"{name}.py").write_text(source)
    return tmp_path


def run_script(folder: Path, source: str) -> str:
    """Return the end of its error, which is empty if it has passed."""
    (folder / "script.py").write_text(source)
    done = subprocess.run([sys.executable, "script.py"], cwd=folder, capture_output=True, text=True, check=False)
    return done.stderr[-1000:] if done.returncode else ""


@pytest.mark.parametrize(
    "option",
    [
        "network=parts.Biased",
        "network='parts:Biased'",
        "network=make_instance()",
        "network=parts.Plain, forward=parts.call_biased",
    ],
)
def test_the_verdict_is_that_of_the_scripts_network(option: str, project: Path) -> None:
    assert not run_script(project, TRAINS.format(option=option) + "    assert run.verdict.mean == 0, run.verdict\n")
    if "instance" not in option:
        assert not run_script(project, LOADS + IS_BIASED + "assert ss.judge('run', 1000, show='none').mean == 0")


@pytest.mark.parametrize("option", ["torso=parts.Torso", "net={'torso': 'parts.Torso'}"])
def test_a_torso_has_the_scripts_setting(option: str, project: Path) -> None:
    """A torso that passes nothing on gets no gradient."""
    untrained = "    ss.train(lever.Lever, algorithm='ppo', total_steps=0, show='none', run='start', {option})\n"
    compares = "    assert (ss.load(run).weights[:8] == ss.load('start').weights[:8]).all()\n"
    assert not run_script(project, (TRAINS + untrained + compares).format(option=option))
    assert not run_script(project, LOADS + IS_BLIND)
    assert "set settings.BIAS = 1000.0 before this call" in run_script(project, "import settings\n" + LOADS)


def test_a_policy_needs_only_the_settings_that_its_network_reads(project: Path) -> None:
    script = TRAINS.format(option="network=parts.Biased").replace("lever.Lever", "parts.Lever")
    script = script.replace("    settings.BIAS", "    parts.PRICE = 3.0\n    settings.BIAS")
    assert not run_script(project, script + "    ss.export(run, out='policy.safetensors')\n")
    assert not run_script(project, "import parts, settings\nsettings.BIAS = 1000.0\n" + LOADS + IS_BIASED)
    loads_file = "import parts, slipstream as ss\nss.load('policy.safetensors', network=parts.Biased)"
    assert "it computes other outputs" in run_script(project, loads_file)


def test_each_run_of_a_sweep_gets_its_own_setting(project: Path) -> None:
    script = TRAINS.format(option="network=parts.Biased")
    assert not run_script(project, script)
    assert not run_script(project, script.replace("1000.0", "-1000.0").replace('run="run"', 'run="other"'))
    evaluates = "import slipstream as ss\nmeans = [ss.evaluate(run, 5).mean for run in ('run', 'other', 'run')]\n"
    assert not run_script(project, evaluates + "assert means == [0, 1, 0], means")


@pytest.mark.parametrize("metric", ["billing.bill", "'billing.py:bill'"])
def test_a_constraint_is_judged_with_the_scripts_setting(metric: str, project: Path) -> None:
    (project / "billing.py").write_text("import settings\n\ndef bill(env):\n    return settings.BIAS\n")
    option = f"metrics={{'bill': {metric}}}, constraints={{'bill': 10}}"
    script = "import billing\n" + TRAINS.format(option=option).replace("12_000", "500")
    checks = "assert (result.mean, result.feasible) == (1000, False), result\n"
    assert not run_script(project, f"{script}    result = run.verdict.metrics['bill']\n    {checks}")
    judges = "import slipstream as ss\nresult = ss.judge('run', 1000, show='none').metrics['bill']\n"
    assert not run_script(project, judges + checks)


LATE = """
from dataclasses import dataclass

import settings
from settings import KIND


@dataclass
class Tariff:
    price: float = settings.BIAS

    @staticmethod
    def read(*, price=settings.BIAS):
        return price


def bill(env, price=settings.BIAS):
    return price + Tariff().price + Tariff.read()


def convert(env, kind=KIND):
    return kind(1.5) + KIND(1.5)
"""
IMPORTS_LATE = """
import slipstream as ss
import lever, settings

if __name__ == "__main__":
    {lines}
    metrics = dict(bill=late.bill, convert=late.convert)
    run = ss.train(lever.Lever, metrics=metrics, total_steps=500, workers=1, show="none", run="run")
    assert [each.mean for each in run.verdict.metrics.values()] == [late.bill(None), late.convert(None)]
"""


@pytest.mark.parametrize(
    ("lines", "bill"), [("settings.BIAS = 7.0; import late", 21), ("import late; settings.BIAS = 7.0", 0)]
)
def test_default_arguments_are_those_of_the_scripts_import(lines: str, bill: int, project: Path) -> None:
    assert not run_script(project, IMPORTS_LATE.format(lines=lines))
    evaluates = f"import slipstream as ss\nassert ss.evaluate('run', 5).metrics['bill'].mean == {bill}\n"
    assert not run_script(project, evaluates)


def test_a_class_that_an_import_has_copied_must_be_set_again(project: Path) -> None:
    lines = "settings.KIND = int; import late"
    assert not run_script(project, IMPORTS_LATE.format(lines=lines))
    evaluates = "import slipstream as ss\nassert ss.evaluate('run', 5).metrics['convert'].mean == 2\n"
    assert "had set late.KIND" in run_script(project, evaluates)
    assert not run_script(project, f"import settings\n{lines}\n{evaluates}")


@pytest.mark.parametrize("algorithm", ["'./mine.py'", "__import__('mine')"])
def test_an_algorithm_has_the_scripts_setting_and_keeps_it_in_a_resume(algorithm: str, project: Path) -> None:
    source = Path(ppo.__file__).read_text().replace('"loss": total,', '"loss": total, "bias": 0 * total + read_bias(),')
    (project / "mine.py").write_text(f"{source}\nimport settings\n\ndef read_bias():\n    return settings.BIAS\n")
    script = TRAINS.format(option="verdict=False").replace('"ppo"', algorithm).replace("12_000", "2_000")
    assert not run_script(project, script)
    assert not run_script(project, "import slipstream as ss\nss.resume('run', total_steps=6_000, show='none')")
    lines = map(json.loads, (project / "run" / "metrics.jsonl").read_text().splitlines())
    assert {line["bias"] for line in lines if "bias" in line} == {1000}
