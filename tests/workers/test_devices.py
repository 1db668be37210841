"""Learning on a GPU: on the real one where there is one, else on the simulated one, which also counts transfers."""

from __future__ import annotations

import os
import signal
from contextlib import closing
from functools import partial
from pathlib import Path

import harness
import numpy as np
import pytest
import torch
from plans import plan_for
from simulated_gpu import SITE, SimulatedGpu

import slipstream as ss
from benchmarks.system.lockstep import Lockstep, compare_updates
from slipstream.algos import ppo
from slipstream.config.facts import Facts
from slipstream.nets import transfers
from slipstream.nets.device import list_devices
from slipstream.nets.kernels.policy import CompiledPolicy
from slipstream.nets.transfers import download, upload
from slipstream.planning.devices import Gpu, find_gpu
from slipstream.planning.resolver import resolve_again
from slipstream.store.counters import Counter
from slipstream.tools import doctor

REAL = find_gpu() if len(list_devices()) > 1 else "cpu"
QUIET = {"show": "none", "verdict": False, "watch.tensorboard": False}
SMALL = {"net.hidden": (16, 16), "replay.batch": 16, "replay.start": 64, "replay.capacity": 5_000}
PPO = {"algorithm": "ppo", "algo.epochs": 2, "algo.minibatches": 3, "algo.rollout_steps": 40, "copies": 4}


@pytest.fixture
def simulated(request, monkeypatch):
    gpu = SimulatedGpu(getattr(request, "param", "cuda"))
    gpu.install(monkeypatch.setattr)
    monkeypatch.setenv("SIMULATED_GPU", gpu.device.type)
    monkeypatch.syspath_prepend(SITE)  # workers get sys.path as their PYTHONPATH
    transfers._get_upload_stream.cache_clear()
    yield gpu
    gpu.leave()
    transfers._get_upload_stream.cache_clear()


@pytest.fixture
def device(request):
    return REAL if REAL != "cpu" else request.getfixturevalue("simulated").device.type


def test_the_simulation_refuses_what_the_hardware_does(simulated):
    simulated.enter()
    remote = upload(np.ones(3, np.float32), simulated.device)
    with pytest.raises(RuntimeError, match="same device"):
        remote + torch.ones(3)
    with pytest.raises(TypeError, match="numpy"):
        (2 * remote).numpy()
    assert remote.to("cpu", non_blocking=True).isnan().all()
    assert simulated.counts == {"bytes": 24, "synchronizations": 0}
    assert download([remote[remote > 0]])[0].sum() == remote.sum().item() == 3
    assert simulated.counts["synchronizations"] == 3
    simulated.owner = -1
    with pytest.raises(RuntimeError, match="forked"):
        remote + 1


HINDSIGHT = {"algorithm": "impala", "algo.hindsight": 1, "algo.rollout_steps": 6, "copies": 2, "net.core": "lstm"}
CASES = {
    "ppo": ("CartPole-v1", PPO | {"algo.desired_kl": 1e-7}),
    "ppo, magnet": ("Pendulum-v1", PPO | {"algo.magnet": 0.5, "algo.magnet_tau": 0.2, "normalize_observations": True}),
    "ppo, attention": ("CartPole-v1", PPO | {"net.core": "attention", "net.core_size": 8}),
    "ppo, rnd, early stop": ("CartPole-v1", PPO | {"explore": "rnd", "algo.target_kl": 1e-9}),
    "ppo, team": ("pettingzoo:mpe/simple_spread_v4", PPO | {"policies": "per-agent"}),
    "ppo, frames": ("ALE/Pong-v5", PPO | {"algo.rollout_steps": 6, "copies": 2}),
    "ppo, tables": ("table_envs:Heaters", PPO | {"net.torso": "table", "normalize_observations": True}),
    "dqn, tables": ("table_envs:Offers", SMALL | {"algorithm": "dqn", "net.torso": "table"}),
    "muon": ("Pendulum-v1", SMALL | {"algorithm": "td3", "algo.optimizer": "muon"}),
    "appo": ("CartPole-v1", {"algorithm": "appo", "algo.optimizer": "rmsprop"}),
    "impala": ("CartPole-v1", {"algorithm": "impala", "net.core": "lstm", "algo.optimizer": "sgd"}),
    "dqn": ("CartPole-v1", SMALL | {"algorithm": "dqn", "replay.kind": "prioritized", "algo.quantiles": 3}),
    "dqn, lstm": ("CartPole-v1", SMALL | {"algorithm": "dqn", "net.core": "lstm", "replay.batch": 64}),
    "dqn, ensemble": ("CartPole-v1", SMALL | {"algorithm": "dqn", "explore": "ucb", "algo.target_every": 3}),
    "sac": ("Pendulum-v1", SMALL | {"algorithm": "sac", "algo.critics": 3, "algo.chosen": 2}),
    "td3": ("Pendulum-v1", SMALL | {"algorithm": "td3", "algo.weight_decay": 1.0}),
    "tqc": ("Pendulum-v1", SMALL | {"algorithm": "tqc"}),
    "impala, hindsight": ("goal_envs:Reach", HINDSIGHT),
    "xqc": (
        "Pendulum-v1",
        SMALL | {"algorithm": "xqc", "algo.critic_hidden": (16, 16), "algo.epsilon": 1e-5, "compile": False},
    ),
}


