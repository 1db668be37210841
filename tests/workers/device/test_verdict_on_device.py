"""The test of a large network acts on the run's device, from one process, and plays the episodes of the CPU."""

from __future__ import annotations

import os
from dataclasses import replace
from pathlib import Path

import psutil
import pytest
import torch
from simulated_gpu import SITE

import slipstream as ss
from slipstream.assembly import store_contents
from slipstream.config.files import run_from_dict
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.evaluation.finished import on_device
from slipstream.evaluation.finished.finished_run import FinishedRun
from slipstream.evaluation.finished.fresh_episodes import FreshEpisodes, VerdictLimits
from slipstream.nets import device
from slipstream.planning.completion import complete_run
from slipstream.system.clock import read_clock
from slipstream.system.processes import CAN_FORK

NOTES = "NOTES_OF_DEVICE"


class Torso(torch.nn.Module):
    """Notes each process in which it acts on a device, and fails there after some passes if told so."""

    out_features = 8

    def __init__(self, shape):
        super().__init__()
        self.layer = torch.nn.Linear(shape[0], 8)
        self.passes = 0

    def forward(self, x):
        if not x.is_cpu:
            self.passes += 1
            has_tf32 = torch.backends.cuda.matmul.allow_tf32 or torch.backends.cudnn.allow_tf32
            (Path(os.environ[NOTES]) / f"{os.getpid()} {has_tf32}").touch()
            if self.passes > 5 and "FAILS" in os.environ:
                raise RuntimeError("out of memory")
        return torch.sin(self.layer(x))


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    place = tmp_path_factory.mktemp("verdict") / "run"
    options = {"algorithm": "a3c", "workers": 2, "copies": 2, "total_steps": 400, "net.core": "lstm"}
    ss.train("CartPole-v1", torso=Torso, run=place, verdict=False, show="none", **options)
    return place


@pytest.fixture
def notes(monkeypatch, tmp_path):
    monkeypatch.setenv(NOTES, str(tmp_path))
    monkeypatch.setenv("SIMULATED_GPU", "cuda")
    monkeypatch.syspath_prepend(SITE)  # workers get sys.path as their PYTHONPATH
    return tmp_path


def play_episodes(directory, name):
    finished = FinishedRun(directory, UserObjects(torso=Torso), {})
    finished.run = replace(finished.run, device=name)
    test = FreshEpisodes(finished, VerdictLimits(episodes=8))
    test.play_first_rounds()
    return {player: [(each.key, each.length) for each in own] for player, own in test.played.episodes.items()}


@pytest.fixture(scope="module")
def on_cpu(directory):
    return play_episodes(directory, "cpu")


@pytest.fixture
def large(monkeypatch):
    monkeypatch.setattr(on_device, "_estimate_gain", lambda *_: 100.0)


@pytest.mark.trains
def test_one_process_plays_the_same_episodes_in_float32(directory, on_cpu, notes, large):
    assert play_episodes(directory, "cuda") == on_cpu
    (note,) = notes.iterdir()
    pid, has_tf32 = note.name.split()
    assert has_tf32 == "False"
    assert not psutil.pid_exists(int(pid))


@pytest.mark.slow
@pytest.mark.trains
def test_a_small_network_stays_on_the_cpu(directory, on_cpu, notes):
    assert play_episodes(directory, "cuda") == on_cpu
    assert not list(notes.iterdir())


@pytest.mark.slow
@pytest.mark.trains
@pytest.mark.parametrize(("name", "reason"), [("cuda:7", "is not here"), ("cuda", "out of memory")])
def test_the_cpu_takes_over_from_a_missing_or_failing_device(
    name, reason, directory, on_cpu, notes, large, monkeypatch
):
    monkeypatch.setenv("FAILS", "1")
    with pytest.warns(UserWarning, match=f"acts on the CPU.*{reason}"):
        assert play_episodes(directory, name) == on_cpu


@pytest.mark.trains
def test_the_gain_is_that_over_all_processes_of_the_cpu(directory, monkeypatch):
    finished = FinishedRun(directory, UserObjects(torso=Torso), {})
    test = FreshEpisodes(finished, VerdictLimits(episodes=8))
    make = next(iter(test.makers.values()))
    here = replace(test.scheduler, is_here=True, copies=5, deadline=float("inf"))
    assert 0 < min(on_device._time_network(make, 5)) < 0.1
    monkeypatch.setattr(on_device, "_time_network", lambda *_: iter([0.1, 0.004]))
    assert on_device._estimate_gain(finished, replace(here, processes=2), make, 10_000) == pytest.approx(3.0)
    assert on_device._estimate_gain(finished, replace(here, processes=16), make, 10_000) < 0
    assert on_device._estimate_gain(finished, replace(here, processes=2, deadline=read_clock() + 9), make, 10_000) == 0


@pytest.mark.skipif(not CAN_FORK, reason="the device is checked in a fork")
def test_the_check_of_the_device_leaves_no_context(monkeypatch, tmp_path):
    monkeypatch.setattr(device, "check_device", lambda name: (tmp_path / str(os.getpid())).touch())
    run = complete_run(run_from_dict({"env": "CartPole-v1", "algorithm": "ppo", "device": "cuda"}))
    store_contents.plan_store(run, UserObjects())
    (note,) = tmp_path.iterdir()
    assert not psutil.pid_exists(int(note.name))
