"""Workers on other nodes: what travels between two stores, who is where, and a run that loses a node."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import psutil
import pytest
import store_tools as tools
from step_clock import TrainingClock
from test_buffer import World

import slipstream as ss
from benchmarks.common.local_ray import keep_ray_local
from slipstream.cli.train_options import train_options
from slipstream.config.files import load_config
from slipstream.config.machine import describe_missing_compiler
from slipstream.config.options import Rule
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.experience.replay_buffer.buffer import count_buffer_bytes, describe, open_replay
from slipstream.processes.simulator_pool import close_pool
from slipstream.store.checkpoint import load_newest
from slipstream.store.contribution import Contribution
from slipstream.store.counters import Counter, Phase
from slipstream.store.layout import CACHE_LINE, Word
from slipstream.store.optimizer import SharedOptimizer, get_state_layout
from slipstream.store.parameters import Store
from slipstream.store.running_stats import compute_moments, get_stats_size, merge_each
from slipstream.store.segments_file import read_segments
from slipstream.tools.replay.execute import replay
from slipstream.training.cluster import connection
from slipstream.training.cluster.channels import Messages
from slipstream.training.cluster.mirror import Copy, LearningStore
from slipstream.training.cluster.placement import assign_workers_to_nodes
from slipstream.training.cluster.pool import open_cluster_pool
from slipstream.training.segments import join_cluster
from slipstream.training.trials.on_cluster import measure_capacity

pytestmark = pytest.mark.guarantee
SIZE, ACTORS, DEPTH = 8, 2, 3


def test_a_store_and_its_copy_exchange_their_changes() -> None:
    form: dict[str, Any] = {"rollouts": (DEPTH, CACHE_LINE)}
    with closing(tools.make(SIZE, ACTORS + 1, **form)) as a, closing(tools.make(SIZE, ACTORS + 1, **form)) as b:
        here, there = Store(a.path), Store(b.path)
        source, copy = LearningStore(here, {}), Copy(there, {})
        here.rows[1, Counter.STEPS] = 7
        copy.join(1, *source.join(1))
        assert there.rows[1, Counter.STEPS] == 7  # it was elsewhere before
        with here.update() as slot:
            slot.weights[:] = 3
            slot.numbers[1] = 1
        here.rows[0, Counter.STEPS] = 5
        here.control[Word.PAUSE] = 4
        copy.take(source.collect_news())
        seen = tools.snapshot(there)
        assert there.read(seen) == 1
        assert (seen.weights == 3).all()
        assert there.rows[0, Counter.STEPS] == 5  # of a worker elsewhere
        assert there.control[Word.PAUSE] == 4
        assert source.collect_news().slot is None  # the same weights travel once

        ring: Any = copy.channels[1]
        ring.put(Messages([bytes([number]) * CACHE_LINE for number in (1, 2)], 2))
        there.rows[1, Counter.EPISODE_HEAD], there.rings[1, 0, 0] = 1, 42.0
        source.take(1, copy.collect_results(1, True))
        main: Any = source.channels[1]
        assert main.head[0] == 2
        assert main.read_new().data == [bytes([number]) * CACHE_LINE for number in (1, 2)]
        assert here.rings[1, 0, 0] == 42
        assert copy.collect_results(1, False).new is None  # each travels once
        main.tail[0] = 2
        copy.take(source.collect_news())
        assert ring.tail[0] == 2  # there is room again
        here.close()
        there.close()


@pytest.mark.parametrize("stack", [1, 3])
def test_replay_buffer_rows_are_transferred(stack: int) -> None:
    """What actors on a node write is in the run's replay as if they had written there; so with one that begins anew."""
    rows, T, rng = 40, 4, np.random.default_rng(stack)
    worlds = [World(T=T, stack=stack, who=who, masked=True) for who in range(ACTORS)]
    form: dict[str, Any] = {"moments": 5, "replay": (rows, count_buffer_bytes(worlds[0].row, ACTORS, rows, 5))}
    with closing(tools.make(SIZE, ACTORS + 1, **form)) as a, closing(tools.make(SIZE, ACTORS + 1, **form)) as b:
        here, there, memory = Store(a.path), Store(b.path), describe(worlds[0].row, stack)
        node = open_replay(there, memory)
        source, copy = LearningStore(here, {"memory": memory}), Copy(there, {"memory": memory})
        copy.join(1, *source.join(1))
        with closing(tools.make(SIZE, ACTORS + 1, **form)) as c:
            direct = open_replay(Store(c.path), memory)
            for turn in range(60):
                if turn == 30:  # killed, and started again: what had been sent stays
                    source.take(1, copy.collect_results(1, False))
                    worlds[1] = World(T=T, stack=stack, who=1, seed=1, masked=True)
                    copy.join(1, *source.join(1))
                who = int(rng.integers(ACTORS))
                r = worlds[who].rollout()
                r.moments = np.arange(5.0) + turn
                (open_replay(here, memory) if who == 0 else node).append(who, r)
                direct.append(who, r)
                if rng.random() < 0.4:
                    source.take(1, copy.collect_results(1, False))
                    copy.take(source.collect_news())
                    assert node.numbers[:, [0, 8]].tolist() == direct.numbers[:, [0, 8]].tolist()
            source.take(1, copy.collect_results(1, False))
            found = open_replay(here, memory)
            assert found.numbers.tolist() == direct.numbers.tolist()
            assert found.read_journal(1, 0, 10**6).tolist() == direct.read_journal(1, 0, 10**6).tolist()
            for name, expected in direct.fields.items():
                np.testing.assert_array_equal(found.fields[name], expected, err_msg=name)
        here.close()
        there.close()


