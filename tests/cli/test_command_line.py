"""The `slipstream` command: answers, refusals, and what it prints where."""

from __future__ import annotations

import dataclasses
import json
import os
import re
import threading
import tomllib
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import yaml
from harness import Outcome, command, environment, finish, start

import slipstream as ss
from slipstream.cli import main as cli
from slipstream.cli.train_options import train_options
from slipstream.config.files import run_from_dict
from slipstream.config.registry import list_built_in_names

ROOT = Path(__file__).parents[2]
TINY = ("--workers", "1", "--copies", "2", "--algo.rollout-steps", "5", "--backend", "thread", "--show", "none")


def do(*arguments: object) -> int:
    """Carry out a command in this process."""
    try:
        return cli.run([str(a) for a in arguments])
    except SystemExit as e:
        return int(e.code or 0)


@pytest.fixture
def here(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    return tmp_path


@pytest.mark.trains
def test_json_of_every_command(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    """One object on standard output and nothing else there."""
    run = tmp_path / "r"
    done = command("train", "CartPole-v1", "--workers", 1, "--total-steps", 3000, "--run", run, "--json")
    assert done.code == 0, done
    assert done.json["steps"] >= 3000
    assert done.json["run"] == str(run)

    def said(*arguments: object) -> Any:
        assert do(*arguments, "--json") == 0
        return strict(capfd.readouterr().out)

    assert said("resume", run, "--total-steps", 4000)["steps"] >= 4000
    evaluated = said("eval", run, "--episodes", 3)
    assert evaluated["episodes"] == len(evaluated["returns"]) == 3
    assert said("replay", run)["identical"] is True


@pytest.mark.guarantee
@pytest.mark.parametrize("before", [(), ("--show", "none")])
def test_resume_says_how_it_is_used(before: tuple[str, ...], capfd: pytest.CaptureFixture[str]) -> None:
    assert do("resume", *before, "--help") == 0
    assert "slipstream resume RUN --total-steps" in capfd.readouterr().out


LOUD = """
import os
import gymnasium as gym

os.write(1, b"build time\\n")  # as simulators written in C do

class Loud(gym.envs.classic_control.CartPoleEnv):
    def __init__(self):
        print("hello")
        super().__init__()

gym.register("Loud-v0", entry_point=Loud, max_episode_steps=50)
"""


@pytest.mark.trains
def test_what_environments_print_is_not_among_json(tmp_path: Path) -> None:
    (tmp_path / "loud.py").write_text(LOUD)
    options = ("--workers", 1, "--total-steps", 200, "--run", tmp_path / "r", "--json")
    done = finish(start("train", "loud:Loud-v0", *options, cwd=tmp_path))
    assert done.code == 0, done
    assert strict(done.out)["steps"] >= 200
    assert "build time" in done.err


@pytest.mark.slow
def test_evaluation_computes_with_one_thread(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Several would wait for each other: five times as long on a machine that trains meanwhile."""
    monkeypatch.setenv("OMP_NUM_THREADS", "2")
    run = tmp_path / "r"
    ss.train("bad_envs:Bad-v0", env_kwargs={"fault": "report"}, workers=1, total_steps=20, run=run, show="none")
    done = finish(start("eval", run, "--episodes", 2))  # not forked: the variable is read when torch is loaded
    assert set(re.findall(r"torch threads: \d+", done.out)) == {"torch threads: 1"}, done


def strict(text: str) -> Any:
    assert text.count("\n") == 1

    def refuse(word: str) -> None:
        raise AssertionError(word)

    return json.loads(text, parse_constant=refuse)


@pytest.mark.trains
@pytest.mark.parametrize("steps", [0, 1])
def test_json_of_a_run_without_an_episode(steps: int, here: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """A budget of nothing, or smaller than a rollout: no NaN, and the overshoot is told."""
    assert do("train", "Acrobot-v1", *TINY, "--total-steps", steps, "--run", "r", "--json") == 0
    summary = strict(capsys.readouterr().out)
    assert summary["steps"] == (0 if steps == 0 else 10)
    assert summary["steps_asked"] == steps
    assert summary["mean_return"] is None
    assert do("replay", "r", "--json") == 0
    assert strict(capsys.readouterr().out)["steps"] == summary["steps"]
    assert do("train", "Acrobot-v1", *TINY, "--total-steps", steps, "--run", "plain") == 0
    text = capsys.readouterr().out
    assert "no episode has ended yet" in text
    assert ("over the budget" in text) == (steps == 1)


@pytest.mark.heavy
def test_json_of_the_lists(capsys: pytest.CaptureFixture[str]) -> None:
    assert do("envs", "cartpole", "--json") == 0
    assert "CartPole-v1" in [e["id"] for e in strict(capsys.readouterr().out)["environments"]]
    assert do("algos", "--json") == 0
    found = strict(capsys.readouterr().out)
    assert set(found["rules"]) >= {"lock", "hogwild", "sync"}
    assert "a3c" in found["algorithms"]
    assert do("doctor", "--json") == 0
    assert strict(capsys.readouterr().out)["ok"] is True
    for name in ("envs", "algos", "doctor"):
        assert do(name) == 0
        assert capsys.readouterr().out


@pytest.mark.parametrize(
    ("text", "ok", "words"),
    [
        ("flags\t\t: fpu avx512_bf16 amx_bf16 amx_tile\n", True, "amx_bf16, avx512_bf16"),
        ("Features\t: fp asimd bf16\n", True, "(bf16)"),
        ("flags\t\t: fpu avx512f\nbugs\t: avx512_bf16\n", False, "neither amx_bf16 nor avx512_bf16"),
        (None, False, "does not report"),
    ],
)
@pytest.mark.heavy
def test_doctor_says_whether_bfloat16_pays(
    text: str | None, ok: bool, words: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    from slipstream.algos.a3c import Hyperparameters
    from slipstream.config import machine
    from slipstream.config.run import Run
    from slipstream.planning.completion import complete_run
    from slipstream.tools import doctor

    if text is not None:
        (tmp_path / "cpuinfo").write_text(text)
    monkeypatch.setattr(machine, "CPUINFO", tmp_path / "cpuinfo")
    (line,) = [c for c in doctor.examine() if c["name"] == "bfloat16"]
    assert (line["ok"], line["needed"]) == (ok, False)
    assert words in line["text"]
    run = Run(precision="auto", algo=Hyperparameters())
    assert complete_run(run).precision == "float32"
    for large in (replace(run, net=replace(run.net, torso="nature")), replace(run, copies=1_024)):
        assert complete_run(large).precision == ("bfloat16" if ok else "float32")


def test_doctor_knows_every_extra() -> None:
    from slipstream.tools import doctor

    extras = set(tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]) - {
        "dev",
        "docs",
        "compare",  # it installs nothing
    }
    assert {c["name"].removeprefix("extra ") for c in doctor.examine() if c["name"].startswith("extra ")} == extras


# -- refusals: exit code 2, a sentence that names the right thing, nothing started ---------------------


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (["train", "CartPole-v1", "--algo.learning-rte", "1"], ["learning-rate"]),
        (["train", "NoSuchEnv-v1"], ["NoSuchEnv-v1"]),
        (["compare", "openspiel:tic_tac_to"], ["Did you mean", "openspiel:tic_tac_toe"]),
        (["train", "CartPole-v1", "--update", "lok"], ["lok", "lock"]),
        (["eval", "nowhere"], ["nowhere"]),
    ],
)
def test_invalid_request(arguments: list[str], words: list[str], tmp_path: Path) -> None:
    done = command(*arguments, cwd=tmp_path)
    assert done.code == 2
    assert done.out == ""
    assert "Traceback" not in done.err
    assert "\x1b" not in done.err
    for word in words:
        assert word in done.err
    assert not list(tmp_path.iterdir())


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (["trian", "CartPole-v1"], ["'train'"]),
        (["train"], ["which environment"]),
        (["train", "CartPol-v1"], ["CartPole-v1"]),
        (["train", "CartPole-v7"], ["CartPole"]),
        (["train", "no_such_module:Thing-v0"], ["no_such_module"]),
        (["train", "CartPole-v1", "--update", "hogwyld"], ["hogwild"]),
        (["train", "CartPole-v1", "--algorithm", "a3d"], ["a3c"]),
        (["train", "CartPole-v1", "--algo", "a3d"], ["a3c"]),
        (["train", "CartPole-v1", "--backend", "threads"], ["thread"]),
        (["train", "CartPole-v1", "--workers", "-1"], ["workers"]),
        (["train", "CartPole-v1", "--workers", "many"], ["many"]),
        (["train", "CartPole-v1", "--workers", "2000"], ["1024"]),
        (["train", "CartPole-v1", "--total-steps", "-5"], ["total_steps"]),
        (["train", "CartPole-v1", "--copies", "0"], ["copies"]),
        (["train", "CartPole-v1", "--algo.gamma", "1.5"], ["algo.gamma"]),
        (["train", "CartPole-v1", "--algo.rollout-steps", "0"], ["algo.rollout_steps"]),
        (["train", "CartPole-v1", "--limits.hang-seconds", "-1"], ["hang_seconds"]),
        (["train", "CartPole-v1", "--check-reads", "--update", "hogwild"], ["check_reads", "hogwild"]),
        (["train", "CartPole-v1", "--record", "maybe"], ["maybe"]),
        (["train", "CartPole-v1", "--record=perhaps"], ["record", "perhaps"]),
        (["train", "CartPole-v1", "--config", "nowhere.yaml"], ["nowhere.yaml"]),
        (["train", "--config", "typo.yaml"], ["algo.learning_rte", "algo.learning_rate"]),
        (["train", "--config", "list.yaml"], ["list.yaml"]),
        (["train", "--config", "broken.yaml"], ["broken.yaml", "YAML"]),
        (["train", "CartPole-v1", "--run", "used"], ["used", "slipstream resume used"]),
        (["train", "CartPole-v1", "--run", "typo.yaml"], ["typo.yaml"]),
        (["resume"], ["which run"]),
        (["resume", "--show", "none"], ["which run"]),
        (["resume", "used"], ["used"]),
        (["resume", "--show", "none", "used"], ["used: no run there"]),
        (["replay", "used"], ["used"]),
        (["eval", "used"], ["used"]),
        (["eval", "used", "--episodes", "0"], ["episodes"]),
        (["replay", "used", "--until", "3"], ["until-update"]),
    ],
)
def test_rejected(arguments: list[str], words: list[str], here: Path, capfd: pytest.CaptureFixture[str]) -> None:
    (here / "typo.yaml").write_text("env: CartPole-v1\nalgo: {learning_rte: 1}\n")
    (here / "list.yaml").write_text("- env\n")
    (here / "broken.yaml").write_text("env: [\n")
    (here / "used").mkdir()
    (here / "used" / "something").write_text("")
    before = sorted(p.name for p in here.rglob("*"))
    assert do(*arguments) == 2
    out, err = capfd.readouterr()
    assert out == ""
    assert "Traceback" not in err
    for word in words:
        assert word in err
    assert sorted(p.name for p in here.rglob("*")) == before


# -- options ------------------------------------------------------------------------------------------

FLAGS = (
    "record",
    "check-reads",
    "rule.staleness-scaling",
    "normalize-observations",
    "normalize-rewards",
    "watch.tensorboard",
    "algo.normalize-advantages",
    "algo.fresh-gradients",
    "trace",
    "net.centre",
    "unit-invariant",
    "seed-globals",
    "action-masks",
    "only-mask-method",
)
# one takes long, the others are for other algorithms or environments: they are only parsed
PARSED = (
    "fixed-task",
    "verdict",
    "stress",
    "kernels",
    "net.background",
    "net.sparse",
    "net.is-own-recurrent",
    "is-behind-vec-normalize",
    "compile",
    "agent-id",
    "replay.moved",
    "replay.filtered",
    "hierarchy.frozen",
    "net.relative-goals",
    "replay.throttle",
    "net.orthogonal",
    "net.ordered",
    "net.base",
    "measured.keep-workers",
    "measured.one-per-process",
    "measured.has-one-seed",
    "residual.races-gains",
)


def test_every_flag_is_tried_here() -> None:
    def flags(value: Any, where: str = "") -> set[str]:
        found = set()
        for f in dataclasses.fields(value):
            inner = getattr(value, f.name)
            if isinstance(inner, bool):
                found.add(f"{where}{f.name}".replace("_", "-"))
            elif dataclasses.is_dataclass(inner):
                found |= flags(inner, f"{where}{f.name}.")
        return found

    assert flags(run_from_dict({"compile": False})) == {*FLAGS, *PARSED}


@pytest.mark.trains
@pytest.mark.exhaustive(keep=2)
@pytest.mark.parametrize("word", ["false", "False", "no", "0", "true", "True", "yes", "1"])
def test_flags_with_a_word(word: str, here: Path) -> None:
    """`--flag False` means false."""
    given = [part for name in FLAGS for part in (f"--{name}", word)]
    assert do("train", "CartPole-v1", *TINY, "--total-steps", 0, "--run", "r", *given) == 0
    joined = [f"--{name}={word}" for name in FLAGS]
    assert do("train", "CartPole-v1", *TINY, "--total-steps", 0, "--run", "joined", *joined) == 0
    for place in ("r", "joined"):
        found = yaml.safe_load((here / place / "config.yaml").read_text())
        for name in FLAGS:
            value: Any = found
            for key in name.replace("-", "_").split("."):
                value = value[key]
            assert value is (word.lower() in ("true", "yes", "1")), name


@pytest.mark.heavy
@pytest.mark.exhaustive(keep=2)
@pytest.mark.parametrize("name", PARSED)
def test_flags_that_are_only_parsed(name: str) -> None:
    for word, meant in [("false", False), ("no", False), ("0", False), ("true", True), ("yes", True)]:
        for given in ((f"--{name}", word), (f"--{name}={word}",)):
            value: Any = train_options(["CartPole-v1", *given])[0]
            for key in name.replace("-", "_").split("."):
                value = getattr(value, key)
            assert value is meant, given


@pytest.mark.parametrize("name", FLAGS)
def test_flag_with_nonsense(name: str, here: Path, capfd: pytest.CaptureFixture[str]) -> None:
    assert do("train", "CartPole-v1", *TINY, "--total-steps", 0, f"--{name}", "maybe") == 2
    assert "maybe" in capfd.readouterr().err
    assert not list(here.iterdir())


@pytest.mark.trains
def test_configuration_runs_again(here: Path) -> None:
    """The file in the run directory makes the same run; options go over it."""
    options = (
        "--total-steps",
        2000,
        "--seed",
        5,
        "--algo.learning-rate",
        2e-3,
        "--normalize-rewards",
        "--net.hidden",
        8,
        4,
    )
    assert do("train", "CartPole-v1", *TINY, *options, "--run", "first") == 0
    assert do("train", "--config", "first/config.yaml", "--run", "second", "--show", "none") == 0
    assert (here / "first" / "config.yaml").read_text() == (here / "second" / "config.yaml").read_text()
    first, second = Outcome(here / "first").state, Outcome(here / "second").state
    assert first["weights_checksum"] == second["weights_checksum"]
    assert first["steps"] == second["steps"] >= 2000
    assert do("train", "--config", "first/config.yaml", "--run", "third", "--show", "none", "--seed", 6) == 0
    third = Outcome(here / "third").state
    assert third["config"] == {**first["config"], "seed": 6}
    assert third["weights_checksum"] != first["weights_checksum"]


# -- output -------------------------------------------------------------------------------------------


@pytest.mark.trains
def test_plain_lines_in_a_pipe(tmp_path: Path) -> None:
    """No control characters, however large a terminal the environment promises."""
    done = command("train", "CartPole-v1", "--workers", 2, "--total-steps", 5000, cwd=tmp_path, timeout=60)
    assert done.code == 0, done
    assert done.err == ""
    assert not re.search(r"[\x00-\x09\x0b-\x1f\x7f]", done.out)
    lines = done.out.splitlines()
    assert lines[0].startswith("run runs/CartPole-v1-a3c-")
    assert any(line.startswith("steps ") for line in lines)
    assert sum(line.startswith("next ") for line in lines) == 1
    (run,) = (tmp_path / "runs").iterdir()
    assert f"run: runs/{run.name}" in lines
    assert {"config.yaml", "metrics.jsonl", "log.jsonl", "schedule.bin", "checkpoints"} <= set(os.listdir(run))


@pytest.mark.exhaustive(keep=1)
@pytest.mark.parametrize(("reader", "lines"), [("head -1", 1), ("true", 0)])
def test_reader_that_goes_away(reader: str, lines: int, tmp_path: Path) -> None:
    """`slipstream envs | head -1` is no error, nor is a reader that has gone before anything is written."""
    import subprocess
    import sys

    script = f'set -o pipefail; "{sys.executable}" -m slipstream envs | {reader}'
    done = subprocess.run(
        ["bash", "-c", script], capture_output=True, text=True, env=environment(), check=False, cwd=tmp_path
    )
    assert done.returncode == 0
    assert done.stderr == ""
    assert len(done.stdout.splitlines()) == lines


@pytest.mark.trains
def test_runs_of_one_second_have_their_own_directories(here: Path) -> None:
    start = threading.Barrier(4)

    def train_at_once(_: int) -> ss.Result:
        start.wait()
        settings: dict[str, Any] = {"workers": 1, "copies": 1, "backend": "thread", "show": "none", "record": False}
        return ss.train("CartPole-v1", total_steps=0, **settings)

    with ThreadPoolExecutor(4) as threads:
        results = list(threads.map(train_at_once, range(4)))
    assert len({r.directory for r in results}) == 4
    assert len(list((here / "runs").iterdir())) == 4


def test_help_fits_one_screen_and_names_every_algorithm(capsys: pytest.CaptureFixture[str]) -> None:
    assert do("train", "--help") == 0
    text = capsys.readouterr().out
    assert len(text.splitlines()) <= 24
    assert all(re.search(rf"\b{name}\b", text) for name in list_built_in_names("algorithm"))


def test_help_of_a_group_has_the_values_of_the_algorithm(capsys: pytest.CaptureFixture[str]) -> None:
    assert do("train", "Pendulum-v1", "--algo", "sac", "--help", "algo") == 0
    text = capsys.readouterr().out
    assert "--algo.tau" in text
    assert "--algo.clip-range" not in text
    assert "--net.hidden" not in text
    assert do("train", "--help", "nett") == 2
    assert "net" in capsys.readouterr().err


@pytest.mark.trains
def test_aliases_set_their_options(here: Path, capsys: pytest.CaptureFixture[str]) -> None:
    common = ("CartPole-v1", "--backend", "thread", "--show", "none", "--num-workers", 1, "--total-timesteps", 50)
    assert do("train", *common, "--num-envs", 3, "--run", "a") == 0
    stored = yaml.safe_load((here / "a/config.yaml").read_text())
    assert (stored["workers"], stored["copies"], stored["total_steps"]) == (1, 3, 50)
    with pytest.raises(ss.ConfigError, match="num_envs: is another name of copies"):
        ss.train("CartPole-v1", num_envs=2, copies=3)


def test_an_option_that_is_gone_is_to_be_left_out(tmp_path: Path) -> None:
    (file := tmp_path / "mine.yaml").write_text("split: {double_buffer: false}\n")
    for words in (["--split.double-buffer"], ["--split.no-double-buffer"], ["--config", file]):
        with pytest.raises(ss.ConfigError, match=r"split\.double_buffer: this option is gone; leave it out"):
            train_options(["CartPole-v1", *map(str, words)])
