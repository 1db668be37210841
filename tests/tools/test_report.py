"""The page of a run and the dashboard's door, on run directories written by hand."""

from __future__ import annotations

import fcntl
import http.client
import json
import math
import os
import shlex
import subprocess
import sys
import threading
from collections.abc import Iterator
from html.parser import HTMLParser
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from slipstream.cli.train_options import train_options
from slipstream.config.files import load_config, run_from_dict, save_config
from slipstream.config.presets import find_preset
from slipstream.errors import ConfigError
from slipstream.planning.completion import complete_run
from slipstream.tools.report import charts, control, server
from slipstream.tools.report.listing import find_runs
from slipstream.tools.report.markup import format_duration, format_number
from slipstream.tools.report.page import render_content, render_document
from slipstream.tools.report.run_files import group_runs, list_commands, read_run
from slipstream.tools.report.write import report
from slipstream.watch.reader import Metrics, sample_metrics

HOSTILE = "</script><img src=//example.com/x onerror=alert(1)>&amp;"
HOSTILE_MESSAGE = "</script><img src=x>&amp;"  # all its words may be shown


def line(step: int, wall: float, **more: Any) -> str:
    value = {
        "steps": step,
        "wall": wall,
        "return": math.sqrt(step),
        "entropy": 1.0,
        "worker_steps_per_second": [10, 20],
    }
    return json.dumps({**value, "staleness_histogram": [2, 1], "wait_share": 0.25, **more}) + "\n"


def make(
    directory: Path, options: dict[str, Any] | None = None, lines: int = 50, log: tuple[dict[str, Any], ...] = ()
) -> Path:
    """A run directory as a finished run leaves it; `options` over the preset."""
    directory.mkdir(parents=True)
    base = run_from_dict({"env": "CartPole-v1", **find_preset("CartPole-v1", (options or {}).get("algorithm"))})
    save_config(
        complete_run(run_from_dict({"workers": 2, "exclusive": False, **(options or {})}, base)),
        directory / "config.yaml",
    )
    (directory / "metrics.jsonl").write_text("".join(line(100 * i, float(i)) for i in range(1, lines + 1)))
    (directory / "summary.json").write_text(json.dumps({"steps": 100 * lines, "solved_at": None}))
    said = [{"time": 1e9, "clock": i, "worker": None, "level": "info", "message": "x", **m} for i, m in enumerate(log)]
    (directory / "log.jsonl").write_text("".join(json.dumps(m) + "\n" for m in said))
    return directory


class Page(HTMLParser):
    """Text, headings and addresses of a page; fails where elements are not closed in order."""

    def __init__(self, text: str) -> None:
        super().__init__()
        self.open: list[str] = []
        self.headings: list[int] = []
        self.ids: list[str] = []
        self.addresses: list[str] = []
        self.text = ""
        self.data = ""
        self.feed(text)
        assert not self.open, self.open

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        found = dict(attrs)
        assert not [name for name in found if name.startswith("on")]
        self.ids += [found["id"]] if found.get("id") else []
        self.addresses += [v for k in ("src", "href", "action") if (v := found.get(k))]
        if tag not in ("meta", "link", "img", "polyline"):
            self.open.append(tag)
        if tag in ("h1", "h2", "h3"):
            self.headings.append(int(tag[1]))

    def handle_endtag(self, tag: str) -> None:
        if tag != "polyline":
            assert self.open.pop() == tag

    def handle_data(self, data: str) -> None:
        if self.open and self.open[-1] not in ("script", "style"):
            self.text += data
        elif self.open and data.startswith("{"):
            self.data = data


# -- metrics -----------------------------------------------------------------------------------------


def test_metrics_are_read_incrementally(tmp_path: Path) -> None:
    file = tmp_path / "metrics.jsonl"
    file.write_text(line(100, 1.0) + "no json\n[1]\n" + line(200, 2.0)[:30])
    metrics = Metrics(file)
    assert list(metrics["steps"]) == [100]  # the last line is being written
    file.write_text(line(100, 1.0) + "no json\n[1]\n" + line(200, 2.0, kl=3) + line(300, 4.0, entropy=None))
    metrics.read_new_lines()
    assert list(metrics["steps"]) == [100, 200, 300]
    np.testing.assert_array_equal(metrics["kl"], [math.nan, 3, math.nan])
    np.testing.assert_array_equal(metrics["entropy"], [1, 1, math.nan])
    assert metrics.get_last("entropy") == 1
    assert metrics.worker_steps == [40, 80]  # rates times seconds
    assert metrics.staleness == [6, 3]
    assert np.isnan(metrics["nothing"]).all()


