"""The `slipstream` command: parses, calls the API, prints."""

from __future__ import annotations

import errno
import os
import signal
import sys
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Annotated, Any

import tyro

from slipstream.commands.arguments import RunPath
from slipstream.commands.json_output import put
from slipstream.commands.parsing import parse_options
from slipstream.commands.train_options import (
    Mapping,
    expand_alias,
    move_subject_to_front,
    parse,
    parse_train_arguments,
    select_options,
    split_env_argument,
    train_options,
)
from slipstream.config.completion import complete_run
from slipstream.config.files import load_config
from slipstream.config.run import EXTERNAL
from slipstream.config.values import Json
from slipstream.errors import ConfigError, Interrupted, SlipstreamError, limit_of, nearest, quote_shell_word
from slipstream.training.processes.launcher import Launcher
from slipstream.version import __version__
from slipstream.watch.digits import format_figure

USAGE = """slipstream: asynchronous deep reinforcement learning

Train:
  slipstream check ENV              check an environment, and show the configuration it would be trained with
  slipstream train ENV [options]    train a policy (ENV: a Gymnasium id, file.py:Class, openspiel:NAME, ...)
  slipstream resume RUN [options]   continue a run from its newest checkpoint
  slipstream serve [POLICY]         train on, or answer, simulators that connect over a socket
  slipstream federate ENV           federated learning with Flower, on simulated devices

Use a policy:
  slipstream eval RUN               evaluate a trained policy or your own controller, or compare the two
  slipstream watch RUN              record a video of a trained policy, or show it in a window
  slipstream export RUN             write a policy file, ONNX, torch, NumPy or a C header
  slipstream arena PLAYER PLAYER    a tournament of a game, with Elo ratings and exploitability
  slipstream play RUN               play a game against a trained policy

Inspect a run:
  slipstream report RUN [RUN ...]   write an HTML report of one or several runs
  slipstream dashboard [RUNS_DIR]   serve live reports of all runs; stop or checkpoint them
  slipstream trace RUN              profile a run: time per phase, the bottleneck, and a timeline
  slipstream replay RUN             deterministic replay: execute a recorded run again, bit for bit
  slipstream diff RUN RUN           find where two recorded runs diverge

Tune and compare:
  slipstream search ENV             hyperparameter tuning with Optuna
  slipstream compare ENV            compare algorithms and update rules over several seeds
  slipstream tune-workers ENV       measure the best numbers of workers and parallel environments

Look things up:
  slipstream envs [WORD]            list the installed environments
  slipstream algos [ALGORITHM]      list algorithms and update rules, or one algorithm's hyperparameters
  slipstream doctor                 check this machine and the installed extras

Each takes --help, and --json for one JSON object on standard output.
"""

RESUME = """usage: slipstream resume RUN [options]

Continue a run from its newest intact checkpoint, with its own options. Options given here replace them:

  slipstream resume RUN --total-steps 2_000_000    with a larger budget
  slipstream resume RUN --workers 4                with other workers
  slipstream resume RUN --env-kwargs '{level: 2}'  in a changed environment; --env FILE.py:NAME names another

All options are those of `slipstream train`; `slipstream resume RUN --help all` lists them with the run's values.
The spaces, the algorithm, the network and whatever else the weights were trained with stay as they are.
"""


def run(arguments: list[str], launcher: Launcher | None = None) -> int:
    """Run a command and return its exit code. A user's error is one message without a traceback."""
    try:
        code = _dispatch(arguments, launcher)
        sys.stdout.flush()  # a short text is written only now
        return code
    except SlipstreamError as e:
        return _report_error(e)
    except KeyboardInterrupt as e:
        if isinstance(e.__context__, Interrupted):  # a second signal during the cleanup after the first
            return _report_error(e.__context__)
        return 143 if "SIGTERM" in e.args else 130
    except BrokenPipeError:  # the reader of our output has gone (`| head`)
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return 0
    except OSError as e:  # the user can fix these; any other exception is a bug and keeps its traceback
        if limit := limit_of(e):
            print(f"slipstream: {limit}", file=sys.stderr)
            return 1
        if e.errno not in (errno.ENOSPC, errno.EDQUOT, errno.EROFS, errno.EACCES):
            raise
        print(f"slipstream: {e.strerror}" + (f": {e.filename}" if e.filename else ""), file=sys.stderr)
        return 1
    finally:
        if launcher is not None:
            launcher.close()


