"""The page of one run or of several: text and tables here, charts as data for page.js."""

from __future__ import annotations

import base64
import hashlib
import json
import mimetypes
import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

from slipstream.config.values import Json
from slipstream.tools.report import charts
from slipstream.tools.report.answer import describe_scores, list_scores, render_answer, render_verdicts
from slipstream.tools.report.charts import Chart, Groups
from slipstream.tools.report.episode import plot_episode
from slipstream.tools.report.family import draw_family_tree
from slipstream.tools.report.leaderboard import render_leaderboard
from slipstream.tools.report.learned_model import describe_findings, make_model_charts
from slipstream.tools.report.markup import (
    e,
    format_duration,
    format_number,
    format_percent,
    render_figure,
    render_fold,
    render_part,
    render_section,
    render_table,
)
from slipstream.tools.report.race import make_race_chart
from slipstream.tools.report.regulator import list_model_tables, make_step_chart
from slipstream.tools.report.returns import frame_returns
from slipstream.tools.report.run_files import RunFiles, group_runs, list_commands
from slipstream.tools.report.stress import make_margin_charts, read_current_margins, render_stresses
from slipstream.verdict.statistics.comparison import Comparison, describe_reduction
from slipstream.verdict.statistics.matches import MatchResult
from slipstream.verdict.statistics.metric_results import MetricResult
from slipstream.watch.reader import read_json

HERE = Path(__file__).parent
VIDEO_BYTES = 1_500_000  # a larger video is named, not embedded
LOG_LINES = 20
MAX_SCENARIO_ROWS = 60
SHOWN_CHARTS = {"episode": 3, "environment": 0, "losses": 0, "asynchrony": 0, "machine": 0}  # the others are folded
WORK = {
    "control": "the control experiment",
    "examination": "opening and examining the environment",
    "tuning": "tuning the controller",
    "steps": "the environments' steps in training",
    "acting": "choosing actions",
    "updates": "updates",
    "validation": "validation episodes",
    "waiting": "starting, stopping and waiting",
}

if TYPE_CHECKING:
    from slipstream.policies.linear_model import LinearModel


@dataclass
class Content:
    """The parts of a page that change during a run: the `html` of its body, and its charts by name."""

    title: str
    html: str = ""
    charts: dict[str, Chart] = field(default_factory=dict)


def render_document(content: Content, live: str = "") -> str:
    """A self-contained page; `live` is the dashboard's path for its updates.

    Its content security policy blocks every other request, and every script but page.js.
    """
    style, script = (HERE / "page.css").read_text(encoding="utf-8"), (HERE / "page.js").read_text(encoding="utf-8")
    own, ours = (base64.b64encode(hashlib.sha256(t.encode()).digest()).decode() for t in (script, style))
    policy = f"default-src 'none'; script-src 'sha256-{own}'; style-src 'sha256-{ours}'; img-src data:; media-src data:"
    policy += f"; connect-src '{'self' if live else 'none'}'; base-uri 'none'; form-action 'none'"
    data = json.dumps(content.charts, separators=(",", ":"), allow_nan=False).replace("<", "\\u003c")
    return (
        f'<!doctype html>\n<html lang="en"><head><meta charset="utf-8"><title>{e(content.title)}</title>\n'
        f'<meta http-equiv="Content-Security-Policy" content="{policy}"><meta name="referrer" content="no-referrer">\n'
        '<meta name="viewport" content="width=device-width, initial-scale=1">'
        '<meta name="color-scheme" content="light dark"><link rel="icon" href="data:,">\n'
        f'<style>{style}</style></head>\n<body data-live="{e(live)}"><main>\n{content.html}\n</main>\n'
        f'<script type="application/json" id="charts">{data}</script>\n<script>{script}</script></body></html>\n'
    )


def render_badge(left: RunFiles) -> str:
    """The state of a run in a word."""
    return f'<span class="state {left.state}">{left.state}</span>'


# -- sections ----------------------------------------------------------------------------------------


