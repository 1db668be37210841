"""Starts runs, looks into them while they live, and finds what they left behind."""

from __future__ import annotations

import ctypes
import json
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import cloudpickle

import slipstream as ss
from slipstream.config.machine import count_usable_cores
from slipstream.processes.launcher import acquire
from slipstream.store.counters import Counter, Phase
from slipstream.store.layout import STORE_MAGIC, Word
from slipstream.store.parameters import Store
from slipstream.system import standby
from slipstream.system.processes import PR_SET_PDEATHSIG

HERE = Path(__file__).parent
COMMAND = [sys.executable, f"{Path(sys.executable).parent}/slipstream"]
LIBC = ctypes.CDLL(None)


def end_with_tests() -> None:
    """In a child before its program: when the tests are killed, it is too."""
    if sys.platform == "linux":
        LIBC.prctl(PR_SET_PDEATHSIG, signal.SIGKILL)


def environment(ready: bool = True) -> dict[str, str]:
    """Of a child: it finds `bad_envs`, has no width of this terminal, and if `ready` uses launchers that stand by."""
    path = os.pathsep.join([str(HERE), os.environ.get("PYTHONPATH", "")]).rstrip(os.pathsep)
    seconds = os.environ[standby.VARIABLE] if ready else "0"
    return {**os.environ, "PYTHONPATH": path, "COLUMNS": "200", standby.VARIABLE: seconds}


# -- the command line ------------------------------------------------------------------------------


@dataclass
class Done:
    """What a command did."""

    code: int
    out: str
    err: str
    seconds: float

    @property
    def json(self) -> Any:
        """The one object on standard output; strict: no NaN, nothing else."""
        assert self.out.count("\n") == 1, self.out

        def refuse(word: str) -> None:
            raise AssertionError(f"{word} is not JSON")

        return json.loads(self.out, parse_constant=refuse)


def command(*arguments: object, cwd: Path | None = None, timeout: float = 90, **more: Any) -> Done:
    """Carry out `slipstream ...` in a process of its own and wait for it."""
    begun = time.monotonic()
    if not more and threading.current_thread() is threading.main_thread():
        return _forked([str(a) for a in arguments], cwd or Path.cwd(), begun + timeout)
    done = subprocess.run(
        [*COMMAND, *map(str, arguments)],
        capture_output=True,
        text=True,
        cwd=cwd,
        timeout=timeout,
        env=environment(),
        check=False,
        preexec_fn=end_with_tests,
        **more,
    )
    return Done(done.returncode, done.stdout, done.stderr, time.monotonic() - begun)


def _forked(arguments: list[str], cwd: Path, deadline: float) -> Done:
    """A command whose process need not import torch, as workers need not: that is most of what a short one costs."""
    launcher, begun, ended = acquire(), time.monotonic(), []
    with TemporaryDirectory() as place:
        files = [f"{place}/out", f"{place}/err"]
        launcher.send(
            {
                "id": 0,
                "call": cloudpickle.dumps((_carry_out, (arguments, str(cwd), environment(), files))),
                "path": [str(HERE), *sys.path],
                "state": {},
                "output": os.devnull,
                "error": f"{place}/raised",
            }
        )
        while not ended and time.monotonic() < deadline:
            time.sleep(0.005)
            ended = [m for m in launcher.poll_messages() if "ended" in m]
        launcher.keep()
        raised = Path(f"{place}/raised")
        assert not raised.exists(), raised.read_text()
        out, err = (Path(f).read_text() if Path(f).exists() else "" for f in files)
    assert ended, f"did not end in time\n{out}\n{err}"
    return Done(os.waitstatus_to_exitcode(ended[0]["status"]), out, err, time.monotonic() - begun)


def _carry_out(arguments: list[str], cwd: str, environ: dict[str, str], files: list[str]) -> None:
    from slipstream.__main__ import main

    for descriptor, file in enumerate(files, 1):
        os.dup2(os.open(file, os.O_WRONLY | os.O_CREAT), descriptor)
    os.chdir(cwd)
    os.environ.clear()
    os.environ.update(environ)
    sys.argv = ["slipstream", *arguments]
    main()


