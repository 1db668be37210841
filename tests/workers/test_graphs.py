"""A recorded graph computes what eager torch does in every later call, or else the run stays eager and says why."""

from __future__ import annotations

import array
import contextvars
import ctypes
import json
import math
import multiprocessing
import sys
import threading
import time
import weakref
from collections.abc import Callable
from copy import deepcopy
from dataclasses import replace
from pathlib import Path
from types import ModuleType, SimpleNamespace
from typing import Any

import numpy as np
import pytest
import torch
from goal_envs import Reach
from gymnasium.envs.registration import EnvSpec
from own_networks import Critic, Dropped, GaussianActor, Noisy, SamplingAgent, Separate, WithBatchNorm, WithCell

import slipstream as ss
from slipstream.algos import a3c, ppo
from slipstream.assembly.networks import compilation
from slipstream.assembly.networks.compilation import find_start_of_compiled_acting, find_start_of_compiled_loss
from slipstream.config.files import load_config, run_from_dict
from slipstream.config.machine import describe_missing_compiler
from slipstream.nets.graphs import cache, function
from slipstream.nets.graphs.acting import GraphActing
from slipstream.nets.graphs.python_calls import watch_calls
from slipstream.nets.graphs.python_state import PythonState
from slipstream.nets.graphs.recording import Argument, Recording
from slipstream.nets.graphs.source import InputShape, Source
from slipstream.nets.kernels import library
from slipstream.planning.completion import complete_run
from slipstream.store import checkpoint
from slipstream.system.clock import read_clock
from slipstream.training.session import checkpoint_pauses
from slipstream.training.trials.trial import Trial
from slipstream.varying import Untraceable
from slipstream.workers.updates.graphs import GraphGradient

SMALL = {"workers": 1, "backend": "thread", "verdict": False, "show": "none", "compile": True}
ON_POLICY = {"total_steps": 600, "copies": 2}
OFF_POLICY = {"total_steps": 200, "replay": {"start": 100, "batch": 16, "updates_per_step": 0.25}}
needs_compiler = pytest.mark.skipif(bool(describe_missing_compiler()), reason="no C++ compiler")


def read_messages(run: Path) -> list[str]:
    lines = (run / "log.jsonl").read_text(encoding="utf-8").splitlines()
    return [json.loads(line)["message"] for line in lines]


def copy_algorithm(module: Any, place: Path, before: str, added: str, head: str = "") -> str:
    """Write a copy of an algorithm with lines added to its loss."""
    text = Path(module.__file__).read_text(encoding="utf-8")
    assert before in text
    file = place / f"edited_{place.name}.py"
    file.write_text(text.replace(before, f"    {added}\n{before}") + f"\n{head}\n", encoding="utf-8")
    return str(file)


@pytest.fixture
def compared(monkeypatch: pytest.MonkeyPatch) -> dict[str, int]:
    """Let Python run the recorded source in the place of Inductor, and compare every call with eager torch."""
    counts = {"the loss": 0, "acting": 0}
    find_graph = function.GraphFunction.find_graph

    def interpret(self: function.Graph, source: Source, recording: Any) -> None:
        module = source.make_module()
        self.runner = SimpleNamespace(run=torch.no_grad()(lambda inputs: [each.clone() for each in module(*inputs)]))
        self.recording = recording

    def find_and_compare(self: GraphGradient | GraphActing) -> function.Graph | None:
        graph = find_graph(self)
        if graph is not None:
            found, expected = deepcopy(self.rehearse(graph)), self.rehearse(None)
            assert found.keys() == expected.keys()
            for name in expected:
                np.testing.assert_allclose(found[name], expected[name], rtol=1e-3, atol=1e-4, err_msg=name)
            counts[self.title] += 1
        return graph

    monkeypatch.setattr(cache, "obtain_library", lambda source, *_: source)
    monkeypatch.setattr(function.Graph, "__init__", interpret)
    monkeypatch.setattr(function.GraphFunction, "find_graph", find_and_compare)
    return counts


def slow(*values: object) -> Any:
    return pytest.param(*values, marks=pytest.mark.slow)


