"""A run that lives is seen and steered from outside, and its page is opened in a real browser."""

from __future__ import annotations

import json
import threading
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from browser import CHROMIUM, Browser, browser
from harness import Live, command, train, until

from slipstream.store.checkpoint import list_checkpoints
from slipstream.tools.report.server import Dashboard, start
from slipstream.tools.report.write import report

ENDLESS = {"workers": 1, "total_steps": 10**9, "target_return": None, "watch": {"every": 0.2, "checkpoint_every": 0.0}}
in_a_browser = pytest.mark.skipif(CHROMIUM is None, reason="no Chromium on PATH: apt-get install chromium")


@contextmanager
def served(root: Path) -> Iterator[Dashboard]:
    with start(root, "127.0.0.1", 0) as dashboard:
        thread = threading.Thread(target=dashboard.serve_forever, kwargs={"poll_interval": 0.05})
        thread.start()
        try:
            yield dashboard
        finally:
            dashboard.shutdown()
            thread.join()


def post(dashboard: Dashboard, order: str) -> str:
    request = urllib.request.Request(
        f"http://127.0.0.1:{dashboard.server_port}/run/run/{order}", b"", {"X-Slipstream-Token": dashboard.token}
    )
    with urllib.request.urlopen(request, timeout=60) as reply:
        return str(json.load(reply)["message"])


@pytest.mark.trains
def test_a_run_is_steered(tmp_path: Path) -> None:
    """A checkpoint when it is asked for, after which the run goes on; then a stop with another."""
    directory = tmp_path / "run"

    def steer(live: Live) -> None:
        with served(tmp_path) as dashboard:
            live.steps_reach(500)
            assert not list_checkpoints(directory)
            assert str(live.pid) in post(dashboard, "checkpoint")
            (saved,) = until(lambda: list_checkpoints(directory), 60, what="a checkpoint")
            live.steps_reach(int(saved.name) + 500)
            assert not (directory / ".save").exists()
            assert len(list_checkpoints(directory)) == 1  # one for one wish
            post(dashboard, "stop")

    outcome = train(directory, steer, **ENDLESS)
    assert str(outcome.error).startswith("stopped by SIGTERM at step")
    assert len(list_checkpoints(directory)) == 2


def test_once(tmp_path: Path) -> None:
    done = command("dashboard", tmp_path, "--once", "--json", "--port", 0)
    assert done.code == 0, done
    assert done.json["url"].endswith(f":{done.json['port']}/?token={done.json['token']}")
    assert done.json["bytes"] > 1000


@pytest.mark.slow
@in_a_browser
def test_in_a_browser(tmp_path: Path) -> None:
    """The live page of a run up to its end by a button, then its report at both widths."""
    directory = tmp_path / "run"
    with browser(tmp_path / "browser") as tab:

        def look(live: Live) -> None:
            with served(tmp_path) as dashboard:
                live.steps_reach(2000)
                watch(tab, dashboard)

        outcome = train(directory, look, **ENDLESS)
        assert str(outcome.error).startswith("stopped by SIGTERM")
        page = report([directory]).as_uri()
        for width, dark in ((1280, False), (390, True)):
            tab.asked.clear()
            tab.open(page, width, dark=dark)
            assert tab.read("document.querySelectorAll('figure svg[role=img]').length") >= 10
            assert tab.read("document.documentElement.scrollWidth") <= width
            assert [a for a in tab.asked if not a.startswith("data:")] == [page]
            read_values(tab, touch=width < 600)
        assert not tab.problems


def watch(tab: Browser, dashboard: Dashboard) -> None:
    """From the list to the run, whose figures change by themselves; a checkpoint and the end are asked for there."""
    tab.open(dashboard.url)
    tab.read("document.querySelector('.runs a').click()")
    steps = "document.querySelectorAll('.figures b')[1]?.textContent"
    first = tab.wait(steps)
    tab.wait(f"{steps} !== {json.dumps(first)}", 90)
    tab.read("document.querySelector('[data-do=checkpoint]').click()")
    tab.wait("document.querySelector('#figures').textContent.includes('Checkpoint')", 90)
    tab.read("window.confirm = () => true; document.querySelector('[data-do=stop]').click()")
    tab.wait("document.querySelector('header .interrupted') !== null", 90)
    assert tab.read("document.querySelector('[data-do]')") is None  # nothing left to press
    assert not tab.problems


def read_values(tab: Browser, touch: bool) -> None:
    """Values show under the pointer or a finger, and by the arrow keys."""
    chart = "document.querySelector('[data-chart=return-steps]')"
    tab.read(f"{chart}.scrollIntoView({{block: 'center'}})")
    box: dict[str, Any] = tab.read(f"{chart}.querySelector('svg[role=img]').getBoundingClientRect().toJSON()")
    at = {"x": box["x"] + 0.6 * box["width"], "y": box["y"] + 0.5 * box["height"]}
    said = f"{chart}.querySelector('.tip:not([hidden])')?.textContent"
    assert not tab.read(said)
    if touch:
        tab("Input.dispatchTouchEvent", type="touchStart", touchPoints=[at])
        tab("Input.dispatchTouchEvent", type="touchEnd", touchPoints=[])
    else:
        tab("Input.dispatchMouseEvent", type="mouseMoved", **at)
    shown = tab.wait(said)
    assert "environment steps" in shown
    assert "mean of the last episodes" in shown
    tab.read(f"{chart}.querySelector('svg[role=img]').focus()")
    for kind in ("keyDown", "keyUp"):
        tab("Input.dispatchKeyEvent", type=kind, key="Home", code="Home", windowsVirtualKeyCode=36)
    assert tab.wait(said) != shown
