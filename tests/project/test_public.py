"""A program written against an earlier version keeps working: names, arguments, attributes and flags are still there.

tests/data/public-RELEASE.json lists what a release offered, by its commit or version. A list is written by
`PYTHONPATH=ITS/src python tests/project/test_public.py > FILE`, and then moved there.
"""

from __future__ import annotations

import contextlib
import dataclasses
import functools
import importlib
import inspect
import io
import json
import re
import runpy
import sys
from pathlib import Path
from typing import Any

import pytest

import slipstream as ss
from slipstream import sb3
from slipstream.cli.train_options import check_flags, expand_alias
from slipstream.config.files import run_from_dict

pytestmark = pytest.mark.guarantee
RELEASED = {
    f.stem[7:]: json.loads(f.read_text()) for f in sorted((Path(__file__).parents[1] / "data").glob("public-*"))
}
DOCUMENTED = [
    "errors:SlipstreamError",
    "errors:ConfigError",
    "errors:RunFailed",
    "errors:Interrupted",
    "returns:gae",
    "returns:vtrace",
    "returns:n_step_returns",
    "returns:explained_variance",
    "rollout:Rollout",
    "rollout:Step",
    "rollout:Environment",
    "schedule:Shape",
    "schedule:scheduled",
    "nets.policy:Policy",
    "nets.heads:log_prob_and_entropy",
    "watch.budget:budget",
    "watch.log:read",
    "nets.extractors:ExtractorTorso",
    "algos:tensor_loss",
    "algos.dqn:explore",
    "algos.dqn:target_update",
    "store.shared_weights:SharedWeights",
    "training.race.event_log:repeat_decisions",
    *(f"sb3:{name}" for name in sb3.__all__),
]
COMMANDS = [
    "eval",
    "watch",
    "export",
    "replay",
    "trace",
    "diff",
    "compare",
    "tune-workers",
    "report",
    "dashboard",
    "arena",
    "play",
    "envs",
    "algos",
    "doctor",
    "search",
    "federate",
    "check",
    "serve",
    "judge",
    "stress",
    *(f"train CartPole-v1 --algorithm {a}" for a in ("a3c", "appo", "dqn", "impala", "nstep_q", "ppo")),
    *(f"train Pendulum-v1 --algorithm {a}" for a in ("sac", "td3", "tqc", "xqc", "cmaes", "lqr", "mbpg")),
]


def shape_of(value: Any) -> Any:
    """Parameters of a function by name, attributes of a class of ours."""
    if inspect.isclass(value):
        ours = [c for c in value.__mro__ if c.__module__.startswith("slipstream")]
        names = {n for c in ours for n in vars(c) if not n.startswith("_")}
        return sorted(names | {f.name for f in (dataclasses.fields(value) if dataclasses.is_dataclass(value) else ())})
    if inspect.isfunction(value):
        return {n: p.kind.name for n, p in inspect.signature(value).parameters.items()}
    return None


def imported(name: str) -> Any:
    """What `module:name` of the package is."""
    module, _, attribute = name.partition(":")
    return getattr(importlib.import_module(f"slipstream.{module}"), attribute)


def positions() -> dict[str, list[str]]:
    """Arguments by position of the public dataclasses, and of the sections of a run."""
    run = ss.Run("CartPole-v1")
    classes = {n: getattr(ss, n) for n in ss.__all__} | {n: imported(n) for n in DOCUMENTED}
    classes |= {f"Run.{f.name}": type(getattr(run, f.name)) for f in dataclasses.fields(run)}
    return {name: list(c.__match_args__) for name, c in classes.items() if hasattr(c, "__match_args__")}


@functools.cache
def flags(command: str) -> list[str]:
    """All options in the help of a command."""
    said = io.TextIOWrapper(io.BytesIO(), "utf-8")  # the command line sets how it writes
    with pytest.MonkeyPatch.context() as m, contextlib.redirect_stdout(said), contextlib.suppress(SystemExit):
        m.setenv("COLUMNS", "900")
        m.setenv("NO_COLOR", "1")
        m.setattr("os._exit", sys.exit)
        m.setattr("signal.signal", lambda *_: None)  # its handlers would stay for all later tests
        m.setattr(sys, "argv", ["slipstream", *command.split(), "--help", *["all"] * command.startswith("train ")])
        runpy.run_module("slipstream", run_name="__main__")
    said.seek(0)
    return sorted(set(re.findall(r"(?<![\w-])--[a-z][\w.-]*", said.read())))


def assert_kept(name: str, before: Any, now: Any) -> None:
    """Every parameter and attribute there was is there, and no new parameter must be given."""
    if isinstance(before, dict):
        parameters = inspect.signature(now).parameters
        for parameter, kind in before.items():
            assert parameter in parameters, f"{name} no longer takes {parameter}"
            assert parameters[parameter].kind.name == kind, f"{name}: {parameter} is given in another way"
        for parameter, p in parameters.items():
            optional = p.default is not p.empty or p.kind in (p.VAR_POSITIONAL, p.VAR_KEYWORD)
            assert parameter in before or optional, f"{name}: {parameter} is new and must be given"
        order = [n for n, kind in before.items() if kind == "POSITIONAL_OR_KEYWORD"]
        assert list(parameters)[: len(order)] == order, f"{name}: arguments by position changed"
    elif before:
        assert set(before) <= set(shape_of(now)), f"{name} lacks {sorted(set(before) - set(shape_of(now)))}"


def offered_in(section: str) -> Any:
    """A test for each entry of a section of each released commit's list."""
    entries = [
        pytest.param(name, before, id=f"{commit}-{name}")
        for commit, offered in RELEASED.items()
        for name, before in offered[section].items()
    ]
    return pytest.mark.parametrize(("name", "before"), entries)


def test_all_released_commits_are_listed() -> None:
    assert set(RELEASED) >= {"b0a9f86", "13d0cc3", "4956add", "08393bc", "92be953e", "031af882", "9f22c60e", "9d0c2f5b"}


@offered_in("api")
def test_names_of_the_package(name: str, before: Any) -> None:
    assert name in ss.__all__
    assert_kept(name, before, getattr(ss, name))


@offered_in("imports")
def test_documented_imports(name: str, before: Any) -> None:
    assert_kept(name, before, imported(name))


@offered_in("positions")
def test_fields_keep_their_positions(name: str, before: list[str]) -> None:
    """A new one comes last, or is `kw_only`."""
    assert positions()[name][: len(before)] == before


@pytest.mark.heavy
@offered_in("flags")
def test_flags(name: str, before: list[str]) -> None:
    """The help of `train` leaves out some of its flags, so its parser is asked."""
    assert before
    unlisted = sorted(set(before) - set(flags(name)))
    if not name.startswith("train "):
        assert not unlisted
        return
    unlisted = [flag for flag in unlisted if flag != "--save"]  # the old help quoted it from `slipstream eval`
    check_flags(list(map(expand_alias, unlisted)), run_from_dict({"algorithm": name.split()[-1]}), "train")


if __name__ == "__main__":
    offered = {
        "api": {n: shape_of(getattr(ss, n)) for n in ss.__all__},
        "imports": {n: shape_of(imported(n)) for n in DOCUMENTED},
        "flags": {c: flags(c) for c in COMMANDS},
        "positions": positions(),
    }
    print(json.dumps(offered, indent=1))
