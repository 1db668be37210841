"""Compare A2C, PPO and A3C on Acrobot in one call, and copy its figure (extra `compare`; a minute on two cores).

python -m benchmarks.learning.comparison_picture --out docs/images/comparison.png
"""

from __future__ import annotations

import argparse
import shutil
from pathlib import Path

import slipstream as ss


def main() -> None:
    """Run the comparison, which prints its answer."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--out", type=Path, required=True, help="a .png, .svg or .pdf file")
    parser.add_argument("--runs", type=Path, help="the directory of the comparison")
    parser.add_argument("--total-steps", type=int, default=100_000)
    arguments = parser.parse_args()
    if arguments.out.suffix not in (".png", ".svg", ".pdf"):
        parser.error(f"--out: {arguments.out} is not a .png, .svg or .pdf file")
    result = ss.compare(
        "Acrobot-v1",
        algos=["a2c", "ppo", "a3c"],
        seeds=5,
        total_steps=arguments.total_steps,
        watch={"every": 0.1},
        out=arguments.runs,
    )
    shutil.copyfile(result.files[f"comparison{arguments.out.suffix}"], arguments.out)


if __name__ == "__main__":
    main()