@pytest.mark.heavy
@pytest.mark.exhaustive(keep=5)
@pytest.mark.parametrize("case", CASES)
def test_the_first_updates_are_those_of_the_cpu(case, device):
    env, options = CASES[case]
    if "/" in env:
        pytest.importorskip("ale_py" if env.startswith("ALE") else "mpe2")
    errors = compare_updates(env, options, device)
    assert max(errors.values()) < (1e-2 if REAL == "cpu" else 5e-2), errors  # a GPU's convolutions round to TF32


@pytest.mark.heavy
@pytest.mark.exhaustive(keep=2)
@pytest.mark.parametrize("simulated", ["mps"], indirect=True)
@pytest.mark.parametrize("case", ["ppo, magnet", "impala", "dqn", "sac", "xqc"])
def test_mps_gets_no_float64(case, simulated):
    assert max(compare_updates(*CASES[case], "mps").values()) < 1e-2


def test_a_loss_for_numpy_learns_on_a_device(device, tmp_path):
    (tmp_path / "wrapped.py").write_text(
        "from slipstream.algos import ppo\n"
        "from slipstream.algos.ppo import DEFAULTS_OF, Hyperparameters, minibatch, prepare\n"
        "def loss(hyper, policy, batch, steps, horizon):\n"
        "    total, terms = ppo.loss(hyper, policy, batch=batch, steps=steps, horizon=horizon)\n"
        "    assert batch['obs'].flags and type(terms['loss']) is float\n"
        "    return total, terms\n"
    )
    errors = compare_updates("CartPole-v1", PPO | {"algorithm": str(tmp_path / "wrapped.py")}, device)
    assert max(errors.values()) < 1e-2


@pytest.mark.heavy
@pytest.mark.parametrize(("optimizer", "updates"), [("adam", 48), ("muon", 12)])
def test_1024_steps_of_pong_copy_little_and_seldom_wait(optimizer, updates, simulated):
    pytest.importorskip("ale_py")
    options = {"device": "cuda", "copies": 8, "algo.rollout_steps": 128, "algo.optimizer": optimizer}
    with closing(Lockstep("ALE/Pong-v5", options)) as run:
        assert isinstance(run.actor.policy.network, CompiledPolicy)
        simulated.counts.clear()
        run.learn(1)
        assert run.store.progress() == (updates, 1024)
    assert simulated.counts["bytes"] < 20e6
    assert simulated.counts["synchronizations"] == 2  # for GAE, and to publish


@pytest.mark.guarantee
@pytest.mark.heavy
@pytest.mark.parametrize("case", ["dqn", "dqn, lstm", "sac", "td3", "tqc", "xqc"])
def test_a_group_of_replay_updates_waits_once(case, simulated):
    env, options = CASES[case]
    with closing(Lockstep(env, options | {"device": "cuda"})) as run:
        run.learn(1)
        for _ in range(8):
            run.collect()
        simulated.counts.clear()
        tick, version = run.store.tick, run.store.current.version
        for _ in range(6):
            run.updater.enqueue_batch(run.learner.take_batch(lambda: True))
        run.updater.publish()
        assert (run.store.tick, run.store.current.version) == (tick + 1, version + 6)
    assert simulated.counts["synchronizations"] == 1


