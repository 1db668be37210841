"""`slipstream dashboard`: live pages of all runs in a directory, protected by a token."""

from __future__ import annotations

import hmac
import ipaddress
import json
import os
import secrets
import socket
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs, quote, unquote, urlsplit

from slipstream.errors import ConfigError
from slipstream.tools.report import control, listing
from slipstream.tools.report.markup import e, render_part
from slipstream.tools.report.page import Content, render_content, render_document
from slipstream.tools.report.run_files import is_run, read_run
from slipstream.watch.reader import Metrics

PORTS = range(6007, 6027)  # the first that is free, unless another is asked for
SAFE = {
    "Cache-Control": "no-store",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
    "X-Frame-Options": "DENY",
}
MAX_CACHED_RUNS = 32  # runs whose metrics are cached, so that only new lines are read
ORDERS: dict[str, tuple[Callable[[Path], int], str]] = {
    "stop": (control.stop, "Asked process {} to stop: it saves a checkpoint first."),
    "checkpoint": (control.save, "Asked process {} for a checkpoint: the log will name it."),
}


class Dashboard(ThreadingHTTPServer):
    """Serves the runs under `root`. Requests for anything must carry `token`."""

    daemon_threads = True

    def __init__(self, root: Path, host: str, port: int) -> None:
        """Bind the address; `port` 0: any free one.

        Raises:
            OSError: the address cannot be had.
        """
        self.address_family = socket.AF_INET6 if ":" in host else socket.AF_INET
        self.root, self.host, self.token = root, host, secrets.token_urlsafe(24)
        self.metrics: dict[Path, Metrics] = {}
        self.guard = threading.Lock()  # of `metrics`
        self.rows = listing.ListingRows()
        super().__init__((host, port), Handler)

    @property
    def open_to_all(self) -> bool:
        """Whether other machines may reach it."""
        return not (self.host == "localhost" or _is_address(self.host, "is_loopback"))

    @property
    def url(self) -> str:
        """The address to open, token included."""
        host = socket.gethostname() if _is_address(self.host, "is_unspecified") else self.host
        return f"http://{f'[{host}]' if ':' in host else host}:{self.server_port}/?token={self.token}"

    def handle_error(self, request: object, client_address: object) -> None:
        """Ignore a closed connection; report any other error in one line."""
        error = sys.exception() if hasattr(sys, "exception") else sys.exc_info()[1]
        if not isinstance(error, ConnectionError | TimeoutError):
            print(f"slipstream: dashboard: {type(error).__name__}: {error}", file=sys.stderr)

    def accepts_host(self, host: str) -> bool:
        """Whether a `Host` header names this server; guards against DNS rebinding."""
        name = urlsplit(f"//{host}").hostname or ""
        names = {"localhost", self.host.lower()}
        if self.open_to_all:
            names |= {socket.gethostname().lower(), socket.getfqdn().lower()}
        return name in names or _is_address(name, "is_loopback" if not self.open_to_all else "version")

    def run(self, name: str) -> Path:
        """The directory of a run by its name in the list.

        Raises:
            ConfigError: there is none of that name under the root.
        """
        parts = Path(name).parts
        directory = self.root.joinpath(*parts)
        if ".." in parts or Path(name).is_absolute() or "\0" in name or not is_run(directory):
            raise ConfigError(f"there is no run {name!r} here")
        return directory

    def render_page(self, name: str) -> Content:
        """The page of one run as it is now."""
        directory = self.run(name)
        with self.guard:
            known = self.metrics.pop(directory, None) or Metrics(directory / "metrics.jsonl")
            self.metrics[directory] = known
            while len(self.metrics) > MAX_CACHED_RUNS:
                self.metrics.pop(next(iter(self.metrics)))
            left = read_run(directory, known)
            buttons = ""
            if left.state == "running":
                buttons = (
                    '<button type="button" data-do="checkpoint">Checkpoint now</button>'
                    '<button type="button" data-do="stop">Stop</button>'
                )
            back = f'<a href="/?token={self.token}">← all runs</a>'
            bar = render_part("bar", back + buttons, "nav", 'class="bar-top"') + '<p id="answer" role="status"></p>'
            return render_content([left], bar)


def _is_address(host: str, kind: str) -> bool:
    """Whether a host is a numeric address of a kind (an attribute of `ipaddress`)."""
    with suppress(ValueError):
        return bool(getattr(ipaddress.ip_address(host), kind))
    return False


