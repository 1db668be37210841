"""Run an exported policy with NumPy alone; Slipstream and torch need not be installed.

Make the file with `slipstream export RUN --format numpy`.
Run it with: python examples/run_numpy.py FILE.npz
Gymnasium is only for the environment, of which one episode is played.
"""

from __future__ import annotations

import json
import sys
from functools import reduce
from operator import getitem
from typing import Any

import numpy as np

ACTIVATIONS = {"tanh": np.tanh, "relu": lambda x: np.maximum(x, 0), "silu": lambda x: x / 2 * (1 + np.tanh(x / 2))}
OPERATIONS = {  # of a program, on arrays `[B, rows, columns]`; the others are NumPy's functions of their names
    "take": lambda x, indices: x.reshape(len(x), -1)[:, indices[0]],
    "join": lambda *parts: np.concatenate(parts, -1),
    "linear": lambda x, weight, bias: x @ weight + bias,
    "sum": lambda x: x.sum(-1, keepdims=True),
    "max": lambda x: x.max(-1, keepdims=True),
    "sigmoid": lambda x: (1 + np.tanh(x / 2)) / 2,
}
RANDOM = np.random.default_rng()  # for a policy that samples its actions


def make_state(policy: dict[str, Any], count: int = 1) -> np.ndarray:
    """The hidden state at the start of `count` episodes; it is empty unless the policy is recurrent."""
    return np.zeros((count, int(policy.get("state_size", 0))), np.float32)


def act(policy: dict[str, Any], observation: Any, mask: Any = None, state: Any = None) -> Any:
    """The actions `[B, ...]` for raw observations `[B, ...]`, or for a Dict or Tuple of such arrays.

    `mask [B, actions]` is True where an action is allowed. `state`, from `make_state`, is updated in place.
    """
    require_mask(policy, mask)
    x = run_program(policy, observation, state) if "program" in policy else run_layers(policy, observation)
    if policy["kind"] in ("gaussian", "squashed", "noisy"):
        x = choose_numbers(policy, x)
        action = np.clip(policy["middle"] + policy["stretch"] * x, policy["low"], policy["high"])
        return np.rint(action).astype(int) if "integers" in policy else action
    if "samples" in policy:
        x = draw_scores(policy, x)
    if mask is not None:
        x = np.where(mask, x, -np.inf)
    choices = np.split(x, np.cumsum(policy["sizes"])[:-1], -1)
    best = np.stack([c.argmax(-1) for c in choices], -1) + policy["start"]
    return best[:, 0] if policy["kind"] == "categorical" else best


def choose_numbers(policy: dict[str, Any], x: np.ndarray) -> np.ndarray:
    """Continuous actions in units of half their range, from their means and log standard deviations."""
    mean, log_std = np.split(x, [len(policy["sizes"])], -1)
    noise = 0.0
    if "samples" in policy:
        log_std = np.clip(log_std, -20, 2) if policy["kind"] == "squashed" else log_std
        noise = np.exp(log_std) * RANDOM.standard_normal(mean.shape)
    if policy["kind"] == "squashed":
        return np.tanh(mean + noise)
    if policy["kind"] == "noisy":
        return np.clip(np.tanh(mean) + noise, -1, 1)
    return mean + noise


def draw_scores(policy: dict[str, Any], x: np.ndarray) -> np.ndarray:
    """The largest score is a sample of logits, or an epsilon-greedy choice by Q-values."""
    if "epsilon" not in policy:
        return x + RANDOM.gumbel(size=x.shape)
    is_random = RANDOM.random((len(x), len(policy["sizes"]))) < policy["epsilon"]
    return np.where(np.repeat(is_random, policy["sizes"], -1), RANDOM.random(x.shape), x)


def require_mask(policy: dict[str, Any], mask: Any) -> None:
    """A policy that was trained with masks has never learned to avoid what they forbid."""
    if mask is None and "needs_mask" in policy:
        raise ValueError("this policy was trained with action masks: pass the environment's mask in each step")
    if mask is None or "start" not in policy:
        return
    parts = np.split(np.asarray(mask), np.cumsum(policy["sizes"])[:-1], -1)
    if not all(part.any(-1).all() for part in parts):
        raise ValueError("the mask allows no action")


def require_finite(x: np.ndarray) -> None:
    """One NaN would stay in a hidden state for good."""
    if not (np.abs(x) <= np.finfo(np.float32).max).all():
        raise ValueError("the observation has a number that is not finite")


def run_layers(policy: dict[str, Any], observation: Any) -> np.ndarray:
    """The file of a feed-forward network on one Box holds its layers."""
    x = np.asarray(observation, policy["mean"].dtype).reshape(len(observation), -1)
    require_finite(x)
    x = np.clip((x - policy["mean"]) * policy["scale"], -policy["clip"], policy["clip"])
    layers = sum(name.startswith("policy.") for name in policy) // 2
    for i in range(layers):
        x = x @ policy[f"policy.{i}.weight"] + policy[f"policy.{i}.bias"]
        if i < layers - 1:
            x = ACTIVATIONS[str(policy["activation"])](x)
    if "log_std" in policy:
        x = np.hstack([x, np.tile(policy["log_std"], (len(x), 1))])
    return x


def run_program(policy: dict[str, Any], observation: Any, state: Any) -> np.ndarray:
    """Any other file holds a list of operations."""
    program = json.loads(str(policy["program"]))
    entries = [np.asarray(reduce(getitem, keys, observation), np.float64) for keys in program["entries"]]
    x = np.hstack([entry.reshape(len(entry), -1) for entry in entries])
    require_finite(x)
    if state is None and policy["state_size"]:
        raise ValueError("this policy is recurrent: pass state=make_state(policy), a new one for each episode")
    state = make_state(policy, len(x)) if state is None else state
    values = {"observation": np.float32((x - policy["offset"]) * policy["factor"])[:, None], "state": state[:, None]}

    def get_value(name: str) -> np.ndarray:
        return values[name] if name in values else np.broadcast_to(policy[name], (len(x), *policy[name].shape))

    for result, kind, arguments in program["operations"]:
        function = OPERATIONS.get(kind) or getattr(np, kind)
        values[result] = function(*map(get_value, arguments)).astype(np.float32)
    state[:] = get_value(program["outputs"]["state_after"])[:, 0]
    return get_value(program["outputs"]["parameters"])[:, 0]


def make_batch(observation: Any) -> Any:
    """Turn one observation into a batch of one."""
    if isinstance(observation, dict):
        return {key: make_batch(entry) for key, entry in observation.items()}
    return tuple(map(make_batch, observation)) if isinstance(observation, tuple) else np.asarray(observation)[None]


if __name__ == "__main__":
    import gymnasium as gym

    policy = dict(np.load(sys.argv[1]))
    about = json.loads(str(policy["metadata"]))
    env = gym.make(about["env"])
    observation, info = env.reset(seed=1)
    state = make_state(policy)
    total, ended = 0.0, False
    while not ended:
        action = act(policy, make_batch(observation), info.get("action_mask"), state)[0]
        observation, reward, terminated, truncated, info = env.step(action)
        total, ended = total + float(reward), terminated or truncated
    print(f"{about['env']}, trained for {about['steps']} steps: return {total:.0f}")
