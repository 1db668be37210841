"""The plants of TargetGym 0.6.1 (Yann Berthelot), each with its author's PID and the recorded returns of an MPC."""

from __future__ import annotations

import functools
import re
from collections.abc import Callable, Iterable, Iterator
from typing import Any, NamedTuple

import gymnasium as gym
import numpy as np

FIRST_PLANTS = (
    "boiler_drum",
    "cstr",
    "four_tank",
    "ph_neutralization",
    "distillation",
    "hvac",
    "cement_kiln",
    "wind_turbine",
    "plane_sine",
    "plane3d_heading",
)
FURTHER_PLANTS = (
    "battery",
    "first_order",
    "glass_furnace",
    "patrol",
    "plane",
    "plane3d_circle",
    "plane3d_figure8",
    "plane3d_racetrack",
    "plane_energy",
    "reactor",
)
DEVELOPMENT = FIRST_PLANTS + FURTHER_PLANTS  # all that have an MPC; defaults are chosen on them
AUTHORS_SEEDS = range(10)  # of the recorded returns


class CompiledPlant(NamedTuple):
    """The state travels as one array of bits, which makes a call of JAX cheap."""

    reset: Callable[..., Any]
    step: Callable[..., Any]
    observation_space: gym.spaces.Box
    action_space: gym.spaces.Box
    length: int


class Trajectory(NamedTuple):
    """An episode with its return."""

    total: float
    observations: np.ndarray
    actions: np.ndarray


def get_spec(name: str) -> Any:
    """Return the package's entry of a plant."""
    from target_gym.registry import REGISTRY

    return REGISTRY[name]


@functools.cache
def compile_plant(name: str) -> CompiledPlant:
    """Compile the reset and the step, with the parameters of the author's own test."""
    import jax
    import jax.numpy as jnp

    env = get_spec(name).make_env()
    params = get_spec(name).make_test_params()
    space = env.action_space(params)
    shape = space.shape or (1,)
    key = jax.random.PRNGKey(0)
    obs, state = jax.eval_shape(lambda: env.step_env(key, env.reset_env(key, params)[1], jnp.zeros(shape), params)[:2])
    leaves, tree = jax.tree.flatten(state)
    ends = np.cumsum([leaf.size for leaf in leaves])[:-1]

    def pack(state: Any) -> Any:
        pairs = zip(jax.tree.leaves(state), leaves, strict=True)
        parts = [jnp.broadcast_to(x, like.shape).astype(like.dtype).ravel() for x, like in pairs]
        return jnp.concatenate([x.astype("int32") if x.dtype == bool else x.view("int32") for x in parts])

    def unpack(bits: Any) -> Any:
        pairs = zip(jnp.split(bits, ends), leaves, strict=True)
        parts = [(x != 0 if like.dtype == bool else x.view(like.dtype)).reshape(like.shape) for x, like in pairs]
        return tree.unflatten(parts)

    @jax.jit
    def reset(seed: int) -> Any:
        key = jax.random.PRNGKey(seed)
        obs, state = env.reset_env(key, params)
        return key, obs, pack(state)

    @jax.jit
    def step(key: Any, bits: Any, action: Any) -> Any:
        obs, state, reward, terminated, _ = env.step_env(key, unpack(bits), action, params)
        return jnp.concatenate([obs, jnp.ravel(reward), jnp.ravel(terminated)]), pack(state)

    low, high = (np.broadcast_to(np.float32(bound), shape) for bound in (space.low, space.high))
    spaces = gym.spaces.Box(-np.inf, np.inf, obs.shape), gym.spaces.Box(low, high)
    return CompiledPlant(reset, step, *spaces, int(params.max_steps_in_episode))


class Plant(gym.Env):
    """One of them, by its name."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.observation_space = compile_plant(name).observation_space
        self.action_space = compile_plant(name).action_space

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        super().reset(seed=seed)
        own_seed = self.np_random.integers(100, 2**31) if seed is None else seed % 2**31
        self.key, obs, self.bits = compile_plant(self.name).reset(int(own_seed))
        self.steps = 0
        return np.array(obs, np.float32), {}

    def step(self, action: np.ndarray) -> Any:
        plant = compile_plant(self.name)
        outputs, self.bits = plant.step(self.key, self.bits, np.asarray(action, np.float32))
        outputs = np.array(outputs, np.float32)
        self.steps += 1
        return outputs[:-2], float(outputs[-2]), bool(outputs[-1]), self.steps >= plant.length, {}


class PID:
    """The author's controller of a plant."""

    def __init__(self, name: str) -> None:
        self.pid = get_spec(name).make_pid()
        self.reset()

    def reset(self) -> None:
        self.pid.reset()

    def act(self, obs: np.ndarray) -> np.ndarray:
        compute = self.pid if callable(self.pid) else self.pid.step
        return np.atleast_1d(np.asarray(compute(obs), np.float32))


def list_gains(name: str) -> list[str]:
    """Name the gains of a plant's `PID` that are not zero, as `tune` takes them."""

    def walk(owner: object, path: str) -> Iterator[str]:
        for key, value in vars(owner).items():
            if re.match("[Kk][pid_]", key) and np.any(value):
                yield f"{path}.{key}"
            elif type(value).__module__.startswith("target_gym"):
                yield from walk(value, f"{path}.{key}")

    return list(walk(PID(name).pid, "pid"))


def play_episodes(env: gym.Env, player: Any, seeds: Iterable[int]) -> list[Trajectory]:
    """Play an episode for each seed in a plain loop."""
    episodes = []
    for seed in seeds:
        obs, _ = env.reset(seed=seed)
        player.reset()
        observations, actions, total = [], [], 0.0
        is_over = False
        while not is_over:
            observations.append(obs)
            actions.append(np.clip(player.act(obs), env.action_space.low, env.action_space.high))
            obs, reward, terminated, truncated, _ = env.step(actions[-1])
            total += reward
            is_over = terminated or truncated
        episodes.append(Trajectory(total, np.array(observations), np.array(actions)))
    return episodes


def get_recorded_returns(name: str) -> tuple[float, float]:
    """Return the mean returns of the PID and of the MPC, as the author has recorded them."""
    from target_gym.provenance import load_recorded_baselines

    recorded = load_recorded_baselines()[name]
    return float(np.mean(recorded["pid_returns"])), float(np.mean(recorded["mpc_returns"]))


def measure_gain(name: str, player: Any) -> float:
    """Play the author's episodes. The gain is 0 for the PID and 1 for the MPC."""
    mean = np.mean([episode.total for episode in play_episodes(Plant(name), player, AUTHORS_SEEDS)])
    pid, mpc = get_recorded_returns(name)
    return float((mean - pid) / (mpc - pid))
