"""`slipstream eval`."""

from __future__ import annotations

from dataclasses import dataclass, field

from slipstream.cli.json_output import put
from slipstream.cli.parsing import parse_options
from slipstream.config.argument_types import Mapping, RunPath, parse_scenarios
from slipstream.evaluation import traffic_baselines
from slipstream.evaluation.comparison import Comparison, describe_reduction
from slipstream.evaluation.estimate import describe_interval, describe_seed
from slipstream.evaluation.evaluate import evaluate
from slipstream.evaluation.protocol.scenarios import MAX_EPISODE_STEPS
from slipstream.evaluation.result import Evaluation, keep_evaluation
from slipstream.watch.digits import format_figure

MAX_SHOWN_INFOS = 4
MAX_SHOWN_ROWS = 40
DATA = {"test": "the run's test data (evaluate_env_kwargs)", "training": "the environment of training"}


@dataclass(frozen=True)
class Eval:
    """Evaluate a run's latest policy, or your own controller, in fresh environments."""

    run: RunPath
    """A run directory, a checkpoint in it, a policy file, or a controller as `file.py:NAME`, which needs --env."""
    episodes: int | None = None
    """Number of episodes; default: 100, or 5 for traffic."""
    sample: bool = False
    """Sample actions instead of taking the deterministic action."""
    deterministic: bool = False
    """Take the deterministic action, also where the policy samples by default."""
    copies: int | None = None
    """The most parallel environments; default: 16, but no more simulators than training had."""
    seed: int | None = None
    """Seed of the episodes; default: the one that the run was given."""
    max_episode_steps: int = MAX_EPISODE_STEPS
    """Truncate an episode after this many steps; by default at the run's time_limit, if its verdict did."""
    env: str | None = None
    """Replaces the run's environment: an id, `file.py:Name` or `module:Name`."""
    env_kwargs: Mapping = field(default_factory=dict)
    """Environment arguments that override the run's."""
    training_data: bool = False
    """Play the data of training, where the run has test data (--evaluate-env-kwargs)."""
    scenarios: str | None = None
    """A YAML or CSV file of scenarios, each of which is played once; or the run's list train, validation or test."""
    metrics: Mapping = field(default_factory=dict)
    """Figures of an episode beside the run's own, such as '{cost: sum, power: max}'."""
    constraints: Mapping = field(default_factory=dict)
    """Limits on the means of metrics, such as '{cost: 10}'."""
    save: str | None = None
    """Save every step to this .csv or .npz file; `--init` and `--replay.demonstrations` read both."""
    baselines: bool = False
    """Also play the same episodes at random and with constant actions; in traffic, with SUMO's controllers."""
    against: str | None = None
    """A controller, run or policy file that plays the same episodes, for a paired comparison."""
    base: str | None = None
    """The controller of a policy that was trained with --base, as `file.py:NAME`; a run finds it by itself."""
    json: bool = False
    """Print one JSON object."""


def run_command(arguments: list[str]) -> int:
    """Evaluate, print, and leave the result for the run's report."""
    asked = parse_options(Eval, arguments, "slipstream eval")
    evaluation = evaluate(
        asked.run,
        asked.episodes,
        deterministic=False if asked.sample else asked.deterministic or None,
        copies=asked.copies,
        seed=asked.seed,
        max_episode_steps=asked.max_episode_steps,
        env=asked.env,
        save=asked.save,
        env_kwargs=asked.env_kwargs,
        baselines=asked.baselines,
        against=asked.against,
        base=asked.base,
        training_data=asked.training_data,
        scenarios=asked.scenarios and parse_scenarios(asked.scenarios),
        metrics=asked.metrics,
        constraints=asked.constraints,
    )
    if not (asked.env_kwargs or asked.training_data or asked.scenarios):  # the report shows it as the run's own
        keep_evaluation(asked.run, evaluation)
    if asked.json:
        put(evaluation.to_dict())
    else:
        parts = [_format_returns(evaluation), _format_info(evaluation), _format_comparisons(evaluation)]
        parts.append(_format_scenarios(evaluation) if asked.scenarios or evaluation.split else [])
        print("\n\n".join("\n".join(lines) for lines in parts if lines))
    return 0