def test_the_next_batch_is_uploaded_before_the_host_waits(simulated, monkeypatch):
    with closing(Lockstep("CartPole-v1", PPO | {"device": "cuda"})) as run:
        run.collect()
        run.collect()
        run.updater.learn_from_batch()
        simulated.counts.clear()
        seen, publish = [], run.updater.publish
        monkeypatch.setattr(run.updater, "publish", lambda: (seen.append(+simulated.counts), publish()))
        run.updater.learn_from_batch()
        assert seen == [{"bytes": 41 * 4 * 4 * 4}]
        assert run.store.current.applied.tolist() == [1]


def test_updates_that_are_not_finite_are_undone(device, monkeypatch):
    with closing(Lockstep("CartPole-v1", PPO | {"device": device})) as run:
        run.learn(1)
        before = run.store.current.trained.copy()
        with monkeypatch.context() as patch:
            patch.setattr(ppo, "scheduled", lambda *_: float("inf"))
            run.collect()
            run.learn_batch()
        assert np.array_equal(run.store.current.trained, before)
        run.learn(12)
        assert run.store.row[Counter.NONFINITE] == 1
        assert np.isfinite(run.store.current.weights).all()


@pytest.mark.trains
@pytest.mark.parametrize(
    ("env", "options"),
    [
        ("CartPole-v1", {"algorithm": "a3c", "workers": 2}),
        ("CartPole-v1", {"algorithm": "nstep_q", "workers": 2}),
        ("CartPole-v1", PPO | {"update": "sync", "workers": 2}),
        ("Pendulum-v1", SMALL | {"algorithm": "sac", "replay.learners": 2, "replay.updates_per_step": 0.05}),
    ],
)
def test_several_learning_workers_have_a_copy_and_a_seed_each(env, options, simulated, tmp_path):
    result = ss.train(env, device="cuda", backend="thread", total_steps=900, run=tmp_path / "r", **options, **QUIET)
    assert result.updates > 0 == result.summary["restarts"]
    assert len(set(simulated.seeds)) == 2


@pytest.mark.trains
def test_an_inference_server_acts_on_the_device(device, tmp_path):
    options = {"algorithm": "impala", "workers": 2, "split.inference": "server", "backend": "thread"}
    result = ss.train("CartPole-v1", device=device, total_steps=2_000, run=tmp_path / "r", **options, **QUIET)
    assert result.summary["inference_batch_mean"] > 1
    assert result.summary["restarts"] == 0


@pytest.mark.guarantee
@pytest.mark.trains
@pytest.mark.exhaustive(keep=1)
@pytest.mark.parametrize("options", [PPO, SMALL | {"algorithm": "dqn", "replay.samples_per_insert": 0.5}], ids=len)
def test_a_killed_learner_is_replaced_and_checkpoints_change_sides(options, device, tmp_path):
    def kill_learner(live):
        live.steps_reach(1_000)
        os.kill(learner := live.worker(1), signal.SIGKILL)
        live.worker(1, but=learner)
        live.steps_reach(live.steps + 1_000)
        return True

    first = harness.train(tmp_path / "r", kill_learner, device=device, workers=1, total_steps=10**6, **options, **QUIET)
    assert first.summary["restarts"] == 1
    summary = first.summary
    for side in ("cpu", device):
        result = ss.resume(tmp_path / "r", device=side, total_steps=summary["steps"] + 4_000, show="none")
        assert result.updates > summary["updates"]
        summary = result.summary
    assert ss.evaluate(tmp_path / "r", episodes=2).mean > 5


@pytest.mark.parametrize(("cores", "actors"), [(1, 1), (2, 1), (4, 3), (16, 15)])
def test_a_device_has_one_learner_and_actors_on_the_other_cores(cores, actors):
    pytest.importorskip("ale_py")
    for env, facts in (("ALE/Pong-v5", None), ("mine", Facts("categorical", images=True, features=7056))):
        run = resolve_again(plan_for(env, {"device": "cuda"}, facts), cores=cores).run
        assert (run.processes.hub_kinds, run.workers) == (("learner",), actors)


@pytest.mark.heavy
def test_auto_takes_the_gpu_and_keeps_the_algorithm(device):
    run = plan_for("mine", {"device": "auto", "total_steps": 5_000}, Facts("gaussian", expensive=True)).run
    assert (run.device, run.algorithm) == (device, "xqc")


