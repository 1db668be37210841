"""A faster MiniGrid observation: the package's cell-by-cell slicing and rotation take 90 % of a step."""

from __future__ import annotations

from functools import cache
from typing import Any

import numpy as np

FORWARD_VECTORS = ((1, 0), (0, 1), (-1, 0), (0, -1))  # of who faces right, down, left, up


def install_fast_views() -> None:
    """Make every MiniGrid environment in this process use `compute_view`."""
    from minigrid.minigrid_env import MiniGridEnv

    superclass: Any = MiniGridEnv
    step_by_step = superclass.gen_obs
    if getattr(step_by_step, "at_once", False):
        return
    plain = superclass.gen_obs_grid

    def gen_obs(self: Any) -> Any:
        if type(self).gen_obs_grid is not plain:
            return step_by_step(self)
        return {"image": compute_view(self), "direction": self.agent_dir, "mission": self.mission}

    gen_obs.at_once = True  # type: ignore[attr-defined]
    superclass.gen_obs = gen_obs


def compute_view(env: Any) -> Any:
    """The cells before the agent, `[size, size, 3]`, as `MiniGridEnv.gen_obs` says them."""
    size, cells, width, height = env.agent_view_size, env.grid.grid, env.grid.width, env.grid.height
    solid = type(make_wall())
    (ax, ay), (fx, fy) = (int(n) for n in env.agent_pos), FORWARD_VECTORS[env.agent_dir]
    seen, half, outside = bytearray(3 * size * size), size // 2, make_wall()
    mask, through = 1 << half, env.see_through_walls
    for away in range(size):  # rows, from the agent's own on
        x, y = ax + fx * away + fy * half, ay + fy * away - fx * half
        row, clear = [], 0
        for i in range(size):
            cell = cells[y * width + x] if 0 <= x < width and 0 <= y < height else outside
            row.append(cell)
            if cell is None or (type(cell) is not solid and cell.see_behind()):
                clear |= 1 << i
            x, y = x - fy, y + fx
        mask, beyond = ((1 << size) - 1,) * 2 if through else propagate_visibility(mask, clear, size)
        if not away:
            row[half] = env.carrying
        at = 3 * (size - 1 - away)
        for i, cell in enumerate(row):
            if mask >> i & 1:
                if cell is None:
                    seen[at] = 1
                else:
                    seen[at : at + 3] = encode_wall(cell.color) if type(cell) is solid else bytes(cell.encode())
            at += 3 * size
        if not beyond:
            break
        mask = beyond
    return np.frombuffer(seen, np.uint8).reshape(size, size, 3)


@cache
def make_wall() -> Any:
    """Make the wall that stands for cells outside the grid."""
    from minigrid.core.world_object import Wall

    return Wall()


@cache
def encode_wall(color: str) -> bytes:
    """Return MiniGrid's encoding of a wall."""
    return bytes(type(make_wall())(color).encode())


@cache
def propagate_visibility(mask: int, clear: int, size: int) -> tuple[int, int]:
    """Propagate visibility along a row from `mask` through the `clear` cells; return bits for it and the next row."""
    beyond = 0
    for order, to in ((range(size - 1), 1), (range(size - 1, 0, -1), -1)):
        for i in order:
            if mask & clear & 1 << i:
                mask |= 1 << i + to
                beyond |= 1 << i + to | 1 << i
    return mask, beyond