def _report_error(error: SlipstreamError) -> int:
    """Print the error and return the exit code; signals cannot interrupt the message."""
    stopped = isinstance(error, Interrupted)
    if stopped and signal.getsignal(signal.SIGINT) is not signal.default_int_handler:  # this is the command's process
        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(number, signal.SIG_IGN)
    print(f"slipstream: {error}", file=sys.stderr)
    return 128 + signal.Signals[error.signal] if isinstance(error, Interrupted) else error.exit_code


def _dispatch(arguments: list[str], launcher: Launcher | None) -> int:
    if not arguments or arguments[0] in ("-h", "--help", "help"):
        print(USAGE, end="")
        return 0
    if arguments[0] == "--version":
        print(__version__)
        return 0
    name, rest = arguments[0], arguments[1:]
    if name in ("train", "resume"):
        return (_train if name == "train" else _resume)(rest, launcher)
    if name not in COMMANDS:
        close = nearest(name, [*COMMANDS, "train", "resume"])
        hint = f" Did you mean {close[0]!r}?" if close else ""
        raise ConfigError(f"no command {name!r}.{hint} `slipstream --help` lists them")
    return COMMANDS[name](rest)


# -- train and resume ------------------------------------------------------------------------------


def _train(arguments: list[str], launcher: Launcher | None) -> int:
    from slipstream.training.train import train

    asked = parse_train_arguments(arguments)
    parsed, show = asked.parsed, "json" if asked.parsed.json else asked.parsed.show
    result = train(
        asked.env,
        preset=asked.preset,
        run=parsed.run,
        show=show,
        launcher=launcher,
        notify=parsed.notify,
        resume=parsed.resume,
        **asked.settings,
    )
    return _print_result(result, parsed.json, show != "none")


def _resume(arguments: list[str], launcher: Launcher | None) -> int:
    from slipstream.commands.report.run_files import is_run, suggest_run
    from slipstream.training.train import resume

    if {"-h", "--help"} & set(arguments) and arguments[0].startswith("-"):
        print(RESUME, end="")
        return 0
    env, arguments = split_env_argument([expand_alias(argument) for argument in arguments])
    arguments = move_subject_to_front(
        arguments, "resume: which run? For example: slipstream resume runs/CartPole-v1-a3c-…"
    )
    directory = Path(arguments[0])
    if not is_run(directory):
        raise ConfigError(f"{directory}: no run there{suggest_run(directory)}")
    old = load_config(directory / "config.yaml")
    parsed = parse(old, [old.env, *arguments[1:]], "slipstream resume RUN")
    changed = {"env": env, "config": parsed.config, **select_options(arguments, parsed)}
    show = "json" if parsed.json else parsed.show
    result = resume(directory, show=show, launcher=launcher, notify=parsed.notify, **changed)
    return _print_result(result, parsed.json, show != "none")


def _print_result(result: Any, as_json: bool, verdict_shown: bool = True) -> int:
    s = result.summary
    code = int(not s["steps"] and s["steps_asked"] > 0)  # the time ran out before the first step
    if as_json:
        put(s)
        return code
    if not verdict_shown and result.verdict is not None:
        print(result.verdict)
    if "policy_steps" in s:
        _print_budget_figures(s)
    else:
        _print_run_figures(s)
    if "policy" in s:
        print(f"policy: {s['policy']}")
    d = s["run"]
    again = f"  slipstream replay {quote_shell_word(d)}\n" if (Path(d) / "schedule.bin").exists() else ""
    use = "serve" if s["env"] == EXTERNAL else "eval"
    print(
        f"\nrun: {d}\nnext:\n  slipstream {use} {quote_shell_word(d)}\n{again}  tensorboard --logdir "
        f"{quote_shell_word(d)}"
    )
    return code


def _print_budget_figures(s: Json) -> None:
    attempts = len(s["attempts"])
    print(
        f"\n{s['steps']:,} steps of {attempts} {'attempt' if attempts == 1 else 'attempts'} in {s['seconds']:.1f} s: "
        f"{s['steps_per_second']:,.0f} steps/s; the delivered policy has had {s['policy_steps']:,} steps"
    )
    if s["solved_at"] is not None:
        print(f"solved: mean return {format_figure(s['mean_return'])} at step {s['solved_at']:,} of its attempt")