@pytest.mark.parametrize(
    ("options", "facts", "pays"),
    [
        ({}, Facts("categorical", features=4), False),
        ({"algorithm": "dqn"}, Facts("categorical", features=4), False),
        ({"net.hidden": (512, 512)}, Facts("categorical", features=4), True),
        ({"algorithm": "sac", "net.hidden": (256, 256)}, Facts("gaussian", features=17), True),
        ({}, Facts("categorical", images=True, features=7056), True),
    ],
)
def test_auto_takes_the_gpu_only_for_a_large_network(options, facts, pays, monkeypatch):
    monkeypatch.setattr("slipstream.planning.devices.examine_gpus", lambda: [Gpu("cuda:0", "card", "")])
    assert plan_for("mine", {"device": "auto", **options}, facts).run.device == ("cuda" if pays else "cpu")


OLD_DRIVER = """
import torch

def refuse():
    raise RuntimeError("The NVIDIA driver on your system is too old (found version 12080).")

torch.cuda.device_count = lambda: 1
torch.cuda._lazy_init = refuse
"""


@pytest.mark.trains
def test_a_card_with_an_old_driver_is_no_gpu(tmp_path, monkeypatch):
    (tmp_path / "sitecustomize.py").write_text(OLD_DRIVER)
    monkeypatch.syspath_prepend(tmp_path)
    plan = plan_for("mine", {"device": "auto"}, Facts("categorical", images=True, features=7056))
    assert plan.run.device == "cpu"
    assert "driver on your system is too old" in plan.layout_notes[-1]
    (report,) = (check for check in doctor.examine() if check["name"] == "GPU")
    assert not report["ok"]
    assert "too old" in report["text"]
    monkeypatch.setattr(torch.cuda, "device_count", lambda: 1)
    monkeypatch.setattr(torch.cuda, "_lazy_init", lambda: exec(OLD_DRIVER.partition("torch.cuda")[0] + "refuse()", {}))
    with pytest.raises(ss.ConfigError, match=r"'cuda' does not compute .*too old"):
        ss.train("CartPole-v1", device="cuda", backend="thread", run=tmp_path / "r", **PPO, **QUIET)


class Faulty(torch.nn.Module):
    out_features = 8

    def __init__(self, shape, fault):
        super().__init__()
        self.layer = torch.nn.Linear(shape[0], 8)
        self.fault = fault

    def forward(self, x):
        if torch.is_grad_enabled() and self.fault == "memory":
            raise torch.cuda.OutOfMemoryError("CUDA out of memory. Tried to allocate 2.00 GiB")
        if torch.is_grad_enabled() and self.fault == "weights":
            self.layer.weight.data = self.layer.weight.data.clamp(-1, 1)
        if torch.is_grad_enabled() and self.fault == "gradient":
            self.zero_grad()
        return self.layer(x)


@pytest.mark.trains
@pytest.mark.parametrize(
    ("fault", "message"),
    [("memory", "the GPU is out of memory"), ("weights", "memory of torso.layer.weight"), ("gradient", "zero_grad")],
)
def test_a_full_gpu_and_a_parameter_that_leaves_its_vector_end_the_run_at_once(fault, message, tmp_path):
    options = {"backend": "thread", "workers": 1, "total_steps": 900, **PPO, **QUIET}
    with pytest.raises(ss.SlipstreamError, match=message):
        ss.train("CartPole-v1", torso=partial(Faulty, fault=fault), run=tmp_path / "r", **options)
    assert not any("replaced (" in log.read_text() for log in tmp_path.rglob("log.jsonl"))


class MovingGru(torch.nn.GRU):
    """It moves its weights on a device, as cuDNN does."""

    def flatten_parameters(self):
        for weight in self._flat_weights if not self.weight_ih_l0.is_cpu else ():
            weight.data = weight.data.clone()


class Recurrent(torch.nn.Module):
    out_features = 8

    def __init__(self, shape):
        super().__init__()
        self.gru = MovingGru(shape[0], 8)

    def forward(self, x):
        self.gru.flatten_parameters()
        return self.gru(x[None])[0][0]


@pytest.mark.trains
def test_an_rnn_that_flattens_its_parameters_is_trained(device, tmp_path):
    options = {"backend": "thread", "workers": 1, "torso": Recurrent, "device": device, **PPO, **QUIET}
    result = ss.train("CartPole-v1", total_steps=400, run=tmp_path / "r", **options)
    initial = ss.train("CartPole-v1", total_steps=0, run=tmp_path / "initial", **options)
    before, after = (ss.load(run).network.torso.gru.weight_ih_l0 for run in (initial, result))
    assert not torch.equal(before, after)


