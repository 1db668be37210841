"""A run as data: YAML there and back, and errors that name the option, its value and the nearest valid one."""

from __future__ import annotations

import dataclasses
import fnmatch
import os
import types
import typing
from pathlib import Path
from typing import Any, Literal

import gymnasium as gym
import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

import slipstream.envs.builtin.hidden_cartpole  # noqa: F401  (registers our environments)
from slipstream.cli.train_options import train_options
from slipstream.config import presets as preset
from slipstream.config.files import list_differences, load_config, run_from_dict, run_to_dict, save_config
from slipstream.config.formats.yaml_files import read_yaml
from slipstream.config.options import Limits, Net, Watch
from slipstream.config.presets import find_preset, find_preset_for_options
from slipstream.config.reference import read_field_docs
from slipstream.config.registry import find_rule, get_hyperparameter_class, import_file, list_built_in_names
from slipstream.config.request import expand_aliases
from slipstream.config.run import Run
from slipstream.config.values import KWARGS, nest_options
from slipstream.envs.families.board_games import rows as board_games
from slipstream.envs.families.gym import find
from slipstream.envs.families.multi_agent import pettingzoo_envs
from slipstream.envs.families.traffic import scenes
from slipstream.errors import ConfigError, SlipstreamError, nearest, unknown
from slipstream.nets.kernels.definitions import PACKAGE
from slipstream.planning import completion
from slipstream.planning.completion import complete_run


def other(hint: Any, value: Any) -> Any:
    """A valid value of the same type that is not `value`."""
    origin, args = typing.get_origin(hint), typing.get_args(hint)
    if origin is Literal:
        return next(a for a in args if a != value)
    if origin in (typing.Union, types.UnionType):
        return other(next(a for a in reversed(args) if a is not type(None)), value)
    if origin is tuple:
        return (*(value or ()), other(args[0], value[-1] if value else None))
    if origin is dict:
        return {"size": 3, "inner": {"a": [1, 2.5], "b": None}, "name": "x"}
    return {bool: lambda: not value, int: lambda: (value or 0) + 1, str: lambda: "other"}.get(
        hint, lambda: 0.0625 + (value or 0.0) / 2
    )()


def fields(base: Any, where: str = "") -> list[tuple[str, Any]]:
    """Every option of a run, as (dotted name, another valid value)."""
    hints, found = typing.get_type_hints(type(base)), []
    for f in dataclasses.fields(base):
        value = getattr(base, f.name)
        if dataclasses.is_dataclass(value):
            found += fields(value, f"{where}{f.name}.")
        elif f.name != "algorithm":
            found.append((where + f.name, other(hints[f.name], value)))
    return found


FIELDS = fields(run_from_dict({}))


def get(run: Any, name: str) -> Any:
    for part in name.split("."):
        run = getattr(run, part)
    return run


def test_a_configuration_is_replaced_whole(tmp_path: Path) -> None:
    """Who reads while it is written, as a population does its members', sees the old one; so does a crash."""
    file = tmp_path / "run.yaml"
    save_config(complete_run(run_from_dict({"workers": 1})), file)
    old = file.read_text(encoding="utf-8")
    with file.open(encoding="utf-8") as reading:
        save_config(complete_run(run_from_dict({"workers": 2})), file)
        assert reading.read() == old
    assert load_config(file).workers == 2
    assert list(tmp_path.iterdir()) == [file]


@pytest.mark.heavy
@pytest.mark.parametrize(("name", "value"), FIELDS, ids=[n for n, _ in FIELDS])
def test_every_option_survives_yaml(tmp_path, name, value):
    run = run_from_dict(nest_options({name: value}))
    assert get(run, name) == value
    assert type(get(run, name)) is type(value)
    assert get(run_from_dict({}), name) != value
    save_config(run, tmp_path / "run.yaml")
    assert load_config(tmp_path / "run.yaml") == run
    assert [line.split(":")[0] for line in list_differences(run_from_dict({}), run)] == [name]


def test_all_options_at_once_survive_yaml(tmp_path):
    assert len(FIELDS) > 40
    run = run_from_dict(nest_options(dict(FIELDS)))
    save_config(run, tmp_path / "run.yaml")
    assert load_config(tmp_path / "run.yaml") == run
    assert len(list_differences(run_from_dict({}), run)) == len(FIELDS)
    assert list_differences(run, run) == []
    assert run_from_dict(run_to_dict(run)) == run


