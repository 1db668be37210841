"""The TCP server: one thread for all clients, each of which gets one answer in turn."""

from __future__ import annotations

import asyncio
import ipaddress
import re
import socket
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import cast

from slipstream.errors import ConfigError
from slipstream.system.user_secrets import obtain_secret
from slipstream.tools.serve.protocol import Backend, Conversation, encode

LONGEST_LINE = 4 * 2**20  # bytes
MAX_CLIENTS = 256
GREETING_SECONDS = 60.0  # within which a client must be admitted
FAREWELL_SECONDS = 30.0  # for which clients may finish their episodes after training
MAX_NOTICES = 30  # of connections, and of the kinds of refusal
KEEPALIVE_SECONDS = 60  # of silence, after which TCP checks that a client's machine is still there


def obtain_default_token() -> tuple[Path, str]:
    """Return the file and the text of the user's token. It stays the same, so clients survive a server's restart."""
    secret = obtain_secret("token")
    if secret is None:
        raise ConfigError("token: no home or temporary folder can hold one; set SLIPSTREAM_TOKEN, or --token")
    return secret[0], secret[1].decode(errors="replace")


def listen(host: str, port: int, token: str) -> socket.socket:
    """A listening socket; raises ConfigError where there can be none, or it needs a `token` of the user's choice."""
    if not 0 <= port < 2**16:
        raise ConfigError(f"port: {port} is not from 0 to 65535")
    try:
        addresses = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
        family, *_, address = min(addresses, key=lambda entry: entry[0] != socket.AF_INET)
        if not (token or ipaddress.ip_address(address[0]).is_loopback):
            raise ConfigError(f"host: {host} is not loopback, so it needs a token: set SLIPSTREAM_TOKEN, or --token")
        return socket.create_server(address, family=family, backlog=MAX_CLIENTS)
    except (OSError, UnicodeError) as e:
        raise ConfigError(f"port: cannot listen on {host}:{port}: {e}") from None


class SocketServer:
    """Answers the clients of a service."""

    def __init__(self, service: Backend, token: str) -> None:
        self.service, self.token = service, token
        self.clients: set[_Client] = set()
        self.failure: Exception | None = None
        self.connections, self.refusals = 0, set[str]()

    def report_connection(self, number: int, event: str) -> None:
        """Print an event of one of the first connections."""
        if number <= MAX_NOTICES:
            last = "; later clients are not listed" if number == MAX_NOTICES else ""
            print(f"client {number} {event}; {len(self.clients)} connected{last}", file=sys.stderr, flush=True)

    def report_refusal(self, number: int, why: str) -> None:
        """Print the first refusal of each kind."""
        kind = re.sub(r"[^a-z]", "", why)[:24]
        if kind not in self.refusals and len(self.refusals) < MAX_NOTICES:
            self.refusals.add(kind)
            printable = "".join(c if c.isprintable() else "?" for c in why)
            print(f"a line of client {number} was refused: {printable}", file=sys.stderr, flush=True)

    async def serve(self, listener: socket.socket, finished: Callable[[], bool], stopped: Callable[[], bool]) -> None:
        """Until `stopped`, or until `finished` and the clients have left. Raises what has ended the run."""
        loop = asyncio.get_running_loop()
        listeners, (host, port, *_) = [listener], listener.getsockname()
        if host == "127.0.0.1":  # a client's localhost may be either address
            with suppress(OSError):
                listeners.append(socket.create_server(("::1", port), family=socket.AF_INET6))
        servers = [await loop.create_server(lambda: _Client(self), sock=s, backlog=MAX_CLIENTS) for s in listeners]
        print(f"listening on {host}:{port}", flush=True)
        try:
            while not (self.failure or stopped() or finished()):
                await asyncio.sleep(0.05)
            end = loop.time() + FAREWELL_SECONDS
            while not (self.failure or stopped()) and self.clients and loop.time() < end:
                await asyncio.sleep(0.05)
        finally:
            for server in servers:
                server.close()
            for client in list(self.clients):
                if not client.transport.is_closing():
                    client.transport.write(encode({"error": "the server has ended", "training": False}))
                client.transport.abort()
        if self.failure:
            raise self.failure


class _Client(asyncio.Protocol):
    def __init__(self, server: SocketServer) -> None:
        server.connections += 1
        self.server, self.number = server, server.connections
        self.conversation = Conversation(server.service, server.token, partial(server.report_refusal, self.number))
        self.received = bytearray()
        self.skipping = self.blocked = False  # within a line that is too long; its answers are not being read

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        if len(self.server.clients) >= MAX_CLIENTS:
            return self._dismiss(f"the limit of {MAX_CLIENTS} connections is reached")
        self.server.clients.add(self)
        self.server.report_connection(self.number, "has joined")
        connection = transport.get_extra_info("socket")
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        if option := vars(socket).get("TCP_KEEPIDLE"):  # macOS lacks it
            connection.setsockopt(socket.IPPROTO_TCP, option, KEEPALIVE_SECONDS)
        asyncio.get_running_loop().call_later(GREETING_SECONDS, self._check_admitted)

    def _check_admitted(self) -> None:
        if not self.conversation.admitted:
            self._dismiss(f"no whole first line came within {GREETING_SECONDS:g} s; a line ends with a newline")

    def _refuse(self, why: str) -> None:
        self.server.report_refusal(self.number, why)
        self.transport.write(encode({"error": why}))

    def _dismiss(self, why: str) -> None:
        if not self.transport.is_closing():
            self._refuse(why)
            self.transport.close()

    def data_received(self, data: bytes) -> None:
        self.received += data
        if b"\n" in data or len(self.received) > LONGEST_LINE:
            self._process_next_line()

    def _process_next_line(self) -> None:
        if self.transport.is_closing():
            return
        line, whole, rest = self.received.partition(b"\n")
        if whole or len(line) > LONGEST_LINE:
            if not self.skipping and (line.strip() or not whole):
                self._answer(bytes(line))
            self.received, self.skipping = rest, not whole
        if self.blocked or b"\n" in rest:  # the other clients come first
            self.transport.pause_reading()
            if not self.blocked:
                asyncio.get_running_loop().call_soon(self._process_next_line)
        else:
            self.transport.resume_reading()

    def _answer(self, line: bytes) -> None:
        try:
            if len(line) > LONGEST_LINE:
                self._refuse(f"the line is longer than the limit of {LONGEST_LINE:,} bytes")
            else:
                self.transport.write(self.conversation.answer(line))
        except Exception as e:
            self.server.failure = e
            self._dismiss("the run has failed; the server's output says why")
        if not self.conversation.admitted:  # so the body of a web page's request is never read as a line
            self.transport.close()

    def pause_writing(self) -> None:
        self.blocked = True

    def resume_writing(self) -> None:
        self.blocked = False
        asyncio.get_running_loop().call_soon(self._process_next_line)

    def eof_received(self) -> None:
        if self.received.strip():
            self._dismiss("the connection ended within a line; a line ends with a newline")

    def connection_lost(self, error: Exception | None) -> None:
        self.server.clients.discard(self)
        self.server.report_connection(self.number, "has left")
        self.received.clear()
        self.conversation.close()
