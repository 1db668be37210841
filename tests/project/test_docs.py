"""The pages tell the truth: their code and commands run, and what they name exists.

What is run: every ```python block, and every line `$ slipstream ...` of a ```console block, each page in an empty
directory of its own with few steps. A python block that begins with a comment naming a file is that file. Blocks tagged
`text` are not run. At hand are the run OLD and the modules mypackage, tank and gentle, which pages use.
"""

from __future__ import annotations

import ast
import functools
import json
import os
import re
import runpy
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import fields
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from commands import COMMANDS, list_flags
from public_names import list_options

import slipstream as ss
from slipstream.assembly.builder import make_builder
from slipstream.cli import main as cli
from slipstream.config.contracts import Algorithm
from slipstream.config.files import run_from_dict
from slipstream.config.formats.yaml_files import read_yaml
from slipstream.config.options import Hierarchy, Limits, Net, Replay, Residual, Rule, Split, Watch
from slipstream.config.registry import find_algorithm, get_hyperparameter_class, list_built_in_names
from slipstream.config.run import Run
from slipstream.planning.completion import complete_run
from slipstream.store.counters import EPISODE_RING_SIZE, Counter
from slipstream.store.layout import Layout
from slipstream.store.parameters import Segment, Store, initialize
from slipstream.watch.health import Health
from slipstream.watch.metrics import Meter
from slipstream.watch.tensorboard import OF_WORKERS, TAGS
from slipstream.watch.usage import ResourceUsage

ROOT = Path(__file__).parents[2]
PACKAGE = ROOT / "src" / "slipstream"
PAGES = ["README.md", *sorted(str(p.relative_to(ROOT)) for p in (ROOT / "docs").rglob("*.md"))]
# These pages have their own tests.
WORKED_EXAMPLES = ("custom-algorithms.md", "reproducibility.md", "controllers.md", "/tutorial.md")
WORKED_EXAMPLES += ("yardstick.md",)  # a benchmark trains it, in another environment
# CI runs these pages, which are quick; `make evidence` runs all.
COMMANDS_IN_CI = {"getting-started", "asynchronous-tutorial", "a3c", "cmaes", "dqn", "impala", "ppo", "environments"}
COMMANDS_IN_CI |= {"logging", "profiling", "replay-buffer", "runs", "update-rules"}
PYTHON_IN_CI = {"README", "getting-started", "index", "ppo", "exporting", "own-training-loop", "stable-baselines3"}
STEPS = 1200
LATER = {
    "before-format-6/",
    "choice.json",
    "controller.json",
    "demonstrations.npz",
    "init.safetensors",
    "lower.safetensors",
    "replay-buffer.bin",
    "bad/",
    "proof/",
    "outputs/",
    "outputs/worker0/",
    "outputs/evaluation/",
    "trace.json",
    "stress.json",
    "stress-losses.json",
    "episode.json",
    "budget.json",
    "race.jsonl",
    "sources.json",
    "seals.json",
    "attempts/",
    "tuning/",
    "cloning.safetensors",
    "evaluation.json",
    "videos/",
    "report.html",
    "given.json",
    "arguments/",
    "environments.json",
    "best.yaml",
    "population.json",
    "members/",
    "pool/",
    "shared/",
    "exports/",
    "checks/",
    "options.png",
    "trials/0007/",
}  # in a run directory when there is a reason
OLD = "runs/CartPole-v1-a3c-20261201-120000"
MYPACKAGE = """
import gymnasium as gym
from gymnasium.envs.classic_control.cartpole import CartPoleEnv
from torch import nn

gym.register("MyEnv-v0", entry_point=CartPoleEnv, max_episode_steps=100)

class Torso(nn.Linear):
    def __init__(self, shape):
        super().__init__(shape[0], 16)
"""


def blocks(page: str, tag: str) -> list[str]:
    return re.findall(rf"^```{tag}\n(.*?)^```$", (ROOT / page).read_text(), re.M | re.S)


