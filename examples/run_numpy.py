"""Run an exported policy with NumPy alone; Slipstream and torch need not be installed.

Make the file with `slipstream export RUN --format numpy`.
Run it with: python examples/run_numpy.py FILE.npz
Gymnasium is only for the environment, of which one episode is played.
"""

from __future__ import annotations

import json
import sys
from typing import Any

import numpy as np

ACTIVATIONS = {"tanh": np.tanh, "relu": lambda x: np.maximum(x, 0), "silu": lambda x: x / 2 * (1 + np.tanh(x / 2))}


def act(policy: dict[str, Any], observation: Any, mask: Any = None) -> Any:
    """The best actions `[B, ...]` for raw observations `[B, ...]`; `mask [B, actions]` is True where one is allowed."""
    x = np.asarray(observation, policy["mean"].dtype).reshape(len(observation), -1)
    x = np.clip((x - policy["mean"]) * policy["scale"], -policy["clip"], policy["clip"])
    layers = sum(name.startswith("policy.") for name in policy) // 2
    for i in range(layers):
        x = x @ policy[f"policy.{i}.weight"] + policy[f"policy.{i}.bias"]
        if i < layers - 1:
            x = ACTIVATIONS[str(policy["activation"])](x)
    if policy["kind"] in ("squashed", "noisy"):  # sac, tqc and td3
        x = np.tanh(x[:, : len(policy["sizes"])])
    if policy["kind"] in ("gaussian", "squashed", "noisy"):
        action = np.clip(policy["middle"] + policy["stretch"] * x, policy["low"], policy["high"])
        return np.rint(action).astype(int) if "integers" in policy else action
    if mask is not None:
        x = np.where(mask, x, -np.inf)
    choices = np.split(x, np.cumsum(policy["sizes"])[:-1], -1)
    best = np.stack([c.argmax(-1) for c in choices], -1) + policy["start"]
    return best[:, 0] if policy["kind"] == "categorical" else best


if __name__ == "__main__":
    import gymnasium as gym

    policy = dict(np.load(sys.argv[1]))
    about = json.loads(str(policy["metadata"]))
    env = gym.make(about["env"])
    observation, _ = env.reset(seed=1)
    total, ended = 0.0, False
    while not ended:
        observation, reward, terminated, truncated, _ = env.step(act(policy, observation[None])[0])
        total, ended = total + float(reward), terminated or truncated
    print(f"{about['env']}, trained for {about['steps']} steps: return {total:.0f}")