def _print_run_figures(s: Json) -> None:
    units = "episodes" if s.get("search") else "rollouts"
    over = f" ({s['steps'] - s['steps_asked']:,} over the budget: {units} are finished)"
    print(
        f"\n{s['steps']:,} steps{over if s['steps'] > s['steps_asked'] else ''}, {s['updates']:,} updates in "
        f"{s['seconds']:.1f} s: {s['steps_per_second']:,.0f} steps/s; peak memory {s['peak_memory_mib']:.0f} MiB"
    )
    if s["solved_at"] is not None:
        after = s["seconds_to_solved"]  # None: solved before the resume
        print(
            f"solved: mean return {format_figure(s['mean_return'])} over {s['episodes_in_mean']} episodes at step "
            f"{s['solved_at']:,}{'' if after is None else f', {after:.1f} s after the start'}"
        )
    elif s["episodes"]:
        print(f"mean return of the last {s['episodes_in_mean']} episodes: {format_figure(s['mean_return'])}")
    else:
        print("no episode has ended yet")
    lapped = s.get("reads_overlapped_share")
    torn = "" if lapped is None else f"; at most {100 * lapped:.2f} % of reads were torn (hogwild)"
    if s.get("search"):
        print(f"the workers waited for episodes {100 * s['wait_share']:.0f} % of the time")
    elif "policy_lag_mean" in s:
        print(
            f"policy lag: mean {s['policy_lag_mean']:.2f}, at most {s['policy_lag_max']} updates; "
            f"{s['rollouts_dropped']} rollouts dropped; "
            f"learner idle {100 * s['phases']['learner_idle'] / s['seconds']:.0f} % of the time"
        )
        if "inference_batch_mean" in s:
            print(
                f"inference server: {s['inference_batch_mean']:.1f} observations a forward pass; "
                f"idle {100 * (1 - s['inference_busy_share']):.0f} % of the time"
            )
    else:
        print(
            f"staleness: mean {s['staleness_mean']:.2f}, 99 % within {s['staleness_p99']:.0f}; waiting "
            f"{100 * s['wait_share']:.1f} % of the workers' time{torn}"
        )


# -- the other commands ----------------------------------------------------------------------------


def _run_eval(arguments: list[str]) -> int:
    from slipstream.commands.evaluate import run_command

    return run_command(arguments)


@dataclass(frozen=True)
class Watch:
    """Record a video of a run's latest policy, or show it in a window."""

    run: RunPath
    """A run directory, or a checkpoint in it."""
    episodes: int = 3
    """Number of episodes."""
    out: str | None = None
    """File, .mp4 or .gif; default: videos/<env>-step<steps>.mp4 in the run directory."""
    fps: float | None = None
    """Frames per second; default: the environment's render_fps, or 30. A GIF has at most 50."""
    seed: int | None = None
    """Seed of the episodes; default: the run's."""
    stochastic: Annotated[bool, tyro.conf.arg(aliases=["--sample"])] = False
    """Sample actions instead of taking the deterministic action."""
    max_steps: int = 100_000
    """Truncate an episode after this many steps."""
    live: bool = False
    """Show a window instead of writing a file."""
    env: str | None = None
    """Replaces the run's environment: an id, `file.py:Name` or `module:Name`."""
    env_kwargs: Mapping = field(default_factory=dict)
    """Environment arguments that override the run's."""
    json: bool = False
    """Print one JSON object."""


def _watch(arguments: list[str]) -> int:
    a = parse_options(Watch, arguments, "slipstream watch")
    from slipstream.commands.video.record import record_video

    v = record_video(
        a.run,
        a.episodes,
        out=a.out,
        fps=a.fps,
        deterministic=False if a.stochastic else None,
        seed=a.seed,
        max_steps=a.max_steps,
        live=a.live,
        env=a.env,
        env_kwargs=a.env_kwargs,
    )
    if a.json:
        put(v.to_dict())
        return 0
    how = "deterministic actions" if v.deterministic else "sampled actions"
    print(f"{v.episodes} episodes, {how}, checkpoint {v.checkpoint} ({v.steps:,} steps)")
    for i, (total, length) in enumerate(zip(v.returns, v.lengths, strict=True)):
        print(f"episode {i + 1}  return {format_figure(total, 2)}  length {length}")
    if v.cut:
        print(f"{v.cut} episodes did not end within the limit of steps")
    if v.file:
        print(f"{v.frames:,} frames, {v.fps:g} a second: {v.file}")
    return 0