@pytest.mark.guarantee
def test_metrics_of_a_resumed_run(tmp_path: Path) -> None:
    """It cuts the file back to its checkpoint, and its clock begins anew."""
    file = tmp_path / "metrics.jsonl"
    old = line(100, 1.0) + line(200, 2.0)
    file.write_text(old + line(300, 3.0))
    metrics = Metrics(file)
    file.write_text(old + line(250, 0.5) + line(400, 1.5) + line(500, 2.5))
    metrics.read_new_lines()
    for found in (metrics, Metrics(file)):
        assert list(found["steps"]) == [100, 200, 250, 400, 500]
        assert list(found["elapsed"]) == [1, 2, 2.5, 3.5, 4.5]


def test_a_long_file_is_sampled(tmp_path: Path) -> None:
    file = tmp_path / "metrics.jsonl"
    file.write_text("".join(line(i, float(i)) for i in range(10_000)))
    steps = [m["steps"] for m in sample_metrics(file)]
    assert steps[0] == 0
    assert steps[-1] == 9999
    assert steps == sorted(steps)
    assert 60 < len(steps) < 400


# -- curves ------------------------------------------------------------------------------------------


def test_thinning_keeps_ends_and_extremes() -> None:
    x = np.arange(100_000.0)
    y = np.sin(x / 5000)
    y[77_777], y[33_333], y[5] = 40, -50, math.nan
    a, b = charts.downsample_curve(x, y, 200)
    assert len(a) <= 202
    assert (a[0], a[-1]) == (0, 99_999)
    assert {(77_777.0, 40.0), (33_333.0, -50.0)} <= set(zip(a.tolist(), b.tolist(), strict=True))
    assert (np.diff(a) > 0).all()


def test_band_over_seeds() -> None:
    x = np.array([0.0, 10.0])
    grid, middle, low, high = charts.compute_iqm_band([(x, x + k) for k in range(4)] + [(x / 2, x / 2 + 1.5)])
    assert (grid[0], grid[-1]) == (0, 10)
    assert middle[0] == pytest.approx(1.5)
    assert (low <= middle).all()
    assert (middle <= high).all()
    assert low[-1] < 9 < high[-1]  # the short run keeps its last value


def test_numbers_as_people_read_them() -> None:
    found = [format_number(v) for v in (0, 12345.6, 0.0012345, -1.5, None, math.nan, True, "x")]
    dash = "\N{EN DASH}"
    assert found == ["0", "12,346", "0.001234", "\N{MINUS SIGN}1.5", dash, dash, dash, dash]
    assert [format_duration(s) for s in (41.24, 750, 11_100, None)] == ["41.2 s", "12 min 30 s", "3 h 5 min", dash]


# -- the run -----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("log", "state"),
    [
        ((), "finished"),
        (({"message": "stopped by SIGTERM"},), "interrupted"),
        (({"message": "worker 1 gave up", "level": "error", "kind": "RunFailed"},), "failed"),
        (({"message": "stopped by SIGINT"}, {"message": "resuming at step 100"}), "finished"),
        (({"message": "an error of a worker", "level": "error", "kind": "ValueError", "worker": 1},), "finished"),
    ],
)
def test_states(tmp_path: Path, log: tuple[dict[str, Any], ...], state: str) -> None:
    assert read_run(make(tmp_path / "run", log=log)).state == state


@pytest.mark.guarantee
def test_a_killed_run_is_no_finished_one(tmp_path: Path) -> None:
    run = make(tmp_path / "run")
    (run / "summary.json").write_text('{"steps": 10}')  # of the stretch before
    assert read_run(run).state == "interrupted"
    (run / "summary.json").unlink()
    assert read_run(run).state == "interrupted"


