"""A whole network of the user's has the guarantees of a built-in one, and its weights act alike in a plain loop."""

from __future__ import annotations

import copy
import json
import os
import signal
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import gymnasium as gym
import helpers
import numpy as np
import own_networks as own
import pytest
import torch
from harness import Live, train
from tensorboard.backend.event_processing.event_accumulator import EventAccumulator

import slipstream as ss
from slipstream.cli.main import run as run_command
from slipstream.nets.kernels import library
from slipstream.nets.own import tracing, unrolling
from slipstream.nets.own.examination import module as examination
from slipstream.watch.reader import read_metrics

pytestmark = pytest.mark.trains
QUICK = {"total_steps": 600, "workers": 2, "copies": 2, "verdict": False, "show": "none", "backend": "thread"}
SERVER = {"algorithm": "impala", "split": {"inference": "server"}, "backend": "process"}
PAIR = {"actor": own.GaussianActor, "critic": own.Critic}
KERAS = """
import keras, numpy as np, slipstream as ss

if __name__ == "__main__":
    layers = [keras.layers.Dense(16), keras.layers.{layer}, keras.layers.Dense(2)]
    mine = keras.Sequential([keras.Input((4,)), *layers])
    before = mine.get_weights()
    options = dict(total_steps=1500, workers=1, replay=dict(start=200), verdict=False, show="plain")
    ss.train("CartPole-v1", network=mine, algorithm="dqn", run="run", **options)
    assert all((one == other).all() for one, other in zip(before, mine.get_weights()))
    policy = ss.load("run", network=mine)
    mine.set_weights(policy.network.get_weights())
    assert (before[0] != mine.get_weights()[0]).any()
    assert all(each.constraint is None or each.numpy().min() >= 0 for each in mine.weights)
    assert all("moving" not in each.name or (each.numpy() != old).any() for each, old in zip(mine.weights, before))
    obs = np.random.default_rng(0).normal(size=(20, 4)).astype("float32")
    np.testing.assert_allclose(mine.predict(obs, verbose=0), policy.outputs(obs), atol=1e-5)
"""


KERAS_ON_A_GPU = """
import keras, slipstream as ss
from keras.src.backend.torch.ops import core

def make():
    model = keras.Sequential([keras.Input((4,)), keras.layers.Dense(2)])
    assert model.weights[0].value.is_cpu
    return model

if __name__ == "__main__":
    core.DEFAULT_DEVICE = "meta"  # where Keras finds a GPU, this is "cuda"
    ss.train("CartPole-v1", network=make, algorithm="dqn", total_steps=0, backend="thread", verdict=False, run="run")
"""


def read_parts(run: Any) -> dict[str, Any]:
    return json.loads((Path(run) / "parts.json").read_text())[-1]["parts"]


def slow(*values: object) -> Any:
    return pytest.param(*values, marks=pytest.mark.slow)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("env", "network", "options", "is_compiled"),
    [
        ("CartPole-v1", own.WithCell, {"algorithm": "a3c", "backend": "process"}, True),
        slow("CartPole-v1", own.DeepGRU, {}, False),
        ("CartPole-v1", own.OneArgument, {"algorithm": "a3c"}, False),
        ("Pendulum-v1", own.WithNormal, {}, True),
        ("CartPole-v1", own.make_q_network, {"algorithm": "dqn", "replay": {"start": 100}}, True),
        ("CartPole-v1", own.WithBatchNorm, {"update": "sync"}, False),
        ("CartPole-v1", own.make_drawing_q_network, {"algorithm": "dqn", "replay": {"start": 100}}, False),
        ("Pendulum-v1", PAIR, {"replay": {"start": 500}}, False),
        ("Pendulum-v1", own.WithBeta, {}, False),
        slow("CartPole-v1", own.SamplingAgent, {}, True),
        slow("CartPole-v1", own.Attending, {"algorithm": "a3c"}, False),
        slow("CartPole-v1", own.RecurrentQ, {"algorithm": "dqn", "replay": {"start": 500}}, False),
        slow("CartPole-v1", own.Noisy, {"algorithm": "a3c", "update": "gossip"}, False),
        slow("Pendulum-v1", own.ActsAndEvaluates, {"algorithm": "a3c", "update": "server"}, False),
        slow("Pendulum-v1", own.WithBeta, SERVER, False),
        slow("Pendulum-v1", PAIR, {"algorithm": "tqc", "replay": {"start": 500, "kind": "prioritized"}}, False),
        slow("Pendulum-v1", PAIR | {"actor": own.DeterministicActor}, {"algorithm": "td3", "replay.start": 500}, False),
        slow("CartPole-v1", own.Dueling, {"algorithm": "dqn", "replay": {"start": 100}}, False),
        slow("CartPole-v1", own.make_q_network, {"algorithm": "nstep_q"}, True),
        slow("CartPole-v1", own.Dropped, {"algorithm": "appo"}, False),
        slow("CartPole-v1", own.WithCell, SERVER, True),
        slow("CartPole-v1", own.DeepLSTM, SERVER, False),
        slow("Pendulum-v1", own.WithLogStd, {"kernels": False, "normalize_observations": True}, False),
        *(
            slow("CartPole-v1", own.Shared, {"algorithm": "a3c", "update": rule}, True)
            for rule in ("server", "sync", "gossip")
        ),
    ],
)
def test_it_trains_resumes_replays_and_is_exported(
    env: str, network: Any, options: dict[str, Any], is_compiled: bool, tmp_path: Path
) -> None:
    first = ss.train(env, network=network, run=tmp_path / "run", **QUICK | options)
    assert read_parts(first)["compiled"] == is_compiled
    before = ss.load(first).weights.copy()
    ss.resume(tmp_path / "run", total_steps=first.steps + 600, show="none")
    assert (ss.load(tmp_path / "run").weights != before).any()
    if options is not SERVER:
        ss.replay(tmp_path / "run")  # it raises at the first update that differs
    ss.export(tmp_path / "run", "torch.export")  # it compares the file with the policy


