"""Credits the reward of an agent that has left its episode to its last action, even in a later rollout.

Once an environment has given such a reward, the last step of an agent that has left is held back until the episode
ends. It then takes a row in which the agent is absent. The step before it bootstraps, as at the end of a rollout.
"""

from __future__ import annotations

import numpy as np

from slipstream.rollout import Array

OF_STEP = {"obs", "action", "mask", "params", "kept_info", "state", "starts"}
Arrays = dict[str, Array]


class LateRewards:
    """Remembers the last step of each agent.

    Its methods take the `rows` `[T, B, ...]` of a rollout: `reward`, `valid`, `terminated`, `truncated`, and those of
    `OF_STEP` that it has. `obs` and `starts` have a further row.

    Attributes:
        last: by agent, `OF_STEP`, the `reward` since, whether it was `truncated`, and then its `final` observation.
        is_held: the agents whose last step is still to be learned from.
        has_occurred: whether the environment has given a late reward.
    """

    def __init__(self, agents: int) -> None:
        self.last: Arrays = {"reward": np.zeros(agents, np.float32), "truncated": np.zeros(agents, bool)}
        self.is_held = np.zeros(agents, bool)
        self.has_occurred = False

    def credit(self, rows: Arrays, t: int, late_reward: Array) -> None:
        """Add the late rewards of timestep t to those of the agents' last actions."""
        self.has_occurred = True
        for b in np.flatnonzero(late_reward).tolist():
            if len(acted := np.flatnonzero(rows["valid"][:t, b])):
                rows["reward"][acted[-1], b] += late_reward[b]
            elif "obs" in self.last:  # a resumed run may not know the step
                self.last["reward"][b] += late_reward[b]
                self._hold_waiting_rows(rows, t, b)

    def _hold_waiting_rows(self, rows: Arrays, t: int, b: int) -> None:
        """Hold a step of an earlier rollout, with the rows before t in which its player has waited for a turn."""
        where = np.zeros_like(rows["valid"])
        where[:t, b] = True
        self._remember_outcomes(rows, where)
        _clear_steps(rows, where)
        self.is_held[b] = True

    def revise_rollout(self, rows: Arrays, has_left: Array) -> set[int]:
        """Insert the steps whose episodes have ended, hold back those that may get more, and return the former's rows.

        `has_left [B]`: the agents that are gone from an episode which goes on.
        """
        if rows["valid"][-1].all() and not (has_left | self.is_held).any():  # all act again, as in most environments
            return set()
        has_acted = rows["valid"].any(0)
        first = np.where(has_acted, len(rows["valid"]) - 1 - rows["valid"][::-1].argmax(0), 0)
        since = np.arange(len(rows["valid"]))[:, None] >= first
        released = self.is_held & (has_acted | ~has_left)
        changed = {self._insert_step(rows, b) for b in np.flatnonzero(released).tolist()}
        self.is_held &= ~released
        self._remember_steps(rows, np.flatnonzero(has_acted), first)
        self._remember_outcomes(rows, since)
        if self.has_occurred:
            self.is_held |= has_left & has_acted
            _clear_steps(rows, since & self.is_held)
        return changed

    def _remember_steps(self, rows: Arrays, agents: Array, first: Array) -> None:
        last = self.last
        for name in sorted(rows.keys() & OF_STEP):
            if name not in last:
                last[name] = rows[name][0].copy()
            last[name][agents] = rows[name][first[agents], agents]
        last["reward"][agents] = 0
        last["truncated"][agents] = False

    def _remember_outcomes(self, rows: Arrays, where: Array) -> None:
        last = self.last
        last["reward"] += np.where(where, rows["reward"], 0).sum(0)
        final = last.setdefault("final", np.zeros_like(last["obs"]))
        steps, cut = np.nonzero(rows["truncated"] & where)
        last["truncated"][cut] = True
        final[cut] = rows["obs"][steps + 1, cut]

    def _insert_step(self, rows: Arrays, b: int) -> int:
        """Write an agent's held step into a row before it acts again, and return that row."""
        last = self.last
        acts_at_once = rows["valid"][1:2, b].any()
        # Only the first row has a hidden state, but a replay buffer cuts its returns where that row has changed.
        needs_first = acts_at_once or last["truncated"][b] or "state" in rows
        t = 0 if needs_first else min(1, len(rows["valid"]) - 1)
        for name in rows.keys() & last.keys() & OF_STEP:
            rows[name][t, b] = last[name][b]
        rows["starts"][t, b] |= t > 0  # or the row before would pass for one in which it waits
        is_truncated = last["truncated"][b] and not acts_at_once
        if is_truncated:
            rows["obs"][t + 1, b] = last["final"][b]
        rows["reward"][t, b] = last["reward"][b]
        rows["valid"][t, b] = True
        rows["truncated" if is_truncated else "terminated"][t, b] = True
        return t

    def save(self) -> Arrays:
        """Return the state that `restore` takes."""
        state = self.last | {"is_held": self.is_held, "has_occurred": np.array([self.has_occurred])}
        return {f"late.{name}": array for name, array in state.items()}

    def restore(self, arrays: Arrays) -> None:
        """Restore the state among a collector's arrays."""
        state = {name.removeprefix("late."): a.copy() for name, a in arrays.items() if name.startswith("late.")}
        if state:
            self.is_held = state.pop("is_held")
            self.has_occurred = bool(state.pop("has_occurred")[0])
            self.last = state


def _clear_steps(rows: Arrays, where: Array) -> None:
    """Make the agents absent `where [T, B]`."""
    for name in ("reward", "valid", "terminated", "truncated"):
        rows[name][where] = 0
    rows["starts"][1:][where] = True
