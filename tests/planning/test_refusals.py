"""`check` refuses what `train` refuses, a given option acts or is refused, and advice is accepted."""

from __future__ import annotations

import ast
import inspect
import re
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from combinations import ROOT, TRAINS, Cell, Line, list_advised_calls, try_checking, try_training
from own_networks import Separate

import slipstream as ss
from slipstream.assembly.remedies import list_causes_of_no_progress
from slipstream.config.files import run_from_dict, run_to_dict
from slipstream.config.request import list_explicit_options
from slipstream.config.values import flatten_options
from slipstream.planning.advice import read_advised_options, select_advice
from slipstream.planning.checks import check_run
from slipstream.watch.health import check_gradient
from slipstream.watch.wrong_behaviour import explain_evaluation_gap

SMALL = {"workers": 1, "backend": "thread", "total_steps": 100, "verdict": False, "show": "none"}
DISCRETE = SMALL | {"env": "CartPole-v1", "algorithm": "ppo"}
CONTINUOUS = SMALL | {"env": "Pendulum-v1", "algorithm": "sac"}
GOALS = SMALL | {"env": partial(Line, True, True), "algorithm": "dqn", "replay.hindsight": "future"}


def test_check_takes_the_arguments_of_train() -> None:
    assert inspect.signature(ss.check_env).parameters == inspect.signature(ss.train).parameters


@pytest.mark.trains
@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        (DISCRETE | {"net.frozen": ["torso", "pi", "v", "value_torso"]}, "net.frozen: all parameters are frozen"),
        (DISCRETE | {"algorithm": "impala", "split.double_buffer": True}, "split.double_buffer: this option is gone"),
        (CONTINUOUS | {"algorithm": "dqn"}, "algorithm: 'dqn' is value-based"),
        (DISCRETE | {"against": "mcts:10", "verdict": True}, "against: mcts:10 plays games"),
    ],
    ids=["gradient", "actor", "network", "verdict"],
)
def test_check_has_the_refusals_of_setting_up(arguments: dict[str, Any], text: str) -> None:
    refusal = try_training(arguments)
    assert refusal.startswith(text)
    assert try_checking(arguments) == refusal


def test_check_refuses_a_directory_that_is_in_use(tmp_path: Path) -> None:
    (tmp_path / "notes.txt").touch()
    with pytest.raises(ss.ConfigError, match="is not empty"):
        ss.check_env("CartPole-v1", run=tmp_path)


@pytest.mark.parametrize(
    "options",
    [
        {"replay.kind": "prioritized"},
        {"rule.quorum": 1},
        {"pool.share": 0.5},
        {"net.units": 8},
        {"network": Separate, "net.hidden": [64, 64]},
    ],
    ids=lambda options: list(options)[-1],
)
def test_a_default_value_is_refused_where_the_option_cannot_act(options: dict[str, Any]) -> None:
    assert try_training(DISCRETE | options).startswith(f"{list(options)[-1]}: ")


@pytest.mark.trains
def test_a_default_value_without_effect_is_named_also_on_resuming(tmp_path: Path) -> None:
    run = ss.train(run=tmp_path / "run", net={"core_size": 64}, **DISCRETE)
    assert "net.core_size: 64 changes nothing" in (run.directory / "log.jsonl").read_text()
    with pytest.raises(ss.ConfigError, match=r"replay\.capacity: 100000 is an option of"):
        ss.resume(run.directory, total_steps=10_000, replay={"capacity": 100_000})


