"""Runs exported files as the manual and the examples do. Each function returns what begins an episode."""

from __future__ import annotations

import ctypes
import runpy
import subprocess
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import torch
from gymnasium import spaces

EXAMPLES = Path(__file__).parents[2] / "examples"
STRICT = ["-std=c99", "-Wall", "-Wextra", "-pedantic", "-Werror"]
C_ERRORS = {1: "not finite", 2: "no mask", 3: "the mask allows no action"}
Act = Callable[[Any, Any], Any]  # from an observation and a mask to an action, within one episode


def list_entries(space: spaces.Space, obs: Any) -> Iterator[np.ndarray]:
    if isinstance(space, spaces.Dict | spaces.Tuple):
        for key, part in space.spaces.items() if isinstance(space, spaces.Dict) else enumerate(space):
            yield from list_entries(part, obs[key])
    else:
        yield np.asarray(obs)


def open_onnx(file: Path) -> Callable[[], Act]:
    example = runpy.run_path(str(EXAMPLES / "run_onnx.py"))
    session = example["onnxruntime"].InferenceSession(file)
    assert [output.name for output in session.get_outputs()][:3] == ["parameters", "value", "action"]
    return lambda: example["Episode"](session).act


def open_torch(file: Path, format: str, observations: spaces.Space, state_size: int) -> Callable[[], Act]:
    with file.open("rb") as opened:
        module = torch.jit.load(opened) if format == "torchscript" else torch.export.load(opened).module()

    def begin_episode() -> Act:
        memory = [torch.zeros(1, state_size), torch.ones(1, dtype=torch.bool)] if state_size else []

        def act(obs: Any, mask: Any) -> Any:
            entries = [*list_entries(observations, obs), *([] if mask is None else [mask])]
            tensors = [
                torch.tensor(entry[None], dtype=torch.float32 if entry.dtype == np.int8 else None) for entry in entries
            ]
            parameters, _, action, *state = module(*tensors, *memory)
            memory[:] = [state[0], torch.zeros(1, dtype=torch.bool)] if state_size else []
            if parameters.isnan().any():
                raise ValueError("not finite, or the mask allows no action")
            return action[0].numpy()

        return act

    return begin_episode


def open_numpy(file: Path) -> Callable[[], Act]:
    policy = dict(np.load(file))
    example = runpy.run_path(str(EXAMPLES / "run_numpy.py"))

    def begin_episode() -> Act:
        state = example["make_state"](policy)
        return lambda obs, mask: example["act"](policy, example["make_batch"](obs), mask, state)[0]

    return begin_episode


def open_c(file: Path, observations: spaces.Space, actions: spaces.Space, state_size: int) -> Callable[[], Act]:
    """The file's name is `policy`."""
    (file.parent / "main.c").write_text(
        f'#include "{file.name}"\n'
        "int act(const double *given, const unsigned char *mask, float *state, double *chosen) {\n"
        "    policy_input observation[POLICY_OBSERVATIONS];\n"
        "    policy_action action[POLICY_ACTIONS];\n"
        "    for (int i = 0; i < POLICY_OBSERVATIONS; i++) observation[i] = (policy_input)given[i];\n"
        "    const int code = policy_act(observation, mask, state, action);\n"
        "    for (int i = 0; i < POLICY_ACTIONS; i++) chosen[i] = (double)action[i];\n"
        "    return code;\n"
        "}\n"
    )
    subprocess.run(["cc", *STRICT, "-shared", "-fPIC", "main.c", "-o", "main.so"], cwd=file.parent, check=True)
    library = ctypes.CDLL(str(file.parent / "main.so"))

    def act(state: np.ndarray, obs: Any, mask: Any) -> Any:
        numbers = np.concatenate(list(list_entries(observations, obs)), None, dtype=np.float64)
        action = np.zeros(actions.shape or 1)
        if code := library.act(numbers.ctypes, None if mask is None else mask.ctypes, state.ctypes, action.ctypes):
            raise ValueError(C_ERRORS[code])
        return action

    return lambda: partial(act, np.zeros(state_size + 1, np.float32))


def open_export(file: Path, format: str, policy: Any) -> Callable[[], Act]:
    """Open a file of any format; `policy` gives the spaces of its network."""
    observations, actions = policy.description.observation_space, policy.description.action_space
    if format == "c":
        return open_c(file, observations, actions, policy.state_size)
    if format in ("torchscript", "torch.export"):
        return open_torch(file, format, observations, policy.state_size)
    return open_onnx(file) if format == "onnx" else open_numpy(file)
