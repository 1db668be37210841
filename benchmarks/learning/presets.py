"""Trains environments with their presets, evaluates each policy over 100 episodes, and shows published figures beside.

    python -m benchmarks.learning.presets  # every environment below, 5 seeds each
    python -m benchmarks.learning.presets --envs Pendulum-v1 --seeds 2 --out results

The published figures are single runs of rl-baselines3-zoo's benchmark, with the steps they took. A seed that
fails, or misses its target, is counted and shown; nothing is left out and no seed is tried twice.
"""

from __future__ import annotations

import sys

from benchmarks.common.tasks import main

if __name__ == "__main__":
    sys.exit(main())