def render_content(runs: list[RunFiles], above: str = "") -> Content:
    """The page of runs; those of one configuration are shown as one curve with an interval. `above`: HTML before it."""
    by_group = group_runs(runs)
    first = runs[0]
    title = first.name if len(runs) == 1 else _format_group_title(runs)
    page = Content(f"{title} - Slipstream")
    sections: dict[str, str] = {}
    pieces: list[str] = []

    def add(name: str, heading: str, inner: str) -> None:
        sections[name] = heading
        pieces.append(render_section(name, heading, inner))

    def add_chart_section(name: str, heading: str, found: Iterable[Chart | None], before: str = "") -> None:
        drawn = [c for c in found if c is not None]
        page.charts.update({c["name"]: c for c in drawn})
        if drawn or before:
            shown = SHOWN_CHARTS.get(name, len(drawn))
            inner = _render_charts(drawn[:shown])
            if rest := drawn[shown:]:
                inner += render_fold(f"{'More charts' if shown else 'Charts'} ({len(rest)})", _render_charts(rest))
            add(name, heading, before + inner)

    def make_line_charts(specs: Sequence[charts.Lines]) -> list[Chart | None]:
        return [charts.make_line_chart(spec, by_group) for spec in specs]

    is_game = all(run.is_game for run in runs)
    terms, said_in_info = charts.list_run_specific_charts(runs)
    budget = first.budget if len(runs) == 1 else {}
    answer = render_answer(first) if len(runs) == 1 else render_verdicts(runs)
    figures = render_part("figures", _render_headline_figures(first, budget) if len(runs) == 1 else _render_runs(runs))
    if len(runs) == 1:
        add_chart_section("episode", "One episode", plot_episode(first))
        margins = read_current_margins(first)
        add_chart_section("stress", "Stress", make_margin_charts(margins), render_stresses(first.verdict, margins))
        add_chart_section("scenarios", "Scenarios", [], _render_scenarios(first))
        add_chart_section("attempts", "Trials", [make_race_chart(budget, is_game)], render_leaderboard(first))
    add_chart_section("matches", "Matches", charts.make_match_charts(by_group))
    learning = "Learning of the best trial" if len(budget.get("trials", ())) > 1 else "Learning"
    curves = [] if is_game else [frame_returns(chart, runs) for chart in make_line_charts(charts.RETURNS)]
    curves += make_line_charts([*charts.LEARNING, *charts.list_metric_charts(runs)])
    add_chart_section("learning", learning, curves, figures if answer else "")
    if len(runs) == 1 and (tree := draw_family_tree(first.directory)):
        add("population", "Population", render_part("family", tree))
    if len(runs) == 1:
        add_chart_section("weights", "Linear weights", [], _render_linear_weights(first))
        if (model := first.read_linear_model()) is not None:
            add_chart_section("regulator", "Linear model", [make_step_chart(model)], _render_model_tables(first, model))
        if (findings := first.read_findings()) is not None:
            about = render_part("findings", f"<p>{e(describe_findings(findings))}</p>")
            add_chart_section("learned-model", "Learned model", make_model_charts(findings, by_group), about)
    add_chart_section("environment", "Means of the environment's info", make_line_charts(said_in_info))
    add_chart_section("evaluation", "Evaluation", [charts.make_evaluation_chart(by_group)], _render_evaluation(runs))
    self_play = make_line_charts([*charts.SELF_PLAY, charts.SELF_PLAY_RETURN] if is_game else charts.SELF_PLAY)
    add_chart_section("self-play", "Self-play", [*self_play, charts.make_score_chart(by_group)])
    if len(runs) == 1 and (video := _render_video(first)):
        add("video", "The policy at play", video)
    if len(runs) == 1:
        add_chart_section("core-seconds", "Where the time went", [], _render_work(first.summary))
    add_chart_section("losses", "Losses", make_line_charts([*charts.LOSSES, *terms]))
    early = [charts.make_phase_chart(by_group), charts.make_staleness_chart(by_group)]
    add_chart_section("asynchrony", "Asynchrony", [*early, *make_line_charts(charts.ASYNCHRONY)])
    add_chart_section(
        "machine",
        "Machine",
        [*make_line_charts([*charts.MACHINE, charts.describe_gpu_memory(runs)]), charts.make_worker_chart(by_group)],
        _render_gpu_figures(runs),
    )
    add("configuration", "Configuration", render_part("options", _render_options(by_group)))
    add("log", "Log", render_part("lines", _render_log(runs)))
    add("again", "Do it again", render_part("commands", _render_commands(by_group)))
    links = "".join(f'<a href="#{name}">{e(heading)}</a>' for name, heading in sections.items())
    top = render_part("outcome", answer) if answer else figures
    contents = f'<nav class="contents" aria-label="Contents">{links}</nav>'
    page.html = "\n".join([above, _render_head(runs, by_group), top, contents, *pieces])
    return page


