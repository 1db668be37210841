"""Atari games: ale-py's vectorized environment with the classic preprocessing, or Gymnasium's wrappers.

`AtariVectorEnv` steps its environments in C++ threads. Frames are stacked here, because its own stack starts an episode
with black frames. Its `episodic_life` restarts the whole game at a lost life and its `reward_clipping` hides the score,
so neither is used. An error in its threads makes `recv` hang, so actions are range-checked first.
"""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

import gymnasium as gym
import numpy as np
from gymnasium.vector import AutoresetMode

from slipstream.config.values import Json
from slipstream.envs.batches.native_vector import VECTORIZED, Native
from slipstream.envs.core.spaces import make_observation_encoder
from slipstream.envs.core.sync_vector import Copies
from slipstream.envs.families.gym import find
from slipstream.errors import ConfigError, abbreviate_value, nearest
from slipstream.rollout import Array, Step

IDS = re.compile(r"(ale_py:)?(ALE/\w+-v5|\w+NoFrameskip-v4)")
OTHER_NAMES = {  # what an option is called in ale-py and Gymnasium
    "repeat_action_probability": "sticky",
    "terminal_on_life_loss": "episodic_life",
    "screen_size": "size",
    "img_height": "size",
    "img_width": "size",
    "grayscale_obs": "grayscale",
    "stack_num": "stack",
    "use_fire_reset": "fire_reset",
    "reward_clipping": "reward_clip",
    "num_threads": "threads",
    "max_num_frames_per_episode": "max_frames",
}
ABILITIES = replace(VECTORIZED, takes_transforms=False)


@dataclass(frozen=True)
class AtariOptions:
    """The allowed `env_kwargs`; see docs/guides/atari.md."""

    frame_skip: int = 4
    size: int = 84
    grayscale: bool = True
    stack: int = 4
    noop_max: int = 30
    episodic_life: bool = False
    sticky: float = 0.0  # the id's own probability where not given
    full_action_space: bool = False
    fire_reset: bool = False
    reward_clip: bool = True
    max_frames: int = 108_000
    threads: int = 1
    wrappers: bool = False
    mode: int = -1  # of the game; -1 is its first
    difficulty: int = -1
    render_mode: str = ""
    obs_type: str = ""


WORDS = {bool: "true or false", int: "a whole number", float: "a number", str: "a word"}
BOUNDS = {
    "frame_skip": (1, 1000),
    "size": (8, 1000),
    "stack": (1, 100),
    "noop_max": (0, 10_000),
    "sticky": (0, 1),
    "max_frames": (1, 2**31 - 1),
    "threads": (1, 1000),
}
ONLY_NATIVE = ("episodic_life", "threads")
ONLY_WRAPPERS = ("mode", "difficulty", "render_mode")
OF_FRAMES = ("size", "grayscale", "stack", "noop_max", *ONLY_NATIVE)  # which `obs_type="ram"` lacks


def owns(env: object) -> bool:
    """Whether an environment is given by an id that is made here."""
    return isinstance(env, str) and IDS.fullmatch(env) is not None


def make_render_kwargs(kwargs: dict[str, Any], render_mode: str) -> Json:
    """`env_kwargs` of the same game with rendering."""
    kept = {k: v for k, v in kwargs.items() if k not in ONLY_NATIVE}
    return {**kept, "wrappers": True, "render_mode": render_mode}


def parse_options(env_id: str, kwargs: dict[str, Any], sticky: float) -> AtariOptions:
    """The options given over the defaults; raises ConfigError where they are invalid."""
    kinds = {f.name: type(f.default) for f in dataclasses.fields(AtariOptions)}
    for name, value in kwargs.items():
        if name not in kinds:
            near = [OTHER_NAMES[name]] if name in OTHER_NAMES else nearest(name, kinds)
            hint = f"Did you mean {' or '.join(near)}?" if near else f"There are: {', '.join(kinds)}."
            raise ConfigError(f"env_kwargs: {env_id} has no option {name!r}. {hint}")
        kind: Any = (int, float) if kinds[name] is float else kinds[name]
        if not isinstance(value, kind) or (isinstance(value, bool) and kind is not bool):
            raise ConfigError(f"env_kwargs.{name}: must be {WORDS[kinds[name]]}, not {abbreviate_value(value)}")
        low, high = BOUNDS.get(name, (-1, 2**31 - 1))
        if kind is not str and not low <= value <= high:
            raise ConfigError(f"env_kwargs.{name}: {value} is not between {low} and {high}")
    made = AtariOptions(**{"sticky": sticky, **kwargs})
    if made.obs_type:
        return _parse_ram_options(made, kwargs)
    for name in ONLY_NATIVE if made.wrappers else ONLY_WRAPPERS:
        if getattr(made, name) != getattr(AtariOptions, name):
            raise ConfigError(f"env_kwargs.{name}: works only with wrappers={not made.wrappers}".lower())
    return made


