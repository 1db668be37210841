"""What a new user sees: the ending, the report and the notebook. Every command that they advise must work."""

from __future__ import annotations

import html
import json
import os
import re
import shlex
import shutil
import signal
import sys
from pathlib import Path
from typing import Any

import pytest

import slipstream as ss
from slipstream.cli import main as cli
from slipstream.policies.linear_weights import list_linear_weights
from slipstream.tools.report.returns import frame_returns
from slipstream.tools.report.run_files import read_run
from slipstream.tools.report.write import report
from slipstream.watch.budget import budget

pytestmark = pytest.mark.trains
OF_EXTRAS = ("onnx", "onnxruntime", "onnxscript", "matplotlib", "pandas", "pygame", "optuna", "ray")
DIAL = """
import time

import gymnasium as gym
import numpy as np

class Dial(gym.Env):
    observation_space = action_space = gym.spaces.Box(-1, 1, (1,))

    def __init__(self, seconds=0):
        self.seconds = seconds

    def reset(self, *, seed=None, options=None):
        super().reset(seed=seed)
        self.wanted, self.time = np.float32([self.np_random.uniform(-1, 1)]), 0
        return self.wanted, {}

    def step(self, action):
        self.time += 1
        if self.seconds:
            time.sleep(self.seconds)
        return self.wanted, -abs(float(action[0] - self.wanted[0])), False, self.time == 5, {}

def idle(obs):
    return 0 * obs

def exact(obs):
    return obs
"""


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("dial.py").write_text(DIAL)


