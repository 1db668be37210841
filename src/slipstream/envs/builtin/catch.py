"""Catch: a paddle catches a falling ball. A pixel task that is learned in seconds.

`slipstream/Catch-v0` has the rules of bsuite's Catch (Osband et al. 2020), with 84 x 84 byte images.
`slipstream/CatchHidden-v0` needs a recurrent policy: the ball is visible only early in its fall, and the paddle moves
only afterwards, so that its position cannot store the answer. A feed-forward policy catches one ball in five, for a
return of -0.6 per ball out of 1.
"""

from __future__ import annotations

import functools
from typing import Any

import gymnasium as gym
import numpy as np
from gymnasium.utils import seeding
from gymnasium.vector import AutoresetMode
from numpy.typing import NDArray

from slipstream.config.values import Json
from slipstream.errors import ArgumentError
from slipstream.rollout import Array

ROWS, COLUMNS, SIZE = 10, 5, 84
MOVES = 3  # moves left when the ball disappears; two reach every column

Image = NDArray[np.uint8]
Floats = NDArray[np.float32]
Ints = NDArray[np.int64]
Flags = NDArray[np.bool_]


@functools.cache
def draw_all_boards() -> Image:
    """The image of every board, `[ball, paddle, 1, SIZE, SIZE]`: ball `row * COLUMNS + column`, the last is unseen."""
    cells = ROWS * COLUMNS
    boards = np.zeros((cells + 1, COLUMNS, cells), np.uint8)
    balls, columns = np.arange(cells), np.arange(COLUMNS)
    boards[balls, :, balls] = 255
    boards[:, columns, cells - COLUMNS + columns] = 255
    nearest = [((np.arange(SIZE) + 0.5) * n / SIZE).astype(int) for n in (ROWS, COLUMNS)]
    return boards.reshape(-1, COLUMNS, 1, ROWS, COLUMNS)[..., nearest[0][:, None], nearest[1]]