@pytest.mark.skipif(library.get_library() is None, reason="needs the kernels")
def test_a_recording_of_torch_replays_there_although_the_kernels_now_cover_its_network(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    examine = examination.examine_module
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr(examination, "examine_module", lambda *given: examine(*given) | {"compiled_gru": False})
        earlier_release.setattr(unrolling, "GRUS", unrolling.LSTMS)
        earlier_release.setattr(tracing, "CELLS", {})
        first = ss.train("CartPole-v1", network=own.NormalizedGRU, run=tmp_path, **QUICK)
    assert "gru_cell" in read_parts(tmp_path)["path"]
    ss.resume(tmp_path, total_steps=first.steps + 600, show="none")
    assert read_parts(tmp_path)["compiled"]
    assert ss.replay(tmp_path).compared_with_checkpoint


@pytest.mark.skipif(library.get_library() is None, reason="needs the kernels")
@pytest.mark.parametrize(
    ("env", "network"),
    [
        ("Pendulum-v1", own.NormalizedMLPs),
        slow("CartPole-v1", own.NormalizedGRU),
        slow("PongNoFrameskip-v4", own.PaddedConvolutions),
    ],
)
def test_common_layers_train_in_the_kernels_with_default_options(env: str, network: Any, tmp_path: Path) -> None:
    if env.startswith("Pong"):
        pytest.importorskip("ale_py")
    run = ss.train(env, network=network, run=tmp_path, total_steps=3_000, verdict=False, show="none")
    assert read_parts(run)["compiled"]
    assert run.updates > 0
    assert ss.replay(tmp_path).compared_with_checkpoint
    ss.export(tmp_path, "torch.export")  # it compares the file with the policy


@pytest.mark.parametrize(
    "network",
    [
        own.WithCategorical,
        slow(own.WithCell),
        slow(own.DeepGRU),
        slow(own.DeepLSTM),
        slow(own.Attending),
        slow(own.WithBatchNorm),
        slow(own.SamplingAgent),
    ],
)
def test_onnx_takes_it(network: Any, tmp_path: Path) -> None:
    pytest.importorskip("onnxruntime")
    run = ss.train("CartPole-v1", network=network, run=tmp_path / "run", **QUICK)
    assert Path(ss.export(run, "onnx").file).exists()
    assert Path(ss.export(run, "numpy").file).exists()


@pytest.mark.skipif(library.get_library() is None, reason="needs the kernels")
@pytest.mark.usefixtures("negligible_steps")
def test_a_network_in_the_kernels_gets_as_many_steps_of_a_test_as_a_built_in_one(tmp_path: Path) -> None:
    options = QUICK | {"total_steps": 10_000, "verdict": True, "env_kwargs": {"max_episode_steps": 20}}
    allotted = []
    for name, network in {"own": own.Separate, "built-in": None}.items():
        ss.train("CartPole-v1", network=network, run=tmp_path / name, **options)
        allotted.append(json.loads((tmp_path / name / "allotment.json").read_text())["allotted"]["test"]["steps"])
    assert allotted[0] == allotted[1]


def test_an_instance_starts_from_its_weights_and_they_come_back_for_a_plain_loop(tmp_path: Path) -> None:
    mine = own.WithNormal(3, 1)
    before = copy.deepcopy(mine.state_dict())
    untrained = ss.train("Pendulum-v1", network=mine, run=tmp_path / "start", **QUICK | {"total_steps": 0})
    torch.testing.assert_close(ss.load(untrained).network.state_dict(), before)
    options = {"total_steps": 10_000, "env_kwargs": {"max_episode_steps": 20}, "verdict": True}
    run = ss.train("Pendulum-v1", network=mine, run=tmp_path / "run", **QUICK | options)
    torch.testing.assert_close(mine.state_dict(), before)
    with pytest.raises(ss.ConfigError, match="WithNormal, which cannot be imported here; give it as network="):
        ss.load(tmp_path / "run")
    mine.load_state_dict(ss.load(tmp_path / "run", network=own.WithNormal).network.state_dict())
    env, returns = gym.make("Pendulum-v1"), []
    for seed in run.verdict.seeds:
        obs, total = env.reset(seed=seed)[0], 0.0
        for _ in range(20):
            obs, reward, *_ = env.step(mine(torch.from_numpy(obs)[None])[0].mean.detach().numpy()[0])
            total += reward
        returns.append(total)
    assert np.mean(returns) == pytest.approx(run.verdict.mean, rel=0.01)
    events = EventAccumulator(str(tmp_path / "run" / "tensorboard"), {"histograms": 0}).Reload()
    assert {f"weights/{name}" for name in before} <= {*events.Tags()["histograms"]}
    for name in before:  # although the run is shorter than `watch.histograms_every`
        assert events.Histograms(f"weights/{name}")[-1].step == run.steps
        assert events.Histograms(f"gradients/{name}")[-1].step == run.steps


def test_nothing_stored_trains_or_loads_another_network_in_silence(tmp_path: Path, capsys: Any) -> None:
    file = tmp_path / "net.py"
    file.write_text(Path(own.__file__).read_text())
    quick = "--total-steps 300 --workers 1 --backend thread --no-verdict"
    first, second = tmp_path / "first", tmp_path / "second"
    assert run_command(f"train CartPole-v1 --network {file}:Separate --run {first} {quick}".split()) == 0
    assert "network Separate: forward(x) gets floats [B, 4], not normalized" in capsys.readouterr().out
    assert run_command(f"train --config {first}/config.yaml --run {second}".split()) == 0
    assert read_parts(second)["pieces"] == read_parts(first)["pieces"]
    saved = ss.load(first).save(tmp_path / "policy.safetensors")
    with pytest.raises(ss.ConfigError, match="has the network Separate; give it as network="):
        ss.load(saved)
    assert (ss.load(saved, network=own.Separate).weights == ss.load(first).weights).all()
    with pytest.raises(ss.ConfigError, match=r"init: .* has the network Separate; give it as network="):
        ss.train("CartPole-v1", init=first, run=tmp_path / "third", **QUICK)
    with pytest.raises(ss.ConfigError, match="is a run of"):
        ss.train("CartPole-v1", run=first, resume=True, total_steps=300)
    file.write_text(file.read_text().replace("nn.Tanh()", "nn.ReLU()"))
    edited = {"network": f"{file}:Separate"}
    for call in (
        lambda: ss.load(first),
        lambda: ss.load(saved, **edited),
        lambda: ss.resume(first, total_steps=2_000, show="none"),
        lambda: ss.train("CartPole-v1", init=first, run=tmp_path / "third", **QUICK | edited),
    ):
        with pytest.raises(ss.ConfigError, match="computes other outputs than the stored network"):
            call()


@pytest.mark.slow
@pytest.mark.parametrize("network", ["WithCell", "DeepGRU"])
def test_a_killed_worker_is_replaced_and_the_run_is_replayed(network: str, tmp_path: Path) -> None:
    def script(live: Live) -> bool:
        live.steps_reach(200)
        pid = live.worker(0)
        os.kill(pid, signal.SIGKILL)
        live.worker(0, but=pid)
        live.steps_reach(live.steps + 400)
        return True

    options = {"algorithm": "a3c", "workers": 2, "total_steps": 10**9, "target_return": None, "check_reads": True}
    run = train(tmp_path / "run", script, env="CartPole-v1", network=f"own_networks:{network}", **options)
    assert (run.summary["restarts"], run.summary["reads_bad"]) == (1, 0)
    ss.replay(tmp_path / "run")


class Level(gym.Env):
    """Its observations lie near 50."""

    observation_space = gym.spaces.Box(40, 60, (3,))
    action_space = gym.spaces.Box(-1, 1, (2,))

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        super().reset(seed=seed)
        return self.step(np.zeros(2))[0], {}

    def step(self, action: Any) -> Any:
        return self.np_random.uniform(49, 51, 3).astype(np.float32), -float(np.abs(action).sum()), False, False, {}


@pytest.mark.parametrize(
    ("network", "name", "options"),
    [
        (own.ActsAndEvaluates, "standardizer.level", {"algorithm": "a3c", "workers": 4, "update": "lock"}),
        (own.WithBatchNorm, "norm.running_mean", {"algorithm": "a3c", "workers": 1, "copies": 1}),
        (own.WithBatchNorm, "norm.running_mean", {"algorithm": "a3c", "workers": 1, "update": "hogwild"}),
    ],
)
def test_running_statistics_follow_the_data_and_come_back_as_buffers(
    network: Any, name: str, options: dict[str, Any], tmp_path: Path
) -> None:
    options = QUICK | {"preset": False, "time_limit": 50, "algo.rollout_steps": 5} | options
    module = ss.load(ss.train(Level, network=network, run=tmp_path, **options)).network
    assert module.get_buffer(name).tolist() == pytest.approx([50] * 3, abs=0.6)
    assert {key: each.dtype for key, each in module.named_buffers()} == {
        key: each.dtype for key, each in network(3, 2).named_buffers()
    }


@pytest.mark.parametrize("network", [own.Dropped, own.Noisy])
def test_no_noise_enters_a_probability_ratio(network: Any, tmp_path: Path) -> None:
    mine = network(4, 2)
    torch.nn.init.normal_(mine.actor[-1].weight, std=2)
    options = QUICK | {"workers": 1, "total_steps": 1_500, "algo": {"learning_rate": 1e-12, "rollout_steps": 64}}
    ss.train("CartPole-v1", network=mine, run=tmp_path, **options)
    assert max(line.get("approx_kl") or 0 for line in read_metrics(tmp_path)) < 1e-6


def test_a_noisy_layer_is_trained_and_delivered_without_its_noise(tmp_path: Path) -> None:
    run = ss.train("CartPole-v1", network=own.Noisy, algorithm="a3c", run=tmp_path, **QUICK)
    layer = ss.load(run).network.actor[2]
    assert (layer.sigma != 0.1).all()
    assert not layer.noise.any()


def test_forward_names_the_outputs_and_adds_a_loss(tmp_path: Path) -> None:
    def forward(net: Any, obs: torch.Tensor) -> Any:
        return {"logits": net.actor(obs), "value": net.critic(obs), "loss": (net.extra - 1).square()}

    class Mine(own.Separate):
        def __init__(self, obs_dim: int, n_actions: int, start: float) -> None:
            super().__init__(obs_dim, n_actions)
            self.extra = torch.nn.Parameter(torch.tensor(start))

    options = QUICK | {"network": Mine, "network_kwargs": {"start": -1.0}}
    with pytest.raises(ss.ConfigError, match="the parameter extra of Mine gets no gradient"):
        ss.train("CartPole-v1", run=tmp_path / "unused", **options)
    ss.train("CartPole-v1", forward=forward, run=tmp_path / "run", **options)
    assert -1 < ss.load(tmp_path / "run", network=Mine, forward=forward).network.extra < 0
    assert 3 < read_metrics(tmp_path / "run")[-1]["auxiliary_loss"] <= 4
    with pytest.raises(ss.ConfigError, match="forward: the run had forward, which cannot be imported"):
        ss.load(tmp_path / "run", network=Mine)


def test_an_actor_comes_back_and_acts_as_the_policy(tmp_path: Path) -> None:
    options = QUICK | {"replay.start": 500, "network_kwargs": {"critic": {"width": 9}}}
    policy = ss.load(ss.train("Pendulum-v1", network=PAIR, run=tmp_path, **options))
    obs = torch.randn(5, 3)
    np.testing.assert_allclose(policy.act(obs.numpy()), 2 * policy.network.actor(obs)[0].tanh().detach(), atol=1e-5)
    first, second = (critic.layers[0].weight for critic in policy.network.critics)
    assert first.shape == (9, 4)
    assert not first.allclose(second, atol=0.05)


def test_a_torso_with_running_statistics_is_trained_and_replayed(tmp_path: Path) -> None:
    run = ss.train("CartPole-v1", torso=helpers.Batched, algorithm="a3c", run=tmp_path, **QUICK)
    assert ss.load(run).network.torso.body[-1].running_mean.all()
    ss.replay(tmp_path, torso=helpers.Batched)


def test_the_seeds_of_a_verdict_repeat_its_episodes_on_an_id_with_a_vectorized_form(tmp_path: Path) -> None:
    run = ss.train(
        "CartPole-v1", network=own.Separate, run=tmp_path, **QUICK | {"total_steps": 10_000, "verdict": True}
    )
    policy, env, steps = ss.load(run), gym.make("CartPole-v1"), 0
    for seed in run.verdict.seeds:
        obs, is_over = env.reset(seed=seed)[0], False
        while not is_over:
            obs, _, terminated, truncated, _ = env.step(policy.act(obs, deterministic=True))
            steps, is_over = steps + 1, terminated or truncated
    assert steps / len(run.verdict.seeds) == pytest.approx(run.verdict.deterministic_mean)


def test_a_configuration_repeats_its_torso_or_names_it(tmp_path: Path) -> None:
    class Torso(torch.nn.Linear):
        def __init__(self, shape: tuple[int, ...]) -> None:
            super().__init__(shape[0], 8)

    ss.train("CartPole-v1", torso=Torso, run=tmp_path / "run", **QUICK)
    with pytest.raises(ss.ConfigError, match=r"torso=.*Torso, which cannot be imported"):
        ss.train(config=tmp_path / "run" / "config.yaml", run=tmp_path / "again")


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"algorithm": "sac"}, "sac needs an actor and a critic"),
        ({"algorithm": "cmaes"}, "network: it is for a3c"),
        ({"net": {"core": "lstm"}}, "net.core: it is incompatible with network="),
        ({"torso": own.Separate}, "incompatible with torso"),
    ],
)
def test_what_would_change_the_network_is_refused(options: dict[str, Any], message: str, tmp_path: Path) -> None:
    with pytest.raises(ss.ConfigError, match=message):
        ss.train("Pendulum-v1", network=own.WithNormal, run=tmp_path / "run", **options)


