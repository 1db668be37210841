"""Federated learning: what a device does in a round, what is averaged, and whole federations by Flower."""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np
import psutil
import pytest

import slipstream as ss
from benchmarks.common.local_ray import keep_ray_local
from slipstream.config.files import run_from_dict
from slipstream.config.run import Run
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.store.running_stats import compute_moments, merge_each
from slipstream.tools.federate.local_learner import (
    learn,
    make_local_run,
    open_store,
    to_averageable_moments,
    to_mergeable_moments,
)
from slipstream.tools.federate.local_ray import run_local_ray
from slipstream.tools.federate.settings import from_flower

pytestmark = pytest.mark.heavy

EXAMPLE = Path(__file__).parents[2] / "examples" / "federated"


@pytest.fixture(autouse=True)
def local_ray() -> Iterator[None]:
    """Flower's simulation starts a Ray head."""
    with keep_ray_local():
        yield


def test_averages_of_running_statistics_are_those_of_all_rows() -> None:
    rng = np.random.default_rng(0)
    sizes, rows = (7, 3), [rng.normal(i, 1 + i, (50, 4)) for i in range(3)]
    each = [np.concatenate([compute_moments(r[:, :3]), compute_moments(r[:, 3:])]) for r in rows]
    whole = each[0].copy()
    for other in each[1:]:
        merge_each(whole, other, sizes)
    mean = to_mergeable_moments(np.mean([to_averageable_moments(m, sizes) for m in each], 0), sizes)
    np.testing.assert_allclose(mean * np.array([3, 1, 1, 1, 3, 3, 3, 3, 1, 3]), whole)


def run_of(**options: Any) -> Run:
    return make_local_run(run_from_dict({"env": "CartPole-v1", "copies": 2, "total_steps": 10_000, **options}))


@pytest.mark.parametrize("options", [{}, {"algorithm": "ppo", "normalize_observations": True}])
def test_a_round_on_one_device(options: dict[str, Any]) -> None:
    run = run_of(**options)
    with open_store(run, UserObjects()) as (_, first, parts):
        assert sum(parts.moment_sizes) == len(first["moments"])
    rounds = [learn(run, UserObjects(), first, {}, 500, device=0, turn=0, proximal=mu) for mu in (0.0, 0.0, 100.0)]
    assert 500 <= rounds[0].steps < 800
    assert rounds[0].returns
    far, same, near = (np.linalg.norm(r.arrays["weights"] - first["weights"]) for r in rounds)
    assert 0 < near < 0.7 * far  # drawn back to everybody's
    assert far == same
    again = learn(run, UserObjects(), rounds[0].arrays, rounds[0].optimizer, 500, device=0, turn=1)
    assert again.optimizer["step"][0] > rounds[0].optimizer["step"][0]  # it goes on where it was


@pytest.mark.parametrize(
    ("config", "words"),
    [
        ({"env": "CartPole-v1", "roundz": 3}, "roundz.*rounds"),
        ({"rounds": 0}, "rounds: 0 is too small"),
        ({"options": "[1]"}, "no mapping"),
        ({"client-env-kwargs": "{a: 1}"}, "no list"),
    ],
)
def test_settings_of_a_flower_app(config: dict[str, Any], words: str) -> None:
    with pytest.raises(ss.ConfigError, match=words):
        from_flower(config)


def test_actors_and_a_learner_are_no_device() -> None:
    with pytest.raises(ss.ConfigError, match="a3c, ppo"):
        run_of(algorithm="impala")


@pytest.mark.slow
def test_a_federation_continues_without_a_device_that_fails(tmp_path: Path) -> None:
    pytest.importorskip("flwr")
    pytest.importorskip("ray")
    said: list[str] = []
    found = ss.federate(
        "slipstream/CartPoleVaried-v1",
        clients=3,
        rounds=2,
        local_steps=500,
        evaluate=2,
        run=tmp_path / "r",
        client_env_kwargs=[{"length": 0.3}, {"length": 0.8}, {"length": -1.0}],
        copies=2,
        say=said.append,
    )
    assert found.rounds == 2
    assert found.steps >= 2000
    assert sorted(found.devices) == ["0", "1"]
    assert found.bytes > 0
    assert any("round 2/2" in line for line in said)
    assert ss.evaluate(found, 2).mean >= 1
    lines = [json.loads(line) for line in (tmp_path / "r" / "metrics.jsonl").read_text().splitlines()]
    assert [m["updates"] for m in lines] == [1, 2]
    assert all(m["return"] > 1 and m["wall"] > 0 for m in lines)  # by which the report draws its curves