def _check(arguments: list[str]) -> int:
    from slipstream.commands.check import run_command

    return run_command(arguments)


def _replay(arguments: list[str]) -> int:
    from slipstream.commands.replay.cli import replay_command

    return replay_command(arguments)


def _run_diff(arguments: list[str]) -> int:
    from slipstream.commands.replay.cli import run_diff_command

    return run_diff_command(arguments)


def _compare(arguments: list[str]) -> int:
    from slipstream.commands.compare import grid

    options = grid.parse(arguments)
    tell = sys.stderr if options.json else sys.stdout
    result = grid.compare(options, lambda line: print(line, file=tell, flush=True), lambda a: train_options(a)[0])
    if options.json:
        put(result.to_dict())
    return 0


def _search(arguments: list[str]) -> int:
    from slipstream.commands.search.cli import search_command

    return search_command(arguments)


def _tune_workers(arguments: list[str]) -> int:
    from slipstream.commands.tune import tuning
    from slipstream.training.segments import join_cluster
    from slipstream.training.trials.runner import TrialRunner

    options, rest = tuning.parse(arguments)
    tell = (lambda line: None) if options.json else (lambda line: print(line, flush=True))
    configuration = complete_run(train_options(rest)[0])
    if configuration.cluster:
        join_cluster(configuration)
    with TrialRunner() as runner:
        tuned = tuning.run_command(options, runner.train_one, configuration, tell)
    if options.json:
        put(tuned)
    return 0


def _export(arguments: list[str]) -> int:
    from slipstream.commands.export.export import run_command

    return run_command(arguments)


def _report(arguments: list[str]) -> int:
    from slipstream.commands.report.cli import report_command

    return report_command(arguments)


def _run_dashboard(arguments: list[str]) -> int:
    from slipstream.commands.report.cli import run_dashboard_command

    return run_dashboard_command(arguments)


def _run_arena(arguments: list[str]) -> int:
    from slipstream.commands.arena.cli import run_arena_command

    return run_arena_command(arguments)


def _run_trace(arguments: list[str]) -> int:
    from slipstream.commands.trace import run_trace_command

    return run_trace_command(arguments)


def _play(arguments: list[str]) -> int:
    from slipstream.commands.arena.cli import play_command

    return play_command(arguments)


def _run_envs(arguments: list[str]) -> int:
    from slipstream.commands.catalogue import run_envs_command

    return run_envs_command(arguments)


def _run_algos(arguments: list[str]) -> int:
    from slipstream.commands.catalogue import run_algos_command

    return run_algos_command(arguments)


@dataclass(frozen=True)
class Doctor:
    """Check this machine and the installed extras."""

    json: bool = False
    """Print one JSON object."""


def _run_doctor(arguments: list[str]) -> int:
    a = parse_options(Doctor, arguments, "slipstream doctor")
    from slipstream.commands.doctor import examine

    checks = examine()
    if a.json:
        put({"ok": all(c["ok"] for c in checks if c["needed"]), "checks": checks})
    else:
        for c in checks:
            mark = "ok  " if c["ok"] else "FAIL" if c["needed"] else "-   "
            print(f"{mark} {c['name']:<22} {c['text']}")
    return 0 if all(c["ok"] for c in checks if c["needed"]) else 1


def _federate(arguments: list[str]) -> int:
    from slipstream.commands.federate.cli import main

    return main(arguments)


def _serve(arguments: list[str]) -> int:
    from slipstream.commands.serve.cli import main

    result = main(arguments)
    return 0 if result is None else _print_result(result, "--json" in arguments)


COMMANDS: dict[str, Callable[[list[str]], int]] = {
    "check": _check,
    "serve": _serve,
    "eval": _run_eval,
    "watch": _watch,
    "export": _export,
    "replay": _replay,
    "trace": _run_trace,
    "diff": _run_diff,
    "compare": _compare,
    "search": _search,
    "tune-workers": _tune_workers,
    "federate": _federate,
    "report": _report,
    "dashboard": _run_dashboard,
    "arena": _run_arena,
    "play": _play,
    "envs": _run_envs,
    "algos": _run_algos,
    "doctor": _run_doctor,
}