def _format_returns(e: Evaluation) -> list[str]:
    how = "deterministic actions" if e.deterministic else "sampled actions"
    player = f"{how}, checkpoint {e.checkpoint} ({e.steps:,} steps)" if e.checkpoint else f"controller {e.run}"
    spread = {"mean": e.mean, "std": e.std, "min": e.minimum, "max": e.maximum}
    lines = [f"{e.episodes} episodes, {player}"]
    if e.feasible is not None:
        lines[0] += f"; {_describe_feasibility(e)}"
    if e.env_kwargs:
        lines.append("env     " + ", ".join(f"{name}={value}" for name, value in e.env_kwargs.items()))
    if e.split:
        lines.append(f"data    the {e.split} scenarios")
    elif e.data:
        lines.append(f"data    {DATA[e.data]}")
    if e.remedy:
        lines.append(f"note    {e.remedy}")
    lines.append("return  " + "  ".join(f"{name} {format_figure(value, 2)}" for name, value in spread.items()))
    if interval := describe_interval(e.low, e.high):
        if e.catastrophe is not None:
            interval += f", which allows for rare returns as low as {format_figure(e.catastrophe)}"
        lines.append(f"mean    {interval}")
    if e.counted > 1:
        ends = f"{format_figure(e.iqm_low, 2)} to {format_figure(e.iqm_high, 2)}"
        lines.append(f"IQM     {format_figure(e.iqm, 2)}  (95 % bootstrap interval {ends})")
    lines.append(f"length  mean {e.length:.1f}")
    if e.worst_seed is not None and e.counted > 1:
        lines.append(f"worst   {format_figure(e.minimum, 2)}{describe_seed(e.worst_seed)}")
    if e.successes is not None:
        lines.append(f"success {100 * e.successes.fraction:.1f} % of episodes: {e.successes}")
    if e.failures is not None and e.failures.count:
        lines.append(f"failed  {e.failures}, first with {e.first_error}")
    lines += [f"of {name}  mean return {format_figure(mean, 2)}" for name, mean in e.agents.items()]
    if e.cut:
        lines.append(f"{e.cut} episodes were truncated at the step limit and count with their return so far")
    return lines


def _format_info(e: Evaluation) -> list[str]:
    if e.metrics:
        return [f"{name}: {result}" for name, result in e.metrics.items()]
    rows = {}
    for name in list(e.info_ranges)[:MAX_SHOWN_INFOS]:
        rows[name] = e.info_ranges[name]
        if e.against is not None and name in e.against_info_ranges:
            rows[f"{name}, of {e.against.name}"] = e.against_info_ranges[name]
    lines = [
        f"info {name:<{max(map(len, rows))}}  "
        + "  ".join(f"{key} {format_figure(value, 2)}" for key, value in row.items() if key != "fraction")
        + (f"  in the {100 * row['fraction']:.3g} % of the steps that have it" if "fraction" in row else "  in a step")
        for name, row in rows.items()
    ]
    if len(e.info_ranges) > MAX_SHOWN_INFOS:
        lines.append("--json has the other numbers of info, and --metrics chooses figures of an episode")
    return lines


def _describe_feasibility(e: Evaluation) -> str:
    if any(result.feasible is False for result in e.metrics.values()):
        return "infeasible"
    return "feasible" if e.feasible else "not shown to be feasible"


def _format_scenarios(e: Evaluation) -> list[str]:
    rows = [list(e.scenarios[0]), *(list(row.values()) for row in e.scenarios[:MAX_SHOWN_ROWS])]
    table = [[format_figure(cell) if isinstance(cell, float) else str(cell) for cell in row] for row in rows]
    widths = [max(map(len, column)) for column in zip(*table, strict=True)]
    lines = ["  ".join(map(str.ljust, cells, widths)).rstrip() for cells in table]
    return [*lines, "--json has the other rows"] if len(e.scenarios) > MAX_SHOWN_ROWS else lines


def _format_comparisons(e: Evaluation) -> list[str]:
    lines = [] if e.against is None else [str(e.against)]
    if lines and e.feasible is False:
        lines[0] += f"; but it is {_describe_feasibility(e)}"
    if not e.metrics:
        lines += [_format_info_difference(name, row) for name, row in list(e.against_infos.items())[:MAX_SHOWN_INFOS]]
    if any("delay" in figures for figures in e.baselines.values()):
        return [*lines, traffic_baselines.format_table(e.baselines)]
    comparisons = {comparison.name: comparison for comparison in e.baseline_comparisons}
    return lines + [_format_baseline(name, row, comparisons.get(name)) for name, row in e.baselines.items()]


def _format_info_difference(name: str, row: dict[str, float | None]) -> str:
    mean, other, difference = (format_figure(row[key] or 0.0, 2) for key in ("mean", "other_mean", "difference"))
    interval = describe_interval(row["low"], row["high"]) or "no interval"
    return f"  info {name}, {describe_reduction(row)}: {mean} against {other}, difference {difference}, {interval}"


def _format_baseline(name: str, row: dict[str, float], comparison: Comparison | None) -> str:
    if comparison is None:
        return f"{name}: the environment failed in all {row['failures']:.0f} episodes"
    cut = f"; its episodes were cut at {row['cut_at']:,} steps" if "cut_at" in row else ""
    return f"{comparison}{cut}"
