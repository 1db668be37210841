"""Draw learning curves: of given runs, or of CartPole under each update rule, against steps and wall time.

    python -m benchmarks.learning.picture --seeds 5 --out cartpole.png
    python -m benchmarks.learning.picture --runs runs/pong-0 runs/pong-1 --target 18 --out pong.png
    python -m benchmarks.learning.picture --runs runs/reach --video runs/reach/videos/a.mp4 --out docs/images/reach.png

Every curve is of real runs made by this command (extra `plot`): the median over seeds of the mean return of
the last 100 episodes, with the band from the worst to the best seed.
"""

from __future__ import annotations

import argparse
import json
import tempfile
from pathlib import Path

import numpy as np

import slipstream as ss
from slipstream.config.files import load_config

RULES = {"lock": "#1f77b4", "hogwild": "#d62728", "sync": "#2ca02c"}


def curve(rule: str, seed: int, steps: int) -> list[tuple[int, float, float]]:
    """(steps, seconds, mean return) of one run."""
    with tempfile.TemporaryDirectory() as place:
        ss.train(
            "CartPole-v1",
            update=rule,
            workers=2,
            seed=seed,
            total_steps=steps,
            target_return=None,
            run=Path(place) / "run",
            show="none",
            record=False,
            watch={"every": 0.1, "tensorboard": False},
        )
        lines = (Path(place) / "run" / "metrics.jsonl").read_text().splitlines()
    rows = [json.loads(line) for line in lines]
    return [(r["steps"], r["wall"], r["return"]) for r in rows if r["return"] is not None]


def band(curves: list[list[tuple[int, float, float]]], axis: int, grid: np.ndarray) -> np.ndarray:
    """Median, lowest and highest return `[3, len(grid)]` along steps (axis 0) or seconds (axis 1)."""
    rows = [np.interp(grid, [p[axis] for p in c], [p[2] for p in c]) for c in curves]
    return np.array([np.median(rows, 0), np.min(rows, 0), np.max(rows, 0)])


def history(run: Path) -> list[tuple[int, float, float]]:
    """(steps, minutes, mean return) of a run that was made before, resumed or not."""
    found, before, last = [], 0.0, 0.0
    for line in (run / "metrics.jsonl").read_text().splitlines():
        m = json.loads(line)
        if m["wall"] < last:  # resumed: its clock began anew
            before += last
        last = m["wall"]
        if m["return"] is not None:
            found.append((m["steps"], (before + last) / 60, m["return"]))
    return found


def last_frame(video: Path) -> np.ndarray:
    """The last picture `[height, width, 3]` of a video."""
    import imageio_ffmpeg

    frames = imageio_ffmpeg.read_frames(str(video))
    width, height = next(frames)["size"]
    *_, last = frames
    return np.frombuffer(last, np.uint8).reshape(height, width, 3)


def draw(groups: dict[str, list[Path]], target: float | None, video: Path | None, out: str) -> None:
    """A curve for each run in the colour of its group, against steps and minutes; a video's last frame beside them."""
    import matplotlib.pyplot as plt

    figure, all_axes = plt.subplots(1, 2 + (video is not None), figsize=(9, 3.2))
    axes = all_axes[-2:]
    if video is not None:
        all_axes[0].imshow(last_frame(video))
        all_axes[0].axis("off")
    axes[1].sharey(axes[0])
    for number, (name, runs) in enumerate(groups.items()):
        for run in runs:
            curve = history(run)
            label = name if run == runs[0] else None
            for i, axis in enumerate(axes):
                axis.plot([p[i] for p in curve], [p[2] for p in curve], color=f"C{number}", label=label)
    for axis, label in zip(axes, ("environment steps", "minutes of training"), strict=True):
        axis.set_xlabel(label)
        axis.locator_params(axis="x", nbins=5)
        if target is not None:
            axis.axhline(target, color="gray", linewidth=0.8, linestyle=":")
    axes[0].set_ylabel("mean return, last 100 episodes")
    axes[1].legend(frameon=False)
    figure.tight_layout()
    figure.savefig(out, dpi=130)
    print(f"wrote {out}")


def main() -> None:
    """Train, then draw."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seeds", type=int, default=5)
    parser.add_argument("--steps", type=int, default=150_000)
    parser.add_argument("--out", default="docs/images/cartpole.png")
    parser.add_argument("--runs", type=Path, nargs="+", help="draw these instead of training")
    parser.add_argument("--target", type=float, help="with --runs: a dotted line at this return")
    parser.add_argument("--video", type=Path, help="with --runs: its last frame beside the curves")
    options = parser.parse_args()

    import matplotlib

    matplotlib.use("Agg")
    import matplotlib.pyplot as plt

    if options.runs:
        configs = {run: load_config(run / "config.yaml") for run in options.runs}
        groups = {f"{config.algorithm}, seed {config.seed}": [run] for run, config in configs.items()}
        return draw(groups, options.target, options.video, options.out)
    runs = {rule: [curve(rule, s, options.steps) for s in range(options.seeds)] for rule in RULES}
    figure, axes = plt.subplots(1, 2, figsize=(9, 3.2), sharey=True)
    for i, (axis, label) in enumerate(zip(axes, ("environment steps", "seconds of training"), strict=True)):
        for rule, color in RULES.items():
            end = min(max(p[i] for p in c) for c in runs[rule])
            grid = np.linspace(0, end, 200)
            middle, low, high = band(runs[rule], i, grid)
            axis.plot(grid, middle, color=color, label=rule)
            axis.fill_between(grid, low, high, color=color, alpha=0.15, linewidth=0)
        axis.axhline(475, color="gray", linewidth=0.8, linestyle=":")
        axis.set_xlabel(label)
        axis.locator_params(axis="x", nbins=5)
    axes[0].set_ylabel("mean return, last 100 episodes")
    axes[1].legend(title="update rule", frameon=False)
    figure.suptitle(f"CartPole-v1, 2 workers, {options.seeds} seeds: median and range", fontsize=10)
    figure.tight_layout()
    figure.savefig(options.out, dpi=130)
    print(f"wrote {options.out}")


if __name__ == "__main__":
    main()
