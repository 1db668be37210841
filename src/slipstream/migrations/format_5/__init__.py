"""The step from releases 0.1 to 0.10. Most of their files have no number of their own, so it goes by their keys."""

from __future__ import annotations

from collections.abc import Callable

from slipstream.migrations import Kind, Stored
from slipstream.migrations.format_5 import budgets, options, policies, verdicts

STEPS: dict[Kind, Callable[[Stored], None]] = {
    "config": options.lift_config,
    "options": options.lift_options,
    "checkpoint": policies.lift_checkpoint,
    "segment": policies.lift_segment,
    "policy": policies.lift_policy_file,
    "ledger": budgets.lift_ledger,
    "race": budgets.lift_race,
    "verdict": verdicts.lift_verdict,
    "record": verdicts.lift_record,
    "margins": verdicts.lift_margins,
}