class Reparametrized(Separate):
    def __init__(self, obs_dim: int, n_actions: int) -> None:
        super().__init__(obs_dim, n_actions)
        torch.nn.utils.parametrizations.weight_norm(self.actor[0])

    def forward(self, x: torch.Tensor) -> Any:
        self.distribution = torch.distributions.Categorical(logits=self.actor(x))
        return self.distribution, self.critic(x)


SCHEDULES = {"rollout_steps": 64, "epochs": 1, "minibatches": 2, "clip_schedule": "linear", "entropy": 0.5}
SCHEDULES |= {"entropy_schedule": "cosine"}
PAIR = {"actor": GaussianActor, "critic": Critic}


@pytest.mark.trains
@pytest.mark.parametrize(
    ("env", "options"),
    [
        ("CartPole-v1", {"algorithm": "ppo", "network": SamplingAgent, "algo": SCHEDULES, **ON_POLICY}),
        ("Pendulum-v1", {"algorithm": "td3", **OFF_POLICY}),
        slow("CartPole-v1", {"algorithm": "a3c", "network": Separate, **ON_POLICY}),
        slow("Pendulum-v1", {"algorithm": "ppo", "algo": SCHEDULES | {"bound_penalty": 1.0}, **ON_POLICY}),
        slow("CartPole-v1", {"algorithm": "ppo", "explore": "rnd", "algo": SCHEDULES, **ON_POLICY}),
        slow("CartPole-v1", {"algorithm": "a3c", "network": Reparametrized, **ON_POLICY}),
        slow("CartPole-v1", {"algorithm": "impala", **ON_POLICY}),
        slow("CartPole-v1", {"algorithm": "appo", "algo": SCHEDULES, **ON_POLICY}),
        slow("CartPole-v1", {"algorithm": "nstep_q", **ON_POLICY}),
        slow("CartPole-v1", {"algorithm": "dqn", **OFF_POLICY}),
        slow("CartPole-v1", {"algorithm": "dqn", "algo": {"quantiles": 5}, **OFF_POLICY}),
        slow("Pendulum-v1", {"algorithm": "sac", "network": PAIR, **OFF_POLICY}),
        slow("Pendulum-v1", {"algorithm": "tqc", **OFF_POLICY}),
        slow("Pendulum-v1", {"algorithm": "xqc", **OFF_POLICY}),
    ],
    ids=lambda value: value if isinstance(value, str) else value["algorithm"],
)
def test_every_call_of_a_graph_equals_eager_torch(
    env: str, options: dict[str, Any], compared: dict[str, int], tmp_path: Path
) -> None:
    result = ss.train(env, **SMALL, **options, run=tmp_path / "run")
    assert not [text for text in read_messages(result.directory) if "eager" in text or "restart" in text]
    assert compared["the loss"] >= result.updates > 3
    assert compared["acting"] > 100 or "network" not in options


TANK = str(Path(__file__).parents[2] / "examples/tutorial/tank.py")
LIMITED = {"metrics": {"heat": "max(temperature)"}, "constraints": {"heat": 45}}
FEATURES = {
    "hindsight in a buffer": {"env": "slipstream/BitFlipping-v0", "algorithm": "dqn", **OFF_POLICY},
    "continuous hindsight": {"env": Reach, "algorithm": "sac", **OFF_POLICY},
    "hindsight in rollouts": {"env": "slipstream/BitFlipping-v0", "algorithm": "a3c", "algo": {"hindsight": 1}},
    "constraints": {"env": f"{TANK}:Tank", "algorithm": "ppo", "algo": SCHEDULES, **LIMITED},
    "constraints in a buffer": {"env": f"{TANK}:Tank", "algorithm": "sac", **LIMITED, **OFF_POLICY},
    "base": {"env": f"{TANK}:Tank", "base": f"{TANK}:PI", "algorithm": "ppo", "algo": SCHEDULES},
    "base in a buffer": {"env": f"{TANK}:Tank", "base": f"{TANK}:PI", "algorithm": "td3", **OFF_POLICY},
    "population": {"env": "CartPole-v1", "algorithm": "a3c", "population": 2, "population_every": 200},
}


