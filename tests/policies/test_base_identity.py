"""A policy with `base` recognizes its controller, and gives it what it had in training."""

from __future__ import annotations

import warnings
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from deployments import Boiler, Integrator
from plants import Valve, open_valve

import slipstream as ss
from slipstream.tools.serve.protocol import Conversation
from slipstream.tools.serve.services import Acting

pytestmark = pytest.mark.trains
SHORT: dict[str, Any] = {"total_steps": 200, "workers": 1, "verdict": False, "show": "none"}
SOURCE = """
LIMIT = {limit}

def rule(obs{parameter}):
    return 0 if obs[1] > LIMIT else {offset} + 40 * float(obs[1])
"""


def write_rule(place: Path, offset: float = 55, limit: float = 5, parameter: str = "") -> str:
    (place / "mine.py").write_text(SOURCE.format(offset=offset, limit=limit, parameter=parameter))
    return f"{place / 'mine.py'}:rule"


@pytest.mark.slow
def test_a_retuned_controller_is_refused_by_every_command(tmp_path: Path) -> None:
    run = ss.train(Valve, base=write_rule(tmp_path), run=tmp_path / "run", **SHORT).directory
    file = ss.load(run, "last").save(tmp_path / "policy.safetensors")
    retuned = write_rule(tmp_path, offset=60)
    for command in (
        partial(ss.load, run),
        partial(ss.load, file, base=retuned),
        partial(ss.evaluate, run),
        partial(ss.judge, run),
        partial(ss.export, run, "policy"),
        partial(ss.resume, run, total_steps=900),
        partial(ss.train, Valve, against=run, run=tmp_path / "other", **SHORT | {"verdict": True}),
        partial(ss.train, Valve, init=run, run=tmp_path / "other", **SHORT),
    ):
        with pytest.raises(
            ss.ConfigError, match=r"rule has changed.* gives [\d.]+ instead of [\d.]+ for the observation"
        ):
            command()
    assert ss.load(run, check_base=False).act(np.zeros(2, np.float32)) == 60

    write_rule(tmp_path, limit=6)
    with pytest.raises(ss.ConfigError, match="its code or its settings differ"):
        ss.load(run)

    again = ss.train(Valve, config=run / "config.yaml", base=write_rule(tmp_path, 60), run=tmp_path / "again", **SHORT)
    assert ss.load(again.directory).act(np.zeros(2, np.float32)) == 60


def test_the_same_controller_is_accepted_in_every_form_and_another_is_not(tmp_path: Path) -> None:
    run = ss.train(Boiler, base=Integrator, run=tmp_path / "run", **SHORT)
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        for same in (Integrator, Integrator(), partial(Integrator, gain=1.0), "deployments:Integrator"):
            ss.load(run.directory, base=same)
    for other in (Integrator(gain=1.1), lambda obs: 5.0, open_valve):
        with pytest.raises(ss.ConfigError, match="is not the controller Integrator"):
            ss.load(run.directory, base=other)


def test_a_controller_with_noise_is_still_itself(tmp_path: Path) -> None:
    rng = np.random.default_rng()
    run = ss.train(Valve, base=lambda obs: 50 + rng.normal(), run=tmp_path / "run", **SHORT)
    state = rng.bit_generator.state
    ss.load(run)
    assert rng.bit_generator.state == state
    with pytest.raises(ss.ConfigError, match="has changed"):
        ss.load(run, base=lambda obs: 55 + rng.normal())


def test_a_controller_that_reads_its_environment_is_known_by_its_code(tmp_path: Path) -> None:
    run = ss.train(Valve, base=write_rule(tmp_path, parameter=", env"), run=tmp_path / "run", **SHORT).directory
    with pytest.raises(ss.ConfigError, match="reads its environment, which a server does not have"):
        Acting(ss.load(run), sample=False)
    write_rule(tmp_path, offset=60, parameter=", env")
    with pytest.raises(ss.ConfigError, match="its code or its settings differ"):
        ss.load(run)


class Calibrated:
    offset = 0.0

    def reset(self, env: Valve) -> None:
        self.offset = 5.0 * env.length

    def __call__(self, obs: np.ndarray, info: Any = None) -> float:
        return self.offset + 40 * float(obs[1])


def test_act_does_not_leave_out_what_the_controller_had_in_training(tmp_path: Path) -> None:
    policy = ss.load(ss.train(Valve, base=Calibrated, run=tmp_path, **SHORT))
    obs = np.zeros(2, np.float32)
    policy.reset()
    with pytest.raises(ss.ConfigError, match="env is missing: the controller Calibrated"):
        policy.act(obs)
    assert policy.act(obs, env=Valve()) == policy.act(obs) == 50  # only `reset` reads env, and nothing reads info


def shut_on_alarm(obs: np.ndarray, info: Any = None) -> float:
    return 0.0 if obs[1] > 5 or (info or {}).get("alarm") else 55.0


def open_on_overflow(obs: np.ndarray, info: Any = None) -> float:
    return 100.0 if obs[1] > 5 or (info or {}).get("alarm") else 55.0


def test_a_safety_branch_keeps_its_code_and_its_info(tmp_path: Path) -> None:
    run = ss.train(Valve, base=shut_on_alarm, run=tmp_path, **SHORT)
    with pytest.raises(ss.ConfigError, match=r"is not the controller shut_on_alarm.*its code or its settings differ"):
        ss.load(run, base=open_on_overflow)
    policy = ss.load(run)
    obs = np.zeros(2, np.float32)
    assert (policy.act(obs, info={}), policy.act(obs, info={"alarm": True})) == (55, 0)
    with pytest.raises(ss.ConfigError, match="info is missing"):
        policy.act(obs)

    client = Conversation(Acting(policy, sample=False), token="")
    client.admitted = True
    assert b"info is missing" in client.answer(b'{"obs": [0, 0]}')
    assert b"55" in client.answer(b'{"obs": [0, 0], "info": {}}')
    assert b"info is missing" in client.answer(b'{"obs": [0, 0], "reward": 0}')


@pytest.mark.slow
def test_a_script_distils_and_compares_its_own_controller(tmp_path: Path) -> None:
    pair = ss.train(Valve, base=lambda obs: 55.0, run=tmp_path / "pair", **SHORT)
    alone = ss.train(Valve, init=pair, against=pair, run=tmp_path / "alone", **SHORT | {"verdict": True})
    assert not ss.load(alone).needs_base
    assert ss.load(alone).act(np.zeros(2, np.float32)) == pytest.approx(55, abs=3)
    with pytest.raises(ss.ConfigError, match=r"needs the controller <lambda>.*the result of its ss\.train"):
        ss.train(Valve, init=pair.directory, run=tmp_path / "other", **SHORT)


def test_using_the_controller_after_training_leaves_the_policy_as_it_is(tmp_path: Path) -> None:
    controller = Integrator()
    result = ss.train(Boiler, base=controller, run=tmp_path / "run", **SHORT)
    obs = {"temperature": np.float32([54]), "demand": np.float32([0])}
    for _ in range(20):
        controller(obs)
    policy = ss.load(result)
    policy.reset()
    assert policy.act(obs) == pytest.approx(4.05)
