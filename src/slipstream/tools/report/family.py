"""A drawing of a population's members over time, and of which copied which."""

from __future__ import annotations

from html import escape as e
from pathlib import Path

from slipstream.config.values import Json
from slipstream.watch.reader import read_json

WIDTH, LANE, LEFT, TOP, RIGHT = 900, 44, 80, 14, 30  # pixels


def draw_family_tree(directory: Path) -> str:
    """An SVG, or nothing where a run has no population."""
    lives: list[Json] = [life for life in read_json(directory / "population.json").get("lives", []) if life["scores"]]
    if not lives:
        return ""
    last = max(life["steps"] for life in lives) or 1
    known = [score for life in lives for _, score in life["scores"] if score is not None]
    low, high = (min(known), max(known)) if known else (0.0, 1.0)
    members = sorted({life["member"] for life in lives})

    def steps_to_x(steps: float) -> float:
        return round(LEFT + (WIDTH - LEFT - RIGHT) * steps / last, 1)

    def member_to_y(member: int) -> float:
        return TOP + LANE * (members.index(member) + 0.5)

    drawn = [f'<text x="0" y="{member_to_y(m) + 4}">member {m}</text>' for m in members]
    for life in lives:
        if life["parent"]:
            a, b, at = member_to_y(life["parent"][0]), member_to_y(life["member"]), steps_to_x(life["from"])
            drawn.append(f'<path class="copied" d="M{at},{a} C{at + 14},{a} {at - 14},{b} {at},{b}"/>')
    for life in lives:
        before, options = life["from"], ", ".join(f"{n} {_format_value(v)}" for n, v in life["options"].items())
        for steps, score in life["scores"]:
            share = 0.0 if score is None or high == low else (score - low) / (high - low)
            title = f"member {life['member']}, {steps:,} steps: {_format_value(score)}; {options}"
            drawn.append(
                f'<line x1="{steps_to_x(before)}" x2="{steps_to_x(steps)}" '
                f'y1="{member_to_y(life["member"])}" y2="{member_to_y(life["member"])}" '
                f'stroke-opacity="{0.15 + 0.85 * share:.2f}"><title>{e(title)}</title></line>'
            )
            before = steps
    height = TOP + LANE * len(members)
    said = f"Best: {_format_value(high)}. The darker a line, the higher the mean return; a curve is a copy of weights."
    return (
        f'<p class="about">{e(said)}</p><div class="wide"><svg class="family" viewBox="0 0 {WIDTH} {height}" '
        f'role="img" aria-label="Lineage of the population">{"".join(drawn)}</svg></div>'
    )


def _format_value(value: object) -> str:
    return f"{value:.3g}" if isinstance(value, float) else "none" if value is None else str(value)