@pytest.mark.slow
@pytest.mark.trains
@pytest.mark.parametrize("feature", FEATURES)
def test_a_graph_follows_a_feature(feature: str, compared: dict[str, int], tmp_path: Path) -> None:
    result = ss.train(**(SMALL | ON_POLICY | FEATURES[feature]), run=tmp_path / "run")
    said = [text for log in tmp_path.rglob("log.jsonl") for text in read_messages(log.parent)]
    assert not [text for text in said if "eager" in text or "died" in text]
    assert compared["the loss"] >= result.updates > 3


RETURN = "    return total, {"
SCAN = "    weight = r.valid / max"
EDITS = {
    "branch": (a3c, RETURN, "total = total * (2 if steps < 300 else 1 - steps / horizon)", "", ""),
    "counter": (ppo, RETURN, "CALLS.append(1); total = total * (len(CALLS) < 999)", "CALLS = []", "it changes CALLS"),
    "halving": (a3c, RETURN, "total = total * 2 ** -(steps // 200)", "", ""),
    "class": (ppo, RETURN, "Count.calls += 1", "class Count:\n    calls = 0", "it changes Count.calls"),
    "attribute": (ppo, RETURN, "policy.phase = steps // 10**6", "", "it changes policy.phase"),
    "late noise": (ppo, RETURN, "total = total + steps * torch.randn(())", "", "it draws random numbers from torch"),
    "item": (ppo, RETURN, "total = total / max(1.0, value_loss.item())", "", "Python reads the values of a tensor"),
    "noise": (ppo, RETURN, "total = total * np.random.rand()", "", "it draws random numbers"),
    "math": (ppo, RETURN, "total = total * math.exp(-steps / 99)", "", "a number that changes"),
    "mask": (ppo, RETURN, "total = total + value[value > 0].sum()", "", "it cannot be recorded"),
    "host": (a3c, RETURN, "total = total * float(r.host.reward.mean())", "", "it reads host.reward outside a scan"),
    "closure": (a3c, SCAN, "seen = r.reward; (target,) = r.scan(lambda v: [seen.numpy()], value)", "", "recorded"),
}
UNSEEN = {  # a value that has no effect while the graph is recorded, what it needs, and the reason for eager torch
    "numpy": ("np.random.rand()", "", "it draws random numbers from NumPy's global generator"),
    "random": ("random.gauss()", "import random", "it calls random.gauss in edited_"),
    "generator": ("RNG.normal()", "RNG = np.random.default_rng(0)", "it draws random numbers from RNG"),
    "method": ("draw()", "draw = np.random.RandomState(0).rand", "it draws random numbers from draw"),
    "unseeded": ("np.random.default_rng().normal()", "", "it calls random.getrandbits"),
    "space": ("float(BOX.sample()[0])", "import gymnasium\nBOX = gymnasium.spaces.Box(0, 1)", "from BOX._np_random"),
    "clock": ("(time.time() % 1)", "import time", "it calls time.time"),
    "file": ("len(open(__file__).name)", "", "io.open in edited_"),
    "iterator": ("next(COUNT)", "import itertools\nCOUNT = itertools.count()", "it may advance the iterator COUNT"),
}
EDITS |= {
    name: (ppo, RETURN, f"total = total * (1 + steps * {value})", *rest) for name, (value, *rest) in UNSEEN.items()
}


@pytest.mark.trains
@pytest.mark.parametrize("edit", [name if name in ("branch", "counter", "numpy") else slow(name) for name in EDITS])
def test_an_edited_loss_is_followed_or_stays_eager(edit: str, compared: dict[str, int], tmp_path: Path) -> None:
    *change, reason = EDITS[edit]
    algorithm = copy_algorithm(change[0], tmp_path, *change[1:])
    algo = SCHEDULES if change[0] is ppo else {"rollout_steps": 20}
    result = ss.train("CartPole-v1", algorithm=algorithm, algo=algo, **SMALL, **ON_POLICY, run=tmp_path / "run")
    said = [text for text in read_messages(result.directory) if "eager" in text]
    assert result.steps >= 600
    assert len(said) == bool(reason)
    assert all(reason in text for text in said)
    assert compared["the loss"] == (0 if reason else result.updates)