def _parse_ram_options(made: AtariOptions, given: Json) -> AtariOptions:
    if made.obs_type != "ram":
        raise ConfigError(f"env_kwargs.obs_type: {made.obs_type!r} is not 'ram'; for frames, see grayscale and size")
    for name in (name for name in OF_FRAMES if name in given):
        raise ConfigError(f"env_kwargs.{name}: works only with frames, and not with obs_type='ram'")
    return dataclasses.replace(made, wrappers=True, stack=1)


def make(
    env_id: str, copies: int, seeds: np.random.SeedSequence, kwargs: dict[str, Any], failures: int
) -> Atari | Wrapped:
    """Make `copies` of a game; raise ConfigError if ale-py, the game or an option does not exist."""
    spec = find(env_id)
    o = parse_options(env_id, kwargs, float(spec.kwargs["repeat_action_probability"]))
    try:
        if o.wrappers:
            return Wrapped(o, lambda: _make_wrapped_game(spec, o), copies, seeds, failures)
        return Atari(o, lambda: _make_vector_env(spec.kwargs["game"], copies, o), copies, seeds, failures)
    except ImportError as e:
        raise ConfigError(f"env: {env_id}: ale-py is too old or incomplete ({e})") from None
    except gym.error.DependencyNotInstalled:
        raise ConfigError("env_kwargs.wrappers: needs OpenCV: pip install opencv-python-headless") from None
    except RuntimeError as e:  # a mode or a difficulty the game does not have
        raise ConfigError(f"env_kwargs: {env_id}: {e}") from None


def _make_vector_env(game: str, copies: int, o: AtariOptions) -> Any:
    from ale_py.vector_env import AtariVectorEnv

    return AtariVectorEnv(
        game,
        copies,
        num_threads=o.threads,
        autoreset_mode=AutoresetMode.NEXT_STEP,
        stack_num=1,
        max_num_frames_per_episode=o.max_frames,
        repeat_action_probability=o.sticky,
        full_action_space=o.full_action_space,
        img_height=o.size,
        img_width=o.size,
        grayscale=o.grayscale,
        frameskip=o.frame_skip,
        noop_max=o.noop_max,
        use_fire_reset=o.fire_reset,
        reward_clipping=False,
    )


def _make_wrapped_game(spec: Any, o: AtariOptions) -> Any:
    """Make one game with Gymnasium's wrappers; it has the same observations as the vectorized version."""
    variant = {k: getattr(o, k) for k in ONLY_WRAPPERS if getattr(o, k) not in (-1, "")}
    env: Any = gym.make(
        spec,
        disable_env_checker=True,
        frameskip=o.frame_skip if o.obs_type else 1,
        obs_type=o.obs_type or "rgb",
        repeat_action_probability=o.sticky,
        full_action_space=o.full_action_space,
        max_num_frames_per_episode=o.max_frames,
        **variant,
    )
    if not o.obs_type:
        env = gym.wrappers.AtariPreprocessing(
            env, noop_max=o.noop_max, frame_skip=o.frame_skip, screen_size=o.size, grayscale_obs=o.grayscale
        )
    if o.fire_reset and env.unwrapped.get_action_meanings()[1] == "FIRE":
        env = Fire(env)
    if o.obs_type:
        return env
    if not o.grayscale:
        box = gym.spaces.Box(0, 255, (3, o.size, o.size), np.uint8)
        env = gym.wrappers.TransformObservation(env, lambda frame: frame.transpose(2, 0, 1), box)
    env = gym.wrappers.FrameStackObservation(env, o.stack, padding_type="reset")
    return gym.wrappers.ReshapeObservation(env, _get_observation_shape(o))


class Fire(gym.Wrapper[Any, Any, Any, Any]):
    """Presses FIRE where a game begins."""

    def reset(self, **kwargs: Any) -> tuple[Any, dict[str, Any]]:
        """Begin a game."""
        self.env.reset(**kwargs)
        obs, *_, info = self.env.step(1)
        return obs, info


def _get_observation_shape(o: AtariOptions) -> tuple[int, int, int]:
    return (o.stack * (1 if o.grayscale else 3), o.size, o.size)


class Stack:
    """The last `frames` frames of every environment, in a longer strip so that a push moves no frames."""

    SLACK = 12

    def __init__(self, rows: int, frames: int, shape: tuple[int, ...]) -> None:
        self.frames, self.at, self.strip = frames, 0, np.zeros((rows, frames + self.SLACK, *shape), np.uint8)

    def push(self, frame: Array, starts: Array) -> Array:
        """Add a frame `[rows, *shape]`, repeated at an episode's start. Returns `[rows, frames, *shape]`."""
        if self.at == self.SLACK:  # the end of the strip: continue at its beginning
            self.strip[:, : self.frames] = self.strip[:, self.at :]
            self.at = 0
        self.at += 1
        last = self.at + self.frames
        self.strip[:, last - 1] = frame
        if starts.any():
            self.strip[starts, self.at : last] = frame[starts, None]
        return self.strip[:, self.at : last].copy()