def test_own_weights_of_workers_on_two_machines() -> None:
    """What one worker gives another one gets, wherever it is; then both stores are the same but for rounding."""
    workers, rng = 4, np.random.default_rng(3)
    sizes = (get_stats_size(2), 2)
    state = get_state_layout("adam", SIZE, replicas=workers)
    form: dict[str, Any] = {"state": state, "replicas": workers}
    parts = {"moment_sizes": sizes}
    with closing(tools.make(SIZE, workers, sum(sizes), **form)) as a:
        stores = [Store(a.path)]
        with stores[0].update() as slot:
            for worker in range(workers):
                slot.replica(worker)[:] = rng.normal(size=SIZE)
        source = LearningStore(stores[0], parts)
        assert source.replicas is not None
        with closing(tools.make(SIZE, workers, sum(sizes), **form)) as b:
            stores.append(Store(b.path))
            copy = Copy(stores[1], parts, source.replicas.first)
            assert copy.replicas is not None
            for worker in (1, 3):
                copy.join(worker, *source.join(worker))
                copy.join(worker, *source.join(worker))  # it was killed, and starts again
            steppers = [SharedOptimizer(store, "adam", 1e-8, 0.0, sizes, Rule()) for store in stores]
            steps, everything = 0, np.zeros(sum(sizes))
            expected = stores[0].current.optimizer["replicas"].astype(float).sum()
            for _ in range(200):
                worker = int(rng.integers(workers))
                store, stepper = stores[worker % 2], steppers[worker % 2]
                moments = np.concatenate([compute_moments(rng.normal(3, 2, (5, 2))), rng.random(2)])
                merge_each(everything, moments, sizes)
                gradient = Contribution(np.zeros(SIZE, np.float32), True, 5, 0, 0, worker, 0, 0, moments)
                with store.update() as slot:
                    stepper.apply(slot, [gradient], lambda steps: 0.1)  # an average with a neighbour alone
                steps += 5
                if rng.random() < 0.3:
                    copy.take(source.collect_news())
                if rng.random() < 0.3:
                    source.merge(copy.replicas.collect_news(), 0.0)
            with stores[1].update() as slot:
                slot.optimizer["exp_avg"][:] = 7  # of which it tells where a checkpoint needs it
            source.merge(copy.replicas.collect_news(whole=True), 0.0)
            news = source.collect_news()
            assert news.changes is not None
            copy.take(news)
            here, there = (store.current for store in stores)
            for slot in (here, there):
                assert (slot.steps, slot.version) == (steps, 200)
                np.testing.assert_allclose(slot.moments, everything, rtol=1e-9)
                assert slot.optimizer["replicas"].astype(float).sum() == pytest.approx(expected, abs=1e-4)
                np.testing.assert_allclose(slot.weights, slot.optimizer["replicas"].reshape(workers, -1).mean(0))
            np.testing.assert_allclose(here.optimizer["replicas"], there.optimizer["replicas"], atol=1e-5)
            assert here.optimizer["exp_avg"].reshape(workers, -1)[:, 0].tolist() == [0, 7, 0, 7]
            for _ in range(3):
                source.merge(copy.replicas.collect_news(), 0.0)
                copy.take(source.collect_news())
            assert source.replicas.collect_news() is copy.replicas.collect_news() is None, (
                "nothing new, so nobody writes"
            )
            stores[1].close()
        stores[0].close()