def start(
    *arguments: object, cwd: Path | None = None, program: list[str] | None = None, ready: bool = True
) -> subprocess.Popen[str]:
    """Start `slipstream ...` in a process group of its own; unless `ready` it imports all that it needs itself."""
    return subprocess.Popen(
        [*(COMMAND if program is None else program), *map(str, arguments)],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        cwd=cwd,
        process_group=0,
        preexec_fn=end_with_tests,
        env=environment(ready),
    )


def finish(process: subprocess.Popen[str], timeout: float = 60) -> Done:
    """Wait for a started command."""
    begun = time.monotonic()
    try:
        out, err = process.communicate(timeout=timeout)
    except subprocess.TimeoutExpired:
        os.killpg(process.pid, signal.SIGKILL)
        out, err = process.communicate()
        raise AssertionError(f"did not end within {timeout} s\n{out}\n{err}") from None
    return Done(process.returncode, out, err, time.monotonic() - begun)


def until(look: Callable[[], Any], seconds: float = 30.0, every: float = 0.01, what: str = "") -> Any:
    """What `look` gives once that is true.

    Raises:
        AssertionError: it has not become true in time.
    """
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        with suppress(OSError, ValueError, ss.ConfigError):
            found = look()
            if found:
                return found
        time.sleep(every)
    raise AssertionError(f"not within {seconds} s: {what or look}")


def slack() -> float:
    """By what factor this machine is too busy for times to mean anything: 1 where it is not."""
    return max(1.0, os.getloadavg()[0] / count_usable_cores())


# -- processes -------------------------------------------------------------------------------------


ALONE = 5  # words of the command of a launcher that does not stand by


def _words(pid: int | str) -> list[str]:
    with suppress(OSError):
        return Path(f"/proc/{pid}/cmdline").read_text().split("\0")[:-1]
    return []


def running(pid: int | str) -> bool:
    """False for a zombie, too, which stays in a container whose first process does not wait for it."""
    return bool(_words(pid))


def family(parent: int) -> list[int]:
    """Launchers that serve `parent` and their workers, also after the parent has gone."""
    found = []
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit() and "slipstream.processes.launcher" in (words := _words(entry.name)):
            with suppress(OSError):
                state = (entry / "stat").read_text().rsplit(")", 1)[1].split()[0]
                alone = len(words) == ALONE and words[-1] == str(parent)
                if state not in "ZX" and (alone or parent in _watched(entry)):
                    found.append(int(entry.name))
    return found


def _watched(entry: Path) -> set[int]:
    """Processes of whose end one will be told: where another has started a launcher, whom that serves."""
    found = set()
    for about in (entry / "fdinfo").iterdir():
        with suppress(OSError):
            found |= {int(line.split()[1]) for line in about.read_text().splitlines() if line.startswith("Pid:")}
    return found


def segments(parent: int) -> list[str]:
    """Named shared memory that `parent` has made."""
    return [n for n in os.listdir("/dev/shm") if n.startswith(f"slipstream-{parent}-")]


def assert_nothing_left(parent: int, seconds: float = 0.5) -> None:
    """No process and no shared memory of a run is left."""
    until(lambda: not family(parent), seconds, what=f"processes left: {family(parent)}")
    assert not segments(parent)


def descriptors(pid: int) -> int:
    """Open file descriptors of a process, without those of files that it writes and closes again."""
    found = []
    for _ in range(30):
        found.append(len(os.listdir(f"/proc/{pid}/fd")))
        time.sleep(0.01)
    return min(found)


def status(pid: int, name: str) -> int:
    """A number from /proc/PID/status, such as `VmRSS` (KiB) or `Threads`."""
    for line in Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith(f"{name}:"):
            return int(line.split()[1])
    raise ValueError(name)


# -- a run that lives ------------------------------------------------------------------------------


def stores(pid: int) -> dict[int, str]:
    """Parameter stores that a process has open: inode -> path."""
    found = {}
    for fd in os.listdir(f"/proc/{pid}/fd"):
        path = f"/proc/{pid}/fd/{fd}"
        with suppress(OSError):
            target = os.readlink(path)
            if f"/slipstream-{pid}-" in target and target.endswith("(deleted)"):
                with open(path, "rb") as file:  # replay may have a file of its own, which begins with numbers
                    if file.read(len(STORE_MAGIC)) == STORE_MAGIC:
                        found[os.stat(path).st_ino] = path
    return found