class Handler(BaseHTTPRequestHandler):
    """The handler of one HTTP request."""

    server: Dashboard
    timeout = 30

    def log_message(self, format: str, *arguments: object) -> None:
        """Do not log requests."""

    def do_GET(self) -> None:
        """Serve a page, or under `/live` its current content unless that is unchanged."""
        if not self._authorize_request():
            return
        path = unquote(urlsplit(self.path).path)
        live, path = path.startswith("/live/"), path.removeprefix("/live")
        try:
            mark, build = self._route_page(path)
            if live and mark and self.headers.get("If-None-Match") == mark:
                self._send(304, "")
                return
            content = build()
        except ConfigError as error:
            self._send_error_page(404, str(error))
        except Exception as error:  # an unexpected file must not break the other pages
            self._send_error_page(500, f"This page cannot be made: {type(error).__name__}: {error}")
        else:
            if live:
                data = {"title": content.title, "html": content.html, "charts": content.charts}
                self._send(200, json.dumps(data, allow_nan=False), "application/json", {"ETag": mark})
            else:
                self._send(200, render_document(content, f"/live{quote(path)}"))

    def _route_page(self, path: str) -> tuple[str, Callable[[], Content]]:
        """Return a tag that changes with a page (empty if unknown), and the function that renders the page.

        Raises:
            ConfigError: there is no such page.
        """
        dashboard, name = self.server, path.removeprefix("/run/")
        if path == "/":
            return "", partial(dashboard.rows.render_content, dashboard.root, dashboard.token)
        if name == path:
            raise ConfigError(f"There is no page {path!r} here.")
        return f'"{listing.get_change_stamp(dashboard.run(name))}"', partial(dashboard.render_page, name)

    def do_POST(self) -> None:
        """Send a command to a run."""
        if not self._authorize_request():
            return
        name, _, order = unquote(urlsplit(self.path).path).removeprefix("/run/").rpartition("/")
        try:
            if order not in ORDERS:
                raise ConfigError(f"there is no order {order!r}")
            do, text = ORDERS[order]
            code, message = 200, text.format(do(self.server.run(name)))
        except ConfigError as error:
            code, message = 409, str(error)
        self._send(code, json.dumps({"message": message}), "application/json")

    def _authorize_request(self) -> bool:
        """Check a request's host, origin and token (for a POST, in its header), and reject it if one is wrong."""
        host, origin = self.headers.get("Host", ""), self.headers.get("Origin")
        if not self.server.accepts_host(host):
            self._send_error_page(403, f"This dashboard is not {host!r}.")
            return False
        foreign = self.headers.get("Sec-Fetch-Site") == "cross-site" and self.command == "POST"  # a link may lead here
        if foreign or (origin is not None and origin != f"http://{host}"):
            self._send_error_page(403, "Cross-site requests are not allowed.")
            return False
        provided = self.headers.get("X-Slipstream-Token")
        if provided is None and self.command == "GET":
            provided = parse_qs(urlsplit(self.path).query).get("token", [""])[0]
        if not hmac.compare_digest((provided or "").encode(), self.server.token.encode()):
            self._send_error_page(
                403, "Open the address that `slipstream dashboard` has printed: it ends with a token."
            )
            return False
        return True

    def _send_error_page(self, code: int, text: str) -> None:
        """Send an error as a page, or as JSON to a script."""
        if self.headers.get("X-Slipstream-Token") is not None:
            self._send(code, json.dumps({"message": text}), "application/json")
            return
        self._send(code, render_document(Content("Slipstream", f"<h1>Slipstream</h1><p>{e(text)}</p>")))

    def _send(self, code: int, text: str, kind: str = "text/html", more: dict[str, str] | None = None) -> None:
        data = text.encode(errors="replace")
        self.send_response(code)
        for name, value in {"Content-Type": f"{kind}; charset=utf-8", **SAFE, **(more or {})}.items():
            self.send_header(name, value)
        if code != 304:
            self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)


def start(root: Path, host: str, port: int | None) -> Dashboard:
    """A dashboard that is bound and does not serve yet.

    Raises:
        ConfigError: no such directory, or the address cannot be had.
    """
    if not root.is_dir():
        raise ConfigError(f"{root}: no such directory")
    if port is not None and not 0 <= port < 2**16:
        raise ConfigError(f"port: {port} is not between 0 and 65535")
    wanted = PORTS if port is None else [port]
    for number in wanted:
        try:
            return Dashboard(root, host, number)
        except OSError as error:
            why = error.strerror or str(error)
            if not isinstance(error, socket.gaierror) and number != wanted[-1]:
                continue
            raise ConfigError(
                f"dashboard: cannot listen at {host}:{number}: {os.fsdecode(why)}; --port 0 takes any free port"
            ) from None
    raise AssertionError("there is always a port to try")