class Atari(Native):
    """A game in ale-py's vectorized environment.

    Observations are `[stack, size, size]` bytes with the newest frame last (three channels per frame in colour). An
    episode starts with its first frame repeated `stack` times. `Step.reward` is always the score.
    """

    def __init__(
        self, o: AtariOptions, build: Callable[[], Any], copies: int, seeds: np.random.SeedSequence, failures: int
    ) -> None:
        super().__init__(build, copies, seeds, failures)
        self.options = o
        self.abilities = replace(ABILITIES, stack=o.stack, reward_clip=o.reward_clip)
        self.encoder = make_observation_encoder(gym.spaces.Box(0, 255, _get_observation_shape(o), np.uint8))
        self.shape = self.encoder.shape
        self.frames = Stack(copies, o.stack, (self.shape[0] // o.stack, o.size, o.size))
        self.again = np.zeros(copies, bool)
        self.lives = np.zeros(copies, np.int32)

    def reset(self) -> tuple[Array, Array | None]:
        """Begin an episode in every environment."""
        frame, info = self.env.reset(seed=self.rng.integers(2**31, size=self.copies))
        no, yes = np.zeros(self.copies, bool), np.ones(self.copies, bool)
        self.ended, self.again, self.lives = no, no.copy(), info["lives"]
        return self._stack_frames(frame, yes), None

    def step(self, action: Array) -> Step:
        """Step every environment; where the environment raises, all environments are recreated."""
        try:
            if action.min() < 0 or action.max() >= self.head.outputs:
                raise ValueError(f"an action is not in 0 … {self.head.outputs - 1}: {action}")
            self.env.send(np.asarray(action, np.int64))
            return self._build_step()
        except Exception as e:
            error = e
        return self.recreate_environments(error)

    def _build_step(self) -> Step:
        frame, reward, terminated, truncated, info = self.env.recv()
        self.steps += 1
        lives, starts, valid = info["lives"], self.ended, ~self.ended
        if self.again.any():
            frame, lives, starts, valid = self._reset_rows(frame, lives)
            reward[~valid], terminated[~valid], truncated[~valid] = 0, False, False
        self.ended = terminated | truncated
        lost = None
        if self.options.episodic_life:
            died = (lives < self.lives) & (lives > 0) & valid  # Q*bert has none left long before its end
            lost = died & ~self.ended
            terminated, starts = terminated | died, starts | lost
        self.lives = lives
        stacked = self._stack_frames(frame, starts)
        return Step(stacked, reward.astype(np.float32), terminated, truncated, valid, starts, lost=lost)

    def _reset_rows(self, frame: Array, lives: Array) -> tuple[Array, Array, Array, Array]:
        """Reset the rows in `again`, and return the resulting frames, lives, starts and validity flags."""
        rows, self.again = self.again, np.zeros(self.copies, bool)
        restarted, info = self.env.reset(options={"reset_mask": rows})
        frame[rows], lives[rows] = restarted[rows], info["lives"][rows]
        return frame, lives, self.ended | rows, ~(self.ended | rows)

    def _stack_frames(self, frame: Array, starts: Array) -> Array:
        frame = frame if self.options.grayscale else frame[:, 0].transpose(0, 3, 1, 2)
        return self.frames.push(frame, starts).reshape(self.copies, *self.shape)

    def replace(self, row: int) -> None:
        """Begin a new game in one environment at its next step."""
        self.again[row] = True

    def save(self) -> None:
        """Return None, as the emulators' state is inaccessible. A resumed run begins new games."""

    def restore(self, values: Json, arrays: dict[str, Array]) -> None:
        """Raise, as the emulators' state cannot be restored."""
        raise ValueError("the state of Atari's vectorized environment cannot be restored")

    def close(self) -> None:
        """End the threads."""
        self.env = None  # they end with the object


class Wrapped(Copies):
    """Rows of a game behind Gymnasium's wrappers: slower, but with modes, difficulties, and a state to save."""

    def __init__(
        self, o: AtariOptions, build: Callable[[], Any], copies: int, seeds: np.random.SeedSequence, failures: int
    ) -> None:
        super().__init__(build, copies, seeds, failures)
        self.options = o
        own = replace(self.abilities, takes_wrappers=False, takes_transforms=False)
        self.abilities = replace(own, stack=o.stack, reward_clip=o.reward_clip)