def _render_charts(drawn: list[Chart]) -> str:
    return f'<div class="charts">{"".join(map(render_figure, drawn))}</div>' if drawn else ""


def _format_group_title(runs: list[RunFiles]) -> str:
    env_names = {r.format_option("env") for r in runs}
    return f"{len(runs)} runs of {env_names.pop() if len(env_names) == 1 else f'{len(env_names)} environments'}"


def _render_head(runs: list[RunFiles], by_group: Groups) -> str:
    first = runs[0]
    about = [
        first.format_option("env"),
        str(first.summary.get("policy") or first.format_option("algorithm")),
        f"update rule {first.format_option('update')}",
        f"workers {first.format_option('workers')}, copies {first.format_option('copies')}",
    ]
    if len(runs) == 1:
        title, about = first.name, [*about, f"seed {first.format_option('seed')}"]
        state = render_badge(first) + (f' <span class="why">{e(first.why[:300])}</span>' if first.why else "")
    else:
        title = _format_group_title(runs)
        about = list(by_group)
        state = ""
        if len(by_group) < len(runs):
            about = [f"{name} ({len(g)})" for name, g in by_group.items()]
            state = "Curves are interquartile means over seeds with their 95 % bootstrap intervals."
    return render_part(
        "head", f'<h1>{e(title)}</h1><p class="about">{e(" · ".join(about))}</p><p>{state}</p>', "header"
    )


def _render_scenarios(left: RunFiles) -> str:
    """Tabulate the verdict's row of each scenario and player."""
    rows = left.summary.get("verdict", {}).get("scenarios", []) if left.state == "finished" else []
    if not rows:
        return ""
    cells = [
        [str(cell) if isinstance(cell, str | int) else format_number(cell) for cell in row.values()]
        for row in rows[:MAX_SCENARIO_ROWS]
    ]
    rest = f"<p>verdict.json has all {len(rows):,} rows.</p>" if len(rows) > len(cells) else ""
    return render_part("played", render_table(list(rows[0]), cells, "Scenarios") + rest)


def _render_model_tables(left: RunFiles, model: LinearModel) -> str:
    parts = [_describe_role(left)]
    if left.read_linear_weights():
        parts.append("<p>This is the regulator before its fine-tuning; the policy adds the correction above.</p>")
    for text, head, rows in list_model_tables(model):
        cells = [[name, *map(format_number, values)] for name, values in rows]
        parts.append(f"<p>{e(text)}</p>{render_table(head, cells, head[0])}")
    return render_part("model", "".join(parts))


def _render_work(summary: Json) -> str:
    """Tabulate where the core-seconds of a time budget went before its verdict."""
    work = summary.get("work_seconds", {}) if "attempts" in summary else {}
    total = sum(work.values())
    rows = [
        [WORK.get(kind, kind), format_number(seconds), format_percent(seconds / total)]
        for kind, seconds in work.items()
    ]
    return render_part("work", render_table(["work", "core-seconds", "share"], rows, "Core-seconds")) if rows else ""


