"""Gym-Trading-Env on generated hourly prices with a weak, slow drift. An episode is 500 hours of one period."""

from __future__ import annotations

import warnings
from typing import Any

import numpy as np

PERIODS = {"train": (0, 9_000), "validation": (9_000, 12_000), "test": (12_000, 18_000)}
HISTORY = 200  # hours, for the first features


def make_market(period: str) -> Any:
    """Open the market of a period."""
    import pandas as pd
    from scipy.signal import lfilter

    with warnings.catch_warnings():  # its import turns every warning into an error
        from gym_trading_env.environments import TradingEnv

    shocks, noise = np.random.default_rng(7).normal(size=(2, HISTORY + PERIODS["test"][1]))
    close = 100 * np.exp(np.cumsum(lfilter([2e-4], [1, -0.98], shocks) + 0.01 * noise))
    table = pd.DataFrame({"close": close}, index=pd.date_range("2022-01-01", periods=len(close), freq="h"))
    for hours in (1, 4, 12, 48, 168):
        table[f"feature_{hours}"] = table["close"].pct_change(hours)
    table = table[HISTORY:][slice(*PERIODS[period])]
    return TradingEnv(table, [-1, 0, 1], trading_fees=1e-4, initial_position=0, max_episode_duration=500, verbose=0)


def follow_trend(obs: Any) -> int:
    """Hold the position that would have won in the last two days."""
    return 2 * int(obs[3] > 0)


def measure_test_return(policy: Any, episodes: int = 200) -> float:
    """Play the test period in a loop that shares no code with the verdict."""
    env = make_market("test")
    total = 0.0
    np.random.seed(10_000)  # noqa: NPY002
    for _ in range(episodes):
        obs, _ = env.reset()
        policy.reset()
        terminated = truncated = False
        while not (terminated or truncated):
            obs, reward, terminated, truncated, _ = env.step(policy.act(obs))
            total += float(reward)
    return total / episodes


OPTIONS = {
    "env": make_market,
    "against": follow_trend,
    "scenarios": {period: [{"name": period, "env_kwargs": {"period": period}}] for period in PERIODS},
}