@pytest.mark.parametrize(
    "options",
    [
        {"update": "hogwild", "seed": 3},
        {"algorithm": "ppo", "algo": {"epochs": 3}, "net": {"hidden": [32, 16]}, "target_return": None},
        {"algorithm": "impala", "split": {"batch": 2}, "record": False},
        {"env_kwargs": {"sutton_barto_reward": True}, "normalize_observations": True, "algo": {"learning_rate": 1e-4}},
    ],
)
def test_the_command_trains_the_same(tmp_path: Path, options: dict[str, Any]) -> None:
    run = make(tmp_path / "run", options)
    words = shlex.split(dict(list_commands(read_run(run)))["Train the same again"])
    assert words[:2] == ["slipstream", "train"]
    assert complete_run(train_options(words[2:])[0]) == load_config(run / "config.yaml")


@pytest.mark.parametrize("algorithm", ["ppo", "a3c", "a2c"])
@pytest.mark.parametrize(
    "given", ["", "--algo.optimizer adam", "--algo.optimizer muon", "--net.torso nips --algo.optimizer muon"]
)
def test_the_command_has_the_options_that_a_preset_depends_on(tmp_path: Path, algorithm: str, given: str) -> None:
    pytest.importorskip("ale_py")
    config = complete_run(train_options(f"ALE/Pong-v5 --algo {algorithm} --workers 2 {given}".split())[0])
    run = make(tmp_path / "run")
    save_config(config, run / "config.yaml")
    words = shlex.split(dict(list_commands(read_run(run)))["Train the same again"])
    assert complete_run(train_options(words[2:])[0]) == config


def test_what_every_new_run_has_was_not_chosen_for_it(tmp_path: Path) -> None:
    run = make(tmp_path / "run", {"net": {"background": True, "sparse": False}})
    words = shlex.split(dict(list_commands(read_run(run)))["Train the same again"])
    assert [word for word in words if word.startswith("--net")] == ["--net.sparse"]


def test_runs_are_grouped_by_configuration(tmp_path: Path) -> None:
    runs = [make(tmp_path / f"{u}{s}", {"update": u, "seed": s}) for u in ("lock", "sync") for s in range(2)]
    found = group_runs([read_run(r) for r in runs])
    assert {name: [r.name for r in g] for name, g in found.items()} == {
        "lock": ["lock0", "lock1"],
        "sync": ["sync0", "sync1"],
    }
    page = render_content([read_run(r) for r in runs])
    (one, two) = page.charts["return-steps"]["series"]
    assert one["low"][5] <= one["y"][5] <= one["high"][5]
    assert (one["name"], one["hue"], two["hue"]) == ("lock", 0, 1)


# -- the page ----------------------------------------------------------------------------------------


def test_the_page_needs_nothing_and_is_in_order(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "wandb", None)  # only training needs the run's tracker
    bad = {"level": "error", "message": HOSTILE_MESSAGE}
    run = make(tmp_path / "run", {"seed": 5}, log=(bad,))
    save_config(run_from_dict({"watch": {"wandb": HOSTILE}}, load_config(run / "config.yaml")), run / "config.yaml")
    page = Page(report([run]).read_text())
    assert [a for a in page.addresses if not a.startswith(("data:", "#"))] == []
    assert {a[1:] for a in page.addresses if a.startswith("#")} <= set(page.ids)
    assert len(page.ids) == len(set(page.ids))
    assert page.headings[0] == 1
    assert page.headings.count(1) == 1
    assert all(b - a <= 1 for a, b in zip(page.headings, page.headings[1:], strict=False))
    assert HOSTILE in page.text  # as text, not as elements
    assert HOSTILE_MESSAGE in page.text
    for words in (
        "5,000",
        "50 s",
        "seed 5",
        "25 %",
        "Steps of each worker",
        "slipstream train CartPole-v1 --workers 2",
    ):
        assert words in page.text, words
    drawn = json.loads(page.data)
    assert {"return-steps", "return-time", "entropy", "staleness-histogram", "phases", "workers", "wait"} <= set(drawn)
    assert drawn["staleness-histogram"]["series"][0]["y"] == pytest.approx([66.667, 33.333])


def test_a_long_run_makes_a_small_page(tmp_path: Path) -> None:
    run = make(tmp_path / "run", lines=8_000)
    (run / "videos").mkdir()
    (run / "videos" / "large.mp4").write_bytes(bytes(2_000_000))
    text = report([run], tmp_path / "page.html").read_text()
    assert len(text) < 200_000
    assert "large.mp4 (2.0 MB)" in text
    (run / "videos" / "small.gif").write_bytes(b"GIF89a")
    os.utime(run / "videos" / "large.mp4", (0, 0))
    assert 'src="data:image/gif;base64,R0lGODlh"' in report([run]).read_text()