@pytest.mark.trains
@pytest.mark.parametrize(
    ("change", "value", "head", "name"),
    [
        ("policy.scale = 0.9 * vars(policy).get('scale', 1)", "policy.scale", "", "policy.scale"),
        slow("policy.scale = policy.v.bias.detach() + 1", "policy.scale.sum()", "", "policy.scale"),
        slow("STATE['scale'] *= 0.9", "STATE['scale']", "STATE = {'scale': 1.0}", "STATE.scale"),
        slow("SCALE[0] *= 0.9", "float(SCALE[0])", "SCALE = np.ones(5000)", "SCALE"),
        slow("S.scale *= 0.9", "S.scale", "class C:\n    __slots__ = ('scale',)\nS = C()\nS.scale = 1.0", "S.scale"),
    ],
)
def test_a_value_that_changes_between_calls_ends_the_graph(
    change: str, value: str, head: str, name: str, compared: dict[str, int], tmp_path: Path
) -> None:
    file = Path(copy_algorithm(ppo, tmp_path, RETURN, f"total = total * {value}", head))
    first = "    log_prob, predicted ="
    file.write_text(file.read_text(encoding="utf-8").replace(first, f"    {change}\n{first}"), encoding="utf-8")
    result = ss.train("CartPole-v1", algorithm=str(file), algo=SCHEDULES, **SMALL, **ON_POLICY, run=tmp_path / "run")
    assert [text for text in read_messages(result.directory) if f"eager torch, as {name} changes during" in text]
    assert result.updates > compared["the loss"] == SCHEDULES["minibatches"]


