"""The few lines with which a run ends: the outcome, the cautions, and rows with one next step."""

from __future__ import annotations

from dataclasses import replace

from slipstream.config.values import Json
from slipstream.digits import format_figure
from slipstream.verdict import result as wording
from slipstream.verdict.result import UNCHANGED, Verdict, join_sentences
from slipstream.verdict.statistics.estimate import describe_interval
from slipstream.watch.python_advice import translate_advice
from slipstream.watch.terminal import format_duration, is_in_notebook
from slipstream.watch.wrapping import wrap_words

LABEL_COLUMNS, MIN_COLUMNS, MAX_COLUMNS = 10, 30, 100
MAX_DECIMAL_SECONDS, MAX_SHOWN_SECONDS = 100, 600  # beyond these, whole seconds and then a clock time


def summarize_verdict(verdict: Verdict, policy: str, columns: int, directory: str = "", time: str = "") -> str:
    """Give the outcome with its cautions, and then the kind of policy, its return, the comparison and the next step."""
    columns = min(max(columns, MIN_COLUMNS), MAX_COLUMNS)
    place = f"The run is in {directory}." if directory else ""
    lines = _wrap_text(wording.state_outcome(verdict), columns)
    lines += [*_wrap_text(join_sentences(describe_cautions(verdict), place), columns), ""]
    rows = [("policy", policy), *(("match", str(match)) for match in verdict.matches)]
    if not verdict.matches:
        rows += [("return", _summarize_return(verdict)), ("compared", _summarize_comparisons(verdict))]
    rows += [("metric", f"{name}: {result}") for name, result in wording.label_metrics(verdict).items()]
    rows += wording.list_plant_rows(verdict) + wording.list_tuning_rows(verdict)
    for label, text in [*rows, ("time", time), ("next", verdict.next_step)]:
        lines += _wrap_text(text, columns, label.ljust(LABEL_COLUMNS))
    return "\n".join(lines)


def describe_time(time: Json | None) -> str:
    """Say where the limit of time of a `Timeline.to_dict` has gone; empty for a call without one."""
    if not time or time["limit"] is None:
        return ""
    parts = [f"{title} {_format_seconds(seconds)}" for title, seconds in time["taken"].items() if seconds >= 0.05]
    total = _format_seconds(sum(time["taken"].values()))
    text = f"{total} of {_format_seconds(time['limit'])}: {', '.join(parts)}"
    if time["stopped"]:
        text += f"; the limit stopped the {' and the '.join(time['stopped'])} early"
    return text


def _format_seconds(seconds: float) -> str:
    if seconds >= MAX_SHOWN_SECONDS:
        return format_duration(seconds)
    return f"{seconds:.1f} s" if seconds < MAX_DECIMAL_SECONDS and seconds % 1 else f"{seconds:.0f} s"


def _wrap_text(text: str, columns: int, label: str = "") -> list[str]:
    text = translate_advice(text) if is_in_notebook() else text
    return wrap_words(text, columns, label, len(label))


def describe_cautions(verdict: Verdict) -> str:
    """Say what the user must know beyond the figures."""
    if verdict.delivers_base:
        own = [
            "The controller is delivered unchanged.",
            wording.describe_lost_proof(verdict),
            wording.describe_doubted_lead(verdict),
            wording.describe_failures(verdict),
        ]
    else:
        has_failures = (verdict.failures and verdict.failures.count) or verdict.training_failures
        own = [
            UNCHANGED if verdict.is_unchanged else "",
            wording.describe_corrections(verdict) if verdict.form == "input" else "",
            wording.describe_risks(verdict)
            if verdict.catastrophe is not None or verdict.successes or has_failures
            else "",
        ]
    return join_sentences(
        wording.describe_infeasibility(verdict),
        *own,
        wording.describe_clipping(verdict),
        wording.describe_repeats(verdict),
        wording.describe_gap_to_training(verdict),
        wording.describe_missing_players(replace(verdict, comparisons=())),
        wording.describe_yardstick(verdict),
    )


def _summarize_return(verdict: Verdict) -> str:
    mean = verdict.base_mean if verdict.delivers_base else verdict.mean
    if mean is None:
        return f"not measured, as {verdict.reason}" if verdict.reason else "not measured"
    is_earlier_policy = verdict.delivers_clone or verdict.peak_steps or verdict.proven_steps
    if not verdict.delivers_base and (is_earlier_policy or not verdict.fresh):
        return wording.describe_return(verdict, mean)
    actions = "" if verdict.deterministic or verdict.delivers_base else ", with sampled actions"
    return f"{wording.describe_mean(verdict, mean)} in {wording.describe_fresh_episodes(verdict)}{actions}"


def _summarize_comparisons(verdict: Verdict) -> str:
    """Name the user's own players, and the baselines only if there is none or the policy has not beaten them."""
    if not verdict.delivers_base:
        shown = [other for other in verdict.comparisons if other.name in verdict.rules or other.outcome != "better"]
        text = wording.describe_comparisons(replace(verdict, comparisons=tuple(shown) or verdict.comparisons))
        return text.removeprefix("That is ").removesuffix(".")
    if verdict.learned_mean is None:
        return ""
    text = f"{wording.name_learned_policy(verdict)} ({format_figure(verdict.learned_mean)}) has not beaten it"
    if verdict.tuning is not None and verdict.tuning.network is not None:
        text = f"{text.removesuffix(' it')} both it and the tuned controller"
    if verdict.robust:
        text += " robustly"
    if verdict.feasible is False:
        text += " within the limits"
    other = wording.get_base_comparison(verdict)
    if other.withheld:
        text += f", as {other.withheld}"
    elif not verdict.is_one_episode and (interval := describe_interval(other.low, other.high)):
        text += f"; its lead over the controller is {format_figure(other.difference)} ({interval})"
    return text
