"""Settings of the whole suite. pytest puts this folder on the path, so tests can `import helpers`."""

from __future__ import annotations

import gc
import itertools
import json
import os
import re
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path

import gymnasium
import pytest
import torch
from hypothesis import HealthCheck, settings

from slipstream.config.protection import telemetry
from slipstream.config.step_cost import EXPENSIVE_SECONDS
from slipstream.errors import ConfigError
from slipstream.planning.allotment import MANY_EPISODES

os.environ.update(telemetry.OFF)
gc.set_threshold(50_000, 20, 100)  # thousands of tests are collected, and none of them is garbage
torch.set_num_threads(1)
os.environ["XDG_STATE_HOME"] = str(Path(__file__).parents[1] / "build" / "state")  # not the user's key and token
os.environ.setdefault("SLIPSTREAM_STANDBY", "60")  # one process imports torch, and is there for all tests

settings.register_profile(
    "suite",
    deadline=None,
    derandomize=True,  # the same examples every time: a failure is a change, not luck
    database=None,
    max_examples=30,
    suppress_health_check=[HealthCheck.too_slow, HealthCheck.function_scoped_fixture],
)
settings.load_profile("suite")


BEGUN = pytest.StashKey[float]()
SEARCHED: set[str] = set()  # temporary directories of earlier tests
MODULES_OF_EXTRAS = {"atari": "ale_py", "openspiel": "pyspiel", "federated": "ray", "export": "onnxruntime"}
MISSING_EXTRAS = {extra for extra, module in MODULES_OF_EXTRAS.items() if not find_spec(module)}
VERDICT_EPISODES = 100
WITH_RAY = ("test_cluster.py", "test_federated.py")
DURATIONS = "build/durations.json"
PASSED = "build/passed.json"  # the cases that the last `make test` has passed


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--remaining", action="store_true", help="leave out what the last `make test` has passed")


def mark_exhaustive_cases(items: list[pytest.Item]) -> None:
    """Mark all but `keep` evenly spread cases of each `exhaustive` test as slow."""
    tests: dict[tuple[str, int], list[pytest.Item]] = {}
    for item in items:
        if (marker := item.get_closest_marker("exhaustive")) and not item.get_closest_marker("slow"):
            tests.setdefault((item.nodeid.partition("[")[0], marker.kwargs["keep"]), []).append(item)
    for (_, keep), cases in tests.items():
        kept = {round(k * (len(cases) - 1) / max(1, keep - 1)) for k in range(keep)}
        for index in set(range(len(cases))) - kept:
            cases[index].add_marker("slow")


def mark_crossed_cases(items: list[pytest.Item]) -> None:
    """Mark the cells of each `crossed` test as slow that are neither in a column `always` nor on a kept diagonal."""
    for item in items:
        if marker := item.get_closest_marker("crossed"):
            row, column = marker.args
            cell = item.callspec  # type: ignore[attr-defined]
            if cell.params[column] not in marker.kwargs["always"]:
                columns = next(each.args[1] for each in item.iter_markers("parametrize") if each.args[0] == column)
                costly = [name for name in columns if name not in marker.kwargs["always"]]
                if (cell.indices[row] + costly.index(cell.params[column])) % marker.kwargs["every"]:
                    item.add_marker("slow")


def select_shard(config: pytest.Config, items: list[pytest.Item]) -> None:
    """With SHARD=k/n, keep the k-th of n parts. A file stays whole, as its tests share their fixtures."""
    if shard := os.environ.get("SHARD"):
        number, count = map(int, shard.split("/"))
        if not 1 <= number <= count:
            raise pytest.UsageError(f"SHARD: {shard} is not one of 1/{count} to {count}/{count}")
        files = sorted({item.path for item in items})[number - 1 :: count]
        config.hook.pytest_deselected(items=[item for item in items if item.path not in files])
        items[:] = [item for item in items if item.path in files]


def select_remaining(config: pytest.Config, items: list[pytest.Item]) -> None:
    """With --remaining, drop the cases that have passed. A list of skipped ones would lack those of skipped modules."""
    if config.getoption("remaining"):
        file = config.rootpath / PASSED
        passed = set(json.loads(file.read_text()) if file.exists() else ())
        config.hook.pytest_deselected(items=[item for item in items if item.nodeid in passed])
        items[:] = [item for item in items if item.nodeid not in passed]


def store_passed(config: pytest.Config, reports: list[pytest.TestReport]) -> None:
    if config.getoption("markexpr") == "first_tier" and not config.getoption("remaining"):
        (config.rootpath / PASSED).parent.mkdir(exist_ok=True)
        (config.rootpath / PASSED).write_text(json.dumps([report.nodeid for report in reports], indent=0))


def read_durations(config: pytest.Config) -> dict[str, float]:
    """Read the seconds of each case in its last run."""
    with suppress(OSError, ValueError):
        return json.loads((config.rootpath / DURATIONS).read_text())
    return {}


def is_in_first_tier(item: pytest.Item) -> bool:
    """Tell whether `make test` runs a test."""
    names = {marker.name for marker in item.iter_markers()}
    return "slow" not in names and ("smoke" in names or not names & {"trains", "heavy", "quiet"})