def list_commands(printed: str, page: str) -> list[list[str]]:
    """List the distinct commands of a terminal and of a report."""
    found = re.findall(r"`(slipstream [^`]+)`", printed) + re.findall(r"^  (slipstream .*)$", printed, re.M)
    found += [html.unescape(re.sub("<[^>]+>", "", code)) for code in re.findall("<code>(.*?)</code>", page)]
    commands = [shlex.split(line)[1:] for line in dict.fromkeys(found) if line.startswith("slipstream ")]
    return commands


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "word"),
    [
        ("--against dial.py:idle --total-steps 6000", "won"),
        ("--base dial.py:exact --total-steps 2000 --time-budget 60s --algo cmaes", "lost|undecided"),
        ("--total-steps 1000 --no-verdict", "undecided"),
    ],
)
def test_advised_commands_work_without_extras(
    options: str, word: str, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in OF_EXTRAS:
        monkeypatch.setitem(sys.modules, name, None)
    assert cli.run(["train", "dial.py:Dial", "--run", "my run", *options.split()]) == 0
    printed = capsys.readouterr().out
    page = report(["my run"]).read_text(encoding="utf-8")
    assert re.search(f'class="outcome ({word})"', page)
    assert "<td>delivered</td>" not in page
    assert len(re.findall("^next ", printed, re.M)) == 1
    commands = list_commands(printed, page)
    assert any(words[0] == "export" for words in commands) == (word == "won")
    shutil.copytree("my run", "kept")
    for words in commands:
        assert cli.run(["2s" if each == "60s" else each for each in words]) == 0, (words, capsys.readouterr().err)
        shutil.rmtree("my run")
        shutil.copytree("kept", "my run")
    assert f"<td>{read_word(page)}</td>" in report(["my run", "kept"]).read_text(encoding="utf-8")


def read_word(page: str) -> str:
    return "not tested" if "was not tested" in page else re.findall(r'class="outcome (\w+)"', page)[0]


@pytest.mark.guarantee
@pytest.mark.skipif(sys.platform == "win32", reason="sends itself a signal")
def test_a_budget_after_ctrl_c_is_not_called_killed() -> None:
    sent = []

    def press_ctrl_c(*_: Any) -> None:
        if not sent:
            sent.append(os.kill(os.getpid(), signal.SIGINT))

    with pytest.raises(ss.Interrupted):
        ss.train("dial.py:Dial", time_budget=60, run="run", show="none", on_update=press_ctrl_c)
    run = read_run(Path("run"))
    assert (run.state, run.why) == ("interrupted", "stopped by SIGINT")
    assert list_commands("", report(["run"]).read_text(encoding="utf-8"))[-1] == ["resume", "run"]
    early = {"about": "", "series": [{"hue": 0, "x": [0, 1, 2, 3], "y": [-900, -12, -9, -8]}]}
    assert -30 < frame_returns(early, [run])["floor"] < -12


@pytest.mark.slow
@pytest.mark.parametrize("algorithm", ["cmaes", "mbpg"])
def test_a_slow_simulator_has_its_own_time(algorithm: str) -> None:
    options = {"env_kwargs": {"seconds": 0.003}, "workers": 2, "total_steps": 300, "verdict": False, "show": "none"}
    shares = budget(ss.train("dial.py:Dial", algorithm=algorithm, **options))["workers"][0]["shares"]
    assert 0 < shares["act"] < shares["environment"]


@pytest.mark.slow
def test_the_weights_of_a_refined_regulator_are_a_correction() -> None:
    options = {"total_steps": 500, "verdict": False, "show": "none"}
    start = ss.train("dial.py:Dial", algorithm="lqr", run="start", **options)
    (block,) = list_linear_weights(ss.load(ss.train("dial.py:Dial", algorithm="cmaes", init=start, **options)))
    assert block.is_correction


@pytest.mark.slow
def test_results_are_brief_in_a_real_kernel(tmp_path: Path) -> None:
    nbformat = pytest.importorskip("nbformat")
    client = pytest.importorskip("nbclient")
    cells = {
        "check": f"import re, slipstream as ss\n{DIAL}\nss.check_env(Dial)",
        "train": "from slipstream.training.race import budget\n"
        "budget.list_candidates = lambda *_: {'default': {}, 'other': {'algo.gamma': 0.5}}\n"
        "run = ss.train(Dial, against=idle, time_budget=120, total_steps=20_000)",
        "result": "run",
        "verdict": "run.verdict",
        "evaluation": "ss.evaluate(run, 20, against=idle)",
        "trials": "run.trials",
        "plot": "run.plot()",
        "report": "run.report()",
        "advice": "eval(re.findall('`(.*?)`', run.verdict.advice)[-1]).file",
    }
    notebook = nbformat.v4.new_notebook(cells=[nbformat.v4.new_code_cell(code) for code in cells.values()])
    updates = []

    class Client(client.NotebookClient):
        def process_message(self, message: Any, *others: Any) -> Any:
            updates.append(message["content"].get("data", {}).get("text/plain", ""))
            return super().process_message(message, *others)

    Client(notebook, timeout=200, resources={"metadata": {"path": str(tmp_path)}}).execute()
    shown = {name: json.dumps(cell.outputs) for name, cell in zip(cells, notebook.cells, strict=True)}
    assert all(len(shown[name]) < 1_200 for name in ("check", "result", "verdict", "evaluation", "trials")), shown
    for name in ("train", "result", "verdict"):
        assert "Won: the policy beats the controller idle" in shown[name]
        assert "slipstream " not in shown[name]
    assert any("has the best checkpoint" in text for text in updates)
    assert "delivered" in shown["trials"]
    assert shown["plot"].count("image/png") == 1
    assert "<iframe" in shown["report"]


@pytest.mark.slow
def test_a_budget_keeps_a_controller_that_only_its_program_has() -> None:
    def hold(obs: Any) -> Any:
        return 0 * obs

    run = ss.train("dial.py:Dial", algo="cmaes", against=hold, time_budget=60, total_steps=2_000, show="none")
    assert "against=" in run.summary["command"]
    resumed = ss.resume(run, total_steps=run.steps + 2_000, against=hold, show="none")
    assert "the controller hold" in [each.name for each in resumed.verdict.comparisons]


@pytest.mark.slow
def test_the_base_of_a_file_reaches_the_processes_of_an_evaluation() -> None:
    options = {"env_kwargs": {"seconds": 0.01}, "workers": 2, "total_steps": 100, "verdict": False, "show": "none"}
    ss.train("dial.py:Dial", base="dial.py:exact", algo="ppo", run="run", **options)
    assert ss.evaluate("run", 8).mean == pytest.approx(0, abs=0.1)
    assert ss.evaluate("run", 8, base="dial.py:exact").episodes == 8
    assert "unchanged controller" in ss.evaluate("run", 8, against="dial.py:exact").warning
    assert cli.run(["eval", "run", "--episodes", "8", "--against", "dial.py:idle"]) == 0
    assert "A separate evaluation</a> has a comparison with" in report(["run"]).read_text(encoding="utf-8")