def commands(page: str) -> list[str]:
    lines = [line for block in blocks(page, "console") for line in block.splitlines()]
    return [line.removeprefix("$ ").split("  #")[0].strip() for line in lines if line.startswith("$ slipstream ")]


def prose(page: str) -> str:
    """A page without its blocks of code."""
    return re.sub(r"^```.*?^```$", "", (ROOT / page).read_text(), flags=re.M | re.S)


def named(page: str) -> Iterator[str]:
    """What stands between single backticks outside blocks."""
    yield from re.findall(r"`([^`\n]+)`", prose(page))


def short(command: str, backend: str) -> list[str]:
    """The arguments of a command, with few steps and episodes."""
    arguments = shlex.split(command)[1:]
    for i, a in enumerate(arguments[:-1]):
        if a == "--episodes":
            arguments[i + 1] = str(min(5, int(arguments[i + 1])))
        if a == "--seeds":
            arguments[i + 1] = "1"
    if arguments[0] == "compare":
        arguments += ["--total-steps", str(STEPS)]
    if arguments[0] == "tune-workers":
        arguments += ["--max-workers", "1", "--copies", "4", "--seconds", "0.5"]
    if arguments[0] == "dashboard":
        arguments.append("--once")
    if arguments[0] in ("train", "resume"):
        atari = any("ALE/" in a for a in arguments)
        steps = STEPS // 5 if atari else STEPS
        if "--total-steps" in arguments:
            at = arguments.index("--total-steps")
            del arguments[at : at + 2]
        arguments += ["--total-steps", str(steps if arguments[0] == "train" else 2 * STEPS), "--backend", backend]
        arguments += ["--workers", "1", "--copies", "2"] if atari else []  # each console takes a second to start
    return arguments


