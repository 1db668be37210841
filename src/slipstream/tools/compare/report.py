"""A comparison as text, as Markdown and as a self-contained HTML page. Each opens with the answer."""

from __future__ import annotations

import re
from collections.abc import Sequence

from slipstream.display import align_columns
from slipstream.tools.compare import answer
from slipstream.tools.compare.curves import list_cost_charts, list_learning_charts
from slipstream.tools.compare.statistics import GridResult
from slipstream.tools.compare.tables import Table, build_option_table, build_ranking_table, build_training_tables
from slipstream.tools.report import markup, page
from slipstream.tools.report.charts import Chart
from slipstream.tools.report.markup import e


def format_answer(c: GridResult) -> list[str]:
    """Format the answer, its table and the warnings as lines for a terminal."""
    ranking = build_ranking_table(c)
    lines = [answer.state_answer(c), f"{answer.format_title(c)}. {answer.describe_test(c)}".strip()]
    lines += ["", *align_columns(ranking.rows), ranking.about]
    if warnings := answer.list_warnings(c):
        lines += ["", *(f"warning: {text}" for text in warnings)]
    return lines


def format_text(c: GridResult) -> list[str]:
    """Format the answer and the tables of training as lines for a terminal."""
    lines = format_answer(c)
    for table in build_training_tables(c):
        lines += ["", f"{table.title}. {table.about}" if table.about else table.title, *align_columns(table.rows)]
    return lines


def _list_later_tables(c: GridResult) -> list[Table]:
    options = build_option_table(c)
    return build_training_tables(c) + ([options] if len(options.rows) > 1 else [])


def format_markdown(c: GridResult) -> str:
    """Format the whole comparison as Markdown."""
    opening = f"**{_escape(answer.state_answer(c))}** {_escape(answer.describe_test(c))}"
    blocks = [f"# {_escape(answer.format_title(c))}", opening, *_format_markdown_table(build_ranking_table(c))]
    blocks += _format_markdown_list("Warnings", answer.list_warnings(c))
    for table in _list_later_tables(c):
        blocks += _format_markdown_table(table)
    blocks += _format_markdown_list("Conditions", answer.list_conditions(c))
    return "\n\n".join(filter(None, blocks)) + "\n"


def _escape(text: str) -> str:
    """An underscore within a word has no meaning in Markdown, nor has an ampersand that begins no entity."""
    return re.sub(r"([\\`*|<\[$~]|&(?=#?\w+;)|(?<![^\W_])_)", r"\\\1", text)


def _format_markdown_table(table: Table) -> list[str]:
    head, *rows = ("| " + " | ".join(map(_escape, row)) + " |" for row in table.rows)
    return [f"## {table.title}", "\n".join([head, "| --- " * len(table.rows[0]) + "|", *rows]), table.about]


def _format_markdown_list(title: str, lines: Sequence[str]) -> list[str]:
    return [f"## {title}", "\n".join(f"- {_escape(line)}" for line in lines)] if lines else []


def render_page(c: GridResult) -> str:
    """Render the whole comparison as a self-contained HTML page."""
    learning = list_learning_charts(c)
    costs = list_cost_charts(c)
    state = "won" if answer.is_decided(c) else "undecided"
    banner = f"<strong>{e(answer.state_answer(c))}</strong><p>{e(answer.describe_test(c))}</p>"
    parts = [f'<h1>{e(answer.format_title(c))}</h1><div class="outcome {state}">{banner}</div>']
    parts.append(f'<div id="ranking">{_render_table(build_ranking_table(c))}</div>')
    parts.append(_render_list("warnings", "Warnings", answer.list_warnings(c)))
    parts.append(_render_charts("curves", "Learning curves", learning))
    for index, table in enumerate(_list_later_tables(c)):
        parts.append(markup.render_section(f"table-{index}", table.title, _render_table(table)))
    parts.append(_render_charts("asynchrony", "Asynchrony", costs))
    parts.append(_render_list("conditions", "Conditions", answer.list_conditions(c)))
    content = page.Content(answer.format_title(c), "\n".join(parts), {each["name"]: each for each in learning + costs})
    return page.render_document(content)


def _render_table(table: Table) -> str:
    head, *rows = table.rows
    about = f'<p class="about">{e(table.about)}</p>' if table.about else ""
    return markup.render_table(head, rows, table.title) + about


def _render_list(name: str, title: str, lines: Sequence[str]) -> str:
    items = "".join(f"<li>{e(line)}</li>" for line in lines)
    return markup.render_section(name, title, f'<ul class="notes">{items}</ul>') if lines else ""


def _render_charts(name: str, title: str, drawn: Sequence[Chart]) -> str:
    figures = "".join(map(markup.render_figure, drawn))
    return markup.render_section(name, title, f'<div class="charts">{figures}</div>') if drawn else ""