def test_a_copied_configuration_and_values_that_turn_something_off_ask_for_nothing() -> None:
    run = run_from_dict({"algorithm": "ppo", "workers": 1})
    whole = flatten_options(run_to_dict(run))
    section = {name: value for name, value in whole.items() if name.startswith("replay.")}
    off = {"replay.hindsight": "none", "hierarchy.every": 0, "split.inference": "local", "split.schedule": None}
    for stated in (whole, section, off):
        assert not list_explicit_options(stated)
    with pytest.raises(ss.ConfigError, match=r"replay\.batch"):
        check_run(run, list_explicit_options({"replay.batch": 64}))


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("arguments", "ending"),
    [
        (DISCRETE | {"algorithm": "dqn", "replay.burn_in": 2}, "; use net.core: lstm"),
        (CONTINUOUS | {"replay.burn_in": 2}, "recurrent networks; leave out replay.burn_in"),
        (GOALS | {"replay.burn_in": 2}, "recurrent networks; leave out replay.burn_in"),
        (CONTINUOUS | {"compress": "int8"}, "this run cannot have update: server; leave out compress"),
        (DISCRETE | {"network": Separate, "net.core": "lstm"}, "give that as torso="),
        (DISCRETE | {"algorithm": "lqr"}, "; use ppo"),
        (DISCRETE | {"net.critic": "separate", "net.core": "lstm"}, "use shared, or net.torso mlp with net.core none"),
    ],
    ids=["kept", "by the algorithm", "by a feature", "prerequisite", "torso", "algorithm", "two"],
)
def test_the_advice_of_a_refusal_is_accepted(arguments: dict[str, Any], ending: str) -> None:
    refusal = try_checking(arguments)
    assert refusal.endswith(ending)
    calls = list_advised_calls(refusal, arguments)
    assert calls
    assert [try_checking(call) for call in calls] == [TRAINS] * len(calls)


@pytest.mark.trains
def test_a_refusal_names_a_second_fault_that_its_advice_would_meet() -> None:
    refusal = try_training(DISCRETE | {"algorithm": "lqr", "net.lags": 4})
    assert "; use ppo. Besides, net.lags: 4 is for the small policy" in refusal


def list_advice_of_warnings() -> list[str]:
    """List the texts of the watch and of the session's alarms that name a flag."""
    package = ROOT / "src/slipstream"
    files = [package / "watch" / f"{name}.py" for name in ("health", "budget", "wrong_behaviour")]
    nodes = (node for file in [*files, package / "training/session/plan_alarm.py"] for node in ast.walk(parse(file)))
    texts = (node.value for node in nodes if isinstance(node, ast.Constant) and isinstance(node.value, str))
    return [text for text in texts if re.search(r"--[a-z]", text)]


def parse(file: Path) -> ast.Module:
    return ast.parse(file.read_text(encoding="utf-8"))


@pytest.mark.heavy
@pytest.mark.exhaustive(keep=1)
@pytest.mark.parametrize(
    "cell",
    [
        Cell("HER", "built in", "dqn"),
        Cell("HER", "own", "a3c"),
        Cell("hierarchy", "built in", "sac"),
        Cell("none", "torso", "impala"),
        Cell("none", "built in", "cmaes"),
    ],
    ids=str,
)
def test_the_advice_of_every_warning_is_accepted(cell: Cell) -> None:
    arguments = cell.make_arguments()
    run = run_from_dict(ss.check_env(**arguments).config)
    causes = list_causes_of_no_progress(run, None, is_sparse=True)
    texts = [*select_advice(run, list_advice_of_warnings()), *(cause.partition("(try ")[2] for cause in causes)]
    advised = {str(options): options for text in texts if (options := read_advised_options(text, run))}
    assert len(advised) >= 3
    for options in advised.values():
        assert try_checking(arguments | options) == TRAINS, options


def test_a_warning_leaves_out_what_the_run_would_refuse() -> None:
    ppo, sac, cmaes = (run_from_dict({"algorithm": name, "workers": 1}) for name in ("ppo", "sac", "cmaes"))
    gap = partial(explain_evaluation_gap, [0.0] * 10, [14.0, 16.0] * 10, 0)
    assert "--net.core lstm" in gap(ppo)
    assert "--net.core" not in gap(sac)
    explode = partial(check_gradient, [{"gradient_norm": 1.0}] * 20, [{"gradient_norm": 200.0}] * 10)
    assert explode(ppo).endswith("set --algo.max-gradient-norm, or scale rewards (--normalize-rewards)")
    assert "--" not in explode(cmaes)