class Live:
    """A look into a run that process `pid` does in `directory`."""

    def __init__(self, pid: int, directory: Path, before: dict[int, str] | None = None) -> None:
        """`before`: stores the process had open before the run."""
        self.pid, self.directory, self.before = pid, directory, before or {}
        self.store: Store = until(self._open, 60, what="a store")
        self.store.close()  # only its lock: a look needs none

    def _open(self) -> Store | None:
        new = [path for inode, path in stores(self.pid).items() if inode not in self.before]
        return Store(new[0]) if new else None

    @property
    def steps(self) -> int:
        """Global environment steps."""
        return self.store.progress()[1]

    def counter(self, worker: int, counter: Counter) -> float:
        """One number of a worker's row."""
        return float(self.store.rows[worker, counter])

    def steps_reach(self, steps: int, seconds: float = 60.0) -> None:
        """Wait until so many steps are done."""
        until(lambda: self.steps >= steps, seconds, what=f"{steps} steps")

    def worker(self, index: int, but: int | None = None) -> int:
        """The process of a worker that has begun to work; `but` is the process it must not be.

        Told by its standard output, `workers/N.txt`.
        """
        file = str(self.directory.resolve() / "workers" / f"{index}.txt")

        def look() -> int | None:
            if self.counter(index, Counter.PHASE) in (Phase.STARTING, Phase.LEFT):
                return None
            for pid in family(self.pid):
                with suppress(OSError):
                    if os.readlink(f"/proc/{pid}/fd/1") == file and pid != but:
                        return pid
            return None

        return int(until(look, 30, what=f"worker {index}"))

    def rate(self, seconds: float = 1.0) -> float:
        """Steps a second, now."""
        first, begun = self.steps, time.monotonic()
        time.sleep(seconds)
        return (self.steps - first) / (time.monotonic() - begun)

    def holder(self) -> int:
        """Worker + 1 that says it holds the lock."""
        return int(self.store.control[Word.HOLDER])


@dataclass
class Outcome:
    """What came of a run."""

    directory: Path
    result: ss.Result | None = None
    error: BaseException | None = None
    summary: dict[str, Any] = field(default_factory=dict)

    def log(self, words: str = "") -> list[dict[str, Any]]:
        """Lines of the log whose message contains `words`."""
        lines = [json.loads(t) for t in (self.directory / "log.jsonl").read_text().splitlines()]
        return [line for line in lines if words in line["message"]]

    @property
    def state(self) -> dict[str, Any]:
        """`state.json` of the newest checkpoint."""
        newest = sorted((self.directory / "checkpoints").glob("[0-9]*"))[-1]
        return json.loads((newest / "state.json").read_text())  # type: ignore[no-any-return]


def train(
    directory: Path,
    script: Callable[[Live], Any] | None = None,
    call: Callable[..., ss.Result] = ss.train,
    env: Any = "CartPole-v1",
    **settings: Any,
) -> Outcome:
    """A run in this process, on its main thread; `script` acts on it from another thread.

    The run is interrupted when the script returns True or fails. What the script raises is raised here.
    """
    outcome, failed, before = Outcome(directory), [], stores(os.getpid())

    def act() -> None:
        stop = True
        try:
            assert script is not None
            stop = script(Live(os.getpid(), directory, before)) is True
        except BaseException as e:
            failed.append(e)
        if stop:
            os.kill(os.getpid(), signal.SIGINT)

    actor = threading.Thread(target=act) if script is not None else None
    handler = signal.signal(signal.SIGINT, lambda *_: None)  # one that comes too late
    try:
        if actor is not None:
            actor.start()
        settings = {"show": "none", **settings}
        outcome.result = call(env, run=directory, **settings) if call is ss.train else call(directory, **settings)
    except Exception as e:
        outcome.error = e
    finally:
        if actor is not None:
            actor.join(90)
        signal.signal(signal.SIGINT, handler)
    if failed:
        raise failed[0] from outcome.error
    with suppress(OSError):
        outcome.summary = json.loads((directory / "summary.json").read_text())
    return outcome


def resume(directory: Path, **settings: Any) -> Outcome:
    """A resumed run in this process."""
    return train(directory, call=ss.resume, **settings)


def at_once(do: Callable[..., Any], cases: list[Any]) -> None:
    """`do(*case)` for every case, two at a time; raises what one of them raised."""
    with ThreadPoolExecutor(2) as pool:
        for done in [pool.submit(do, *case) for case in cases]:
            done.result()
