"""Headless Chromium, driven through two pipes with its DevTools protocol: nothing but the browser is needed."""

from __future__ import annotations

import base64
import fcntl
import json
import os
import select
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

# Chrome comes first: Ubuntu 24.04 allows its sandbox, but not that of a Chromium outside Snap.
CHROMIUM = next(filter(None, map(shutil.which, ("google-chrome", "chromium", "chromium-browser"))), None)
FLAGS = (
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--remote-debugging-pipe",
)
ROOT = ("--no-sandbox",) if hasattr(os, "geteuid") and os.geteuid() == 0 else ()


class Browser:
    """One tab. `problems`: errors in its console; `asked`: every address it has requested."""

    def __init__(self, process: subprocess.Popen[bytes], send: int, receive: int) -> None:
        self.process, self.to, self.source, self.data = process, send, receive, b""
        self.count, self.session = 0, ""
        self.problems: list[str] = []
        self.asked: list[str] = []
        target = self("Target.createTarget", url="about:blank")["targetId"]
        self.session = self("Target.attachToTarget", targetId=target, flatten=True)["sessionId"]
        for room in ("Page", "Runtime", "Log", "Network"):
            self(f"{room}.enable")

    def __call__(self, method: str, **parameters: Any) -> dict[str, Any]:
        """Carry out a command of the protocol."""
        self.count += 1
        message = {"id": self.count, "method": method, "params": parameters}
        if self.session:
            message["sessionId"] = self.session
        os.write(self.to, json.dumps(message).encode() + b"\0")
        while (reply := self._next(60)).get("id") != self.count:
            self._event(reply)
        assert "error" not in reply, f"{method}: {reply['error']}"
        return reply["result"]  # type: ignore[no-any-return]

    def _next(self, seconds: float) -> dict[str, Any]:
        while b"\0" not in self.data:
            assert select.select([self.source], [], [], seconds)[0], "the browser says nothing"
            got = os.read(self.source, 2**16)
            assert got, "the browser has ended"
            self.data += got
        message, _, self.data = self.data.partition(b"\0")
        return json.loads(message)  # type: ignore[no-any-return]

    def _event(self, event: dict[str, Any]) -> None:
        name, p = event.get("method"), event.get("params", {})
        if name == "Runtime.exceptionThrown":
            self.problems.append(json.dumps(p["exceptionDetails"]))
        elif name == "Log.entryAdded" and p["entry"]["level"] == "error":
            self.problems.append(json.dumps(p["entry"]))
        elif name == "Runtime.consoleAPICalled" and p["type"] in ("error", "warning", "assert"):
            self.problems.append(json.dumps(p["args"]))
        elif name == "Network.requestWillBeSent":
            self.asked.append(p["request"]["url"])

    def open(self, address: str, width: int = 1280, height: int = 900, dark: bool = False) -> None:
        """Go to a page in a window of this size and wait until it has loaded."""
        phone = width < 600
        self("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=phone)
        self("Emulation.setTouchEmulationEnabled", enabled=phone)
        scheme = {"name": "prefers-color-scheme", "value": "dark" if dark else "light"}
        self("Emulation.setEmulatedMedia", features=[scheme])
        self("Page.navigate", url=address)
        self.wait("document.readyState === 'complete'")

    def read(self, expression: str) -> Any:
        """The value of an expression in the page."""
        found = self("Runtime.evaluate", expression=expression, returnByValue=True, awaitPromise=True)
        assert "exceptionDetails" not in found, found["exceptionDetails"]
        return found["result"].get("value")

    def wait(self, expression: str, seconds: float = 30) -> Any:
        """The value of an expression once it is true."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            if found := self.read(expression):
                return found
            time.sleep(0.05)
        text, problems = self.read("document.body.innerText")[:600], self.problems
        raise AssertionError(f"not within {seconds} s: {expression}; {problems}; the page says: {text}")

    def picture(self, file: Path, whole: bool = True) -> None:
        """Write a PNG of the page."""
        data = self("Page.captureScreenshot", captureBeyondViewport=whole)["data"]
        file.write_bytes(base64.b64decode(data))


@contextmanager
def browser(room: Path) -> Iterator[Browser]:
    """A browser whose files are in an empty directory."""
    assert CHROMIUM is not None
    (theirs, send), (receive, answer) = os.pipe(), os.pipe()

    def connect() -> None:  # it reads from 3 and writes to 4
        high = [fcntl.fcntl(fd, fcntl.F_DUPFD, 10) for fd in (theirs, answer)]
        for fd, copy in enumerate(high, 3):
            os.dup2(copy, fd)

    process = subprocess.Popen(
        [CHROMIUM, *FLAGS, *ROOT, f"--user-data-dir={room}"],
        close_fds=False,
        preexec_fn=connect,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
    )
    os.close(theirs)
    os.close(answer)
    try:
        yield Browser(process, send, receive)
    finally:
        os.close(send)
        os.close(receive)
        with suppress(subprocess.TimeoutExpired):
            process.wait(5)
        with suppress(ProcessLookupError):
            os.killpg(process.pid, 9)
        process.wait()