def _render_linear_weights(left: RunFiles) -> str:
    """Tabulate the linear part of a small policy."""
    parts = []
    for block in left.read_linear_weights():
        rows = [
            [name, *map(format_number, row)] for name, row in zip(block.inputs, block.weights.tolist(), strict=True)
        ]
        text = "An output is the sum of these weights times their inputs, in the environment's units."
        if block.units:
            text += f" The policy adds {block.units} tanh units, so this table alone does not give its actions."
        if block.is_correction:
            text += " All of it is a correction, which is added to the outputs of the policy that the run began with."
        text += " Actions are clipped to their bounds."
        parts.append(f"<p>{text}</p>{render_table(['input', *block.outputs], rows, 'Linear weights')}")
    return render_part("linear", _describe_role(left) + "".join(parts)) if parts else ""


def _describe_role(left: RunFiles) -> str:
    """Say that learned weights are not the whole of what is delivered."""
    if left.verdict is not None and (left.verdict.delivers_base or left.verdict.delivery == "tuned"):
        return "<p>This is the learned policy, which is not delivered.</p>"
    if left.options.get("base") and left.options.get("residual.form") != "none":
        return f"<p>An action here is a correction of the controller's {e(left.format_option('residual.form'))}.</p>"
    return ""


def _show_evaluation_details(evaluation: Json) -> str:
    """Show a single run's paired comparison, and the extremes of `info` on both sides."""
    against, sides = evaluation.get("against"), {"": evaluation.get("info_ranges", {})}
    text = "".join(f"<p>Warning: {e(line)}.</p>" for line in str(evaluation.get("warning", "")).splitlines())
    if matches := evaluation.get("matches"):
        text += "".join(f"<p>The policy is {e(str(MatchResult(**each)))}.</p>" for each in matches)
    elif against:
        text += f"<p>The policy is {e(str(Comparison(**against)))}.</p>"
        if violations := evaluation.get("against_violations"):
            text += f"<p>{e(against['name'])} violates the limit of {e(' and '.join(violations))}.</p>"
    if metrics := evaluation.get("metrics"):
        return text + "".join(f"<p>{e(f'{name}: {MetricResult(**result)}')}.</p>" for name, result in metrics.items())
    differences = [
        [
            f"{name}, {describe_reduction(row)}",
            *(format_number(row[key]) for key in ("mean", "other_mean", "difference", "low", "high")),
        ]
        for name, row in evaluation.get("against_infos", {}).items()
    ]
    if against and differences:
        head = ["info", "policy", against["name"], "difference", "95 % from", "to"]
        text += render_table(head, differences, "Differences in info")
    sides |= {f", of {against['name']}": evaluation["against_info_ranges"]} if against else {}
    rows = [
        [f"{name}{side}", *(format_number(ranges[name][key]) for key in ("min", "mean", "max"))]
        for name in sides[""]
        for side, ranges in sides.items()
        if name in ranges
    ]
    return text + (
        render_table(["info, over the steps that have it", "minimum", "mean", "maximum"], rows, "Info") if rows else ""
    )


def _render_headline_figures(left: RunFiles, budget: Json) -> str:
    """The headline figures; `budget` is the ledger of a time budget, or empty."""
    m, s = left.metrics, left.summary
    episodes = m.get_last("return_episodes")
    solved = f"; solved at step {format_number(s['solved_at'])}" if s.get("solved_at") is not None else ""
    over = f"mean of {format_number(episodes)} episodes{solved}" if episodes else "no episode has ended yet"
    results = [("Return in training", format_number(m.get_last("return")), over)]
    if left.is_game:
        scores = list(list_scores(left).items())[:1]  # the first opponent is the user's own, if there is one
        results = [("Score in matches", f"{100 * score:.0f} %", f"against {e(name)}") for name, score in scores]
    shown = [
        *results,
        *_list_effort(left, budget),
        ("Waiting", format_percent(m.mean("wait_share")), "of the workers' time"),
        ("Memory", f"{format_number(m.get_max('memory_mib'))} MiB", "at most"),
    ]
    if saved := left.checkpoints:
        shown.append(("Checkpoint", format_number(float(saved[-1].name)), f"newest of {len(saved)}"))
    restarts = m.get_last("restarts")
    shown += [("Restarts", format_number(restarts), "workers that were replaced")] if restarts else []
    return (
        '<dl class="figures">'
        + "".join(f"<div><dt>{a}</dt><dd><b>{b}</b><span>{c}</span></dd></div>" for a, b, c in shown)
        + "</dl>"
    )


