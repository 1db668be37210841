"""Evaluations while a run goes on: in a process of their own, on environments of their own; the best policy is kept."""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from slipstream.config.run import Given, Run
from slipstream.errors import ConfigError
from slipstream.store import checkpoint
from slipstream.store.checkpoint import KeptPolicy
from slipstream.training.processes.process_pool import Ended
from slipstream.training.processes.supervisor import Supervisor
from slipstream.training.workers.entry_points import evaluate
from slipstream.watch.log import Log

FAILURES = 3  # in a row, after which nobody tries again


class Evaluator:
    """The parent's side. A version is measured as soon as its turn has come and the one before is done."""

    def __init__(
        self, run: Run, given: Given, directory: Path, supervisor: Supervisor, present: Callable[[], KeptPolicy],
        say: Callable[[str], None], log: Log,
    ) -> None:  # fmt: skip
        """`present()` is the policy as it is now.

        The first to be measured is that of a whole interval after the steps that a run has at its start.
        """
        self.run, self.given, self.directory, self.supervisor = run, given, directory, supervisor
        self.present, self.say, self.log = present, say, log
        self.policy, self.found = directory / "workers" / "evaluated", directory / "workers" / "evaluation.json"
        self.going: KeptPolicy | None = None
        self.last = int(present().state["steps"])  # of the policy measured last
        self.best: dict[str, Any] | None = None
        self.worse = self.failures = 0
        self.new: list[dict[str, Any]] = []  # for the metrics, one after the other
        with suppress(ConfigError):  # a run that is resumed has one, or not yet
            self.best = checkpoint.read_policy(self.kept).state["evaluation"]

    @property
    def kept(self) -> Path:
        """The file of the best policy."""
        return self.directory / "checkpoints" / checkpoint.BEST

    def look(self, steps: int) -> list[dict[str, Any]]:
        """Take what has come of the last one, and begin the next if it is due; returns what was found."""
        found = []
        while self.supervisor.aside:
            if (one := self._take(self.supervisor.aside.pop())) is not None:
                found.append(one)
        if self.going is None and self.due(steps):
            self._begin(steps)
        return found

    def due(self, steps: int) -> bool:
        """Whether it is time for an evaluation."""
        every = self.run.evaluate_every
        return self.failures < FAILURES and steps // every > self.last // every

    def behind(self, steps: int) -> bool:
        """Whether the policy of the last step is still to be measured; begins with that."""
        if self.going is None and self.last < steps and not self.failures:
            self._begin(steps)
        return self.going is not None

    def _begin(self, steps: int) -> None:
        """Measure the present policy from now on; on a full disk that is left out."""
        policy, self.last = self.present(), steps
        try:
            policy.write(self.policy)
        except OSError as e:
            self.log("error", f"no evaluation at step {steps}: {e.strerror}")
            return
        self.going, seat = policy, len(self.supervisor.seats)
        self.supervisor.pool.start(seat, evaluate, self.run, self.given, self.policy, self.found)

    def _take(self, ended: Ended) -> dict[str, Any] | None:
        """What came of it; the policy is kept if there was none better."""
        policy, self.going = self.going, None
        if policy is None:
            return None
        if ended.code != 0:
            self.failures += 1
            text = f"the evaluation at step {policy.state['steps']:,} failed: {self.supervisor.why(ended)}"
            self.say(text)
            self.log("error", text)
            return None
        self.failures = 0
        found: dict[str, Any] = json.loads(self.found.read_text(encoding="utf-8"))
        new = {"evaluation_return": found["mean"], "evaluation_steps": found["steps"]}
        if found["success_rate"] is not None:
            new["evaluation_success_rate"] = found["success_rate"]
        self.new.append(new)
        better = self.best is None or found["mean"] > self.best["mean"]
        if better:
            self.best, self.worse = found, 0
            self._keep(policy, found)
        else:
            self.worse += 1
        best = "the best so far" if better or self.best is None else f"best: {self.best['mean']:.1f}"
        self.say(
            f"evaluation at step {found['steps']:,}: {found['mean']:.1f} over {found['episodes']} episodes ({best})"
        )
        return found

    def _keep(self, policy: KeptPolicy, found: dict[str, Any]) -> None:
        policy.state["evaluation"] = found
        try:
            self.kept.parent.mkdir(exist_ok=True)
            policy.write(self.kept)
        except OSError as e:
            self.log("error", f"the best policy, of step {found['steps']}, was not written: {e.strerror}")

    def enough(self) -> str:
        """Why the run need not go on; empty: it does."""
        run, best = self.run, self.best
        if best is not None and run.evaluate_target is not None and best["mean"] >= run.evaluate_target:
            return f"an evaluation reached {best['mean']:.1f} (evaluate_target {run.evaluate_target:g})"
        if run.evaluate_patience and self.worse >= run.evaluate_patience:
            return f"{self.worse} evaluations were no better than that at step {best['steps'] if best else 0:,}"
        return ""

    def metrics(self) -> list[dict[str, Any]]:
        """What has been found since the last call, evaluation after evaluation."""
        new, self.new = self.new, []
        return new