@pytest.hookimpl(tryfirst=True)  # before -m deselects
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Ray's tests first and in one process: at the end the others would wait for them, and two Rays for each other."""
    mark_exhaustive_cases(items)
    mark_crossed_cases(items)
    for item in items:
        if is_in_first_tier(item):
            item.add_marker("first_tier")
    select_shard(config, items)
    select_remaining(config, items)
    items.sort(key=lambda item: item.path.name not in WITH_RAY)


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call() -> None:
    """A run starts at once where its workers would inherit what those of others did: not the name of a test."""
    for name in ("PYTEST_CURRENT_TEST", "PYTEST_XDIST_WORKER"):
        os.environ.pop(name, None)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call() -> Iterator[None]:
    """Skip a test in which Slipstream asks for an extra that is not installed, as on a Python without its wheels."""
    try:
        return (yield)
    except (ConfigError, AssertionError) as error:
        for extra, module in MODULES_OF_EXTRAS.items():
            if f"pip install 'slipstream-rl[{extra}]'" in str(error) and extra in MISSING_EXTRAS:
                pytest.skip(f"needs {module} of the extra {extra}")
        raise


@pytest.hookimpl(wrapper=True)
def pytest_runtest_setup(item: pytest.Item) -> Iterator[None]:
    """Note when a test began, with the fixtures that it is the first to ask for."""
    item.stash[BEGUN] = time.time()
    return (yield)


@pytest.fixture(autouse=True)
def no_unmarked_training(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Fail a test of the first tier that has trained, in this process or in another one, without the marker."""
    yield
    item = request.node
    if not item.get_closest_marker("first_tier") or item.get_closest_marker("trains"):
        return
    begun = item.stash[BEGUN]
    for place in os.scandir(tmp_path_factory.getbasetemp()):
        if place.is_dir(follow_symlinks=False) and place.name not in SEARCHED:
            SEARCHED.add(place.name)
            for log in Path(place.path).rglob("log.jsonl"):
                has_trained = log.is_file() and log.stat().st_mtime > begun and (log.parent / "workers").exists()
                assert not has_trained, f"this test has trained {log.parent}; give it the marker `trains`"


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Store the durations and the passed cases, and count the cells of the conformance test that have passed."""
    config = terminalreporter.config
    seconds: Counter[str] = Counter()
    for report in itertools.chain(*terminalreporter.stats.values()):
        if isinstance(report, pytest.TestReport) and ("slow" not in report.keywords or "guarantee" in report.keywords):
            seconds[report.nodeid] = round(seconds[report.nodeid] + report.duration, 2)
    if seconds and not hasattr(config, "workerinput"):
        longest = Counter(read_durations(config) | seconds).most_common()
        (config.rootpath / DURATIONS).parent.mkdir(exist_ok=True)
        (config.rootpath / DURATIONS).write_text(json.dumps(dict(longest), indent=0))
    reports = terminalreporter.stats.get("passed", [])
    if not hasattr(config, "workerinput"):
        store_passed(config, reports)
    cells = [value for report in reports for name, value in report.user_properties if name == "cell"]
    if cells:
        counts = f"{len(cells)} cells, of which {cells.count('refusal')} are refusals"
        terminalreporter.write_line(f"conformance: {counts}")


@pytest.fixture(scope="session", autouse=True)
def small_verdicts() -> Iterator[None]:
    """A verdict has a tenth of the episodes that users get."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("slipstream.planning.allotment.MANY_EPISODES", VERDICT_EPISODES)
        yield


@pytest.fixture
def large_verdicts(monkeypatch: pytest.MonkeyPatch) -> None:
    """A verdict has the size that users get."""
    monkeypatch.setattr("slipstream.planning.allotment.MANY_EPISODES", MANY_EPISODES)


@pytest.fixture(scope="module")
def judged_trials() -> Iterator[None]:
    """A run gets a test however few its steps are."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("slipstream.evaluation.finished.costs.MIN_JUDGED_STEPS", 0)
        yield


@pytest.fixture
def negligible_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    """The steps of a small environment count as negligible. On a slow, busy CPU they reach the users' boundary."""
    monkeypatch.setattr("slipstream.config.step_cost.NEGLIGIBLE_SECONDS", EXPENSIVE_SECONDS)


@pytest.fixture
def step_clock(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Deadlines read a clock that `Slowed` and `TrainingClock` advance."""
    from step_clock import use_step_clock

    with use_step_clock(tmp_path_factory.mktemp("clock")):
        yield


@pytest.fixture(autouse=True)
def physical_cores(monkeypatch: pytest.MonkeyPatch) -> None:
    """Pretended cores are physical ones, whatever this machine has."""
    monkeypatch.setattr("slipstream.examination.planning.count_threads_per_core", lambda: 1)


@pytest.fixture(autouse=True)
def registrations() -> Iterator[None]:
    """Restore the Gymnasium ids that a test has replaced or removed, in their order; those that it added stay."""
    before = dict(gymnasium.registry)
    yield
    restored = before | {name: spec for name, spec in gymnasium.registry.items() if name not in before}
    gymnasium.registry.clear()
    gymnasium.registry.update(restored)


@pytest.fixture(autouse=True)
def no_worker_crashes(request: pytest.FixtureRequest) -> Iterator[None]:
    """Fail where a worker died of an unintended exception in Slipstream: its replacement would hide that."""
    directory = request.getfixturevalue("tmp_path") if "tmp_path" in request.fixturenames else None
    yield
    for log in directory.rglob("log.jsonl") if directory is not None else ():
        for line in log.read_bytes().splitlines() if log.is_file() else ():
            if b'"traceback": "Traceback' in line and line.endswith(b"}"):  # a full disk may cut a line off
                trace = json.loads(line)["traceback"]
                ours = f"{os.sep}src{os.sep}slipstream{os.sep}" in re.findall(r'File "(.*?)"', trace)[-1]
                assert not ours or "\nslipstream.errors." in trace, trace
