"""The standby process, which has imported everything and forks a launcher for each command.

Only where the user asks for it: `SLIPSTREAM_STANDBY=300` in the environment, in seconds after the last command. It
waits at a socket in a directory that is the user's alone, for commands whose workers would inherit what those of the
first did: the same environment variables, limits and cores, the same terminal session, and the same installed code. It
ends with that session, where the session's first process could be seen at its start: a scheduler's may have ended
before or be outside a container.

This file imports the standard library alone, as launcher.py does.
"""

from __future__ import annotations

import hashlib
import json
import os
import select
import signal
import socket
import struct
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from slipstream.system import pidfd
from slipstream.system.launcher_channel import LENGTH, frame_message, receive_exactly
from slipstream.system.process_state import list_interpreter_flags
from slipstream.system.user_secrets import make_private_directory

VARIABLE = "SLIPSTREAM_STANDBY"
SHELLS_OWN = {"_", "PWD", "OLDPWD", "SHLVL", "COLUMNS", "LINES"}  # differ from command to command
# Prefixes of variables that only libraries outside the launcher read; some of these set them.
LATER = ("KMP_DUPLICATE_LIB_OK", "MUJOCO_", "PYGAME_", "PYOPENGL_", "PYTEST_", "SDL_", "TORCHINDUCTOR_")
IMPORTED = ("slipstream", "torch", "numpy", "gymnasium", "yaml", "cloudpickle", "safetensors")
ANSWER_SECONDS = 3.0  # seconds to wait for an answer, which normally takes milliseconds
CREDENTIALS = struct.Struct("3i")  # process, user, group
NUMBER = struct.Struct("i")  # of a process
LINUX_ONLY = f"{VARIABLE} needs Linux"


def read_standby_seconds() -> float:
    """Read how long the user wants a launcher to stay ready; 0 disables the standby process.

    Raises:
        ConfigError: the variable holds no such number.
    """
    text = os.environ.get(VARIABLE, "").strip()
    if not text or sys.platform != "linux":
        return 0.0
    try:
        value = float(text)
    except ValueError:
        value = -1.0
    if not 0 <= value < float("inf"):
        from slipstream.errors import ConfigError

        raise ConfigError(f"{VARIABLE}: {text!r} is not a number of seconds, such as 300; 0 is not at all")
    return value


def compute_launcher_key(inherited: dict[str, Any]) -> str:
    """Hash everything that must agree for a launcher to serve another command; empty if the system cannot tell."""
    if "directory" not in inherited:  # it is gone
        return ""
    environ = {k: v for k, v in inherited["environ"].items() if k not in SHELLS_OWN and not k.startswith(LATER)}
    # directories of scripts and the user's modules are for the workers, which get them with what they are to do
    path = [place for place in environ["PYTHONPATH"].split(os.pathsep) if _has_launcher_imports(place)]
    try:
        system = (
            Path("/proc/self/cgroup").read_text(encoding="utf-8"),
            *(os.readlink(f"/proc/self/ns/{n}") for n in ("mnt", "pid", "net")),
        )
    except OSError:
        return ""
    same = [
        os.path.realpath(sys.executable),
        sys.prefix,
        sys.flags,
        list_interpreter_flags(),
        sorted({**environ, "PYTHONPATH": path}.items()),
        sorted(inherited["cores"]),
        sorted(inherited["limits"].items()),
        os.getsid(0),
        os.getpriority(os.PRIO_PROCESS, 0),
        os.getgroups(),
        system,
        _fingerprint_code(path),
    ]
    return hashlib.sha256(repr(same).encode()).hexdigest()[:16]


def _has_launcher_imports(place: str) -> bool:
    """Whether a directory has something that a launcher imports."""
    return any(os.path.exists(os.path.join(place, name, "__init__.py")) for name in IMPORTED)


def _fingerprint_code(path: list[str]) -> list[tuple[str, int]]:
    """Return a value that changes when a package is installed or removed, or a file of Slipstream is edited."""
    own = Path(__file__).parents[1]
    files = [Path(root, name) for root, _, names in os.walk(own) for name in names if name.endswith(".py")]
    stamps = []
    for entry in (*map(Path, path), *sorted(files)):
        with suppress(OSError):
            stamps.append((str(entry), entry.stat().st_mtime_ns))
    return stamps


def _make_private_directory() -> Path:
    """A directory that no other process can write to or look into.

    Raises:
        OSError: there is none.
    """
    runtime = os.environ.get("XDG_RUNTIME_DIR")
    room = Path(runtime, "slipstream") if runtime else Path(tempfile.gettempdir(), f"slipstream-{os.getuid()}")
    return make_private_directory(room)


def adopt(key: str, inherited: dict[str, Any]) -> tuple[socket.socket, Adopted] | None:
    """The channel to a launcher forked for this command, and its process; None: no process waits for such a command."""
    with suppress(OSError):
        for place in sorted(_make_private_directory().glob(f"{key}-*")):
            channel = socket.socket(socket.AF_UNIX)
            channel.settimeout(ANSWER_SECONDS)
            with suppress(OSError, struct.error):
                try:
                    channel.connect(str(place))
                except ConnectionRefusedError:  # no process waits there any more
                    place.unlink(missing_ok=True)
                    raise
                if _identify_peer(channel)[1] == os.getuid():
                    hello = {**{k: inherited[k] for k in ("environ", "directory")}, "group": os.getpgrp()}
                    hello["mask"] = _read_umask()
                    data = frame_message(json.dumps(hello).encode())
                    socket.send_fds(channel, [data[: LENGTH.size]], [1, 2])
                    channel.sendall(data[LENGTH.size :])
                    return channel, Adopted(*NUMBER.unpack(receive_exactly(channel, NUMBER.size)))
            channel.close()
    return None