def test_check_describes_it_or_names_its_problem() -> None:
    assert "computed by" in ss.check_env("CartPole-v1", network=own.Separate).reasons[-1]
    problems = ss.check_env("CartPole-v1", network=own.make_q_network).problems
    assert "give algorithm='dqn'" in problems[0].text


@pytest.mark.slow
@pytest.mark.quiet
def test_a_time_budget_trains_only_that_network(tmp_path: Path) -> None:
    run = ss.train("CartPole-v1", network=own.Separate, time_budget=20, run=tmp_path / "run", show="none")
    assert isinstance(ss.load(run).network, own.Separate)
    assert run.verdict.mean > 50


@pytest.mark.slow
@pytest.mark.skipif(not find_spec("keras"), reason="needs Keras")
@pytest.mark.parametrize(
    ("layer", "said"),
    [
        ("Activation('relu')", "computed by compiled kernels"),
        slow("Dropout(0.5)", "computed by torch"),
        slow("Lambda(lambda x: x - keras.ops.mean(x, 1, keepdims=True))", "workers are threads"),
        slow("BatchNormalization()", "training updates 2 buffers"),
        slow("Dense(8, kernel_constraint='non_neg', kernel_regularizer='l2')", "computed by torch"),
    ],
)
def test_a_keras_model_trains(layer: str, said: str, tmp_path: Path) -> None:
    assert said in run_with_keras(KERAS.format(layer=layer), tmp_path)


@pytest.mark.skipif(not find_spec("keras"), reason="needs Keras")
@pytest.mark.slow
def test_a_keras_model_is_built_on_the_cpu(tmp_path: Path) -> None:
    run_with_keras(KERAS_ON_A_GPU, tmp_path)


def run_with_keras(script: str, tmp_path: Path) -> str:
    (tmp_path / "script.py").write_text(script)
    variables = os.environ | {"KERAS_BACKEND": "torch", "KERAS_HOME": str(tmp_path)}
    command = [sys.executable, "script.py"]
    done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout + done.stderr
