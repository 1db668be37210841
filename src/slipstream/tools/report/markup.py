"""The pieces of a page: numbers, tables, sections and the frames of charts."""

from __future__ import annotations

import html
import math
import re
from collections.abc import Iterable, Sequence

from slipstream.tools.report.charts import Chart

DASH, MINUS = "\N{EN DASH}", "\N{MINUS SIGN}"
e = html.escape


def format_number(value: object, digits: int = 4) -> str:
    """A number as people read it: 12,345 or 0.00123; a dash where there is none."""
    if not isinstance(value, int | float) or isinstance(value, bool) or not math.isfinite(value):
        return DASH
    plain = value == 0 or abs(value) >= 10 ** (digits - 1)
    return (f"{value:,.0f}" if plain else f"{value:.{digits}g}").replace("-", MINUS)


def format_duration(seconds: float | None) -> str:
    """Format a duration as in 41 s, 12 min 30 s or 3 h 5 min."""
    if seconds is None or not math.isfinite(seconds):
        return DASH
    if seconds < 60:
        return f"{seconds:.3g} s"
    minutes, rest = divmod(round(seconds), 60)
    return f"{minutes} min {rest} s" if minutes < 60 else f"{minutes // 60:,} h {minutes % 60} min"


def format_percent(share: float | None) -> str:
    """A share as people read it."""
    return DASH if share is None else f"{format_number(100 * share, 2)} %"


def format_interval(low: float | None, high: float | None) -> str:
    """Format the ends of an interval; a dash where there is none."""
    return DASH if low is None or high is None else f"{format_number(low)} to {format_number(high)}"


def render_text(text: str) -> str:
    """Render a message, with its commands as code."""
    return re.sub(r"`([^`]+)`", r"<code>\1</code>", e(text).replace("+/-", "&plusmn;"))


def render_fold(label: str, inner: str) -> str:
    """Render something that is hidden until its label is clicked."""
    return f'<details class="fold"><summary>{e(label)}</summary>{inner}</details>'


def render_part(name: str, inner: str, tag: str = "div", more: str = "") -> str:
    """An element that the live page replaces by itself when it has changed."""
    return f'<{tag} id="{e(name)}" data-part {more}>{inner}</{tag}>'


def render_table(head: Sequence[str], rows: Iterable[Sequence[str]], label: str) -> str:
    """A table of plain text that scrolls by itself where it is too wide; the first cell of a row is its heading."""
    top = "".join(f'<th scope="col">{e(x)}</th>' for x in head)
    body = "".join(
        f'<tr><th scope="row">{e(first)}</th>{"".join(f"<td>{e(x)}</td>" for x in rest)}</tr>' for first, *rest in rows
    )
    return (
        f'<div class="wide" role="region" tabindex="0" aria-label="{e(label)}"><table><thead><tr>{top}</tr></thead>'
        f"<tbody>{body}</tbody></table></div>"
    )


def render_section(name: str, title: str, inner: str) -> str:
    """A section with its heading."""
    return f'<section id="{name}" aria-labelledby="{name}-title"><h2 id="{name}-title">{e(title)}</h2>{inner}</section>'


def render_figure(chart: Chart) -> str:
    """Render a chart's frame and its text alternative; its numbers are shown as a table on demand."""
    name = e(chart["name"])
    about = f'<p class="about">{e(chart["about"])}</p>' if chart["about"] else ""
    return (
        f'<figure data-chart="{name}" class="{chart["kind"]}">'
        f"<figcaption><h3>{e(chart['title'])}</h3>{about}</figcaption>"
        f'<div class="plot"></div><details>{render_part(f"said-{name}", e(describe_chart(chart)), "summary")}'
        '<div class="numbers"></div></details></figure>'
    )


def describe_chart(chart: Chart) -> str:
    """A chart's text alternative."""
    series = [s for s in chart["series"] if not s.get("faint")]
    y, many, unit = series[0]["y"], len(series) > 1, chart["unit"]
    if chart["kind"] == "stack":
        return "; ".join(f"{s['name']} {format_number(s['y'][0], 2)} %" for s in series if s["y"][0] >= 0.5)
    if chart["kind"] == "bars":
        what = "" if " " in chart["x"] else f"{chart['x']} "
        if len(y) <= 4 and not many:
            every = (f"{what}{label}: {format_number(v)}" for label, v in zip(chart["labels"], y, strict=True))
            return f"{', '.join(every)} {unit}"
        tops = [(s["name"], max(s["y"]), chart["labels"][s["y"].index(max(s["y"]))]) for s in series]
        return "; ".join(
            f"{f'{n}: m' if many else 'M'}ost at {what}{at}, {format_number(v)} {unit}" for n, v, at in tops
        )
    if len(series) > 4:
        highest = max(series, key=lambda s: float(s["y"][-1]))
        return f"Highest at the end: {highest['name']}, {format_number(highest['y'][-1])}"
    if chart.get("extremes"):
        return "; ".join(
            f"{s['name']}: {format_number(min(s['y']), 3)} to {format_number(max(s['y']), 3)}" for s in series
        )
    if many:
        return "At the end: " + ", ".join(f"{s['name']} {format_number(s['y'][-1])}" for s in series)
    subject = "The mean: " if str(chart["title"]).startswith("Mean ") else ""
    text = f"{subject}{format_number(y[0], 3)} at first, {format_number(y[-1], 3)} at the end"
    return text + (f"; between {format_number(min(y), 3)} and {format_number(max(y), 3)}" if len(y) > 2 else "")
