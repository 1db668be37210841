"""Whether the memory of a time budget stays level, with a large simulator that is slow to open.

    python -m benchmarks.system.memory  # 20 minutes, with max_envs=2
    python -m benchmarks.system.memory --minutes 2

The simulator holds 100 MiB and a reference to itself, and its constructor changes its argument. The memory is the
proportional set size of all processes of the command, which needs Linux.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
import time
import weakref
from contextlib import suppress
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import psutil

from benchmarks.common.figures import cpu, median_and_range

SIMULATOR_MIB = 100
PERIODS = 5
SAMPLE_SECONDS = 2.0


class Tank(gym.Env):
    """Each copy has a file in `config["folder"]` until it is freed."""

    observation_space = gym.spaces.Box(-50, 50, (2,), np.float32)
    action_space = gym.spaces.Box(-1, 1, (1,), np.float32)

    def __init__(self, config: dict[str, Any]) -> None:
        time.sleep(0.5)
        self.effort = config.setdefault("effort", 0.1)
        self.mesh = np.ones(SIMULATOR_MIB * 2**17)
        self.on_event = self.observe
        marker = Path(config["folder"], f"{os.getpid()}-{time.monotonic_ns()}.alive")
        marker.touch()
        weakref.finalize(self, marker.rename, marker.with_suffix(".freed"))

    def observe(self) -> np.ndarray:
        """Return the level and its target."""
        return np.array([self.level, self.target], np.float32)

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        """See `gym.Env.reset`."""
        super().reset(seed=seed)
        self.level, self.target = self.np_random.uniform(-1, 1, 2)
        self.time = 0
        return self.observe(), {}

    def step(self, action: Any) -> Any:
        """See `gym.Env.step`."""
        time.sleep(0.002)
        self.level += 0.3 * float(action[0])
        self.time += 1
        cost = abs(self.level - self.target) + self.effort * abs(float(action[0]))
        return self.observe(), -cost, False, self.time == 20, {}


def measure_command(command: psutil.Process, folder: Path) -> tuple[float, int, int]:
    """Return the MiB of all its processes, the simulators that they hold, and the processes that have loaded torch."""
    mib = 0.0
    simulators = 0
    with_torch = 0
    for process in [command, *command.children(recursive=True)]:
        with suppress(psutil.Error, OSError):  # it has ended meanwhile
            mib += process.memory_full_info().pss / 2**20
            simulators += len(list(folder.glob(f"{process.pid}-*.alive")))
            with_torch += "libtorch" in Path(f"/proc/{process.pid}/maps").read_text()
    return mib, simulators, with_torch


def main() -> None:
    """Run the budget, and print the memory of each fifth of it."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=20)
    minutes = parser.parse_args().minutes
    samples = []
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        options = {"time-budget": 60 * minutes, "max-envs": 2, "show": "none", "run": folder / "run"}
        options["env-kwargs"] = f"{{config: {{folder: {folder}}}}}"
        flags = [f"--{name}={value}" for name, value in options.items()]
        command = psutil.Popen([sys.executable, "-m", "slipstream", "train", f"{__file__}:Tank", *flags])
        while command.poll() is None:
            samples.append(measure_command(command, folder))
            time.sleep(SAMPLE_SECONDS)
        if command.returncode:
            raise subprocess.CalledProcessError(command.returncode, command.args)
        opened = len([*folder.glob("*.alive"), *folder.glob("*.freed")])
    print(f"{cpu()}; {opened} simulators were opened\n")
    print("| minutes | MiB | most simulators in memory | most processes with torch |\n| --- | --- | --- | --- |")
    for number, period in enumerate(np.array_split(np.array(samples), PERIODS)):
        span = f"{number * minutes / PERIODS:g} to {(number + 1) * minutes / PERIODS:g}"
        _, simulators, with_torch = period.max(0)
        print(f"| {span} | {median_and_range(period[:, 0].tolist(), '.0f')} | {simulators:.0f} | {with_torch:.0f} |")


if __name__ == "__main__":
    main()
