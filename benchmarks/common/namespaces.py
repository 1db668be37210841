"""A Ray cluster whose nodes are namespaces of this machine, with a delay between them, and no route to anywhere else.

Each node has its own network, processes, shared memory and monotonic clock, and cannot see the project's folder.
All share the machine's cores. It needs root, and Debian's iproute2, vde-switch and vde-wirefilter.

    python -m benchmarks.common.namespaces [--nodes 3] [--cpus 2] FOLDER COMMAND ...

runs a command in that folder on the first node.
"""

from __future__ import annotations

import argparse
import os
import shlex
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil

from benchmarks.common.local_ray import keep_ray_local

INSIDE = "SLIPSTREAM_IN_NAMESPACES"
UNSHARE = ["unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
RAY = str(Path(sys.executable).with_name("ray"))
SUBNET, PORT, STORE_BYTES = "10.77.0", 6379, 2**27
START_SECONDS = 120


def enter_namespaces() -> None:
    """Run this program again in a network without any link. Everything that it starts ends with it."""
    if not os.environ.get(INSIDE):
        command = [*UNSHARE, "--net", "sh", "-c", '"$@"; exit $?', "sh", sys.executable, *sys.orig_argv[1:]]
        os.execvpe(command[0], command, os.environ | {INSIDE: "1"})


def run_commands(*commands: str) -> None:
    """Run each command to its end."""
    for command in commands:
        subprocess.run(shlex.split(command), check=True, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)


class Nodes:
    """The calling process is on the first node."""

    def __init__(self, room: Path, project: Path, cpus: int, delay_ms: float) -> None:
        """A packet between the first node and another takes `delay_ms` each way."""
        self.room = room
        self.project = project
        self.delay_ms = delay_ms
        self.ray_start = f"{RAY} start --num-cpus {cpus} --object-store-memory {STORE_BYTES} --disable-usage-stats"
        self.others: list[psutil.Process] = []
        Path("/run/netns").mkdir(exist_ok=True)
        run_commands(
            "mount -t tmpfs none /run/netns",
            "mount -t tmpfs none /dev/shm",
            "ip link set lo up",
            "ip link add name switch address 02:00:00:00:00:01 type bridge",
            f"ip address add {SUBNET}.1/24 dev switch",
            "ip link set switch up",
            f"{self.ray_start} --head --node-ip-address {SUBNET}.1 --port {PORT} --include-dashboard false",
        )

    def add_nodes(self, count: int) -> None:
        """Start further nodes, and wait until they have joined."""
        logs = [self._start_node(len(self.others) + 2) for _ in range(count)]
        deadline = time.monotonic() + START_SECONDS
        for log in logs:
            while "Ray runtime started" not in log.read_text():
                if time.monotonic() > deadline:
                    raise TimeoutError(log.read_text())
                time.sleep(0.2)

    def _start_node(self, number: int) -> Path:
        node, inner, outer = f"node{number}", f"inner{number}", f"outer{number}"
        run_commands(
            f"ip netns add {node}",
            f"ip tuntap add {inner} mode tap",
            f"ip tuntap add {outer} mode tap",
            f"ip link set {outer} master switch up",
            f"vde_switch --daemon --hub --tap {inner} --sock {self.room / node}",
        )
        time.sleep(0.3)  # until it has opened its tap
        run_commands(
            f"ip link set {inner} netns {node}",
            f"ip -n {node} address add {SUBNET}.{number}/24 dev {inner}",
            f"ip -n {node} link set {inner} up",
            f"ip -n {node} link set lo up",
        )
        hidden = [self.project, "/dev/shm", self.room / "ray"]
        script = [f"mount -t tmpfs none {shlex.quote(str(folder))}" for folder in hidden]
        script.append(f"export TMPDIR={self.room / 'ray'} PYTHONUNBUFFERED=1")
        script.append(f"{self.ray_start} --address {SUBNET}.1:{PORT} --node-ip-address {SUBNET}.{number} --block")
        clock = ["--time", "--monotonic", str(1_000 * number)]
        command = ["nsenter", f"--net=/run/netns/{node}", *UNSHARE, *clock, "sh", "-ec", "; ".join(script)]
        wire = f"sleep infinity | wirefilter -v {self.room / node}:tap://{outer} -d {self.delay_ms}"
        with (log := self.room / f"{node}.log").open("w") as output:
            streams = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output}
            psutil.Popen(["sh", "-c", wire], **streams)
            self.others.append(psutil.Popen(command, cwd="/", **streams))
        return log

    def signal_node(self, index: int, number: int) -> None:
        """Send a signal to all processes of one of the `others`, to kill, freeze or thaw it."""
        for process in self.others[index].children(recursive=True):
            with suppress(psutil.NoSuchProcess):
                process.send_signal(number)


@contextmanager
def start_nodes(project: Path, count: int, cpus: int, delay_ms: float = 5.0) -> Iterator[Nodes]:
    """Start a cluster that `cluster="auto"` finds, after `enter_namespaces`."""
    assert os.environ.get(INSIDE), "it would change this machine's own network"
    with tempfile.TemporaryDirectory(prefix="ns", dir="/tmp", ignore_cleanup_errors=True) as room, keep_ray_local():
        os.environ.update(RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER="1", RAY_TMPDIR=room, RAY_worker_niceness="0")
        os.environ.update(RAY_enable_worker_prestart="0", RAY_prestart_worker_first_driver="0")  # one for each CPU
        nodes = Nodes(Path(room), project, cpus, delay_ms)
        nodes.add_nodes(count - 1)
        yield nodes


def main() -> None:
    """Run a command on a cluster."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--cpus", type=int, default=2, help="that Ray is told each node has")
    parser.add_argument("folder", type=Path)
    parser.add_argument("command", nargs=argparse.REMAINDER)
    arguments = parser.parse_args()
    enter_namespaces()
    with start_nodes(arguments.folder.resolve(), arguments.nodes, arguments.cpus):
        sys.exit(subprocess.call(arguments.command, cwd=arguments.folder))


if __name__ == "__main__":
    main()
