"""A drawing of a population's members over time, and of which copied which."""

from __future__ import annotations

from html import escape as e
from pathlib import Path

from slipstream.commands.compare.one_run import read_json
from slipstream.config.values import Json

WIDTH, LANE, LEFT, TOP, RIGHT = 900, 44, 80, 14, 30  # pixels


def family(directory: Path) -> str:
    """An SVG, or nothing where a run has no population."""
    lives: list[Json] = [life for life in read_json(directory / "population.json").get("lives", []) if life["scores"]]
    if not lives:
        return ""
    last = max(life["steps"] for life in lives) or 1
    known = [score for life in lives for _, score in life["scores"] if score is not None]
    low, high = (min(known), max(known)) if known else (0.0, 1.0)
    members = sorted({life["member"] for life in lives})

    def x(steps: float) -> float:
        return round(LEFT + (WIDTH - LEFT - RIGHT) * steps / last, 1)

    def y(member: int) -> float:
        return TOP + LANE * (members.index(member) + 0.5)

    drawn = [f'<text x="0" y="{y(m) + 4}">member {m}</text>' for m in members]
    for life in lives:
        if life["parent"]:
            a, b, at = y(life["parent"][0]), y(life["member"]), x(life["from"])
            drawn.append(f'<path class="copied" d="M{at},{a} C{at + 14},{a} {at - 14},{b} {at},{b}"/>')
    for life in lives:
        before, options = life["from"], ", ".join(f"{n} {_short(v)}" for n, v in life["options"].items())
        for steps, score in life["scores"]:
            share = 0.0 if score is None or high == low else (score - low) / (high - low)
            title = f"member {life['member']}, {steps:,} steps: {_short(score)}; {options}"
            drawn.append(
                f'<line x1="{x(before)}" x2="{x(steps)}" y1="{y(life["member"])}" y2="{y(life["member"])}" '
                f'stroke-opacity="{0.15 + 0.85 * share:.2f}"><title>{e(title)}</title></line>'
            )
            before = steps
    height = TOP + LANE * len(members)
    said = f"Best: {_short(high)}. The darker a line, the higher the mean return; a curve is a copy of weights."
    return (
        f'<p class="about">{e(said)}</p><div class="wide"><svg class="family" viewBox="0 0 {WIDTH} {height}" '
        f'role="img" aria-label="Lineage of the population">{"".join(drawn)}</svg></div>'
    )


def _short(value: object) -> str:
    return f"{value:.3g}" if isinstance(value, float) else "none" if value is None else str(value)
