"""Trains robot arms, HalfCheetah and agents in mazes with their presets; then returns and successes in 100 episodes.

    pip install 'slipstream-rl[robotics,panda]'
    python -m benchmarks.learning.robotics --envs Reach --seeds 3  # minutes
    python -m benchmarks.learning.robotics --envs PointMaze --seeds 3  # with two levels and with one
    python -m benchmarks.learning.robotics --envs FetchPush --seeds 1  # a million steps: hours

Published figures are single runs of rl-baselines3-zoo's benchmark (arms: TQC with hindsight), with the steps they took.
An episode in a maze returns 1 if the goal is reached, else 0.
"""

from __future__ import annotations

import sys

from benchmarks.common.tasks import Task, main

ONE_LEVEL = ("--hierarchy.every", "0")
TASKS = [
    Task("FetchReach-v4", -1.7, "-1.7 (20 k)"),
    Task("PandaReach-v3", -1.7, "-1.7 (20 k)"),
    Task("FetchPush-v4", -8.8, "-8.8 (1 M)"),
    Task("FetchPickAndPlace-v4", -9.3, "-9.3 (1 M)"),
    Task("PandaPush-v3", -10.4, "-10.4 (1 M)"),
    Task("HalfCheetah-v5", 9535, "9,535 (SAC, 1 M)", options=("--algo", "sac"), label="HalfCheetah-v5, SAC"),
    Task("HalfCheetah-v5", 9656, "9,656 (TD3, 1 M)", options=("--algo", "td3"), label="HalfCheetah-v5, TD3"),
    Task("PointMaze_Large-v3", 0.9, "-", label="PointMaze_Large-v3, two levels"),
    Task("PointMaze_Large-v3", 0.9, "-", above=False, options=ONE_LEVEL, label="PointMaze_Large-v3, one level"),
    Task("AntMaze_UMaze-v5", 0.8, "-", label="AntMaze_UMaze-v5, two levels"),
    Task("AntMaze_UMaze-v5", 0.8, "-", above=False, options=ONE_LEVEL, label="AntMaze_UMaze-v5, one level"),
]

if __name__ == "__main__":
    sys.exit(main(TASKS, __doc__))
