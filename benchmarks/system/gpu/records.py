"""The figures of a run of Slipstream, from its files. A run that was killed has them too."""

from __future__ import annotations

import json
import statistics
from contextlib import suppress
from pathlib import Path

import yaml

from benchmarks.system.gpu.sides import Json

RUN = "run"  # in the folder of a side
WINDOW = 100  # episodes of a mean that reaches a target
CURVE_POINTS = 12
USAGE = {
    "cores_busy": "{:.1f} cores busy",
    "gpu_busy_share": "GPU busy {:.0%}",
    "gpu_memory_mib": "GPU memory {:,.0f} MiB",
}


def has_reached(line: Json, target: float) -> bool:
    """Tell whether a line of metrics.jsonl has a whole window of episodes whose mean is at the target."""
    return line.get("return_episodes", 0) >= WINDOW and line["return"] >= target


def read_lines(file: Path) -> list[Json]:
    """Read the whole lines of a file of JSON, if it exists."""
    lines = []
    with suppress(OSError, ValueError):
        for text in file.read_text().splitlines():
            lines.append(json.loads(text))  # noqa: PERF401, as a cut last line must not lose the others
    return lines


class Record:
    """The lines of metrics.jsonl. Their `steps` are the workers' own, as the store's count may lag by seconds."""

    def __init__(self, folder: Path) -> None:
        self.run = folder / RUN
        self.lines = read_lines(self.run / "metrics.jsonl")
        steps = wall = 0.0
        for line in self.lines:
            steps += sum(line["worker_steps_per_second"]) * (line["wall"] - wall)
            wall = line["wall"]
            line["steps"] = round(steps)

    def list_steady_lines(self) -> list[Json]:
        """List the lines after the first update and the start of every worker, without that of the stop."""
        starts: dict[int, int] = {}  # the first line in which each worker has stepped
        for index, line in enumerate(self.lines):
            for worker, speed in enumerate(line["worker_steps_per_second"]):
                if speed:
                    starts.setdefault(worker, index)
        return [line for line in self.lines[max(starts.values(), default=0) : -1] if line["updates"]]

    def compute_speed(self) -> float | None:
        """Return the steady steps/s, unless the run was too short."""
        lines = self.list_steady_lines()
        if len(lines) < 2:
            return None
        return (lines[-1]["steps"] - lines[0]["steps"]) / (lines[-1]["wall"] - lines[0]["wall"]) or None

    def find_first(self, target: float) -> Json | None:
        """Return the first line that has reached a target."""
        return next((line for line in self.lines if has_reached(line, target)), None)

    def find_peak(self, metric: str) -> float | None:
        """Return the greatest value of a metric."""
        return max((line[metric] for line in self.lines if line.get(metric) is not None), default=None)

    def describe_end(self) -> str:
        """Say where the run has ended, and when it began to step."""
        if not self.lines:
            return "no metrics"
        last = self.lines[-1]
        start = next((line["wall"] for line in self.lines if line["steps"]), last["wall"])
        return (
            f"final mean {_format_return(last)} of {last['return_episodes']} episodes after {last['steps']:,} steps, "
            f"{last['updates']:,} updates and {last['wall']:.1f} s (the first steps by {start:.1f} s)"
        )

    def describe_usage(self) -> list[str]:
        """List the steady means of the machine's use."""
        texts = []
        for metric, form in USAGE.items():
            if values := [line[metric] for line in self.list_steady_lines()[1:] if line.get(metric) is not None]:
                texts.append(form.format(statistics.fmean(values)))
        return texts

    def describe_sizes(self) -> str:
        """Say how large rollouts and batches are. The minibatch is counted, so it holds for every update rule."""
        config = yaml.safe_load((self.run / "config.yaml").read_text())
        algo = config["algo"]
        text = f"{config['workers']} workers x {config['copies']} copies x {algo['rollout_steps']} steps"
        last = self.lines[-1]
        if "epochs" in algo and last["updates"]:
            minibatch = algo["epochs"] * last["steps"] / last["updates"]
            text += f", {algo['epochs']} epochs of {algo['minibatches']} minibatches, of about {minibatch:,.0f} steps"
        return text

    def describe_curve(self) -> str:
        """List a few points of the learning curve."""
        stride = max(1, round(len(self.lines) / CURVE_POINTS))
        points = reversed(self.lines[::-stride])
        texts = (f"{line['wall']:.0f} s {line['steps'] / 1000:,.0f} k {_format_return(line)}" for line in points)
        return "seconds, steps, return: " + " | ".join(texts)

    def list_warnings(self) -> list[str]:
        """List the run's first warnings and errors, such as why it runs eagerly."""
        log = read_lines(self.run / "log.jsonl")
        messages = dict.fromkeys(line["message"][:300] for line in log if line["level"] in ("warning", "error"))
        return list(messages)[:3]


def _format_return(line: Json) -> str:
    return "-" if line.get("return") is None else f"{line['return']:,.1f}"
