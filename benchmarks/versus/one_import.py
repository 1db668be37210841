"""Scripts for Stable-Baselines3, as they are and with their imports changed to `slipstream.sb3`: returns and wall time.

    python -m benchmarks.versus.one_import  # needs the extras bench, box2d and robotics

The time is that of the whole script, with its imports and its evaluation. The untrained return is that of the same
script without its call of `learn`.
"""

from __future__ import annotations

import argparse
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from benchmarks.common.figures import about, median_and_range

SCRIPTS = {path.stem: path for path in sorted(Path(__file__).with_name("sb3_scripts").glob("*.py"))}


def ours(script: str) -> str:
    """A script with its imports changed."""
    return re.sub(r"from stable_baselines3[.\w]* import", "from slipstream.sb3 import", script)


def untrained(script: str) -> str:
    """A script that evaluates the initial policy."""
    return re.sub(r'\w+\.load\("\w+"\)', "model", re.sub(r"\.learn\(.*", "", ours(script)))


def run(script: str, seed: int) -> tuple[float, float]:
    """The return that a script prints, and its seconds."""
    with tempfile.TemporaryDirectory() as place:
        Path(place, "script.py").write_text(script, encoding="utf-8")
        start = time.perf_counter()
        command = [sys.executable, "script.py", str(seed)]
        done = subprocess.run(command, cwd=place, capture_output=True, text=True, check=False)
        if done.returncode:
            sys.exit(done.stderr)
        return float(done.stdout.splitlines()[-1]), time.perf_counter() - start


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--scripts", nargs="+", choices=SCRIPTS, default=list(SCRIPTS))
    parser.add_argument("--seeds", type=int, default=3)
    options = parser.parse_args()
    print(about()["machine"])
    print("| script | untrained | Stable-Baselines3 | slipstream.sb3 | their seconds | our seconds | ratio |")
    print("| --- " * 7 + "|")
    for name in options.scripts:
        script = SCRIPTS[name].read_text(encoding="utf-8")
        pairs = [(run(script, seed), run(ours(script), seed)) for seed in range(options.seeds)]
        sides = list(zip(*pairs, strict=True))
        returns = [" · ".join(f"{mean:.4g}" for mean, _ in side) for side in sides]
        seconds = [median_and_range([taken for _, taken in side], ".1f") for side in sides]
        ratio = median_and_range([a[1] / b[1] for a, b in pairs], ".1f")
        print(f"| {' | '.join([name, f'{run(untrained(script), 0)[0]:.4g}', *returns, *seconds, ratio])} |", flush=True)


if __name__ == "__main__":
    main()
