"""`evaluate_policy`: whole episodes of anything that has `predict`."""

from __future__ import annotations

from typing import Any

import numpy as np

from slipstream.sb3.unsupported import refuse_any
from slipstream.sb3.vec_env import vectorized


def evaluate_policy(
    model: Any,
    env: object,
    n_eval_episodes: int = 10,
    deterministic: bool = True,
    render: bool = False,
    callback: object = None,
    reward_threshold: float | None = None,
    return_episode_rewards: bool = False,
    warn: bool = True,
) -> tuple[float, float] | tuple[list[float], list[int]]:
    """The mean and standard deviation of the returns, or all returns and lengths.

    Each environment plays as many episodes, so that long ones are not under-represented. `warn` is about a missing
    Monitor, which is not needed here.

    Raises:
        AssertionError: the mean is not above `reward_threshold`.
    """
    refuse_any(callback=callback)
    envs = vectorized(env)
    left = (n_eval_episodes + np.arange(envs.num_envs)) // envs.num_envs
    totals, steps, starts = np.zeros(envs.num_envs), np.zeros(envs.num_envs, int), np.ones(envs.num_envs, bool)
    returns, lengths, obs, state = [], [], envs.reset(), None
    while left.any():
        action, state = model.predict(obs, state=state, episode_start=starts, deterministic=deterministic)
        obs, reward, starts, _ = envs.step(action)
        totals, steps = totals + reward, steps + 1
        counted = starts & (left > 0)
        returns += totals[counted].tolist()
        lengths += steps[counted].tolist()
        left, totals[starts], steps[starts] = left - counted, 0, 0
        if render:
            envs.render()
    mean = float(np.mean(returns))
    if reward_threshold is not None and not mean > reward_threshold:
        raise AssertionError(f"Mean reward below threshold: {mean:.2f} < {reward_threshold:.2f}")
    return (returns, lengths) if return_episode_rewards else (mean, float(np.std(returns)))
