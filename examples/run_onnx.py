"""Run an exported policy with onnxruntime; Slipstream and torch need not be installed.

Make the file with `slipstream export RUN`.
Run it with: python examples/run_onnx.py FILE.onnx
Gymnasium is only for the environment, of which one episode is played.
"""

from __future__ import annotations

import json
import os
import sys
from typing import Any

import numpy as np

os.environ.setdefault("ORT_DISABLE_TELEMETRY", "1")  # ONNX Runtime reports to its maker otherwise
import onnxruntime


def name_entries(observation: Any, name: str = "observation") -> dict[str, Any]:
    """Each entry of a Dict or Tuple is an input of its own, such as `observation.position`."""
    if not isinstance(observation, dict | tuple):
        return {name: observation}
    named = {}
    for key, entry in observation.items() if isinstance(observation, dict) else enumerate(observation):
        named |= name_entries(entry, f"{name}.{key}")
    return named


class Episode:
    """Chooses the actions of one episode, and keeps the hidden state of a recurrent policy."""

    def __init__(self, session: onnxruntime.InferenceSession) -> None:
        self.session = session
        self.inputs = json.loads(session.get_modelmeta().custom_metadata_map["inputs"])
        self.memory = {each["name"]: np.zeros(each["shape"]) for each in self.inputs if each["name"] == "state"}
        self.memory["starts"] = True

    def act(self, observation: Any, mask: Any = None) -> Any:
        if mask is None and any(each["name"] == "mask" for each in self.inputs):
            raise ValueError("this policy takes an action mask: pass the environment's mask in each step")
        values = name_entries(observation) | self.memory | {"mask": mask}
        given = {each["name"]: np.asarray(values[each["name"]], each["dtype"])[None] for each in self.inputs}
        parameters, _, action, *state = self.session.run(None, given)
        if np.isnan(parameters).any():
            raise ValueError("the observation has a number that is not finite, or the mask allows no action")
        if state:
            self.memory = {"state": state[0][0], "starts": False}
        return action[0]


if __name__ == "__main__":
    import gymnasium as gym

    session = onnxruntime.InferenceSession(sys.argv[1])
    about = session.get_modelmeta().custom_metadata_map
    env = gym.make(about["env"])
    observation, info = env.reset(seed=1)
    episode = Episode(session)
    total, ended = 0.0, False
    while not ended:
        action = episode.act(observation, info.get("action_mask"))
        observation, reward, terminated, truncated, info = env.step(action)
        total, ended = total + float(reward), terminated or truncated
    print(f"{about['env']}, trained for {about['steps']} steps: return {total:.0f}")