class CatchVector(gym.vector.VectorEnv[Image, Ints, Array]):
    """Vectorized Catch. Environment `i` equals the single environment with seed `seed + i`.

    The state arrays are attributes of the environment, so that a resumed run restores them.
    """

    metadata = {  # noqa: RUF012  (as in Gymnasium)
        "render_modes": ["rgb_array"],
        "render_fps": 10,
        "autoreset_mode": AutoresetMode.NEXT_STEP,
    }

    def __init__(
        self,
        num_envs: int = 1,
        games: int = 1,
        sight: int | None = None,
        drift: int = 0,
        render_mode: str | None = None,
    ) -> None:
        """Create the environments; nothing is sampled before `reset`.

        Args:
            num_envs: how many copies.
            games: balls in an episode, each with the paddle in the middle again.
            sight: rows of its fall in which a ball is seen. It then begins in any of the first rows, so that copies do
                not keep step and time alone tells nothing; none: all rows, and it begins in the first.
            drift: columns by which ball `i` lands to the right of where it was seen, times `i`, round the edge. Seeing
                it is not enough then: the balls since the start of the episode have to be counted.
            render_mode: `rgb_array` or none.
        """
        if games < 1:
            raise ArgumentError(f"env_kwargs.games: {games} is too small; the minimum is 1")
        if sight is not None and not 1 <= sight <= ROWS - 1 - MOVES:
            raise ArgumentError(f"env_kwargs.sight: {sight} is not between 1 and {ROWS - 1 - MOVES}")
        if drift and sight is None:
            raise ArgumentError("env_kwargs.drift: only a ball that gets out of sight can drift; give sight")
        self.num_envs, self.games, self.drift, self.render_mode = num_envs, games, drift, render_mode
        self.sight = ROWS if sight is None else sight
        self.latest = 0 if sight is None else ROWS - 1 - MOVES - sight  # row in which a ball begins at most
        self.single_observation_space = gym.spaces.Box(0, 255, (1, SIZE, SIZE), np.uint8)
        self.observation_space = gym.vector.utils.batch_space(self.single_observation_space, num_envs)
        self.single_action_space = gym.spaces.Discrete(3)
        self.action_space = gym.vector.utils.batch_space(self.single_action_space, num_envs)
        self.rngs: list[np.random.Generator] = []
        self.row, self.begun, self.column, self.paddle, self.ball = np.zeros((5, num_envs), np.int64)
        self.ended = np.zeros(num_envs, bool)

    def reset(self, *, seed: int | None = None, options: Json | None = None) -> tuple[Image, dict[str, Any]]:
        """Begin an episode in every environment."""
        super().reset(seed=seed)
        if seed is not None or not self.rngs:
            self.rngs = [seeding.np_random(None if seed is None else seed + i)[0] for i in range(self.num_envs)]
        self.ended[:] = False
        self.ball[:] = 0
        self._throw(~self.ended)
        return self._draw_boards(), {}

    def step(self, actions: Ints) -> tuple[Image, Floats, Flags, Flags, dict[str, Any]]:
        """Move left (0), not (1) or right (2); a copy whose episode has ended begins the next instead."""
        before = self.ended
        free = ~before & ((self.sight == ROWS) | ~self._is_ball_visible())
        self.paddle = np.clip(self.paddle + np.where(free, np.asarray(actions) - 1, 0), 0, COLUMNS - 1)
        self.row = self.row + 1
        landed = ~before & (self.row == ROWS - 1)
        caught = self.paddle == (self.column + self.drift * self.ball) % COLUMNS
        reward = np.where(landed, np.where(caught, 1, -1), 0).astype(np.float32)
        self.ball = np.where(before, 0, self.ball + landed)
        self.ended = landed & (self.ball == self.games)
        self._throw(before | (landed & ~self.ended))
        return self._draw_boards(), reward, self.ended.copy(), np.zeros_like(before), {}

    def _throw(self, which: Flags) -> None:
        """A new ball, and the paddle in the middle, in some copies."""
        for b in np.flatnonzero(which):
            self.column[b] = self.rngs[b].integers(COLUMNS)
            self.row[b] = self.begun[b] = self.rngs[b].integers(self.latest + 1) if self.latest else 0
            self.paddle[b] = COLUMNS // 2

    def _is_ball_visible(self) -> Flags:
        return np.asarray(self.row < self.begun + self.sight)

    def _draw_boards(self) -> Image:
        ball = np.where(self._is_ball_visible(), self.row * COLUMNS + self.column, ROWS * COLUMNS)
        return np.asarray(draw_all_boards()[ball, self.paddle])

    def render(self) -> tuple[Image, ...] | None:
        """Render each environment as `[SIZE, SIZE, 3]` bytes."""
        if self.render_mode is None:
            return None
        return tuple(np.repeat(image[0, :, :, None], 3, -1) for image in self._draw_boards())


class Catch(gym.Env[Image, Any]):
    """One game of Catch; see `CatchVector` for its arguments."""

    metadata = {"render_modes": ["rgb_array"], "render_fps": 10}  # noqa: RUF012  (as in Gymnasium)

    def __init__(
        self, games: int = 1, sight: int | None = None, drift: int = 0, render_mode: str | None = None
    ) -> None:
        self.one = CatchVector(1, games, sight, drift, render_mode)
        self.render_mode = render_mode
        self.observation_space = self.one.single_observation_space
        self.action_space = self.one.single_action_space

    def reset(self, *, seed: int | None = None, options: Json | None = None) -> tuple[Image, dict[str, Any]]:
        """Begin an episode."""
        super().reset(seed=seed)
        self.one.rngs = [self.np_random]
        return self.one.reset()[0][0], {}

    def step(self, action: object) -> tuple[Image, float, bool, bool, dict[str, Any]]:
        """Move left (0), not (1) or right (2)."""
        obs, reward, terminated, truncated, info = self.one.step(np.array([action]))
        return obs[0], float(reward[0]), bool(terminated[0]), bool(truncated[0]), info

    def render(self) -> Any:
        """Render the board as `[SIZE, SIZE, 3]` bytes."""
        images = self.one.render()
        return images and images[0]


def _register(name: str, **kwargs: object) -> None:
    if name not in gym.registry:
        gym.register(
            name,
            entry_point="slipstream.envs.builtin.catch:Catch",
            vector_entry_point="slipstream.envs.builtin.catch:CatchVector",
            kwargs=kwargs,
        )


_register("slipstream/Catch-v0")
_register("slipstream/CatchHidden-v0", sight=3)