def _list_effort(left: RunFiles, budget: Json) -> list[tuple[str, str, str]]:
    """List the steps, the time and the speed: of the whole time budget, unless the run was continued without it."""
    m = left.metrics
    own_steps = m.get_last("steps")
    is_continued = budget.get("finished") and "attempts" not in left.summary
    if is_continued or not budget.get("trials") or not budget["used"]:
        return [
            ("Steps", format_number(own_steps), f"of {format_number(left.options.get('total_steps'))}"),
            (
                "Training time",
                format_duration(m.get_last("elapsed")),
                f"{format_number(m.get_last('updates'))} updates",
            ),
            ("Speed", format_number(m.speed), "steps a second"),
        ]
    steps = sum(trial["steps"] for trial in budget["trials"])
    if budget["finished"] and "policy_steps" in left.summary:  # it counts the steps of a shared clone once
        steps = left.summary["steps"]
    return [
        ("Steps", format_number(steps), f"of all trials; {format_number(own_steps)} of the best one"),
        ("Time", format_duration(budget["used"]), f"of a budget of {format_duration(budget['seconds'])}"),
        ("Speed", format_number(steps / budget["used"]), "steps a second"),
    ]


def _render_runs(runs: list[RunFiles]) -> str:
    rows = []
    is_game = all(run.is_game for run in runs)
    for r in runs:
        m = r.metrics
        returns = ["" if r.is_game else format_number(value) for value in (m.get_last("return"), m.get_max("return"))]
        rows.append(
            [
                r.name,
                r.format_option("seed"),
                r.state,
                format_number(m.get_last("steps")),
                *([describe_scores(r)] if is_game else returns),
                format_duration(m.get_last("elapsed")),
                format_number(m.speed),
                format_percent(m.mean("wait_share")),
                format_number(m.mean("staleness_mean"), 3),
            ]
        )
    results = ["score in matches"] if is_game else ["return", "best"]
    head = ["run", "seed", "state", "steps", *results, "time", "steps/s", "waiting", "staleness"]
    return render_table(head, rows, "Runs")


def _render_evaluation(runs: list[RunFiles]) -> str:
    rows = []
    for r in runs:
        if x := r.evaluation:
            ends = f"{format_number(x.get('iqm_low'))} to {format_number(x.get('iqm_high'))}"
            rows.append(
                [
                    r.name,
                    format_number(x.get("steps")),
                    format_number(x.get("episodes")),
                    format_number(x.get("mean")) + (" in self-play" if x.get("is_self_play") else ""),
                    format_number(x.get("std")),
                    f"{format_number(x.get('iqm'))} ({ends})",
                    f"{format_number(x.get('minimum'))} to {format_number(x.get('maximum'))}",
                    "deterministic" if x.get("deterministic") else "sampled",
                ]
            )
    head = ["run", "at step", "episodes", "mean", "std", "IQM (95 % interval)", "range", "actions"]
    if len(runs) == 1:  # whose name is known
        head, rows = head[1:], [row[1:] for row in rows]
    details = _show_evaluation_details(runs[0].evaluation) if len(runs) == 1 else ""
    return render_part("evaluated", render_table(head, rows, "Evaluation") + details) if rows else ""


def _render_gpu_figures(runs: list[RunFiles]) -> str:
    """Render the GPU measurements of a comparison."""
    measured = [(r, g) for r in runs if isinstance(g := read_json(r.directory / "compare.json").get("gpu"), float)]
    return "".join(f'<p class="about">{e(r.name)}: GPU busy {100 * g:.0f} % of the time</p>' for r, g in measured)


def _render_video(left: RunFiles) -> str:
    """A run's newest video, embedded if it is small and the page is not live."""
    videos = [f for f in (left.directory / "videos").glob("*") if f.suffix in (".mp4", ".gif")]
    if not videos:
        return ""
    newest = max(videos, key=lambda f: f.stat().st_mtime)
    if newest.stat().st_size > VIDEO_BYTES or left.state == "running":
        return f"<p>{e(str(newest))} ({newest.stat().st_size / 1e6:.1f} MB)</p>"
    data = f"data:{mimetypes.guess_type(newest.name)[0]};base64,{base64.b64encode(newest.read_bytes()).decode()}"
    what = e(f"Episodes played by the policy: {newest.name}")
    if newest.suffix == ".gif":
        return f'<img alt="{what}" src="{data}">'
    return f'<video controls muted playsinline aria-label="{what}" src="{data}"></video>'