@pytest.mark.parametrize(
    ("read", "change", "name"),
    [
        ("scheduler.last_epoch", "scheduler.last_epoch += 1", "scheduler.last_epoch"),
        ("scheduler.optimizer.param_groups[0]['lr']", "optimizer.param_groups[0]['lr'] = 0.5", ".lr"),
        ("spec.reward_threshold", "spec.reward_threshold = 2.0", "spec.reward_threshold"),
        ("installed.scale", "installed.scale = 2.0", "installed.scale"),
        ("Settings.scale", "Settings.scale = 2.0", "Settings.scale"),
        ("settings.scale", "Settings.scale = 2.0", "settings.scale"),
        ("settings.scale", "settings.scale = 2.0", "settings.scale"),
        ("derived.scale", "Settings.scale = 2.0", "derived.scale"),
        ("derived.scale", "type(derived).scale = 2.0", "derived.scale"),
        ("own.scale", "Own.scale = 2.0", "own.scale"),
        ("scheduler.get_last_lr()", "scheduler._last_lr = [0.1]", "scheduler._last_lr"),
        ("getattr(spec, 'reward_' + 'threshold')", "spec.reward_threshold = 2.0", "spec.reward_threshold"),
        ("getattr(installed, 'sc' + 'ale')", "installed.scale = 2.0", "installed.scale"),
        ("vars(Settings)['scale']", "Settings.scale = 2.0", "Settings.scale"),
        ("globals()['factor']", "factor = 2.0", "factor"),
        ("reference().scale", "settings.scale = 2.0", "reference.scale"),
        ("deep[0][0][0][0][0][0][0][0]", "deep[0][0][0][0][0][0][0][0] = 2.0", "deep"),
        ("long[-1][0]", "long[-1][0] = 2.0", "long"),
        ("installed.scale", "installed.other = 2.0", ""),
    ],
)
def test_a_value_that_is_read_from_a_library_is_watched(
    read: str, change: str, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    installed = ModuleType("installed")
    vars(installed).update(__file__=str(Path(np.__file__).parents[1] / "installed.py"), scale=1.0)
    monkeypatch.setitem(sys.modules, "installed", installed)
    kind = type("Settings", (), {"__module__": "installed", "scale": 1.0})
    optimizer = torch.optim.SGD([torch.zeros(1, requires_grad=True)], lr=1.0)
    names = {"__name__": "loss", "installed": installed, "Settings": kind, "settings": kind(), "optimizer": optimizer}
    names |= {"scheduler": torch.optim.lr_scheduler.StepLR(optimizer, 1), "spec": EnvSpec("A-v0", reward_threshold=1.0)}
    names["derived"] = type("Derived", (kind,), {"__module__": "installed"})()
    names["Own"] = own_kind = type("Own", (), {"__module__": "loss", "scale": 1.0})
    names["own"] = type("OwnDerived", (own_kind,), {"__module__": "loss"})()
    names |= {"factor": 1.0, "reference": weakref.ref(names["settings"])}
    names |= {"deep": [[[[[[[[1.0]]]]]]]], "long": [[1.0] for _ in range(2000)]}
    state = PythonState({}, {eval(f"lambda: {read}", names).__code__: names})
    assert not state.find_change()
    exec(change, names)
    assert state.find_change().endswith(name)
    assert bool(state.find_change()) == bool(name)


@pytest.mark.parametrize(
    "value",
    [
        ctypes.c_double(1.0),
        multiprocessing.RawValue("d", 1.0),
        array.array("d", [1.0]),
        bytearray(1),
        contextvars.ContextVar("scale"),
        SimpleNamespace(shared=ctypes.c_double(1.0)),
    ],
    ids=lambda value: type(value).__name__,
)
def test_a_value_that_compiled_code_holds_keeps_the_loss_eager(value: object) -> None:
    with pytest.raises(Untraceable, match="compiled code holds the state of scale"):
        PythonState({"scale": value}, {})


def test_too_many_values_keep_the_loss_eager() -> None:
    with pytest.raises(Untraceable, match="more than 10,000 Python values, such as those of table"):
        PythonState({"table": [0.0] * 10_001}, {})


@pytest.mark.slow
@pytest.mark.trains
@pytest.mark.parametrize(
    ("algorithm", "network", "reason"),
    [
        ("a3c", Dropped, "it draws random numbers"),
        ("ppo", WithBatchNorm, "training updates buffers"),
        ("a3c", Noisy, "training updates buffers"),
        ("ppo", WithCell, "Python reads the values of a tensor"),
    ],
)
def test_a_network_that_no_graph_can_follow_stays_eager(
    algorithm: str, network: type, reason: str, compared: dict[str, int], tmp_path: Path
) -> None:
    result = ss.train("CartPole-v1", algorithm=algorithm, network=network, **SMALL, **ON_POLICY, run=tmp_path / "run")
    assert [text for text in read_messages(result.directory) if "the loss runs in eager" in text and reason in text]
    assert result.updates > compared["the loss"] == 0


@pytest.mark.slow
@needs_compiler
@pytest.mark.trains
@pytest.mark.timeout(400)
def test_inductor_compiles_once_for_all_workers_and_the_run_resumes_and_replays(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    options = {"workers": 2, "compile": True, "verdict": False, "show": "none", "total_steps": 1000}
    ss.train("CartPole-v1", algorithm="a3c", **options, run=tmp_path / "run")
    ss.resume(tmp_path / "run", total_steps=2000, show="none")
    said = read_messages(tmp_path / "run")
    assert sum(text.startswith("the loss is compiled") for text in said) >= 2
    assert not [text for text in said if "eager" in text]
    assert len(list(tmp_path.glob("slipstream/graphs/*/done/graph.so"))) == 1
    assert ss.replay(tmp_path / "run").identical
    monkeypatch.setenv("CXX", str(tmp_path / "missing"))
    with pytest.raises(ss.ConfigError, match=r"computed by compiled graphs.*there is no C\+\+ compiler"):
        ss.replay(tmp_path / "run")


@pytest.mark.trains
def test_a_run_without_a_compiler_replays_in_eager_torch(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CXX", str(tmp_path / "missing"))
    result = ss.train("CartPole-v1", algorithm="a3c", **SMALL, **ON_POLICY, run=tmp_path / "run")
    assert [text for text in read_messages(result.directory) if "as there is no C++ compiler" in text]
    asked: list[object] = []
    monkeypatch.setattr(cache, "obtain_library", lambda *given: asked.append(given))
    assert ss.replay(result.directory).identical
    assert not asked


@pytest.mark.trains
def test_checkpoints_wait_for_the_compiler_and_the_progress_line_names_it(
    compared: dict[str, int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    run, shown = tmp_path / "run", []
    add_variant = GraphGradient.add_variant
    pause = checkpoint_pauses.Checkpointing._pause
    is_pausing = threading.Event()

    def note_pause(self: checkpoint_pauses.Checkpointing, patience: float, stopping: bool) -> bool:
        is_pausing.set()
        return pause(self, patience, stopping)

    def begin_during_a_pause(self: GraphGradient) -> function.Graph | None:
        (run / checkpoint.WISH).touch()
        assert is_pausing.wait(60)
        return add_variant(self)

    def compile_until_shown(source: Source, beat: Callable[[], None], since: float) -> Source:
        while "waiting for torch's compiler" not in "".join(shown):
            shown.append(capsys.readouterr().out)
            beat()
            time.sleep(0.05)
        assert not checkpoint.list_checkpoints(run)
        return source

    monkeypatch.setattr(checkpoint_pauses.Checkpointing, "_pause", note_pause)
    monkeypatch.setattr(GraphGradient, "add_variant", begin_during_a_pause)
    monkeypatch.setattr(cache, "obtain_library", compile_until_shown)
    options = SMALL | ON_POLICY | {"show": "plain", "watch": {"checkpoint_every": 0, "keep_checkpoints": 9}}
    ss.train("CartPole-v1", algorithm="a3c", **options, run=run)
    assert not [text for text in read_messages(run) if "eager" in text or "did not come" in text]
    assert all(checkpoint.Loaded(path).workers for path in checkpoint.list_checkpoints(run))


@pytest.mark.trains
def test_a_trial_with_a_deadline_compiles_nothing(
    compared: dict[str, int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(compilation, "COMPILE_SECONDS", 0.0)
    options = SMALL | ON_POLICY | {"compile": None, "kernels": False}
    first = ss.train("CartPole-v1", algorithm="a3c", **options, run=tmp_path / "run")
    assert compared["the loss"] == first.updates
    run = load_config(first.directory / "config.yaml")
    trial = Trial("trial", run, tmp_path / "trial", deadline=read_clock() + 3600).train_here()
    assert trial.updates > 0
    assert ss.replay(trial.directory).identical
    assert compared["the loss"] == first.updates


@pytest.mark.slow
@pytest.mark.trains
@pytest.mark.parametrize(("every", "is_compiled"), [(100, False), (400, True)])
def test_a_population_compiles_only_if_one_generation_repays_it(
    every: int, is_compiled: bool, compared: dict[str, int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        compilation, "_find_start", lambda run, _: 0 if run.total_steps > 200 and run.compile is None else math.inf
    )
    options = SMALL | ON_POLICY | {"compile": None, "kernels": False, "population": 2, "population_every": every}
    ss.train("CartPole-v1", algorithm="a3c", **options, run=tmp_path / "run")
    assert bool(compared["the loss"]) == is_compiled


@needs_compiler
@pytest.mark.slow
@pytest.mark.timeout(400)
def test_a_damaged_library_is_compiled_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    source = Source("def forward(self, x):\n    return (x + 1,)", [InputShape.from_tensor(torch.ones(2), None)], 1)
    file = cache.obtain_library(source, lambda: None, since=0)
    file.write_bytes(file.read_bytes()[:1000])
    assert cache.obtain_library(source, lambda: None, since=0).stat().st_size > 1000


@pytest.mark.slow
def test_a_failed_compilation_is_not_repeated_by_the_next_worker(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    source = Source("def forward(self):\n    raise ValueError('no graph')", [], 1)
    waits = []
    for _ in range(2):
        beats: list[None] = []
        with pytest.raises(Untraceable, match=r"Inductor has failed \(ValueError: no graph\)"):
            cache.obtain_library(source, lambda beats=beats: beats.append(None), since=0)
        waits.append(bool(beats))
    assert waits == [True, False]


def test_a_change_in_a_module_that_the_loss_calls_is_found() -> None:
    helpers: dict[str, Any] = {"__name__": "helpers_of_a_loss"}
    exec("SCALES = [1.0]\ndef get_scale():\n    return SCALES[0]", helpers)
    algorithm = {"__name__": "an_algorithm", "get_scale": helpers["get_scale"]}
    exec("def loss():\n    return get_scale()", algorithm)
    with watch_calls() as calls:
        algorithm["loss"]()
    state = PythonState({}, calls.functions)
    assert state.find_change() == ""
    helpers["SCALES"][0] = 0.5
    assert state.find_change() == "SCALES"
    state.restore()
    assert helpers["SCALES"] == [1.0]


def test_only_the_globals_that_a_network_of_a_script_reads_are_followed() -> None:
    script: dict[str, Any] = {"__name__": "__main__", "scale": 1.0, "step": 0, "rng": np.random.default_rng(0)}
    exec("def forward(x):\n    return x.step * scale + 0 * rng.normal()", script)
    with watch_calls() as calls:
        script["forward"](range(1))
    state = PythonState({}, calls.functions)
    script["step"] = 1
    assert state.find_change() == state.find_used_generator() == ""
    script["forward"](range(1))
    assert state.find_used_generator() == "rng"
    script["scale"] = 0.5
    assert state.find_change() == "scale"


@pytest.mark.parametrize(
    ("call", "name"),
    [
        ("random.Random(0).random()", "random."),
        ("datetime.datetime.now()", "datetime.now"),
        ("psutil._psplatform.cext.check_pid_range(1)", "psutil"),
        ("math.exp(1)", ""),
    ],
)
def test_a_call_whose_result_may_differ_is_named(call: str, name: str) -> None:
    module: dict[str, Any] = {"__name__": "an_algorithm"}
    exec(f"import datetime, math, psutil, random\ndef loss():\n    return {call}", module)
    with watch_calls() as calls:
        module["loss"]()
    assert calls.impure.startswith(name)
    assert calls.impure.endswith("line 3") == bool(name)


@pytest.mark.parametrize(
    ("activation", "has_kernels", "products"), [(torch.relu, True, 3), (torch.relu, False, 0), (torch.tanh, True, 0)]
)
def test_the_kernels_multiply_large_factors_with_zeros(activation: Any, has_kernels: bool, products: int) -> None:
    if library.get_library() is None:
        pytest.skip("no kernels")
    rng = np.random.default_rng(0)
    weight, bias, stacked = (
        torch.from_numpy(rng.standard_normal(s, np.float32)) for s in [(130, 200), 130, (2, 200, 64)]
    )

    def multiply(x: torch.Tensor) -> list[torch.Tensor]:
        hidden = activation(x)
        large = [torch.nn.functional.linear(hidden, weight, bias), hidden.T @ x, hidden.expand(2, -1, -1).bmm(stacked)]
        return [*large, hidden @ weight[:3].T, x @ weight.T]

    recording = Recording(has_kernels)
    source = recording.record(multiply, [Argument(lambda: np.zeros((20, 200), np.float32), varying_axis=0)])
    assert source.code.count("slipstream.multiply") == products
    x = torch.from_numpy(rng.standard_normal((77, 200), np.float32))
    torch.testing.assert_close(list(source.make_module()(x, *recording.constants)), multiply(x), rtol=1e-4, atol=1e-4)


def test_only_a_run_that_repays_it_is_compiled() -> None:
    short = ss.Run("CartPole-v1", algorithm="ppo", algo=ppo.Hyperparameters(), workers=1, copies=8, total_steps=100_000)
    long = replace(short, total_steps=100_000_000)
    assert find_start_of_compiled_loss(short) == find_start_of_compiled_acting(short) == math.inf
    assert find_start_of_compiled_loss(long) == find_start_of_compiled_acting(long) == 0
    assert find_start_of_compiled_loss(replace(short, compile=True)) == 0
    assert find_start_of_compiled_loss(replace(long, compile=False)) == math.inf
    assert find_start_of_compiled_loss(replace(long, limits=replace(long.limits, max_seconds=120))) == math.inf
    assert find_start_of_compiled_loss(replace(long, limits=replace(long.limits, max_seconds=3600))) == 0
    assert find_start_of_compiled_acting(replace(long, waits=True)) == math.inf
    assert find_start_of_compiled_loss(replace(long, exclusive=True)) == math.inf
    assert 1_000_000 < find_start_of_compiled_loss(replace(long, target_return=475.0)) < long.total_steps


@pytest.mark.parametrize("algorithm", ["cmaes", "lqr", "mbpg"])
def test_a_learner_without_a_loss_takes_a_configuration_that_forbids_compiling(algorithm: str) -> None:
    options = {"env": "Pendulum-v1", "algorithm": algorithm}
    assert complete_run(run_from_dict(options | {"compile": False})).compile is False
    with pytest.raises(ss.ConfigError, match="compile: True"):
        complete_run(run_from_dict(options | {"compile": True}))