def test_workers_are_spread_by_cores() -> None:
    places = list(assign_workers_to_nodes(7, {"": 1, "a": 4, "b": 2}).values())
    assert [places.count(node) for node in ("", "a", "b")] == [1, 4, 2]
    assert set(assign_workers_to_nodes(3, {"": 0, "a": 1}).values()) == {"a"}


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"algorithm": "impala", "cluster": "127.0.0.1:9"}, "refused"),
        ({"algorithm": "impala", "cluster": "here"}, "HOST:PORT"),
        ({"algorithm": "a3c", "cluster": "auto"}, "update: server"),
        ({"algorithm": "a3c", "cluster": "auto", "update": "sync", "rule": {"quorum": 2}}, "rule.quorum"),
        ({"algorithm": "a3c", "cluster": "auto", "update": "own_rule"}, "is incompatible with update: .*own_rule"),
        ({"algorithm": "dqn", "cluster": "auto", "trace": True}, "trace"),
    ],
)
def test_invalid_requests(options: dict[str, Any], words: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pytest.importorskip("ray"), "is_initialized", lambda: False)  # whatever other tests have joined
    if options.get("update") == "own_rule":  # workers meet under it, and no server does what it does
        (tmp_path / "own_rule.py").write_text("from slipstream.rules.sync import Rule as Rule\n")
        options = {**options, "update": str(tmp_path / "own_rule.py")}
    with pytest.raises(ss.ConfigError, match=words):
        ss.train("CartPole-v1", run=tmp_path / "r", **options)


@pytest.mark.heavy
def test_no_cluster_is_started_in_the_place_of_a_running_one(monkeypatch: pytest.MonkeyPatch) -> None:
    """Ray would start a head, which asks the metadata addresses of clouds."""
    ray = pytest.importorskip("ray")
    monkeypatch.setattr(ray, "is_initialized", lambda: False)
    monkeypatch.setattr(ray, "init", lambda **_: pytest.fail("a head would start"))
    monkeypatch.setenv("RAY_ADDRESS", "local")
    for address in ("auto", "local"):
        with pytest.raises(ss.ConfigError, match="HOST:PORT"):
            connection.connect(address)


