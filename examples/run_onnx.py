"""Run an exported policy with onnxruntime; Slipstream and torch need not be installed.

Make the file with `slipstream export RUN`.
Run it with: python examples/run_onnx.py FILE.onnx
Works for networks with a memory too. Gymnasium is only for the environment, of which one episode is played.
"""

from __future__ import annotations

import json
import os
import sys

import gymnasium as gym
import numpy as np

os.environ.setdefault("ORT_DISABLE_TELEMETRY", "1")  # ONNX Runtime reports to its maker otherwise
import onnxruntime

session = onnxruntime.InferenceSession(sys.argv[1])
about = session.get_modelmeta().custom_metadata_map
types = {i["name"]: i for i in json.loads(about["inputs"])}

env = gym.make(about["env"])
observation, _ = env.reset(seed=1)
total, ended = 0.0, False
given = {"observation": None}
if "state" in types:
    given |= {"state": np.zeros((1, *types["state"]["shape"]), np.float32), "starts": np.ones(1, bool)}
while not ended:
    given["observation"] = np.asarray(observation, types["observation"]["dtype"])[None]
    _, _, action, *state = session.run(None, given)
    if state:
        given |= {"state": state[0], "starts": np.zeros(1, bool)}
    observation, reward, terminated, truncated, _ = env.step(action[0])
    total, ended = total + float(reward), terminated or truncated
print(f"{about['env']}, trained for {about['steps']} steps: return {total:.0f}")
