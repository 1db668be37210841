"""Ants in mazes fall; skipped where gymnasium-robotics is not installed."""

from __future__ import annotations

from typing import Any

import numpy as np
import pytest

from slipstream.envs.families.gym import EnvFactory

pytest.importorskip("gymnasium_robotics")
ASKED = {"terminate_when_unhealthy": True, "healthy_z_range": (0.3, 1.0)}


@pytest.mark.parametrize("asked", [{}, ASKED])
def test_a_fall_ends_an_episode_where_that_is_asked_for(asked: dict[str, Any]) -> None:
    env: Any = EnvFactory("AntMaze_UMaze-v5")(continuing_task=False, **asked)
    env.reset(seed=0)
    ant = env.unwrapped.ant_env
    ended = env.step(np.zeros(8))[2]
    assert not ended
    qpos = ant.data.qpos.copy()
    qpos[2:7] = 0.27, 0, 1, 0, 0  # on its back
    ant.set_state(qpos, 0 * ant.data.qvel)
    assert env.step(np.zeros(8))[2] is bool(asked)
    env.close()
