"""The budget.json of version 0.5, whose trials were whole runs that were validated on different episodes."""

from __future__ import annotations

from slipstream.config.values import Json


def migrate_ledger(values: Json) -> Json:
    """Let the race go on from the stored trials. It validates their best again, as it has no returns of it."""
    return values | {"is_race": len(values["attempts"]) > 1, "champion": {"is_delivered": not values["best"]}}