def test_a_newer_format_is_rejected(tmp_path):
    save_config(run_from_dict({}), tmp_path / "run.yaml")
    text = (tmp_path / "run.yaml").read_text()
    assert "format: 6" in text
    (tmp_path / "run.yaml").write_text(text.replace("format: 6", "format: 7"))
    with pytest.raises(ConfigError, match=r"format 7.* reads up to 6"):
        load_config(tmp_path / "run.yaml")


def test_every_option_has_a_line_of_documentation():
    for kind in (Run, Net, Limits, Watch, get_hyperparameter_class("a3c")):
        for f in dataclasses.fields(kind):
            assert read_field_docs(kind).get(f.name), f"{kind.__name__}.{f.name}"


def test_a_part_of_a_file_is_laid_over_the_base():
    base = run_from_dict({"seed": 5, "algo": {"gamma": 0.5}})
    run = run_from_dict({"algo": {"entropy": 0.25}}, base)
    assert (run.seed, run.algo.gamma, run.algo.entropy) == (5, 0.5, 0.25)
    assert list_differences(base, run) == ["algo.entropy: 0.01 -> 0.25"]
    assert base.algo.entropy == 0.01


@pytest.mark.parametrize(
    ("values", "said"),
    [
        ({"totl_steps": 5}, "total_steps"),
        ({"algo": {"learning_rte": 1}}, "algo.learning_rate"),
        ({"algo": {"learning-rte": 1}}, "algo.learning_rate"),
        ({"net": {"hiden": [3]}}, "net.hidden"),
        ({"limits": {"max_restart": 5}}, "limits.max_restarts"),
        ({"watch": {"tensorbord": True}}, "watch.tensorboard"),
        ({"algorithm": "a4c"}, "a3c"),
        ({"net": {"core": "lstn"}}, "lstm"),
        ({"algo": {"optimizer": "adan"}}, "adam"),
        ({"backend": "threads"}, "thread"),
        ({"workers": "atuo"}, "auto"),
        ({7: 1}, "7"),
    ],
)
def test_an_unknown_name_is_rejected_with_the_nearest(values, said):
    with pytest.raises(ConfigError) as e:
        run_from_dict(values)
    assert said in str(e.value)
    assert e.value.exit_code == 2


@pytest.mark.parametrize("name", [n for n, _ in FIELDS if not n.endswith(KWARGS)])
def test_a_value_of_the_wrong_type_is_rejected_by_name(name):
    with pytest.raises(ConfigError, match=name.replace(".", r"\.")):
        run_from_dict(nest_options({name: ["x", {}]}))
    with pytest.raises(ConfigError, match=name.replace(".", r"\.")):
        run_from_dict(nest_options({name: {"a": 1}}))


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("seed", 1.5),
        ("seed", True),
        ("seed", "1st"),
        ("seed", None),
        ("total_steps", float("inf")),
        ("total_steps", float("nan")),
        ("record", 1),
        ("record", "maybe"),
        ("record", None),
        ("algo.gamma", "x"),
        ("algo.gamma", True),
        ("algo.gamma", None),
        ("env", 3),
        ("env", None),
        ("env_kwargs", [1]),
        ("env_kwargs", "a"),
        ("net", "mlp"),
        ("algo", None),
        ("net.hidden", 64),
        ("net.hidden", "64"),
        ("net.hidden", [1.5]),
        ("target_return", "high"),
        ("algorithm", 3),
        ("algorithm", ["a3c"]),
        ("workers", True),
    ],
)
def test_nothing_is_converted_by_accident(name, value):
    with pytest.raises(ConfigError, match=name.split(".")[-1]):
        run_from_dict(nest_options({name: value}))


@pytest.mark.parametrize(
    ("name", "given_", "got"),
    [
        ("seed", 3.0, 3),
        ("algo.learning_rate", "1e-3", 1e-3),  # YAML reads it as text
        ("algo.learning_rate", 1, 1.0),
        ("target_return", None, None),
        ("target_return", 475, 475.0),
        ("workers", "auto", "auto"),
        ("net.hidden", [], ()),
        ("net.hidden", [8, 8.0], (8, 8)),
    ],
)
def test_what_yaml_writes_otherwise_is_understood(name, given_, got):
    value = get(run_from_dict(nest_options({name: given_})), name)
    assert value == got
    assert type(value) is type(got)