def _identify_peer(channel: socket.socket) -> tuple[int, int]:
    """Return the process and the user at the other end of a socket."""
    if sys.platform != "linux":
        raise OSError(LINUX_ONLY)
    process, user, _ = CREDENTIALS.unpack(channel.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, CREDENTIALS.size))
    return process, user


def _read_umask() -> int:
    """Read this process's umask without `os.umask`, which would change it."""
    for line in Path("/proc/self/status").read_text(encoding="utf-8").splitlines():
        if line.startswith("Umask:"):
            return int(line.split()[1], 8)
    return 0o022


class Adopted:
    """A launcher that is no child of this process: as much of `subprocess.Popen` as is needed."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self.returncode: int | None = None
        try:
            self.handle = pidfd.open_pidfd(pid)
        except ProcessLookupError:
            self.returncode = -signal.SIGKILL

    def poll(self) -> int | None:
        """Return the exit code, or None while the process runs."""
        if self.returncode is None:
            self._poll_exit(0)
        return self.returncode

    def wait(self) -> int:
        """Wait for its end."""
        while self.returncode is None:
            self._poll_exit(None)
        return self.returncode

    def kill(self) -> None:
        """Kill it at once."""
        if sys.platform == "linux" and self.returncode is None:
            with suppress(ProcessLookupError):
                pidfd.send_signal(self.handle, signal.SIGKILL)

    def _poll_exit(self, patience: int | None) -> None:
        ended = select.poll()  # `select.select` takes no large descriptors, which a program may have
        ended.register(self.handle, select.POLLIN)
        if ended.poll(patience):
            self.returncode = -signal.SIGKILL  # what it really was only its parent is told
            os.close(self.handle)


# -- in the process that waits ---------------------------------------------------------------------


def serve(channel: socket.socket, parent: int, key: str, patience: float) -> tuple[socket.socket, int]:
    """Wait for commands, the first of which has started this process; ends it after `patience` seconds without any.

    Returns in the launcher of each command: the channel to that command, and its process.
    """
    leader = watch_session()
    first = os.fork()
    if not first:
        return channel, parent
    channel.close()
    nobody = os.open(os.devnull, os.O_RDWR)
    for descriptor in (1, 2):  # otherwise a reader of the command's output would wait for this process too
        os.dup2(nobody, descriptor)
    os.close(nobody)
    os.chdir("/")
    os.setpgid(0, 0)  # signals for the command's group are not for the next one
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: sys.exit())
    here = os.getpid()
    place = _make_private_directory() / f"{key}-{here}"
    if any(map(_is_alive, place.parent.glob(f"{key}-*"))):  # commands that began together: one process is enough
        os.waitpid(first, 0)  # until that has spoken, the command takes this process for its launcher
        sys.exit()
    with socket.socket(socket.AF_UNIX) as door:
        try:
            door.bind(str(place))
            door.listen(16)
            while client := _accept_next_command(door, patience, leader):
                if not os.fork():
                    _follow(client[0])
                    return client
                client[0].close()
        finally:
            if os.getpid() == here:
                place.unlink(missing_ok=True)
    sys.exit()


def _is_alive(place: Path) -> bool:
    """Whether the process that waits there does."""
    return Path("/proc", place.name.rpartition("-")[2]).exists()


def watch_session() -> int | None:
    """A descriptor that is readable once the first process of this terminal session ends; None: it cannot be seen."""
    try:
        leader = pidfd.open_pidfd(os.getsid(0))
    except OSError:
        return None
    if select.select([leader], [], [], 0)[0]:
        os.close(leader)
        return None
    return leader


def _accept_next_command(door: socket.socket, patience: float, leader: int | None) -> tuple[socket.socket, int] | None:
    """The next command; None: none has come for so long, or the session is over."""
    deadline = time.monotonic() + patience
    watched: list[Any] = [door] if leader is None else [door, leader]
    while (left := deadline - time.monotonic()) > 0:
        if _is_serving():
            deadline, left = time.monotonic() + patience, 1.0
        ready = select.select(watched, [], [], left)[0]
        if leader in ready:
            return None
        if ready:
            channel, _ = door.accept()
            with suppress(OSError):
                command, user = _identify_peer(channel)
                if user == os.getuid():
                    return channel, command
            channel.close()
    return None


def _is_serving() -> bool:
    """Whether a launcher that was forked here lives."""
    with suppress(ChildProcessError):
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass
        return True
    return False


def _follow(channel: socket.socket) -> None:
    """Adopt the state that a child of the new command would inherit."""
    channel.settimeout(ANSWER_SECONDS)
    head, descriptors, _, _ = socket.recv_fds(channel, LENGTH.size, 2)
    hello = json.loads(receive_exactly(channel, LENGTH.unpack(head)[0]))
    os.chdir(hello["directory"])
    os.umask(hello["mask"])
    os.environ.clear()
    os.environ.update(hello["environ"])
    os.setpgid(0, hello["group"])  # so that Ctrl-Z stops the workers, too
    for own, theirs in enumerate(descriptors, 1):
        os.dup2(theirs, own)
        os.close(theirs)
    try:
        channel.sendall(NUMBER.pack(os.getpid()))
    except ConnectionError:  # the command was stopped or has not waited, and a traceback would go to its terminal
        os._exit(0)
    channel.settimeout(None)