@pytest.mark.trains
@pytest.mark.exhaustive(keep=1)
@pytest.mark.parametrize("name", ["WithCell", "DeepGRU", "WithNormal"])
def test_a_whole_network_of_the_user_learns_there(name, device, tmp_path):
    env = "Pendulum-v1" if name == "WithNormal" else "CartPole-v1"
    options = {"backend": "thread", "workers": 1, "network": f"own_networks:{name}", "device": device, **PPO, **QUIET}
    runs = [ss.train(env, total_steps=steps, run=tmp_path / str(steps), **options) for steps in (0, 300)]
    before, after = (ss.load(run).network.state_dict() for run in runs)
    assert not any(torch.equal(before[name], after[name]) for name in before)


class Projected(torch.nn.Module):
    out_features = 8

    def __init__(self, shape):
        super().__init__()
        self.register_buffer("projection", torch.randn(shape[0], 8))
        self.register_buffer("order", torch.arange(8).flip(0))

    def forward(self, x):
        return (x @ self.projection).index_select(1, self.order)


class Counting(Projected):
    def forward(self, x):
        self.order += self.training
        return x @ self.projection


@pytest.mark.trains
def test_constant_buffers_follow_the_weights_and_others_are_refused(device, tmp_path: Path):
    options = {"backend": "thread", "total_steps": 300, "algo.learning_rate": 0.0, **PPO, **QUIET}
    first = ss.train("CartPole-v1", torso=Projected, device=device, run=tmp_path / "a", **options)
    second = ss.train("CartPole-v1", torso=Projected, init=tmp_path / "a", seed=1, run=tmp_path / "b", **options)
    observations = np.random.default_rng(0).normal(size=(30, 4))
    assert list(map(ss.load(first).act, observations)) == list(map(ss.load(second).act, observations))
    with pytest.raises(ss.ConfigError, match="changes its buffer order"):
        ss.train("CartPole-v1", torso=Counting, run=tmp_path / "c", **options)


@pytest.mark.slow
@pytest.mark.timeout(1800)
@pytest.mark.parametrize(
    ("env", "options", "seeds", "wanted"),
    [
        ("CartPole-v1", {"algorithm": "ppo"}, 1, 450),
        ("CartPole-v1", {"algorithm": "dqn"}, 3, 450),
        ("Pendulum-v1", {"algorithm": "xqc", "total_steps": 4_000, "preset": False}, 1, -250),
    ],
)
def test_it_learns_on_the_device(env, options, seeds, wanted, device, tmp_path):
    means = []
    for seed in range(seeds):
        result = ss.train(env, device=device, seed=seed, run=tmp_path / str(seed), **options, **QUIET)
        means.append(ss.evaluate(result.directory, episodes=20).mean)
        print(f"{env}, {options['algorithm']}: {means[-1]:.0f} after {result.steps:,} steps")
    assert min(means) > wanted


@pytest.mark.parametrize("kind", [torch.nn.LSTM, torch.nn.GRU, torch.nn.RNN])
def test_the_simulation_refuses_what_cudnn_does(kind, simulated):
    simulated.enter()
    rnn = kind(3, 4, num_layers=2).to(simulated.device)
    x = torch.ones(5, 2, 3, device=simulated.device).requires_grad_()
    (gradient,) = torch.autograd.grad(rnn(x)[0].sum(), x, create_graph=True)
    with pytest.raises(NotImplementedError, match="Double backwards"):
        gradient.sum().backward()
    state = torch.zeros(2, 2, 8, device=simulated.device)[..., :4]
    with pytest.raises(RuntimeError, match="not contiguous"):
        rnn(x, (state, state) if kind is torch.nn.LSTM else state)
    outputs = rnn.eval()(x)[0]
    with pytest.raises(RuntimeError, match="only be called in training mode"):
        outputs.sum().backward()


@pytest.mark.exhaustive(keep=1)
@pytest.mark.parametrize("name", ["FrozenLSTM", "FrozenGRU", "FrozenRNN"])
def test_a_layer_before_a_frozen_rnn_learns_as_on_the_cpu(name, device):
    errors = compare_updates("CartPole-v1", PPO | {"net.torso": f"own_networks:{name}"}, device)
    assert max(errors.values()) < 1e-2, errors