def test_dashes_are_underscores():
    assert run_from_dict({"total-steps": 9, "algo": {"learning-rate": 0.5}}).total_steps == 9


@pytest.mark.parametrize(
    ("values", "said"),
    [
        ({"update": "hogwild", "check_reads": True}, ["check_reads", "hogwild", "lock"]),
        ({"update": "lok"}, ["update", "lok", "'lock'"]),
        ({"net.core": "lstm", "net.critic": "separate"}, ["net.critic", "separate", "shared"]),
        ({"net.torso": "my.Torso", "net.critic": "separate"}, ["net.critic"]),
        ({"net.hidden": [4, 0]}, ["net.hidden"]),
        ({"net.core_size": 0}, ["net.core_size", "0"]),
        ({"copies": 0}, ["copies", "0", "1"]),
        ({"workers": -1}, ["workers", "-1"]),
        ({"workers": 100_000}, ["workers", "1024"]),
        ({"total_steps": -1}, ["total_steps"]),
        ({"reward_scale": 0.0}, ["reward_scale", "0.0"]),
        ({"reward_scale": float("nan")}, ["reward_scale", "nan"]),
        ({"target_window": 0}, ["target_window"]),
        ({"seed": -1}, ["seed"]),
        ({"limits.hang_seconds": -1}, ["hang_seconds"]),
        ({"limits.hang_seconds": float("nan")}, ["hang_seconds"]),
        ({"watch.every": -0.5}, ["every"]),
        ({"algo.gamma": 1.5}, ["algo.gamma", "1.5"]),
        ({"algo.gamma": float("nan")}, ["algo.gamma"]),
        ({"algo.gae_lambda": -0.1}, ["algo.gae_lambda"]),
        ({"algo.rmsprop_decay": 2}, ["algo.rmsprop_decay"]),
        ({"algo.learning_rate": -1e-3}, ["algo.learning_rate", "-0.001"]),
        ({"algo.learning_rate": float("nan")}, ["algo.learning_rate"]),
        ({"algo.rollout_steps": 0}, ["algo.rollout_steps"]),
        ({"algo.max_gradient_norm": -1}, ["algo.max_gradient_norm"]),
        ({"algo.schedule_steps": -1}, ["algo.schedule_steps"]),
    ],
)
def test_contradictions_and_ranges_are_checked_in_one_place(values, said):
    with pytest.raises(ConfigError) as e:
        complete_run(run_from_dict(nest_options(values)))
    for word in said:
        assert word in str(e.value)


def test_a_checked_run_knows_its_number_of_workers(monkeypatch):
    monkeypatch.setattr(completion, "count_usable_cores", lambda: 3)
    assert complete_run(run_from_dict({})).workers == 3
    assert complete_run(run_from_dict({"workers": 5})).workers == 5
    assert complete_run(run_from_dict({"workers": "auto"})).workers == "auto"
    assert complete_run(run_from_dict({"total_steps": 0})).total_steps == 0


@pytest.mark.parametrize(("cores", "options", "learners"), [(8, {}, 2), (1, {}, 1), (8, {"population": 2}, 1)])
def test_a_checked_run_knows_its_number_of_learners(monkeypatch, cores, options, learners):
    monkeypatch.setattr(completion, "count_usable_cores", lambda: cores)
    sac = run_from_dict({"env": "Pendulum-v1", **find_preset("Pendulum-v1", "sac"), **options})
    assert sac.replay.learners == 0
    assert complete_run(sac).replay.learners == learners
    chosen = run_from_dict({"replay": {"learners": 3}}, sac)
    assert complete_run(chosen).replay.learners == 3


def test_dotted_names_become_nested():
    assert nest_options({"a": 1, "algo.gamma": 0.9, "algo.entropy": 0.1}) == {
        "a": 1,
        "algo": {"gamma": 0.9, "entropy": 0.1},
    }
    assert nest_options({"algo": {"gamma": 0.9}, "algo.entropy": 0.1}) == {"algo": {"gamma": 0.9, "entropy": 0.1}}
    assert nest_options({"algo.entropy": 0.1, "algo": {"gamma": 0.9}}) == {"algo": {"gamma": 0.9, "entropy": 0.1}}
    assert nest_options({"env_kwargs": {"a.b": 1}}) == {"env_kwargs": {"a.b": 1}}  # the environment's own names
    assert nest_options({"env_kwargs.map": "4x4"}) == {"env_kwargs": {"map": "4x4"}}


