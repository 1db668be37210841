"""A recorded graph computes what eager torch does in every later call, or else the run stays eager and says why."""

from __future__ import annotations

import json
import math
import shutil
from copy import deepcopy
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest
import torch
from own_networks import Critic, Dropped, GaussianActor, Noisy, SamplingAgent, Separate, WithBatchNorm, WithCell

import slipstream as ss
from slipstream.algos import a3c, ppo
from slipstream.assembly.compilation import find_start_of_compiled_acting, find_start_of_compiled_loss
from slipstream.config.files import run_from_dict
from slipstream.nets.graphs import cache, function
from slipstream.nets.graphs.acting import GraphActing
from slipstream.nets.graphs.python_state import PythonState
from slipstream.nets.graphs.source import InputShape, Source
from slipstream.planning.completion import complete_run
from slipstream.varying import Untraceable
from slipstream.workers.updates.graphs import GraphGradient

SMALL = {"workers": 1, "backend": "thread", "verdict": False, "show": "none", "compile": True}
ON_POLICY = {"total_steps": 600, "copies": 2}
OFF_POLICY = {"total_steps": 200, "replay": {"start": 100, "batch": 16, "updates_per_step": 0.25}}
needs_compiler = pytest.mark.skipif(not (shutil.which("g++") or shutil.which("clang++")), reason="no C++ compiler")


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

    monkeypatch.setattr(function, "require_compiler", lambda: None)
    monkeypatch.setattr(function, "obtain_library", lambda source, *_: source)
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


@pytest.mark.trains
@pytest.mark.parametrize("edit", ["branch", "counter", *map(slow, list(EDITS)[2:])])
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
        slow("SCALE[0] *= 0.9", "float(SCALE[0])", "SCALE = np.ones(1)", "SCALE"),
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


@needs_compiler
@pytest.mark.slow
@pytest.mark.timeout(400)
def test_a_damaged_library_is_compiled_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    source = Source("def forward(self, x):\n    return (x + 1,)", [InputShape.from_tensor(torch.ones(2), None)], 1)
    library = cache.obtain_library(source, lambda: None, since=0)
    library.write_bytes(library.read_bytes()[:1000])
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
    state = PythonState({"function": algorithm["loss"]})
    assert state.find_change() == ""
    helpers["SCALES"][0] = 0.5
    assert state.find_change() == "SCALES"
    state.restore()
    assert helpers["SCALES"] == [1.0]


def test_only_a_run_that_repays_it_is_compiled() -> None:
    short = ss.Run("CartPole-v1", algorithm="ppo", algo=ppo.Hyperparameters(), workers=1, copies=8, total_steps=100_000)
    long = replace(short, total_steps=100_000_000)
    assert find_start_of_compiled_loss(short) == find_start_of_compiled_acting(short) == math.inf
    assert find_start_of_compiled_loss(long) == find_start_of_compiled_acting(long) == 0
    assert find_start_of_compiled_loss(replace(short, compile=True)) == 0
    assert find_start_of_compiled_loss(replace(long, compile=False)) == math.inf
    assert find_start_of_compiled_loss(replace(long, limits=replace(long.limits, max_seconds=30))) == math.inf
    assert find_start_of_compiled_acting(replace(long, waits=True)) == math.inf
    assert find_start_of_compiled_loss(replace(long, exclusive=True)) == math.inf
    assert 1_000_000 < find_start_of_compiled_loss(replace(long, target_return=475.0)) < long.total_steps


@pytest.mark.parametrize("algorithm", ["cmaes", "lqr", "mbpg"])
def test_a_learner_without_a_loss_takes_a_configuration_that_forbids_compiling(algorithm: str) -> None:
    options = {"env": "Pendulum-v1", "algorithm": algorithm}
    assert complete_run(run_from_dict(options | {"compile": False})).compile is False
    with pytest.raises(ss.ConfigError, match="compile: True"):
        complete_run(run_from_dict(options | {"compile": True}))
