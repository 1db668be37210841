"""Vectorized reading of Gymnasium-Robotics' joints: the package's loop takes a third of a step."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from slipstream.rollout import Array


def read_at_once() -> None:
    """Make the environments of gymnasium-robotics in this process use `read_positions_and_velocities`."""
    from gymnasium_robotics.utils import mujoco_utils

    one_by_one = mujoco_utils.robot_get_obs
    if getattr(one_by_one, "at_once", False):
        return

    def robot_get_obs(model: object, data: object, joint_names: Sequence[str]) -> tuple[Array, Array]:
        state = read_positions_and_velocities(model, data, joint_names)
        return one_by_one(model, data, joint_names) if state is None else state

    robot_get_obs.at_once = True  # type: ignore[attr-defined]
    mujoco_utils.robot_get_obs = robot_get_obs


def read_positions_and_velocities(model: Any, data: Any, joint_names: Sequence[str]) -> tuple[Array, Array] | None:
    """Read the joints whose names begin with `robot`; return None unless there are several, each with one number."""
    import mujoco

    joint = mujoco.mjtObj.mjOBJ_JOINT
    ids = [mujoco.mj_name2id(model, joint, name) for name in joint_names if name.startswith("robot")]
    if len(ids) < 2 or min(ids) < 0 or model.jnt_type[ids].min() < int(mujoco.mjtJoint.mjJNT_SLIDE):
        return None
    return data.qpos[model.jnt_qposadr[ids]], data.qvel[model.jnt_dofadr[ids]]