def presets() -> list[str]:
    files = (PACKAGE / "config" / "presets").glob("*.yaml")
    return [i for f in files for ids in yaml.safe_load(f.read_text()) for i in str(ids).split()]


def test_the_bonus_of_a_preset_is_for_its_own_exploration_method():
    grid = "MiniGrid-DoorKey-8x8-v0"
    assert find_preset(grid)["explore_bonus"] == find_preset(grid, explore="counts")["explore_bonus"] == 0.02
    for way in ("rnd", "none"):
        assert "explore_bonus" not in find_preset(grid, explore=way)
        assert train_options([grid, "--explore", way])[0].explore_bonus == 0


def test_a2c_is_a3c_under_sync():
    asked = [
        train_options(["CartPole-v1", "--algo", "a2c"])[0],
        train_options(["CartPole-v1", "--algorithm=a2c", "--update", "sync"])[0],
        run_from_dict({"env": "CartPole-v1", **find_preset("CartPole-v1"), "algorithm": "a2c"}),
    ]
    assert [(run.algorithm, run.update) for run in asked] == [("a3c", "sync")] * 3
    assert expand_aliases({"algo": "a2c"}) == {"algorithm": "a3c", "update": "sync"}
    for refused in (
        lambda: train_options(["CartPole-v1", "--algo", "a2c", "--update", "lock"]),
        lambda: run_from_dict({"algorithm": "a2c", "update": "lock"}),
        lambda: expand_aliases({"algorithm": "a2c", "update": "lock"}),
    ):
        with pytest.raises(ConfigError, match="'lock' is incompatible with a2c"):
            refused()


def test_the_discount_of_a_preset_is_for_its_own_turns(monkeypatch):
    monkeypatch.setattr("slipstream.envs.registry.find", str)  # the mazes need not be installed
    maze = "PointMaze_Large-v3"
    own = find_preset(maze)
    gamma, every = own["algo"]["gamma"], own["hierarchy"]["every"]
    assert train_options([maze])[0].algo.gamma == find_preset(maze, every=every)["algo"]["gamma"] == gamma
    assert find_preset(maze, every=2 * every)["algo"]["gamma"] == pytest.approx(gamma**2, abs=1e-4)
    for each in ({"hierarchy": {"every": 0}}, {"hierarchy.every": 0}, {"hierarchy.every": 1}):  # each step is a turn
        assert find_preset_for_options(maze, None, each)["algo"]["gamma"] == pytest.approx(
            gamma ** (1 / every), abs=1e-4
        )
    assert train_options([maze, "--hierarchy.every", str(2 * every)])[0].algo.gamma < gamma
    assert train_options([maze, "--hierarchy.every=0", "--algo.gamma", "0.5"])[0].algo.gamma == 0.5
    assert find_preset("CartPole-v1", every=10) == find_preset("CartPole-v1")


@pytest.mark.parametrize("env", presets())
def test_presets_load_check_and_name_environments_that_exist(env):
    run = complete_run(run_from_dict({"env": env, **find_preset(env)}))
    assert run.env == env
    assert list_differences(run_from_dict({"env": env}), run)
    if "*" in env:
        if env.startswith(("ALE/", "*NoFrameskip")):
            find("ALE/Pong-v5")  # registers the games
        families = {
            "Fetch": "gymnasium_robotics",
            "PointMaze": "gymnasium_robotics",
            "AntMaze": "gymnasium_robotics",
            "Panda": "panda_gym",
            "MiniGrid": "minigrid",
            "BabyAI": "minigrid",
        }
        for start, package in families.items():
            if env.startswith(start):
                pytest.importorskip(package)
        assert env.endswith((".xml", ".gz", "cfg", "smax/*")) or any(fnmatch.fnmatchcase(k, env) for k in gym.registry)
    elif scenes.owns(env):
        assert env.removeprefix(scenes.PREFIX) in scenes.SCENES
        return
    elif board_games.owns(env):
        pytest.importorskip("pyspiel")
        board_games.load(env)
        return
    elif pettingzoo_envs.owns(env):
        pytest.importorskip("mpe2")
        pettingzoo_envs.find(env)
        return
    else:
        gym.spec(env)
    assert find_preset(f"module:{env}") == find_preset(env)


