"""Runs that `ray job submit` starts, on a cluster that has no workers until its autoscaler is asked."""

from __future__ import annotations

import json
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from autoscaled_cluster import AutoscaledCluster, can_make_namespaces, start_autoscaled_cluster

import slipstream as ss
from slipstream.config.files import load_config
from slipstream.store.checkpoint import load_newest

PLANT = """
import os
import time
from pathlib import Path

from gymnasium.envs.classic_control import CartPoleEnv


class Plant(CartPoleEnv):
    def __init__(self, log=os.devnull):
        super().__init__()
        self.force_mag = float(Path(__file__).with_name("force.txt").read_text())
        with open(log, "a") as opened:
            print(os.environ.get("RAY_NODE_TYPE_NAME"), os.environ.get("CUDA_VISIBLE_DEVICES"), file=opened)

    def reset(self, **arguments):
        self.steps = 0
        return super().reset(**arguments)

    def step(self, action):
        if Path(os.environ.get("SLOWS_STEPS", "/none")).exists():
            time.sleep(30)
        obs, reward, has_fallen, _, info = super().step(action)
        self.steps += 1
        return obs, reward, has_fallen, self.steps == 100, info
"""
LIST_DEMAND = """
import ray
ray.init("auto")
print("demand:", [group for group in ray.util.placement_group_table().values() if group["state"] != "REMOVED"])
"""


def write_project(folder: Path) -> Path:
    folder.mkdir(parents=True)
    (folder / "plant.py").write_text(PLANT)
    (folder / "force.txt").write_text("10")
    return folder


@pytest.mark.slow
def test_a_run_outlasts_the_cache_that_it_began_in(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A run that was uploaded with the project is continued in the lasting copy, and found by its old name."""
    project = write_project(tmp_path / "project")
    monkeypatch.chdir(project)
    ss.train("./plant.py:Plant", algorithm="a3c", run="old", total_steps=200, workers=1, show="none", verdict=False)
    cache = project.rename(write_project(tmp_path / "runtime_resources/working_dir_files/a").with_name("_ray_pkg_1"))
    monkeypatch.chdir(cache)
    monkeypatch.setenv("HOME", str(tmp_path))
    run = ss.resume("old", total_steps=2_000, show="none")
    assert ss.load("old").steps == run.steps >= 2_000
    monkeypatch.chdir(tmp_path)
    shutil.rmtree(cache)
    assert load_config(run.directory / "config.yaml").env == f"{tmp_path}/slipstream-jobs/1/plant.py:Plant"
    assert ss.evaluate(run.directory, 2).mean > 5


@pytest.fixture
def cluster(request: pytest.FixtureRequest) -> Iterator[AutoscaledCluster]:
    """Its parameter is the version of the autoscaler."""
    pytest.importorskip("ray")
    pytest.importorskip("aiohttp_cors", reason="ray job submit needs the extra cluster")
    if not can_make_namespaces():
        pytest.skip("needs unshare, ip and the right to make namespaces")
    with start_autoscaled_cluster({"CPU": 2, "GPU": 1}, max_nodes=2, version=request.param) as started:
        yield started


def find_run(cluster: AutoscaledCluster) -> Path | None:
    return next(Path(cluster.variables["HOME"]).glob("slipstream-jobs/*/runs/*"), None)


@pytest.mark.slow
@pytest.mark.quiet
@pytest.mark.timeout(900)
@pytest.mark.parametrize("cluster", [2], indirect=True)
def test_a_time_budget_as_a_job_on_a_cluster_without_workers(cluster: AutoscaledCluster, tmp_path: Path) -> None:
    project = write_project(tmp_path / "project")
    log = tmp_path / "log"
    train = f"python -m slipstream train ./plant.py:Plant --cluster auto --time-budget 90 --env-kwargs '{{log: {log}}}'"
    job = cluster.run("ray", "job", "submit", "--working-dir", ".", "--", "sh", "-c", train, cwd=project, seconds=400)
    assert job.returncode == 0, job.stdout
    assert "reserved CPUs: 2; nodes: 1" in job.stdout
    assert "worker None" in log.read_text().splitlines(), "a simulator on the new node, whose GPU is not hidden"
    assert "demand: []" in cluster.run("python", "-c", LIST_DEMAND, cwd=tmp_path).stdout

    [cache] = Path(cluster.variables["RAY_TMPDIR"]).glob("ray/session_latest/runtime_resources/working_dir_files")
    assert not list(cache.glob("*/plant.py")), "Ray has deleted the job's folder"
    shutil.rmtree(project)
    run = find_run(cluster)
    assert run is not None
    assert f"the run is kept in {run}" in job.stdout
    assert not any(trial["failure"] for trial in json.loads((run / "summary.json").read_text())["attempts"])
    assert ss.evaluate(run, 5).mean > 40  # random play has 22


@pytest.mark.slow
@pytest.mark.quiet
@pytest.mark.timeout(900)
@pytest.mark.parametrize("cluster", [1], indirect=True)
def test_a_job_grows_the_cluster_for_its_workers_and_is_saved_when_stopped(
    cluster: AutoscaledCluster, tmp_path: Path
) -> None:
    """The entry point holds one of the two nodes. Ray kills a job 3 s after SIGTERM, when no step has ended yet."""
    project = write_project(tmp_path / "project")
    submit = "ray job submit --no-wait --submission-id a --entrypoint-num-cpus 2 --working-dir . --"
    options = "--cluster auto --workers 4 --algo impala --total-steps 1000000000 --watch.checkpoint-every 0"
    job = cluster.run(
        *f"{submit} env SLOWS_STEPS={tmp_path}/slow python -m slipstream train ./plant.py:Plant {options}".split(),
        cwd=project,
    )
    assert job.returncode == 0, job.stdout

    def read_steps() -> int:
        metrics = (find_run(cluster) or tmp_path) / "metrics.jsonl"
        lines = metrics.read_text().splitlines()[:-1] if metrics.exists() else []
        return json.loads(lines[-1])["steps"] if lines else 0

    deadline = time.monotonic() + 400
    while not (steps := read_steps()):
        assert time.monotonic() < deadline, cluster.run("ray", "job", "logs", "a", cwd=project).stdout
        time.sleep(0.5)
    (tmp_path / "slow").touch()
    cluster.run("ray", "job", "stop", "a", cwd=project)
    output = cluster.run("ray", "job", "logs", "a", cwd=project).stdout
    assert "reserved CPUs: 4; nodes: 2" in output
    assert load_newest(find_run(cluster)).state["steps"] >= steps, output
