"""Verification of an exported policy: it and the original get the same observations from the real environment."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import dataclass
from typing import Any

import numpy as np
from gymnasium import spaces

from slipstream.commands.export.standalone import Standalone, affines, apart
from slipstream.config.run import UserObjects
from slipstream.envs.core.spaces import decoded, nested
from slipstream.errors import RunFailed
from slipstream.nets import distributions
from slipstream.nets.acting import forward_for
from slipstream.rollout import Array
from slipstream.training.assembly.architecture import by_value
from slipstream.training.trained.policy import Policy, opened

COPIES = 4
LONGEST = 60  # episodes are truncated here, so that the data contains resets


@dataclass(frozen=True)
class Experience:
    """T steps of `COPIES` environments."""

    obs: Array  # [T, B, *shape], encoded, not normalized
    mask: Array | None  # [T, B, actions]
    starts: Array  # [T, B]


def experience(policy: Policy, objects: UserObjects, steps: int) -> Experience:
    """At least `steps` observations, collected with sampled actions across resets."""
    rows = opened(policy, policy.run, objects, COPIES)
    seen, masks, starts = [], [], []
    copies = rows.copies
    begins, length = np.ones(copies, bool), np.arange(copies) * (LONGEST // copies)
    with closing(rows):
        policy.reset()
        obs, mask = rows.reset()
        for _ in range(-(-steps // copies)):
            seen.append(obs.copy())
            masks.append(mask)
            starts.append(begins)
            step = rows.step(policy.choose(obs, False, mask))
            obs, mask, begins = step.obs, step.mask, step.starts.copy()
            length = np.where(begins, 0, length + 1)
            for b in range(copies):
                if begins[b]:
                    policy.reset(b)
                elif length[b] == LONGEST:
                    rows.replace(b)
    known = next((m for m in masks if m is not None), None)  # the first one need not come with the reset
    allowed = None if known is None else np.stack([np.ones_like(known) if m is None else m for m in masks])
    return Experience(np.stack(seen), allowed, np.stack(starts))


def original(policy: Policy, e: Experience) -> list[list[Array]]:
    """Parameters, values, actions and state after each step, by the code that acts in training and evaluation."""
    env: Any = policy.env
    act, value = forward_for(policy.network)
    state = np.zeros((e.starts.shape[1], policy.network.state_size), np.float32)
    made = []
    for t, (rows, starts) in enumerate(zip(e.obs, e.starts, strict=True)):
        seen = rows
        if policy.normalizer.obs:
            seen = np.zeros(rows.shape, np.float32)
            policy.normalizer.observations(rows, out=seen)
        mask = None if e.mask is None else e.mask[t]
        v, _ = value(seen, state, starts)
        params, state = act(seen, state, starts)
        action = env.decoder.decode(distributions.mode(env.head, params, mask))
        if by_value(policy.run) and policy.run.dueling:
            params = v[:, None] + params - params.mean(-1, keepdims=True)
        if mask is not None:
            params = np.where(mask, params, distributions.MASKED)
        made.append([params, params.max(-1) if by_value(policy.run) else v, action, state])
    return made


def exported(standalone: Standalone, run: Callable[[Sequence[Array]], Sequence[Array]], e: Experience) -> Any:
    """The same by an exported policy, which is given what the environment observed and its own state."""
    T, B = e.starts.shape
    parts = raw(standalone, e.obs.reshape(T * B, *e.obs.shape[2:]))
    parts = [p.reshape(T, B, *p.shape[1:]) for p in parts]
    memory = next((i.shape[0] for i in standalone.inputs if i.name == "state"), 0)
    state = np.full((B, memory), np.nan, np.float32)  # the state must be ignored at an episode's start
    made = []
    for t in range(T):
        arrays = [np.ascontiguousarray(p[t]) for p in parts]
        if e.mask is not None:
            arrays.append(e.mask[t])
        if memory:
            arrays += [state, e.starts[t]]
        found = list(run(arrays))
        state = found[3] if memory else state
        made.append([*found[:3], state])
    return made


def raw(standalone: Standalone, encoded: Array) -> list[Array]:
    """Decode stored observations `[N, ...]` to the environment's raw form.

    Raises:
        RunFailed: the environment's own encoding does not lead back from there.
    """
    space, types = standalone.space, [i.dtype for i in standalone.inputs]
    encoder = standalone.encoder
    found = decoded(space, encoded) if encoder.parts is None else apart(encoder, encoded)
    if isinstance(space, spaces.Box):
        found = iter([encoded.reshape(-1, *space.shape)])
    restored = (p if a is None else p / a[1] + a[0] for p, a in zip(found, affines(encoder), strict=True))
    parts = [p.astype(dtype) for p, dtype in zip(restored, types, strict=False)]
    if isinstance(space, spaces.Box) or encoder.offset:  # nothing to tell apart, or not exactly
        return parts
    if not np.array_equal(encoder.encode(nested(space, iter(parts)), (len(encoded),)), encoded):
        raise RunFailed(f"observations of {space} could not be told from what the policy sees of them")
    return parts


def differences(head: distributions.Head, one: list[list[Array]], other: list[list[Array]]) -> dict[str, float]:
    """The largest difference of each output, relative where numbers are larger than 1.

    Two different discrete actions count by the policy's preference between them, which is 0 for a tie. A different
    shape or dtype counts as infinite.
    """
    found = {}
    for i, name in enumerate(("parameters", "value", "action", "state")):
        a, b = (np.stack([step[i] for step in steps]) for steps in (one, other))
        if a.shape != b.shape or (name == "action" and a.dtype != b.dtype):
            found[name] = float("inf")
        elif name == "action" and head.choices:
            found[name] = _preference(head, np.stack([step[0] for step in one]), a != b)
        elif a.size:
            gap = np.abs(a - b) / np.maximum(1, np.abs(a))
            found[name] = float("inf") if np.isnan(gap).any() else float(gap.max())
    return found


def _preference(head: distributions.Head, params: Array, differ: Array) -> float:
    """The most by which a best choice is better than the second, among those that `differ`."""
    differ = differ.reshape(*params.shape[:-1], -1)
    most = 0.0
    for i, part in enumerate(np.split(params, np.cumsum(head.sizes)[:-1], -1)):
        if differ[..., i].any():
            best = np.sort(part[differ[..., i]], -1)
            most = max(most, float((best[:, -1] - best[:, -2]).max()) if part.shape[-1] > 1 else float("inf"))
    return most
