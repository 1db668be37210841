"""CityLearn by its own figures, which are fractions of what the houses have without batteries."""

from __future__ import annotations

from typing import Any

from benchmarks.learning.published.buildings import BatterySchedule, District

SPLITS = {4: "test", 0: "validation"}  # by the week's number modulo 9


class JudgedDistrict(District):
    """Its last `info` has CityLearn's figures of the week."""

    def step(self, action: Any) -> Any:
        obs, reward, terminated, truncated, info = super().step(action)
        if truncated:
            info = self.city.evaluate().query("name == 'District'").set_index("cost_function")["value"].to_dict()
        return obs, reward, terminated, truncated, info


def list_weeks(split: str) -> list[dict[str, Any]]:
    """List the scenarios of a split."""
    weeks = [week for week in range(52) if SPLITS.get(week % 9, "train") == split]
    return [{"name": f"week {week}", "options": {"week": week}} for week in weeks]


OPTIONS = {
    "env": JudgedDistrict,
    "base": BatterySchedule,
    "scenarios": {split: list_weeks(split) for split in ("train", "validation", "test")},
    "metrics": {
        "money": "last(cost_total)",
        "carbon": "last(carbon_emissions_total)",
        "peak": "last(daily_peak_average)",
    },
    "constraints": {"peak": "controller"},
}