def _format_option(value: object) -> str:
    return json.dumps(value) if isinstance(value, dict | list | tuple | bool) or value is None else str(value)


def _render_options(by_group: Groups) -> str:
    """Render the options that differ from the preset and the defaults, or between groups."""
    firsts = {name: members[0] for name, members in by_group.items()}
    names = list(dict.fromkeys(k for r in firsts.values() for k in r.options))
    rows = {n: [_format_option(r.options.get(n, "")) for r in firsts.values()] for n in names}
    if len(firsts) > 1:
        differ = [[n, *values] for n, values in rows.items() if len(set(values)) > 1 and n != "seed"]
        top = f"<p>In what they differ:</p>{render_table(['option', *firsts], differ, 'Options that differ')}"
    else:
        (left,) = firsts.values()
        preset, default = left.standard
        differ = [
            [n, _format_option(v), _format_option(preset.get(n)), _format_option(default.get(n))]
            for n, v in left.options.items()
            if n != "env" and default and (v != default.get(n) or v != preset.get(n))
        ]
        own = sum(row[1] != row[2] for row in differ)
        top = "<p>Every option has its default.</p>" if default else "<p>This version does not know its options.</p>"
        if differ:
            top = f"<p>{own} of {len(rows)} options were chosen for this run; preset or defaults gave the rest.</p>"
            label = "Options that are not the defaults"
            top += render_fold(label, render_table(["option", "this run", "preset", "default"], differ, label))
    head = ["option", *(firsts if len(firsts) > 1 else ["value"])]
    every = render_table(head, ([n, *v] for n, v in rows.items()), "Options")
    return f"{top}<details><summary>All {len(rows)} options</summary>{every}</details>"


def _render_log(runs: list[RunFiles]) -> str:
    """Render the warnings and errors, and for a single run also the last lines of its log."""
    many = len(runs) > 1
    rows = [
        ([r.name] if many else []) + _format_log_row(line)
        for r in runs
        for line in r.log
        if line.get("level") != "info"
    ]
    head = (["run"] if many else []) + ["time", "who", "level", "message"]
    top = render_table(head, rows[-LOG_LINES:], "Warnings and errors") if rows else "<p>No warnings and no errors.</p>"
    if many or not runs[0].log:
        return top
    end = render_table(head, map(_format_log_row, runs[0].log[-LOG_LINES:]), "The end of the log")
    return f"{top}<details><summary>The last {min(LOG_LINES, len(runs[0].log))} lines</summary>{end}</details>"


def _format_log_row(line: Json) -> list[str]:
    when = line.get("time")
    clock = time.strftime("%H:%M:%S", time.localtime(when)) if isinstance(when, int | float) else ""
    who = "parent" if line.get("worker") is None else f"worker {line['worker']}"
    return [clock, who, str(line.get("level", "")), line["message"][-2000:]]


def _render_command(line: str) -> str:
    """A command that is broken between its words, not at the hyphens in them."""
    return " ".join(f"<span>{e(word)}</span>" for word in line.split(" "))


def _render_commands(by_group: Groups) -> str:
    firsts = [members[0] for members in by_group.values()]
    out = []
    for left in firsts:
        title = f"<h3>{e(left.name)}</h3>" if len(firsts) > 1 else ""
        rows = "".join(
            f"<dt>{e(what)}</dt><dd><code>{_render_command(line)}</code></dd>" for what, line in list_commands(left)
        )
        provided = (
            f"<p>Its {e(' and '.join(left.callables))} came from Python: only that program can train the same.</p>"
        )
        out.append(f'{title}{provided if left.callables else ""}<dl class="commands">{rows}</dl>')
    return "".join(out)