def test_a_head_of_these_tests_asks_no_other_machine(monkeypatch: pytest.MonkeyPatch) -> None:
    """These are the calls of Ray's head as it starts. No request could leave, as every session's `send` fails."""
    usage = pytest.importorskip("ray._common.usage.usage_lib")
    requests = pytest.importorskip("requests")
    asked = []
    monkeypatch.setattr(requests.Session, "send", lambda _, request, **__: asked.append(request.url) or 1 // 0)
    with keep_ray_local():
        assert usage.get_cluster_config_to_report(os.path.expanduser("~/ray_bootstrap_config.yaml")).cloud_provider
        with pytest.raises(requests.exceptions.MissingSchema):
            usage.UsageReportClient().report_usage_data(
                usage._usage_stats_report_url(), usage.generate_disabled_report_data()
            )
    assert not asked


def await_free_cores(count: int) -> None:
    """Ray reports resources with a delay."""
    deadline = time.monotonic() + 60
    while sum(connection.count_node_cores().values()) != count:
        assert time.monotonic() < deadline, connection.list_nodes()
        time.sleep(0.1)


@pytest.fixture(scope="module")
def nodes() -> Iterator[Any]:
    """A cluster of nodes with a core each, the first of which is this process's."""
    ray = pytest.importorskip("ray")
    from ray._private import ray_constants
    from ray.cluster_utils import Cluster

    with keep_ray_local(), pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setattr(ray_constants, "ENABLE_RAY_CLUSTER", False)  # Ray keeps to loopback
        monkeypatch.setenv("RAY_worker_niceness", "0")  # else other tests that work meanwhile starve it
        monkeypatch.delenv("PYTHONDONTWRITEBYTECODE", raising=False)
        cluster = Cluster(initialize_head=True, head_node_args={"num_cpus": 1, "include_dashboard": False})
        try:
            connection.connect(cluster.address)  # first: among several local nodes, Ray may attach this process to any
            monkeypatch.delenv(connection.HIDES_GPUS)  # another machine would not inherit it
            cluster.add_node(num_cpus=1, num_gpus=1)  # Ray takes its word for the GPU
            await_free_cores(2)
            yield cluster
        finally:
            ray.shutdown()
            cluster.shutdown()


@pytest.mark.slow
def test_trials_of_a_search_on_the_nodes(nodes: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    pytest.importorskip("optuna")
    from slipstream.tools.search.search import SearchOptions, search

    def resolve(arguments: list[str]) -> ss.Run:
        return train_options(arguments)[0]

    monkeypatch.chdir(tmp_path)
    asked = SearchOptions(
        "CartPole-v1", "a3c", trials=2, total_steps=2000, check=0, ranges={"gamma": [0.9, 0.99]}, out="s"
    )
    said: list[str] = []
    found = search(asked, ["--cluster", nodes.address], said.append, resolve)
    assert found["trials"] == 2, said
    assert "2 trials at a time" in said[0]
    assert [ss.load(trial).steps >= 2000 for trial in (tmp_path / "s" / "trials").iterdir()] == [True, True]
    assert found["candidates"][0]["value"] > 9
    wrong = ["--cluster", nodes.address, "--env-kwargs", "{nonsense: 1}"]
    with pytest.raises(ss.ConfigError, match=r"all of the first \d trials failed.*nonsense"):
        search(replace(asked, trials=9, out="t"), wrong, said.append, resolve)


@pytest.mark.slow
def test_a_machine_that_is_no_node_is_rejected_at_once(nodes: Any) -> None:
    """Another machine differs from this one in that it has none of the nodes' sockets."""
    code = f"from slipstream.training.cluster.connection import connect; connect({nodes.address!r})"
    sockets = [Path(node.raylet_socket_name) for node in nodes.list_all_nodes()]
    hidden = [socket.rename(socket.with_name(f"hidden-{socket.name}")) for socket in sockets]
    try:
        done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=50, check=False)
    finally:
        for place, socket in zip(hidden, sockets, strict=True):
            place.rename(socket)
    assert "this machine is not a node" in done.stderr
    assert "--cluster ray://127.0.0.1:10001" in done.stderr


@pytest.mark.slow
def test_trials_that_learn_on_a_gpu_ask_ray_for_one(nodes: Any) -> None:
    assert measure_capacity(nodes.address, "cpu") == (2, 1, 0)
    assert measure_capacity(nodes.address, "cuda") == (1, 1, 1)
    assert [len(connection.list_usable_nodes(gpus)) for gpus in (0, 1, 2)] == [2, 2, 1]


@pytest.mark.heavy
def test_busy_gpus_are_not_free_and_unreserved_ones_stay_visible(nodes: Any) -> None:
    import ray

    class Renderer:
        def read_visible_gpus(self) -> str | None:
            return os.environ.get("CUDA_VISIBLE_DEVICES")

    [node] = [node for node in connection.list_nodes() if node.gpus]
    renderer = connection.start_actor(Renderer, node, cores=0, gpus=0)
    assert ray.get(renderer.read_visible_gpus.remote()) == os.environ.get("CUDA_VISIBLE_DEVICES")
    ray.kill(renderer)
    group = ray.util.placement_group([{"GPU": 1}])
    try:
        ray.get(group.ready(), timeout=60)
        while ray.available_resources().get("GPU"):
            time.sleep(0.1)
        assert list(connection.list_usable_nodes(gpus=1)) == [""]
    finally:
        ray.util.remove_placement_group(group)


@pytest.mark.heavy
def test_a_task_uses_the_cpus_of_its_placement_group(nodes: Any) -> None:
    import ray
    from ray.util.scheduling_strategies import PlacementGroupSchedulingStrategy

    def reserve_cores() -> list[int]:
        run = train_options(["CartPole-v1", "--algo", "impala", "--cluster", "auto", "--workers", "2"])[0]
        objects = UserObjects()
        join_cluster(run)
        try:
            return list(open_cluster_pool(run, objects, None).reservation.count_node_cores().values())
        finally:
            close_pool(objects)

    group = ray.util.placement_group([{"CPU": 1}] * 2)
    try:
        place = PlacementGroupSchedulingStrategy(group, 0, placement_group_capture_child_tasks=True)
        assert ray.get(ray.remote(reserve_cores).options(scheduling_strategy=place).remote()) == [1, 1]
    finally:
        ray.util.remove_placement_group(group)
        await_free_cores(2)


@pytest.mark.slow
def test_uv_run_uploads_nothing(nodes: Any, tmp_path: Path) -> None:
    """Ray would upload the folder with its hidden files, and start the nodes' processes by `uv run`."""
    uv = pytest.importorskip("uv").find_uv_bin()
    (tmp_path / ".env").write_text("KEY=secret")
    join = f"import ray; from slipstream.training.cluster.connection import connect; connect({nodes.address!r})"
    code = f"{join}; print(ray.get_runtime_context().runtime_env)"
    command = [uv, "run", "--offline", "--no-project", "--python", sys.executable, "python", "-c", code]
    assert subprocess.check_output(command, cwd=tmp_path, text=True, timeout=100).strip() == "{}"


class Calm(gym.Wrapper[Any, Any, Any, Any]):
    """Leaves the processor to others: workers here wait for those of the other node."""

    def step(self, action: Any) -> Any:
        time.sleep(0.002)
        return self.env.step(action)


@pytest.mark.slow
def test_gossip_between_nodes(nodes: Any, tmp_path: Path) -> None:
    """Its checkpoint has what workers on the other node have learned: the run goes on here alone."""
    episodes = [0, 0]

    def count(progress: Any, episode: Any) -> None:
        episodes[episode.worker] += 1
        if min(episodes) >= 5:  # the other node begins later
            progress.stop()

    done = ss.train(
        lambda: Calm(gym.make("CartPole-v1")),
        update="gossip",
        waits=False,
        workers=2,
        copies=2,
        algo={"rollout_steps": 16},
        algorithm="a3c",
        cluster=nodes.address,
        total_steps=10**9,
        target_return=None,
        run=tmp_path / "r",
        show="none",
        limits={"max_seconds": 100},
        on_episode=count,
    )
    assert min(episodes) >= 5
    metrics = json.loads((tmp_path / "r" / "metrics.jsonl").read_text().splitlines()[-1])
    assert metrics["steps"] == done.steps
    assert metrics["bytes_network"] > 10_000
    saved = load_newest(tmp_path / "r").arrays
    own = saved["optimizer.replicas"].reshape(2, -1)
    assert (saved["optimizer.step"] > 0).all(), "all have learned"
    assert 0 < np.linalg.norm(own - own.mean(0)) < 0.2 * np.linalg.norm(own)
    np.testing.assert_allclose(saved["weights"], own.mean(0), atol=1e-6)
    more = done.steps + 200
    assert ss.resume(done, cluster="", total_steps=more, show="none").steps >= more


@pytest.mark.slow
def test_a_search_on_two_nodes_is_replayed(nodes: Any, tmp_path: Path) -> None:
    def make() -> gym.Env[Any, Any]:
        return Calm(gym.make("Pendulum-v1", max_episode_steps=10))

    def stop_when_both_have_played(progress: Any) -> None:
        if progress.context.store.rows[:2, Counter.STEPS].min() > 100 and progress.updates > 20:
            progress.stop()

    options = {"workers": 2, "copies": 2, "total_steps": 10**6, "show": "none", "verdict": False}
    done = ss.train(
        make,
        algorithm="cmaes",
        cluster=nodes.address,
        run=tmp_path / "r",
        on_update=stop_when_both_have_played,
        **options,
    )
    assert min(done.summary["worker_steps"]) > 0
    assert replay(tmp_path / "r", env=make).compared_with_checkpoint


@pytest.mark.slow
@pytest.mark.parametrize("options", [{}, pytest.param({"update": "sync"}, marks=pytest.mark.slow)], ids=str)
def test_ppo_on_two_nodes_is_replayed(options: dict[str, Any], nodes: Any, tmp_path: Path) -> None:
    def make() -> gym.Env[Any, Any]:
        return Calm(gym.make("Pendulum-v1"))

    workers = set()

    def count(progress: Any, episode: Any) -> None:
        workers.add(episode.worker)
        if len(workers) == 2 and progress.updates > 20:
            progress.stop()

    done = ss.train(
        make,
        workers=2,
        cluster=nodes.address,
        total_steps=20_000,
        run=tmp_path / "r",
        show="none",
        on_episode=count,
        algorithm="ppo",
        algo={"epochs": 2},
        **options,
    )
    assert len(workers) == 2
    assert load_config(tmp_path / "r" / "config.yaml").split.schedule == (None if options else "independent")
    assert replay(tmp_path / "r", env=make, until_update=20).updates == 20 < done.updates


@pytest.mark.trains
def test_a_run_continues_when_a_node_is_gone(nodes: Any, tmp_path: Path) -> None:
    [lost] = nodes.worker_nodes
    counts = tmp_path / "r" / "metrics.jsonl"

    def lose() -> None:
        while not counts.exists() or counts.read_text().count("\n") < 4:
            time.sleep(0.1)
        nodes.remove_node(lost, allow_graceful=False)
        log = tmp_path / "r" / "log.jsonl"
        while "replaced" not in log.read_text():
            time.sleep(0.1)
        lines = counts.read_text().count("\n")
        while counts.read_text().count("\n") < lines + 3:  # training continues
            time.sleep(0.1)
        os.kill(os.getpid(), signal.SIGINT)

    thread = threading.Thread(target=lose, daemon=True)
    thread.start()
    with pytest.raises(ss.Interrupted):
        ss.train(
            "CartPole-v1",
            algorithm="impala",
            cluster=nodes.address,
            target_return=None,
            total_steps=10**9,
            run=tmp_path / "r",
            show="none",
            limits={"max_seconds": 100},
        )
    thread.join(1)
    nodes.add_node(num_cpus=1, num_gpus=1)  # the fixture is shared
    await_free_cores(2)
    summary = json.loads((tmp_path / "r" / "summary.json").read_text())
    assert summary["workers"] == 2
    assert summary["restarts"] == 1
    assert not [name for name in os.listdir("/dev/shm") if f"-{os.getpid()}-" in name]
    replayed = replay(tmp_path / "r", until_update=200)
    assert replayed.identical
    assert replayed.workers >= 1


@pytest.mark.slow
@pytest.mark.quiet
@pytest.mark.usefixtures("step_clock")
def test_a_time_budget_makes_its_trials_on_the_nodes(
    nodes: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    candidates = {"default": {}, "other": {"algo.gamma": 0.98}}  # one wave, which leaves time on any CPU
    monkeypatch.setattr("slipstream.training.race.budget.list_candidates", lambda *_: candidates)

    def make_env() -> gym.Env:
        (tmp_path / f"raylet-{os.environ.get('RAY_RAYLET_PID', 'none')}").touch()
        return gym.make("CartPole-v1")

    options = {"time_budget": 100, "callbacks": TrainingClock(3e-4), "show": "none"}
    run = ss.train(make_env, cluster=nodes.address, run=tmp_path / "run", **options)
    assert sum(run.summary["time"]["taken"].values()) < 105
    trials = [trial for trial in run.summary["attempts"] if trial["score"] is not None]
    assert len(trials) >= 2
    assert max(len(trial["history"]) for trial in trials if trial["last"]) >= 2  # a slow start makes rounds long
    assert not any(trial["failure"] for trial in run.summary["attempts"])
    assert len(json.loads((run.directory / "attempts" / "2" / "parts.json").read_text())) >= 2  # it was continued
    assert len(list(tmp_path.glob("raylet-*"))) >= 2  # this machine's workers are its own children
    assert ss.evaluate(run, 5).mean > 200
    assert ss.replay(run.directory / "attempts" / "2", env=make_env, until_update=50).identical


PLANT = """
import os
import sys
import time
from pathlib import Path

import gymnasium as gym
import numpy as np

GAIN = Path(__file__).with_name("gain.txt")


class Plant(gym.Env):
    observation_space = action_space = gym.spaces.Box(-1, 1, (1,))

    def __init__(self, log):
        self.log = log
        self.gain = float(GAIN.read_text()) * ("--with-gain" in sys.argv)

    def reset(self, *, seed=None, options=None):
        super().reset(seed=seed)
        self.time = 0
        self.wanted = self.np_random.uniform(-1, 1, 1).astype(np.float32)
        with open(self.log, "a") as log:
            print(time.time(), "RAY_RAYLET_PID" in os.environ, file=log)
        return self.wanted, {}

    def step(self, action):
        time.sleep(0.002)
        self.time += 1
        return self.wanted, -self.gain * float(action[0] - self.wanted[0]) ** 2, False, self.time == 10, {}


def timid(obs):
    return obs / 4
"""


@pytest.fixture
def plant(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    """The arguments of `train` for a simulator that waits, and logs where its episodes begin."""
    (project := tmp_path / "project").mkdir()
    (project / "plant.py").write_text(PLANT)
    (project / "gain.txt").write_text("2")
    monkeypatch.chdir(project)
    monkeypatch.setattr("sys.argv", ["train.py", "--with-gain"])  # a node without it would simulate otherwise
    return {"env": "plant.py:Plant", "env_kwargs": {"log": str(tmp_path / "log")}, "run": "run", "show": "none"}


@pytest.mark.slow
@pytest.mark.quiet
@pytest.mark.usefixtures("step_clock")
def test_a_budget_trains_and_tests_on_reserved_nodes(nodes: Any, plant: dict[str, Any], tmp_path: Path) -> None:
    import ray

    updates: list[tuple[float, float]] = []

    def note(progress: Any) -> None:
        if not updates or time.time() > updates[-1][0] + 0.2:
            updates.append((time.time(), ray.available_resources().get("CPU", 0)))

    # The first run on new nodes starts all their processes, which can take 25 s.
    options = {"time_budget": 60, "callbacks": TrainingClock(6e-3), "on_update": note}
    run = ss.train(**plant, base="plant.py:timid", cluster=nodes.address, **options)
    assert not any(trial["failure"] for trial in run.summary["attempts"])
    assert run.verdict.fresh, run.verdict
    assert updates[-1][1] == 0
    assert sum(connection.count_node_cores().values()) == 2
    episodes = [line.split() for line in (tmp_path / "log").read_text().splitlines()]
    after_training = {is_far for begun, is_far in episodes if float(begun) > updates[-1][0] + 1}
    assert after_training == {"True", "False"}, "the verdict has used both nodes"
    # How many episodes fit into the budget depends on the CPU, so the win is asserted for a fixed number.
    assert ss.judge(run, max(150, run.verdict.played), show="none").outcome == "won"


@pytest.mark.trains
@pytest.mark.parametrize(
    ("there", "words"), [("9", "other observations or rewards on node"), ("1 / 0", "on node.*zero")]
)
def test_a_node_that_simulates_otherwise_is_named(nodes: Any, plant: dict[str, Any], there: str, words: str) -> None:
    gain = f'self.gain = {there} if "RAY_RAYLET_PID" in os.environ else '
    Path("plant.py").write_text(PLANT.replace("self.gain = ", gain))
    with pytest.raises(ss.ConfigError, match=words):
        ss.train(**plant, base="plant.py:timid", algorithm="ppo", cluster=nodes.address, workers=2, total_steps=500)
    await_free_cores(2)


@pytest.mark.slow
@pytest.mark.timeout(400)
@pytest.mark.skipif(bool(describe_missing_compiler()), reason="no C++ compiler")
def test_compiled_graphs_on_two_nodes_are_replayed(nodes: Any, tmp_path: Path) -> None:
    options = {"algorithm": "a3c", "update": "server", "compile": True, "verdict": False, "show": "none"}
    run = ss.train("CartPole-v1", **options, cluster=nodes.address, workers=2, total_steps=4_000, run=tmp_path / "r")
    assert all(read_segments(run.directory)[0]["graphs"][:2])
    assert replay(run.directory).compared_with_checkpoint


@pytest.mark.slow
def test_mbpg_on_two_nodes_is_replayed(nodes: Any, plant: dict[str, Any]) -> None:
    run = ss.train(**plant, algorithm="mbpg", cluster=nodes.address, workers=2, total_steps=1_500, verdict=False)
    assert min(run.summary["worker_steps"]) > 0
    assert replay(run.directory).compared_with_checkpoint


@pytest.mark.slow
def test_a_frozen_node_is_dropped_and_a_new_one_used(nodes: Any, plant: dict[str, Any]) -> None:
    added = []
    frozen = []

    def disturb(progress: Any) -> None:
        supervisor = progress.context.supervisor
        if not frozen and progress.context.store.rows[1, Counter.STEPS]:
            family = psutil.Process().children(recursive=True)
            frozen.extend(each for each in family if "ClusterNod" in each.name() and each.status() != "zombie")
            frozen[0].suspend()
        elif supervisor.seats[1].restarts == 1 and not added:
            added.append(nodes.add_node(num_cpus=1))
        elif supervisor.seats[1].restarts == 2 and progress.context.store.rows[1, Counter.PHASE] == Phase.COLLECT:
            assert supervisor.pool.running[1].node.id == added[0].node_id
            progress.stop()

    limits = {"max_seconds": 80, "max_restarts": 0}
    try:
        run = ss.train(**plant, algorithm="ppo", cluster=nodes.address, workers=2, limits=limits, on_update=disturb)
    finally:
        for process in frozen:
            with suppress(psutil.NoSuchProcess):
                process.kill()
        for node in added:
            nodes.remove_node(node)
        await_free_cores(2)
    assert run.summary["restarts"] == 2
    assert "is lost, as it has not answered" in (run.directory / "log.jsonl").read_text()


@pytest.mark.trains
def test_a_time_budget_does_not_wait_for_a_busy_cluster(nodes: Any, tmp_path: Path) -> None:
    import ray

    connection.connect(nodes.address)
    group = ray.util.placement_group([{"CPU": 1}] * int(ray.cluster_resources()["CPU"]))
    ray.get(group.ready(), timeout=60)
    await_free_cores(0)
    try:
        with pytest.raises(ss.RunFailed, match="the cluster is busy"):
            ss.train("CartPole-v1", algo="ppo", cluster=nodes.address, time_budget=10, run=tmp_path / "r", show="none")
    finally:
        ray.util.remove_placement_group(group)
        await_free_cores(2)


@pytest.mark.heavy
def test_nothing_is_imported_that_is_not_used() -> None:
    code = "import slipstream.training.train, slipstream.cli.main, sys; print({'ray', 'flwr'} & set(sys.modules))"
    assert subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout == "set()\n"


def test_copies_of_weights_are_whole() -> None:
    """A slot that is overwritten while it is copied is copied again."""
    with closing(tools.make(SIZE, 2, rollouts=(DEPTH, CACHE_LINE))) as segment:
        store = Store(segment.path)
        writer = Store(segment.path)
        source = LearningStore(store, {})
        fence, left = store.fence, [3]

        def disturbed() -> None:
            fence()
            while left[0]:
                left[0] -= 1
                with writer.update() as slot:
                    slot.weights += 1

        store.fence = disturbed  # type: ignore[method-assign]
        slot = source.collect_news().slot
        assert slot is not None
        assert np.unique(slot["weights"]).tolist() == [3]
        store.close()
        writer.close()


@pytest.mark.slow
@pytest.mark.parametrize("as_name", [True, False])
def test_a_network_of_the_user_acts_on_the_nodes(as_name: bool, nodes: Any, tmp_path: Path) -> None:
    import own_networks

    network = f"{own_networks.__file__}:DeepGRU" if as_name else own_networks.WithCell(4, 2)
    options = {"algorithm": "impala", "workers": 2, "total_steps": 3_000, "verdict": False, "show": "none"}
    run = ss.train("CartPole-v1", network=network, cluster=nodes.address, run=tmp_path / "run", **options)
    assert run.steps >= 3_000
    assert json.loads((tmp_path / "run" / "metrics.jsonl").read_text().splitlines()[-1])["bytes_network"] > 0


def test_a_missing_token_is_not_called_a_missing_cluster() -> None:
    """These are the errors of Ray 2.61, which Flower's pin keeps out of this environment."""
    of_driver = type("AuthenticationError", (ConnectionError,), {})("RPC error: InvalidAuthToken")
    of_client = ConnectionError("Invalid or missing authentication token. To connect to a cluster with token ...")
    for error in (of_driver, of_client):
        assert "needs its token" in connection.explain_refusal("auto", error)
    assert "no Ray cluster" in connection.explain_refusal("auto", ConnectionError("Could not find any running Ray"))