@pytest.mark.parametrize("name", ["metrics.jsonl", "summary.json", "log.jsonl", "evaluation.json", "parts.json"])
@pytest.mark.parametrize(
    "what", [None, b"", b"\xff\xfe{", b'{"steps": "x"}\n', b"[]\n", b'{"steps": 1, "return": []}\n']
)
def test_whatever_is_there_makes_a_page(tmp_path: Path, name: str, what: bytes | None) -> None:
    run = make(tmp_path / "run")
    (run / name).unlink(missing_ok=True)
    if what is not None:
        (run / name).write_bytes(what)
    Page(render_document(render_content([read_run(run)])))


def test_a_run_of_another_version(tmp_path: Path) -> None:
    run = make(tmp_path / "run")
    (run / "config.yaml").write_text("env: Gone-v9\nalgorithm: forgotten\nquantum: {flux: 3}\n")
    page = Page(render_document(render_content([read_run(run)])))
    assert "quantum.flux" in page.text
    (run / "config.yaml").write_text("env: [")
    Page(render_document(render_content([read_run(run)])))


def test_what_is_no_run_is_rejected(tmp_path: Path) -> None:
    run = make(tmp_path / "runs" / "first")
    for path, said in ((run.with_name("frist"), f"Did you mean {run}"), (run.parent, f"Did you mean {run}")):
        with pytest.raises(ConfigError, match=said):
            report([path])
    with pytest.raises(ConfigError, match="which run"):
        report([])
    with pytest.raises(ConfigError, match="cannot write"):
        report([run], tmp_path / "no" / "page.html")


# -- the dashboard -----------------------------------------------------------------------------------


