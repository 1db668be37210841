"""The time that a test takes, from the measured episodes of its players."""

from __future__ import annotations

import math
from dataclasses import dataclass

from slipstream.config.run import Run
from slipstream.evaluation.protocol.control import Control

SAFETY = 1.15  # times the measured time
START_SECONDS = 0.5  # for the workers to start, to check their copies, and to stop
CLUSTER_SECONDS = 1.5  # more, for its jobs to reach other nodes, and their reports to come back


@dataclass(frozen=True)
class Duration:
    """The costs of a test between a policy and the user's own players.

    Attributes:
        policy_seconds: of one episode of the policy.
        processes: that the test may use.
    """

    run: Run
    control: Control
    policy_seconds: float
    processes: int

    def estimate_seconds(self, scenarios: int) -> float:
        """Estimate the time in which all players complete so many scenarios."""
        control = self.control
        staging = control.staging
        processes = 1 if staging.is_serial else self.processes
        players = [seconds + control.renewal_seconds for seconds in self._list_episode_seconds()]
        if staging.renewal == "player":  # each walks through its environment alone
            seconds = scenarios * max(players) * math.ceil(len(players) / processes)
        else:
            turns = [len(range(worker, scenarios, processes)) * sum(players) for worker in range(processes)]
            if control.episodes:
                turns[0] -= players[1]
            seconds = max(turns)
        if control.may_be_blind:  # the policy plays a control experiment too
            seconds += 2 * self.policy_seconds
        opening = control.opening_seconds
        if not self.run.uses_pool or (self.run.keep_open and self.run.evaluate_env_kwargs):
            opening = max(opening, control.first_opening_seconds)
        return SAFETY * seconds + opening + START_SECONDS + CLUSTER_SECONDS * bool(self.run.cluster)

    def _list_episode_seconds(self) -> list[float]:
        """List the policy's, that of the control experiment's player, and those of the other controllers."""
        control = self.control
        others = [seconds for name, seconds in control.action_seconds.items() if name != control.player]
        further = [control.episode_seconds + control.episode_steps * seconds for seconds in others]
        if self.run.residual.parameters and not self.run.only_tunes:  # the tuned controller plays too
            further.append(control.episode_seconds)
        return [self.policy_seconds, control.episode_seconds, *further]