def test_a_preset_of_one_environment_goes_before_that_of_a_pattern(monkeypatch):
    monkeypatch.setattr(preset, "_load_presets", lambda: {"A*": {"seed": 1}, "Ab": {"seed": 2}})
    assert [find_preset(name) for name in ("Ab", "Ac", "b")] == [{"seed": 2}, {"seed": 1}, {}]
    assert find_preset("module:Ac") == {"seed": 1}


def test_nan_in_an_argument_is_no_difference():
    a, b = (Run(env_kwargs={"missing": [float("nan")]}) for _ in range(2))
    assert list_differences(a, b) == []


def test_no_preset_is_no_options():
    assert len(presets()) == len(set(presets())) > 0
    assert find_preset("NoSuchEnv-v1") == {}


@pytest.mark.parametrize(
    ("text", "said"), [("[1, 2]", "no options"), ("", "no options"), ("a: [", "not YAML"), ("seed: x", "seed")]
)
def test_a_file_that_is_no_configuration_is_named(tmp_path, text, said):
    file = tmp_path / "bad.yaml"
    file.write_text(text)
    with pytest.raises(ConfigError, match=said):
        load_config(file)
    with pytest.raises(ConfigError, match=r"gone\.yaml"):
        load_config(tmp_path / "gone.yaml")


def test_yaml_cannot_run_code(tmp_path):
    marker = tmp_path / "marker"
    (tmp_path / "run.yaml").write_text(f"!!python/object/apply:os.system ['touch {marker}']")
    with pytest.raises(ConfigError):
        load_config(tmp_path / "run.yaml")
    assert not marker.exists()


def test_packages_list_their_built_in_parts():
    assert {"lock", "hogwild", "sync"} <= set(list_built_in_names("update"))
    assert "a3c" in list_built_in_names("algorithm")
    with pytest.raises(ConfigError, match="'lock'"):
        find_rule("locked")


# -- errors ----------------------------------------------------------------------------------------


def test_the_nearest_name_comes_first_whatever_its_case():
    assert nearest("cartpole-v1", ["Acrobot-v1", "CartPole-v0", "CartPole-v1"])[0] == "CartPole-v1"
    assert nearest("zzz", ["lock", "sync"]) == []
    assert len(nearest("zzz", ["lock", "sync", "hogwild", "server"], cutoff=0.0)) == 3
    assert nearest("a", []) == []


def test_an_unknown_name_says_what_is_valid_unless_that_is_too_much():
    few, many = unknown("update", "lok", ["lock", "sync"]), unknown("env", "e1x", [f"e{i}" for i in range(50)])
    assert "Did you mean 'lock'?" in str(few)
    assert "lock, sync" in str(few)
    assert "Valid" not in str(many)
    assert isinstance(few, SlipstreamError)


WORDS = st.text("abcXYZ_-.0é\n", max_size=12)


@given(WORDS, st.lists(WORDS.filter(bool), max_size=20))
def test_any_name_gets_an_answer(name, valid):
    assert set(nearest(name, valid)) <= set(valid)
    assert repr(name) in str(unknown("x", name, valid))


def test_a_group_given_as_a_value_is_rejected_by_name():
    with pytest.raises(ConfigError, match=r"algo\.gamma: algo is given as 3 too"):
        nest_options({"algo": 3, "algo.gamma": 1})


@pytest.mark.heavy
@pytest.mark.parametrize("algorithm", [None, *list_built_in_names("algorithm")])
def test_every_preset_is_valid_for_every_algorithm(algorithm):
    files = sorted((PACKAGE / "config" / "presets").glob("*.yaml"))
    environments = [e for file in files for ids in yaml.safe_load(file.read_text()) for e in ids.split()]
    assert "LunarLander-v3" in environments
    for env in environments:
        made = run_from_dict({"env": env, **find_preset(env, algorithm)})
        complete_run(made)
        assert algorithm in (None, made.algorithm)


def test_value_based_algorithms_do_not_inherit_a_centralized_critic():
    env = "pettingzoo:mpe/simple_spread_v4"
    critics = [find_preset(env, name)["net"].get("critic") for name in ("a3c", "dqn", "nstep_q")]
    assert critics == ["central", None, None]


