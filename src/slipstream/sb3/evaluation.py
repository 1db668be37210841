"""`evaluate_policy`: whole episodes of anything that has `predict`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import numpy as np

from slipstream.sb3 import original
from slipstream.sb3.vec_env import to_vec_env


def evaluate_policy(
    model: Any,
    env: object,
    n_eval_episodes: int = 10,
    deterministic: bool = True,
    render: bool = False,
    callback: Callable[..., object] | None = None,
    reward_threshold: float | None = None,
    return_episode_rewards: bool = False,
    warn: bool = True,
    use_masking: bool = True,
) -> tuple[float, float] | tuple[list[float], list[int]]:
    """The mean and standard deviation of the returns, or all returns and lengths.

    Each environment plays as many episodes, so that long ones are not under-represented. Where there is a `Monitor`,
    its episodes and raw rewards count; none is needed, so `warn` has nothing to say. `use_masking` is for MaskablePPO.

    Raises:
        AssertionError: the mean is not above `reward_threshold`.
    """
    envs = to_vec_env(env)
    monitored = original.is_imported() and envs.env_is_wrapped(original.import_helper("Monitor"))[0]
    masked = use_masking and "Maskable" in type(model).__name__
    left = (n_eval_episodes + np.arange(envs.num_envs)) // envs.num_envs
    totals, steps, dones = np.zeros(envs.num_envs), np.zeros(envs.num_envs, int), np.ones(envs.num_envs, bool)
    returns, lengths, observations, states = [], [], envs.reset(), None
    while left.any():
        masks = {"action_masks": np.stack(envs.env_method("action_masks"))} if masked else {}
        actions, states = model.predict(
            observations, state=states, episode_start=dones, deterministic=deterministic, **masks
        )
        new_observations, rewards, dones, infos = envs.step(actions)
        totals, steps = totals + rewards, steps + 1
        for i in np.flatnonzero(left):
            reward, done, info = rewards[i], dones[i], infos[i]
            if callback is not None:
                callback(locals(), globals())
            if done and ("episode" in info or not monitored):  # else it has only lost a life
                own = info.get("episode")
                episode = own if isinstance(own, dict) and {"r", "l"} <= own.keys() else {"r": totals[i], "l": steps[i]}
                returns.append(float(episode["r"]))
                lengths.append(int(episode["l"]))
                left[i], totals[i], steps[i] = left[i] - 1, 0, 0
        observations = new_observations
        if render:
            envs.render()
    mean = float(np.mean(returns))
    if reward_threshold is not None and not mean > reward_threshold:
        raise AssertionError(f"Mean reward below threshold: {mean:.2f} < {reward_threshold:.2f}")
    return (returns, lengths) if return_episode_rewards else (mean, float(np.std(returns)))