def test_without_flower_the_rest_of_the_package_works() -> None:
    code = (
        "import sys; sys.modules['flwr'] = None\nfrom slipstream import *\n"
        "try:\n    federate('CartPole-v1')\nexcept ConfigError as e:\n    print(e)"
    )
    said = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout
    assert "slipstream-rl[federated]" in said


@pytest.mark.slow
def test_real_devices_on_loopback(tmp_path: Path) -> None:
    pytest.importorskip("flwr")
    room = Path(sys.executable).parent
    quiet = {"FLWR_TELEMETRY_ENABLED": "0", "FLWR_HOME": str(tmp_path / "flwr")}
    environment = {**os.environ, **quiet, "PATH": f"{room}{os.pathsep}{os.environ['PATH']}"}
    port, *others = free_ports(3)
    (tmp_path / "flwr").mkdir()
    config = f'[superlink]\ndefault = "here"\n[superlink.here]\naddress = "127.0.0.1:{port}"\ninsecure = true\n'
    (tmp_path / "flwr" / "config.toml").write_text(config)
    own = {"env": environment, "cwd": tmp_path, "stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    here = ["--insecure", "--host", "127.0.0.1"]
    started = [
        subprocess.Popen(
            ["flower-superlink", *here, "--port", str(port), "--disable-runtime-dependency-installation"], **own
        )
    ]
    try:
        for number, other in enumerate(others):
            device = ["--superlink", f"127.0.0.1:{port}", "--node-config", f"partition-id={number}"]
            started.append(subprocess.Popen(["flower-supernode", *here, "--port", str(other), *device], **own))
        wait_for(port)
        asked = ["--run-config", "rounds=2 local-steps=500 evaluate=2", "--stream"]
        done = subprocess.run(
            ["flwr", "run", str(EXAMPLE), "here", *asked],
            env=environment,
            cwd=tmp_path,
            text=True,
            timeout=280,
            capture_output=True,
            check=False,
        )
        assert "round 2/2" in done.stdout + done.stderr, done.stdout + done.stderr
    finally:
        for process in reversed(started):
            process.terminate()
        for process in started:
            process.wait(20)
    (made,) = (tmp_path / "runs").iterdir()
    assert ss.evaluate(made, 2).mean >= 1


def free_ports(count: int) -> list[int]:
    """Ports of loopback that nobody uses."""
    held = [socket.socket() for _ in range(count)]
    for one in held:
        one.bind(("127.0.0.1", 0))
    ports = [one.getsockname()[1] for one in held]
    for one in held:
        one.close()
    return ports


def wait_for(port: int) -> None:
    """Until somebody listens there."""
    for _ in range(300):
        with socket.socket() as one:
            if not one.connect_ex(("127.0.0.1", port)):
                return
        time.sleep(0.2)
    raise AssertionError("the server did not start")


def test_the_bonus_of_a_preset_is_for_its_own_exploration_method() -> None:
    grid = "MiniGrid-DoorKey-8x8-v0"
    assert from_flower({"env": grid})[0].explore_bonus == 0.02
    assert from_flower({"env": grid, "options": "{explore: rnd}"})[0].explore_bonus == 0
    run = from_flower({"algorithm": "a2c"})[0]
    assert (run.algorithm, run.update) == ("a3c", "sync")


def test_devices_begin_with_the_defaults_of_new_runs() -> None:
    net = from_flower({"options": "{net: {sparse: false}}"})[0].net
    assert (net.background, net.sparse) == (True, False)


def test_the_head_of_a_simulation_has_its_own_cluster_file_and_the_user_keeps_the_home_folder() -> None:
    ray = pytest.importorskip("ray")
    ray.shutdown()
    home = os.environ["HOME"]
    with run_local_ray(1):
        children = [each for each in psutil.Process().children() if each.status() != psutil.STATUS_ZOMBIE]
        (of_head,) = [each.environ() for each in children if "dashboard/dashboard.py" in " ".join(each.cmdline())]
        assert of_head["HOME"] != home
        assert Path(of_head["HOME"], "ray_bootstrap_config.yaml").is_file()
        assert ray.get(ray.remote(lambda: os.environ["HOME"]).remote()) == os.environ["HOME"] == home
    assert not ray.is_initialized()
