"""The budget.json of earlier versions."""

from __future__ import annotations

from slipstream.config.values import Json


def migrate_ledger(values: Json) -> Json:
    """Let the race go on from the stored trials."""
    if "champion" not in values:
        # The trials of version 0.5 were validated on different episodes, so the race validates their best again.
        values = values | {"is_race": len(values["attempts"]) > 1, "champion": {"is_delivered": not values["best"]}}
    for trial in values["attempts"]:
        trial["improved_at"] = trial.get("core_seconds", 0.0)
    if bracket := values.get("heat"):
        del bracket["sizes"]
        for number in bracket["waiting"]:  # a kill may have come between the end of a trial and its validation
            trial = values["attempts"][number - 1]
            trial["done"] = bool(trial["failure"])
        if bracket["round_ends"]:  # every round had its waiting trials
            bracket["waiting"] = []
    return values