def test_a_preset_says_what_is_different_for_an_algorithm():
    a3c, ppo = (run_from_dict({"env": "CartPole-v1", **find_preset("CartPole-v1", a)}) for a in (None, "ppo"))
    assert (a3c.algorithm, a3c.algo.rollout_steps, a3c.copies) == ("a3c", 16, 8)
    assert (ppo.algorithm, ppo.algo.rollout_steps, ppo.copies, ppo.update) == ("ppo", 32, 4, "sync")
    assert ppo.target_return == a3c.target_return  # what is not different is the same
    assert a3c.reward_scale != ppo.reward_scale == 1  # but for what belongs to hyper-parameters
    other = run_from_dict({"env": "LunarLander-v3", **find_preset("LunarLander-v3", "a3c")})
    assert (other.algorithm, other.update, other.normalize_rewards) == ("a3c", "lock", True)
    assert find_preset("NoSuchEnv-v1", "ppo") == {"algorithm": "ppo"}


@pytest.mark.parametrize(
    ("options", "said"),
    [
        ({"replay": {"sequence": 32}}, r"replay\.sequence: 32 is an option of recurrent networks; use net\.core"),
        ({"replay": {"burn_in": 0}}, r"replay\.burn_in: 0 is an option of recurrent networks"),
        (
            {"net": {"core": "lstm"}, "replay": {"sequence": 2}},
            r"replay\.sequence: 2 is less than algo\.rollout_steps 4",
        ),
        ({"net": {"core": "lstm"}, "replay": {"batch": 40}}, r"replay\.batch: 40 transitions are not whole sequences"),
        ({"net": {"core": "lstm"}, "replay": {"burn_in": -1}}, r"replay\.burn_in: -1 is negative"),
        (
            {"net": {"core": "lstm"}, "replay": {"capacity": 2000, "burn_in": 200}},
            r"replay\.capacity: 2000 is too small",
        ),
    ],
)
def test_invalid_sequence_options_are_rejected(options, said):
    complete_run(run_from_dict({"algorithm": "dqn", "workers": 1, "net": {"core": "lstm"}}))
    with pytest.raises(ConfigError, match=said):
        complete_run(run_from_dict({"algorithm": "dqn", "workers": 1, **options}))


def test_a_mapping_may_take_in_another(tmp_path: Path) -> None:
    text = "deep: {a: &a {x: 1, y: 2}, b: &b {<<: *a, y: 3}}\nc: {<<: [*b, *a], x: 4}\n"
    (tmp_path / "run.yaml").write_text(text)
    found = read_yaml(tmp_path / "run.yaml")
    assert found == yaml.safe_load(text)
    assert found["c"] == {"x": 4, "y": 3}


@pytest.mark.parametrize(
    ("text", "cause"),
    [("b: {<<: {x: 1}, y: 2, Y: 3}", "twice"), ("b: {<<: 3}", "for merging"), ("seed: {{ seed }}", "unhashable key")],
)
def test_keys_that_cannot_be_are_rejected_with_their_line(text: str, cause: str, tmp_path: Path) -> None:
    (tmp_path / "run.yaml").write_text(f"env: CartPole-v1\n{text}\n")
    with pytest.raises(ConfigError, match=f"line 2.*{cause}"):
        read_yaml(tmp_path / "run.yaml")


def test_a_file_that_is_edited_within_a_second_is_read_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.dont_write_bytecode", False)
    monkeypatch.syspath_prepend(tmp_path)
    for gain in (55, 60):
        (tmp_path / "tuned.py").write_text(f"gain = {gain}")
        os.utime(tmp_path / "tuned.py", (0, 1e9 + gain / 100))
        assert import_file("base", str(tmp_path / "tuned.py")).gain == gain


def test_a_quoted_number_means_the_same() -> None:
    run = run_from_dict({"workers": "2", "total_steps": " 1e3"})
    assert (run.workers, run.total_steps) == (2, 1_000)
    with pytest.raises(ConfigError, match=r"Valid: auto\. A whole number is valid too"):
        run_from_dict({"workers": "two"})
    with pytest.raises(ConfigError, match=r"total_steps: '2\.5' is not int"):
        run_from_dict({"total_steps": "2.5"})


def test_a_choice_without_a_value_is_not_called_none() -> None:
    with pytest.raises(ConfigError, match=r"algo\.optimizer: has no value; leave it out, or give one of adam, "):
        run_from_dict({"algo": {"optimizer": None}})