@pytest.fixture(scope="module")
def old(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A run made by the command itself."""
    place = tmp_path_factory.mktemp("old")
    command = ["train", "CartPole-v1", "--workers", "2", "--total-steps", str(STEPS), "--run", OLD]
    done = subprocess.run(
        [sys.executable, "-m", "slipstream", *command], cwd=place, capture_output=True, text=True, timeout=200
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert f"The run is in {OLD}." in " ".join(done.stdout.split())
    return place / OLD


@pytest.fixture
def desk(tmp_path: Path, old: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An empty directory with what pages take for granted."""
    shutil.copytree(old, tmp_path / OLD)
    shutil.copytree(ROOT / "examples/tutorial", tmp_path / "examples/tutorial")
    (tmp_path / "mypackage.py").write_text(MYPACKAGE)
    (tmp_path / "tank.py").write_text(blocks("docs/tutorial.md", "python")[0])
    (tmp_path / "gentle.py").write_text(blocks("docs/guides/robustness.md", "python")[0])
    monkeypatch.syspath_prepend(str(tmp_path))
    monkeypatch.chdir(tmp_path)
    return tmp_path


# -- what runs ---------------------------------------------------------------------------------------


def mark_pages(pages: list[str], in_ci: set[str]) -> list[Any]:
    """Leave out the worked examples, and make the pages slow that CI does not run."""
    names = {page: Path(page).stem for page in pages if not page.endswith(WORKED_EXAMPLES)}
    assert in_ci <= set(names.values())
    return [pytest.param(page, marks=[] if name in in_ci else [pytest.mark.slow]) for page, name in names.items()]


@pytest.mark.trains
@pytest.mark.parametrize("page", mark_pages([p for p in PAGES[1:] if commands(p)], COMMANDS_IN_CI))
def test_commands_run(page: str, desk: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """README's commands run as typed, below."""
    for command in commands(page):
        assert cli.run(short(command, "thread")) == 0, f"{command}\n{capsys.readouterr().err}"
        assert capsys.readouterr().out.strip(), f"{command} said nothing"


@pytest.mark.trains
@pytest.mark.parametrize("page", mark_pages([p for p in PAGES if blocks(p, "python")], PYTHON_IN_CI))
def test_python_runs(page: str, desk: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    real = ss.train

    def train(*args: Any, **settings: Any) -> Any:
        settings["total_steps"] = min(STEPS, settings.get("total_steps", STEPS))
        if settings.get("algorithm") in ("sac", "td3", "tqc", "xqc"):  # each step costs an update of wide networks
            settings["total_steps"] = 20
        return real(*args, **settings | {"backend": "thread", "show": "none"})

    monkeypatch.setattr(ss, "train", train)
    space: dict[str, Any] = {"__name__": "page"}
    for block in blocks(page, "python"):
        exec(compile(block, page, "exec"), space)


@pytest.mark.trains
def test_the_algorithms_of_the_worked_examples(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """They are files of a user's; every name that the page lists is in the contract, and the other way round."""
    page = "docs/guides/custom-algorithms.md"
    monkeypatch.chdir(tmp_path)
    for block in blocks(page, "python")[1:]:  # the first block and the first two commands modify PPO
        Path(re.match(r"# (\w+\.py)\n", block)[1]).write_text(block)
    for command in commands(page)[2:]:
        assert cli.run(short(command, "thread")) == 0, f"{command}\n{capsys.readouterr().err}"
        said = capsys.readouterr().out
        assert "replay" not in command or said.startswith("identical: "), said
    config = read_yaml(tmp_path / "runs/reinforce/config.yaml")
    assert config["algorithm"] == str(tmp_path / "reinforce.py")
    assert config["algo"]["learning_rate"] == 3e-3  # its own, not the preset's
    lines = [json.loads(line) for line in (tmp_path / "runs/soft/metrics.jsonl").read_text().splitlines()]
    assert max(line.get("soft_value", 0) for line in lines) > 0  # the last may tell of a moment without an update
    listed = {re.match(r"\w+", row[0])[0] for row in table(page, "The algorithm interface")}
    assert listed == {f.name for f in fields(Algorithm)} - {"name", "differentiate"}


@pytest.mark.trains
def test_the_modified_ppo_minimizes_its_new_term(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    page, file = "docs/guides/custom-algorithms.md", tmp_path / "my_ppo.py"
    monkeypatch.chdir(tmp_path)
    exec(blocks(page, "python")[0], {})
    for hunk in blocks(page, "diff")[0].split("@@\n"):
        lines = [line[1:] for line in hunk.splitlines(keepends=True)]
        file.write_text(file.read_text().replace(lines[0], "".join(lines)))
    for command in commands(page)[:2]:
        assert cli.run([*short(command, "thread"), "--workers", "1"]) == 0

    def largest(run: str) -> float:
        lines = Path("runs", run, "metrics.jsonl").read_text().splitlines()
        return max(json.loads(line).get("squared_logits", 0) for line in lines)

    assert 0 < largest("with") < largest("without") / 2
    assert any(b"loss/squared_logits" in events.read_bytes() for events in Path("runs/with").rglob("*tfevents*"))


@pytest.mark.slow
def test_the_guide_to_controllers_runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    page = "docs/guides/controllers.md"
    monkeypatch.chdir(tmp_path)
    module, (_greenhouse, wrapper) = blocks("docs/tutorial.md", "python")[0], blocks(page, "python")
    Path("tank.py").write_text(module)
    for command in commands(page):  # time budgets have their own tests
        assert cli.run(short(command.replace(" --time-budget 1m", ""), "thread")) == 0, command
    exec(module + wrapper, space := {})
    hottest = ss.evaluate(lambda obs: [10.0], 3, env=lambda: space["Interlock"](space["Tank"]()))
    assert 60 < hottest.info_ranges["temperature"]["max"] < 65


@pytest.mark.slow
@pytest.mark.trains
def test_the_tutorial_runs_and_prints_such_lines(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    page = "docs/tutorial.md"
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(str(tmp_path))
    module, loop = blocks(page, "python")
    Path("tank.py").write_text(module)
    shown = (ROOT / page).read_text()
    texts_of_commands = [
        (": no problems", "episode return "),
        ("  wait ",),
        ("Won: the policy beats the controller PI",),
        ("of optimum", "paired episodes"),
        ("open it in a browser",),
        (),  # so few steps need not find better gains
        ("it still wins", "beyond that it"),
        ("give the controller to ss.load as base=",),
    ]
    for command, texts in zip(commands(page), texts_of_commands, strict=True):
        arguments = short(command, "thread")
        if "--time-budget 1m" in command:
            # Only a winner has margins. These options give a wide lead, and the same weights at any speed.
            options = "--algo ppo --workers 2 --residual.noise 0.2 --total-steps 100_000"
            arguments = shlex.split(command.replace("--time-budget 1m", options))[1:]
        assert cli.run(arguments) == 0, command
        printed = "".join(capsys.readouterr())
        for text in texts:
            assert text in printed, f"{command}\n{printed}"
            assert text in shown
    exec(loop, {})
    assert "final temperature" in capsys.readouterr().out
    assert "final temperature" in shown


def run_as_typed(command: str, place: Path) -> tuple[str, dict[str, Any]]:
    """Run a command in a directory with the tutorial's files; return what it printed, and its run's summary."""
    shutil.copytree(ROOT / "examples/tutorial", place / "examples/tutorial")
    arguments = [sys.executable, "-m", *shlex.split(command)]
    done = subprocess.run(arguments, cwd=place, capture_output=True, text=True, timeout=200)
    assert done.returncode == 0, done.stdout + done.stderr
    (file,) = place.glob("runs/*/summary.json")
    return done.stdout, json.loads(file.read_text())


@pytest.mark.trains
def test_the_readmes_own_network_learns_with_eight_workers(tmp_path: Path) -> None:
    own_network, _ = commands("README.md")
    printed, summary = run_as_typed(own_network, tmp_path)
    assert "network ActorCritic: " in printed
    assert printed.count(" fresh episodes") == 1, printed
    assert summary["workers"] == 8
    assert summary["staleness_mean"] > 1
    assert summary["verdict"]["mean"] > 300, printed


@pytest.mark.slow
@pytest.mark.trains
@pytest.mark.quiet
def test_the_main_command_of_the_readme_runs_as_typed(tmp_path: Path) -> None:
    """It is the one test that waits for a whole budget on the real clock."""
    _, tank = commands("README.md")
    printed, summary = run_as_typed(tank, tmp_path)
    returns = {name: figures[0] for name, figures in summary["verdict"]["intervals"].items()}
    assert returns["the controller PI"] == pytest.approx(-13.2, abs=3)
    assert returns["policy"] > returns["the controller PI"], printed
    assert sum(summary["time"]["taken"].values()) < 60 + 5
    assert re.search(r"^time +[\d.]+ s of 60 s: examination", printed, re.M)


def test_the_tank_among_the_examples_is_the_tutorials() -> None:
    code = blocks("docs/tutorial.md", "python")[0].removeprefix("# tank.py\n")
    assert (ROOT / "examples/tutorial/tank.py").read_text().endswith(code)


def test_the_figures_of_the_readme_are_the_headlines() -> None:
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    network = table("benchmarks/RESULTS.md", "Your own network")[0]
    assert f"trains {network[4]} times as fast as in a textbook A3C" in readme
    brought = table("benchmarks/RESULTS.md", "Any network and any loss")
    ratios = [float(row[5]) for row in brought if row[3:4] == ["SB3"] and "built-in" not in row[0]]
    assert f"trains {min(ratios):.1f} to {max(ratios):.1f} times as fast as in Stable-Baselines3" in readme
    seconds = sorted(map(int, table("benchmarks/RESULTS.md", "Batched simulators")[0][1].split(" · ")))
    assert f"a return of 800 in {seconds[0]} to {seconds[-1]} seconds" in readme
    unseen = table("benchmarks/RESULTS.md", "Unseen simulators")
    outcomes, stresses_won = ([seed for row in unseen for seed in row[column].split(" · ")] for column in (3, 5))
    assert f"{outcomes.count('won')} of {len(outcomes)} runs beat the authors' controller" in readme
    assert f"{stresses_won.count('6')} of the winners still win under each of six stresses" in readme


@pytest.mark.trains
def test_faults_are_found_as_the_page_says(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Every command says what stands under it, where … is anything; one with … in it is the command said before."""
    page = "docs/guides/reproducibility.md"
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(str(tmp_path))
    module, look = blocks(page, "python")
    Path("faults.py").write_text(module)
    said = ""
    for block in blocks(page, "console"):
        for part in block.split("$ ")[1:]:
            command, _, wanted = part.partition("\n")
            if "…" in command:
                command = next(line.strip() for line in said.splitlines() if fits(line.strip(), command))
            code = cli.run(shlex.split(command)[1:])
            done = capsys.readouterr()
            said = done.out + done.err
            assert fits(said.strip(), wanted.strip()), f"{command}\n{said}"
            assert code == ("differs" in said), f"{command}\n{said}"
    exec(compile(look, page, "exec"), {})
    assert capsys.readouterr().out.startswith("[")


def fits(text: str, pattern: str) -> bool:
    """Whether a text is a pattern in which … stands for anything."""
    return re.fullmatch(".*".join(map(re.escape, pattern.split("…"))), text, re.S) is not None


def test_the_manual_is_short() -> None:
    """Words count as for `wc -w`, without the generated pages and parts."""
    texts = [page.read_text(encoding="utf-8") for page in (ROOT / "docs").rglob("*.md")]
    written = [text for text in texts if not text.startswith("<!-- Generated")]
    words = sum(len(re.sub(r"<!-- generated.*?<!-- end -->", "", text, flags=re.S).split()) for text in written)
    assert words < 50_000


def test_the_site_has_few_pages() -> None:
    """A strict build fails for a page that the navigation lacks, so the navigation counts them all."""
    navigation = (ROOT / "mkdocs.yml").read_text(encoding="utf-8").partition("\nnav:\n")[2]
    pages = re.findall(r"[\w/-]+\.md$", navigation, re.M)
    assert sorted(pages) == sorted(["results.md", *(page.removeprefix("docs/") for page in PAGES[1:])])
    assert len(pages) <= 55


def test_hyperparameters_that_every_algorithm_needs_are_named() -> None:
    text = (ROOT / "docs/guides/custom-algorithms.md").read_text()
    sentence = text.split("Every algorithm with a loss needs these hyperparameters: ")[1].split(".")[0]
    assert tuple(re.findall(r"`(\w+)`", sentence)) == find_algorithm("ppo").learner.hyperparameters


# -- what is named -----------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "page", [*PAGES, "CHANGELOG.md", "CONTRIBUTING.md", "benchmarks/RESULTS.md", "benchmarks/README.md"]
)
def test_links_lead_somewhere(page: str) -> None:
    for target in re.findall(r"\]\(([^)\s]+)\)", prose(page)):
        if target.startswith(("http://", "https://")):
            continue
        path, _, anchor = target.partition("#")
        file = (ROOT / page).parent / path if path else ROOT / page
        assert file.exists(), f"{page}: {target}"
        if page.startswith(("docs/", "benchmarks/RESULTS")):
            is_on_site = file.name == "RESULTS.md" or file.resolve().is_relative_to(ROOT / "docs")
            assert is_on_site, f"{page}: the site of `make docs` lacks {target}"
        if anchor:
            headings = re.findall(r"^#+ (.*)$", file.read_text(), re.M)
            slugs = [re.sub(r"[^\w\- ]", "", h.lower()).replace(" ", "-") for h in headings]
            assert anchor in slugs, f"{page}: {target}"


@pytest.mark.trains
@pytest.mark.parametrize("page", PAGES)
def test_files_named_exist(page: str, old: Path) -> None:
    places = (ROOT, PACKAGE, ROOT / "docs", old)
    for name in named(page):
        if re.fullmatch(r"\.?[\w-][\w./-]*(\.(py|md|yaml|toml|jsonl?|bin|txt|png)|/)", name) and name not in LATER:
            there = any((place / name).exists() for place in places) or any(old.rglob(name.rstrip("/")))
            assert there or name == ".venv", f"{page}: {name}"


@pytest.mark.parametrize("page", PAGES)
def test_options_named_exist(page: str) -> None:
    every = {"--version"}.union(*map(list_flags, COMMANDS))
    every |= {"--run-config", "--insecure", "--head", "--address"}  # of Flower's and Ray's commands
    every |= {"--disable-usage-stats"}
    every |= {"--working-dir", "--entrypoint-num-cpus", "--runtime-env-json"}  # of `ray job submit`
    every |= {"--no-deps"}  # pip's
    every |= {"--shm-size", "--logdir"}  # of Docker and TensorBoard
    for option in re.findall(r"--[a-z][\w.-]*", " ".join(named(page))):
        assert option in every, f"{page}: {option}"
    for name in named(page):
        if re.fullmatch(r"(limits|watch|net|algo|rule|split|replay|hierarchy|residual)\.[a-z_]+", name):
            assert name in options(), f"{page}: {name}"


def options() -> set[str]:
    """Every option of a run, as `limits.max_restarts`."""
    groups = [("net", Net), ("limits", Limits), ("watch", Watch), ("rule", Rule)]
    groups += [("split", Split), ("replay", Replay), ("hierarchy", Hierarchy), ("residual", Residual)]
    groups += [("algo", get_hyperparameter_class(name)) for name in list_built_in_names("algorithm")]
    return {f.name for f in fields(Run)} | {f"{g}.{f.name}" for g, cls in groups for f in fields(cls)}


@functools.cache
def methods() -> dict[str, set[str]]:
    """The methods and fields of each class of the package."""
    classes: dict[str, set[str]] = {}
    for file in PACKAGE.rglob("*.py"):
        for node in ast.walk(ast.parse(file.read_text())):
            if isinstance(node, ast.ClassDef):
                classes.setdefault(node.name, set()).update(n.name for n in node.body if isinstance(n, ast.FunctionDef))
                classes[node.name] |= {ast.unparse(n.target) for n in node.body if isinstance(n, ast.AnnAssign)}
    return classes


@pytest.mark.heavy
@pytest.mark.parametrize("page", PAGES)
def test_names_of_code_exist(page: str) -> None:
    text = (ROOT / page).read_text()
    for name in set(re.findall(r"\bss\.(\w+)", text)):
        assert hasattr(ss, name), f"{page}: ss.{name}"
    classes = methods()
    for name in named(page):
        m = re.fullmatch(r"([A-Z]\w+)\.(\w+)(?:\(.*\))?", name)
        if m:
            assert m[2] in classes.get(m[1], ()), f"{page}: {name}"


def table(page: str, heading: str) -> list[list[str]]:
    """Rows of the first table under a heading, without the head; cells without backticks."""
    section = (ROOT / page).read_text().split(f"## {heading}\n")[1].split("\n## ")[0]
    rows = re.search(r"(^\|.*\n?)+", section, re.M)[0].splitlines()[2:]
    return [[cell.strip().strip("`") for cell in row.strip().removeprefix("|").split("|")] for row in rows]


@pytest.mark.trains
def test_metrics_are_those_of_the_code(tmp_path: Path, old: Path) -> None:
    rows = table("docs/guides/logging.md", "Metrics")
    described = [row[0] for row in rows]
    assert len(described) == len(set(described))

    layout = Layout(16, (("step", 1),), 0, 1, in_place=True)
    segment = Segment.create(layout.locate_regions()[1], [str(tmp_path)])
    initialize(segment.path, layout, np.zeros(16, np.float32))
    store = Store(segment.path, 0)
    meter = Meter(store, 100)
    store.rows[0, [Counter.LEARNED, Counter.READS, Counter.REWARDED, Counter.EPISODE_HEAD]] = 1
    assert EPISODE_RING_SIZE > 1
    meter.episodes.poll(store, None)
    written = set(meter.poll()) | set(
        re.findall(r'\bm\["(\w+)"\]', (PACKAGE / "training/session/reporting.py").read_text())
    )
    written |= set(make_builder(run_from_dict({"algorithm": "a3c"})).measure(store, 0))
    usage, processes = ResourceUsage(1), {os.getppid(): 0}
    usage.measure_memory(processes)
    usage.poll(processes)
    written |= {"success_rate", "policy_loss", "value_loss", "entropy", "explained_variance"}  # of environments, A3C
    written |= {"bytes_network", "network_gb_per_hour"}  # on a cluster
    written |= set(usage.poll(processes)) - {"gpu_busy_share", "gpu_memory_mib"}
    store.close()
    segment.close()
    assert set(described) == written

    lines = [json.loads(line) for line in (old / "metrics.jsonl").read_text().splitlines()]
    assert lines
    for line in lines:
        assert set(line) <= set(described)

    tags = {row[0]: row[1] for row in rows if row[1]}
    assert tags.pop("steps") == "the x-axis"
    for name, tag in OF_WORKERS.items():
        assert tags.pop(name) == tag.format("N")
    assert tags == TAGS


@pytest.mark.trains
def test_the_run_directory_is_as_described(old: Path) -> None:
    described = [row[0] for row in table("docs/guides/runs.md", "The run directory")]
    there = {p.name + ("/" if p.is_dir() else "") for p in old.iterdir() if not p.name.startswith(".")}
    assert set(described) - LATER == there


def test_alarms_are_those_of_the_code() -> None:
    rows = table("docs/guides/not-learning.md", "Alarms")
    run = complete_run(run_from_dict({"workers": 2}))
    of_services = re.findall(r'alarm="(.*?)"', (PACKAGE / "training/session/services.py").read_text())
    assert [row[0] for row in rows] == [*Health(run, {"kind": "categorical", "sizes": [2]}).alarms, *of_services]


def test_limits_are_those_of_the_code() -> None:
    rows = table("docs/reference/options.md", "limits")
    assert {row[0] for row in rows} == {f"limits.{name}" for name in vars(Limits())}


def test_seeds_are_those_of_the_code() -> None:
    from slipstream.config.seeding import Role

    rows = table("docs/reference/architecture.md", "Seeds")
    assert [int(re.match(r"\((\d+)", row[1])[1]) for row in rows] == [int(r) for r in Role]


def test_the_tree_of_the_package_is_true() -> None:
    (tree,) = blocks("docs/reference/architecture.md", "text")
    described = [word for line in tree.splitlines()[1:] for word in re.findall(r"^  (?:\w+\.py  )*\w+(?:\.py|/)", line)]
    described = sorted(word for group in described for word in group.split())
    there = {f.name for f in PACKAGE.glob("*.py")} | {f"{d.name}/" for d in PACKAGE.iterdir() if d.is_dir()}
    assert described == sorted(there - {"__pycache__/"})


def test_questions_are_answered_by_files_that_exist() -> None:
    rows = table("docs/reference/architecture.md", "Where to look")
    assert len(rows) >= 10
    assert all((PACKAGE / row[1]).is_file() for row in rows)


@pytest.mark.usefixtures("large_verdicts")
def test_generated_pages_are_current() -> None:
    for page, text in runpy.run_path(str(ROOT / "docs/build.py"))["generated"]().items():
        assert page.read_text(encoding="utf-8") == text, f"{page.name} is out of date: run `python docs/build.py`"


@pytest.mark.parametrize("algorithm", list_built_in_names("algorithm"))
def test_an_algorithm_has_an_example_results_and_its_hyperparameters(algorithm: str) -> None:
    link = re.search(rf"\| \[{algorithm}\]\((\w+\.md)", prose("docs/algorithms/index.md"))[1]
    page = f"docs/algorithms/{link}"
    assert re.findall(r"^## (.*)$", prose(page), re.M)[-3:] == ["Example", "Results", "Hyperparameters"]
    assert re.search(rf'(--algo |algorithm="){algorithm}\b', "".join(blocks(page, "console") + blocks(page, "python")))
    assert list_options()[algorithm]