@pytest.fixture
def dashboard(tmp_path: Path) -> Iterator[server.Dashboard]:
    make(tmp_path / "runs" / "first")
    make(tmp_path / "runs" / "compare" / "a b'c")
    make(tmp_path / "secret")
    with server.start(tmp_path / "runs", "127.0.0.1", 0) as found:
        thread = threading.Thread(target=found.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        yield found
        found.shutdown()
        thread.join()


def ask(
    dashboard: server.Dashboard, path: str, method: str = "GET", token: str | None = "", **headers: str
) -> tuple[int, str, http.client.HTTPMessage]:
    """A request; `token`: empty for the right one."""
    to = http.client.HTTPConnection("127.0.0.1", dashboard.server_port, timeout=60)
    given = {k.replace("_", "-"): v for k, v in headers.items()}
    if token is not None:
        given["X-Slipstream-Token"] = token or dashboard.token
    to.request(method, path, headers=given)
    reply = to.getresponse()
    text = reply.read().decode()
    to.close()
    return reply.status, text, reply.headers


def test_the_list_leads_to_the_runs(dashboard: server.Dashboard) -> None:
    page = Page(ask(dashboard, f"/?token={dashboard.token}", token=None)[1])
    links = [a for a in page.addresses if a.startswith("/run/")]
    assert len(links) == 2
    assert "5,000 steps" in page.text
    for link in links:
        code, text, _ = ask(dashboard, link, token=None)
        assert code == 200
        assert "Learning" in Page(text).text
    assert find_runs(dashboard.root)[0].name == "a b'c"  # the newest


def test_only_what_has_changed_is_sent(dashboard: server.Dashboard) -> None:
    code, text, headers = ask(dashboard, "/live/run/first")
    assert code == 200
    assert set(json.loads(text)) == {"title", "html", "charts"}
    mark = headers["ETag"]
    assert ask(dashboard, "/live/run/first", If_None_Match=mark)[0] == 304
    with (dashboard.root / "first" / "metrics.jsonl").open("a") as file:
        file.write(line(7000, 60.0))
    code, text, _ = ask(dashboard, "/live/run/first", If_None_Match=mark)
    assert code == 200
    assert "7,000" in text


def test_requests_need_the_token_and_the_right_host(dashboard: server.Dashboard) -> None:
    port = dashboard.server_port
    here = f"http://127.0.0.1:{port}"
    refused = [
        ask(dashboard, "/", token=None),
        ask(dashboard, "/", token="x"),
        ask(dashboard, "/?token=%C3%A9", token=None),
        ask(dashboard, "/", Host=f"evil.example:{port}"),
        ask(dashboard, "/", Host=""),
        ask(dashboard, "/", Host=f"10.0.0.7:{port}"),
        ask(dashboard, f"/run/first/stop?token={dashboard.token}", "POST", token=None),
        ask(dashboard, "/run/first/stop", "POST", Origin="http://evil.example"),
        ask(dashboard, "/run/first/stop", "POST", Origin="null"),
        ask(dashboard, "/run/first/stop", "POST", Sec_Fetch_Site="cross-site"),
    ]
    assert [code for code, *_ in refused] == [403] * len(refused)
    assert not [text for _, text, _ in refused if dashboard.token in text]
    assert ask(dashboard, "/", Sec_Fetch_Site="cross-site")[0] == 200  # a link in a mail, token included
    for host in (f"localhost:{port}", f"[::1]:{port}", f"127.0.0.1:{port}"):
        assert ask(dashboard, "/", Host=host)[0] == 200
    code, text, _ = ask(dashboard, "/run/first/stop", "POST", Origin=here)
    assert (code, json.loads(text)["message"].split(": ")[1]) == (409, "no process trains there")


@pytest.mark.parametrize(
    "path",
    [
        "/run/../secret",
        "/run/%2e%2e/secret",
        "/run/first/../../secret",
        "/run//etc",
        "/run/",
        "/run/none",
        "/run/%00",
        "/etc/passwd",
        "/run/..%2fsecret",
        "/live/run/%2e%2e%2fsecret",
    ],
)
def test_no_way_out_of_the_directory(dashboard: server.Dashboard, path: str) -> None:
    code, text, _ = ask(dashboard, path)
    assert code == 404, text
    assert ask(dashboard, f"{path}/checkpoint", "POST")[0] == 409
    assert not (dashboard.root.parent / "secret" / ".save").exists()


def test_from_other_machines_it_is_asked_by_number_or_name(tmp_path: Path) -> None:
    with server.start(tmp_path, "0.0.0.0", 0) as dashboard:
        assert dashboard.open_to_all
        assert dashboard.accepts_host("192.168.1.5:6007")
        assert not dashboard.accepts_host("evil.example:6007")
        with pytest.raises(ConfigError, match="--port 0"):
            server.start(tmp_path, "0.0.0.0", dashboard.server_port)


# -- whom a stop reaches -----------------------------------------------------------------------------

HOLD = """
import fcntl, signal, sys, time
if sys.argv[2] == "handler": signal.signal(signal.SIGTERM, lambda *_: sys.exit(7))
file = open(sys.argv[1], "r+")
if sys.argv[3] == "lock": fcntl.flock(file, fcntl.LOCK_EX)
print("ready", flush=True)
for _ in range(1200): time.sleep(0.05)  # a signal just before a sleep does not interrupt it
"""


@pytest.mark.parametrize(
    ("handler", "lock", "stopped"), [("handler", "lock", True), ("handler", "none", False), ("none", "lock", False)]
)
def test_a_stranger_is_never_signalled(tmp_path: Path, handler: str, lock: str, stopped: bool) -> None:
    file = tmp_path / ".lock"
    file.touch()
    command = [sys.executable, "-S", "-c", HOLD, str(file), handler, lock]
    process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
    try:
        assert process.stdout is not None
        assert process.stdout.readline() == "ready\n"
        file.write_text(f"{process.pid}\n")
        if stopped:
            assert control.stop(tmp_path) == process.pid
            assert process.wait(60) == 7
        else:
            with pytest.raises(ConfigError):
                control.stop(tmp_path)
            assert process.poll() is None
    finally:
        process.kill()
        process.wait()
        if process.stdout is not None:
            process.stdout.close()


def test_the_holder_of_the_lock_is_the_trainer(tmp_path: Path) -> None:
    file = tmp_path / ".lock"
    file.write_text(str(os.getpid()))
    with file.open("r+") as held:
        assert control.find_trainer(tmp_path) is None  # open is not locked
        fcntl.flock(held, fcntl.LOCK_EX)
        assert control.find_trainer(tmp_path) == os.getpid()
    assert control.find_trainer(tmp_path) is None
