"""The command lines of `slipstream replay` and `slipstream diff`."""

from __future__ import annotations

from bdb import BdbQuit
from dataclasses import dataclass
from typing import Annotated

from slipstream.cli.json_output import put
from slipstream.cli.parsing import parse_options
from slipstream.config.argument_types import Argument, RunPath
from slipstream.config.values import Json
from slipstream.errors import format_count, quote_shell_word


@dataclass(frozen=True)
class ReplayArguments:
    """Deterministic replay: re-execute a recorded run sequentially, and verify every rollout, loss and checksum."""

    run: RunPath
    """A run directory."""
    begin: Annotated[str | None, Argument("CHECKPOINT", flags=("--from",))] = None
    """Begin with this checkpoint of the run instead of its first weights."""
    until_update: int | None = None
    """Stop after this version."""
    worker: int | None = None
    """Stop at this worker's last computation up to that version, and describe it."""
    pdb: bool = False
    """With --worker: stop in a debugger, inside its loss."""
    dump: Annotated[str | None, Argument("FILE_OR_DIR")] = None
    """With --worker: write its rollout, gradient, loss and weights there (.npz and .json)."""
    env: str | None = None
    """The environment's factory, `module:name` or `file.py:name`, for a run trained with a callable."""
    network: str | None = None
    """The run's network as FILE.py:NAME, where it was given in Python and cannot be imported."""
    forward: str | None = None
    """Likewise, the function that calls that network."""
    json: bool = False
    """Print one JSON object."""


def replay_command(arguments: list[str]) -> int:
    """Run `slipstream replay`, and return the exit code."""
    a = parse_options(ReplayArguments, arguments, "slipstream replay")
    from slipstream.tools.replay.execute import Differs, replay

    try:
        r = replay(
            a.run,
            until_update=a.until_update,
            begin=a.begin,
            worker=a.worker,
            debug=a.pdb,
            dump=a.dump,
            env=a.env,
            network=a.network,
            forward=a.forward,
        )
    except Differs as e:
        if not a.json:
            raise
        put({"run": a.run, "identical": False, "difference": e.event, "message": str(e)})
        return 1
    except BdbQuit:
        print("left the debugger")
        return 0
    if a.json:
        put(r.to_dict())
        return 0
    if r.looked_at is not None:
        _print_worker_state(r.looked_at, r.files)
        return 0
    taken = f", {r.rollouts:,} rollouts of actors" if r.rollouts else ""
    marks = f" and {format_count(r.checkpoints, 'checkpoint')}" if r.checkpoints else ""
    compared = f"contributions of {r.workers} workers made {r.updates:,} updates; each loss and gradient norm{taken}"
    compared = r.compared or compared
    print(
        f"identical: {r.contributions:,} {compared}, {r.checksums:,} checksums of the weights{marks} were the same, "
        "bit for bit"
    )
    print(f"{r.steps:,} steps in {r.seconds:.1f} s; weights {r.final_checksum:016x}")
    if r.first_not_finite is not None:
        w, u = r.first_not_finite["worker"], r.first_not_finite["update"]
        print(
            f"{r.not_finite:,} gradient{'s were' if r.not_finite > 1 else ' was'} not finite and "
            f"{'were' if r.not_finite > 1 else 'was'} dropped. To look at the first:\n"
            f"  slipstream replay {quote_shell_word(a.run)} --until-update {u} --worker {w} --dump not-finite\n"
            f"  slipstream replay {quote_shell_word(a.run)} --until-update {u} --worker {w} --pdb"
        )
    return 0


def _print_worker_state(t: Json, files: str | None) -> None:
    """Print the computation at which the replay has stopped."""
    came = t["computed_from"]
    print(
        f"worker {t['worker']} (start {t['start']}), its rollout {t['rollout']}, computed from update {came['update']} "
        f"for update {t['update']}"
    )
    if t["not_finite"]:
        print(t["not_finite"])
    if t["loss"]:
        print(
            "loss  " + "  ".join(f"{k} {v:.6g}" if isinstance(v, float) else f"{k} {v}" for k, v in t["loss"].items())
        )
        print(f"gradient norm {t['gradient_norm']}, recorded {t['recorded']['gradient_norm']}; by parameter:")
        for name, norm in t["gradient_norm_by_parameter"].items():
            print(f"  {name:<32} {norm}")
    if files:
        print(f"rollout, weights and gradient: {files} (numbers beside it in .json)")


@dataclass(frozen=True)
class DiffOptions:
    """Find where two recorded runs diverge, and why. Exit code 0: identical; 1: different."""

    a: Annotated[str, Argument("RUN_A", is_positional=True)]
    """A run directory."""
    b: Annotated[str, Argument("RUN_B", is_positional=True)]
    """Another run directory."""
    json: bool = False
    """Print one JSON object."""


def run_diff_command(arguments: list[str]) -> int:
    """Run `slipstream diff`, and return the exit code."""
    a = parse_options(DiffOptions, arguments, "slipstream diff")
    from slipstream.tools.replay.diff import diff

    d = diff(a.a, a.b)
    if a.json:
        put(d.to_dict())
        return 0 if d.identical else 1
    for change in d.configuration:
        print(f"configuration  {change}")
    if d.first is None:
        print(f"identical: {d.events:,} events{', but for the configuration' if d.configuration else ''}")
        return 0 if d.identical else 1
    first, cause = d.first, d.cause
    if first.quantity == "end":
        print(f"the same as long as both last, {d.events:,} events; {a.a} has {first.a:,}, {a.b} {first.b:,}")
        return 1
    print(f"the same for {format_count(d.events, 'event')}")
    if first.quantity == "order":
        print(f"then they take turns in another order\n  {a.a}: {first.a}\n  {a.b}: {first.b}")
    if cause is None:
        why = "timing, or the configuration" if d.configuration else "timing"
        print(
            f"That is {why}: nothing differs that a worker computed from weights which both runs had. Under --update "
            "sync, or with one worker, runs of the same seed are the same; `slipstream replay` verifies each by itself."
        )
        return 1
    names = f" ({', '.join(cause.parameters)})" if cause.parameters else ""
    ratio = ""
    if cause.quantity == "gradient norm" and isinstance(cause.a, float) and isinstance(cause.b, float) and cause.a:
        ratio = f" ({cause.b / cause.a:.6g} times as much)"
    print(
        f"{cause.quantity}{names} of worker {cause.worker} (start {cause.start}), its rollout {cause.rollout}, differs "
        f"though both runs had the same weights\n  {a.a}: {cause.a}\n  {a.b}: {cause.b}{ratio}\nto look at both:"
    )
    for run, update in zip((a.a, a.b), cause.updates, strict=True):
        print(
            f"  slipstream replay {quote_shell_word(run)} --until-update {update} --worker {cause.worker} "
            f"--dump {quote_shell_word(f'{run}/difference')}"
        )
    return 1
