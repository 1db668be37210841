"""Whole runs on a device, with its plans and its refusals."""

from __future__ import annotations

import os
import signal
from functools import partial
from pathlib import Path

import harness
import numpy as np
import pytest
import torch
from plans import plan_for

import slipstream as ss
from slipstream.config.facts import Facts
from slipstream.config.files import run_from_dict
from slipstream.nets.transfers import download, upload
from slipstream.planning.completion import complete_run
from slipstream.planning.devices import Gpu
from slipstream.planning.resolver import resolve_again
from slipstream.store.counters import Counter
from slipstream.tools import doctor

QUIET = {"show": "none", "verdict": False, "watch.tensorboard": False}
SMALL = {"net.hidden": (16, 16), "replay.batch": 16, "replay.start": 64, "replay.capacity": 5_000}
PPO = {"algorithm": "ppo", "algo.epochs": 2, "algo.minibatches": 3, "algo.rollout_steps": 40, "copies": 4}


def test_the_simulation_refuses_what_the_hardware_does(simulated):
    simulated.enter()
    remote = upload(np.ones(3, np.float32), simulated.device)
    with pytest.raises(RuntimeError, match="same device"):
        remote + torch.ones(3)
    with pytest.raises(TypeError, match="numpy"):
        (2 * remote).numpy()
    assert remote.to("cpu", non_blocking=True).isnan().all()
    assert (simulated.counts["bytes"], simulated.counts["synchronizations"]) == (24, 0)
    assert download([remote[remote > 0]])[0].sum() == remote.sum().item() == 3
    assert simulated.counts["synchronizations"] == 3
    simulated.owner = -1
    with pytest.raises(RuntimeError, match="forked"):
        remote + 1


@pytest.mark.trains
@pytest.mark.exhaustive(keep=3)
@pytest.mark.parametrize(
    ("env", "options", "batch"),
    [
        ("CartPole-v1", {"algorithm": "a3c", "update": "server", "compress": "topk:0.1"}, 1),
        ("CartPole-v1", {"algorithm": "a3c", "update": "gossip"}, 1),
        ("CartPole-v1", {"algorithm": "a3c", "update": "server", "rule.quorum": 2}, 2),
        ("CartPole-v1", {"algorithm": "a3c", "update": "sync"}, 2),
        ("CartPole-v1", {"algorithm": "nstep_q", "update": "hogwild"}, 1),
        ("goal_envs:Reach", {"algorithm": "a3c", "algo.hindsight": 1}, 1),
    ],
)
def test_an_update_rule_says_how_many_rollouts_make_a_gradient(env, options, batch, device, tmp_path):
    options = options | {"workers": 2, "copies": 2, "algo.rollout_steps": 10, "total_steps": 400}
    result = ss.train(env, device=device, backend="thread", run=tmp_path / "r", **options, **QUIET)
    assert result.summary["restarts"] == 0
    assert 0.85 * 20 * batch <= result.steps / result.updates <= 20 * batch
    assert result.summary["inference_batch_mean"] >= 2
    assert 0 < result.summary["gpu_busy_share"] <= 1
    assert result.summary["gpu_memory_mib"] > 0
    log = (tmp_path / "r" / "log.jsonl").read_text()
    assert ("compress: topk:0.1 changes nothing" in log) == ("compress" in options)


def balance(obs):
    return int(obs[2] + 0.5 * obs[3] > 0)


@pytest.mark.trains
@pytest.mark.exhaustive(keep=2)
@pytest.mark.parametrize(
    ("env", "options"),
    [
        ("CartPole-v1", PPO | {"init": balance, "cloning_steps": 400, "critic_steps": 200, "total_steps": 1_400}),
        ("CartPole-v1", PPO | {"base": balance}),
        ("CartPole-v1", {"algorithm": "a3c", "algo.replays": 1, "explore": "rnd"}),
        ("CartPole-v1", PPO | {"explore": "counts"}),
        ("Pendulum-v1", PPO | {"correlated_noise": 0.5}),
        ("openspiel:tic_tac_toe", PPO | {"self_play": "uniform", "pool.every": 200}),
        ("Pendulum-v1", SMALL | {"algorithm": "sac", "replay.learners": 2, "replay.updates_per_step": 0.05}),
        (
            "openspiel:tic_tac_toe",
            SMALL | {"algorithm": "dqn", "split.inference": "server", "replay.updates_per_step": 0.05},
        ),
    ],
)
def test_a_feature_trains_on_a_device(env, options, device, tmp_path):
    pytest.importorskip("pyspiel" if ":" in env else "numpy")
    options = {"total_steps": 800, "workers": 2, **options}
    result = ss.train(env, device=device, backend="thread", run=tmp_path / "r", **options, **QUIET)
    assert result.updates > 0 == result.summary["restarts"]
    assert result.steps >= options["total_steps"]


@pytest.mark.guarantee
@pytest.mark.trains
def test_a_run_survives_a_killed_actor_and_a_killed_owner_and_no_read_is_torn(device, tmp_path, monkeypatch):
    (contexts := tmp_path / "contexts").mkdir()
    monkeypatch.setenv("SIMULATED_GPU_CONTEXTS", str(contexts))

    def kill(live):
        live.steps_reach(300)
        owners = {int(file.name) for file in contexts.iterdir() if harness.running(file.name)} - {os.getpid()}
        assert owners == ({live.worker(2)} if "SIMULATED_GPU" in os.environ else set())
        stopped = live.worker(0)
        os.kill(stopped, signal.SIGSTOP)
        live.steps_reach(live.steps + 600)  # it delays nobody
        for seat in (0, 2):
            os.kill(pid := stopped if seat == 0 else live.worker(seat), signal.SIGKILL)
            live.worker(seat, but=pid)
            sent = live.counter(0, Counter.STEPS)
            harness.until(lambda: live.counter(0, Counter.STEPS) > sent + 300, 60)  # noqa: B023
        live.steps_reach(live.steps + 300)
        assert live.counter(2, Counter.READS) > 10
        return True

    options = {"algorithm": "a3c", "net.core": "lstm", "net.core_size": 8, "algo.rollout_steps": 8, "copies": 4}
    options |= {"device": device, "workers": 2, "total_steps": 10**8, "target_return": None, "check_reads": True}
    run = harness.train(tmp_path / "r", kill, **options, **QUIET)
    assert isinstance(run.error, ss.Interrupted), run.error
    assert (run.summary["restarts"], run.summary["reads_bad"]) == (2, 0)
    assert not run.log("eager torch")


@pytest.mark.trains
def test_actors_import_no_torch(tmp_path):
    (tmp_path / "plain.py").write_text(
        "import sys\nfrom gymnasium.envs.classic_control import CartPoleEnv\n"
        "class Plain(CartPoleEnv):\n"
        "    steps = 0\n"
        "    def step(self, action):\n"
        "        self.steps += 1\n"
        "        if self.steps == 2_500:\n"
        f"            open({str(tmp_path / 'seen')!r}, 'a').write(str('torch' in sys.modules))\n"
        "        return super().step(action)\n"
    )
    arguments = "--algo impala --split.inference server --workers 1 --copies 1"
    arguments += " --algo.rollout-steps 200 --total-steps 2600 --no-verdict --run r"
    done = harness.finish(harness.start("train", "plain.py:Plain", *arguments.split(), cwd=tmp_path, ready=False), 200)
    assert done.code == 0, done.err
    assert (tmp_path / "seen").read_text().endswith("False")


@pytest.mark.guarantee
@pytest.mark.trains
@pytest.mark.exhaustive(keep=1)
@pytest.mark.parametrize(
    "options", [PPO, {"algorithm": "a3c"}, SMALL | {"algorithm": "dqn", "replay.samples_per_insert": 0.5}], ids=len
)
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


@pytest.mark.parametrize(("cores", "actors"), [(1, 2), (2, 2), (4, 6), (16, 30)])
def test_a_device_has_one_owner_and_two_actors_for_each_other_core(cores, actors):
    pytest.importorskip("ale_py")
    batches = {}
    for env, facts in (("ALE/Pong-v5", None), ("mine", Facts("categorical", images=True, features=7056))):
        for algorithm in ("ppo", "a3c", "impala"):
            plan = plan_for(env, {"device": "cuda", "algorithm": algorithm}, facts)
            run, least = (resolve_again(plan, cores=each).run for each in (cores, 2))
            assert (run.processes.hub_kinds, run.is_served) == (("learner",), True)
            assert actors * (0.5 if facts else 1) <= run.workers <= actors
            batches = [each.batch_rollouts * each.copies * each.algo.rollout_steps for each in (run, least)]
            assert batches[0] == pytest.approx(batches[1], rel=0.02)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"split": {"inference_wait": 0.5}}, "split.inference_wait: 0.5 is an option of split.inference: server"),
        ({"split": {"inference": "server", "inference_batch": -1}}, "split.inference_batch: -1 is negative"),
        ({"device": "gpu"}, "device: no such value 'gpu'"),
        ({"algorithm": "a3c", "device": "cuda", "update": "slipstream.rules.lock"}, "takes its gradients on the host"),
    ],
)
def test_invalid_options_are_rejected(options, message):
    with pytest.raises(ss.ConfigError, match=message):
        complete_run(run_from_dict({"algorithm": "impala", "workers": 1, **options}))


@pytest.mark.trains
def test_a_device_that_is_not_there_is_named_with_those_that_are(tmp_path):
    with pytest.raises(ss.ConfigError, match=r"device: 'cuda:31' is not here.*; here is: cpu") as caught:
        ss.train("CartPole-v1", algorithm="impala", device="cuda:31", run=tmp_path / "r", show="none")
    assert "\n" not in str(caught.value)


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
    if torch.cuda.is_available():
        pytest.skip("this process has a context already")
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
        if self.fault == ("memory" if torch.is_grad_enabled() else f"memory for {len(x)}"):
            raise torch.cuda.OutOfMemoryError("CUDA out of memory. Tried to allocate 2.00 GiB")
        if torch.is_grad_enabled() and self.fault == "weights":
            self.layer.weight.data = self.layer.weight.data.clamp(-1, 1)
        if torch.is_grad_enabled() and self.fault == "gradient":
            self.zero_grad()
        return self.layer(x)


@pytest.mark.trains
@pytest.mark.parametrize(
    ("fault", "message"),
    [
        ("memory", "the GPU is out of memory.*algo.minibatches"),
        ("memory for 13", "the GPU is out of memory.*copies"),
        ("weights", "memory of torso.layer.weight"),
        ("gradient", "zero_grad"),
    ],
)
def test_a_full_gpu_and_a_parameter_that_leaves_its_vector_end_the_run_at_once(fault, message, tmp_path):
    options = {"backend": "thread", "workers": 1, "total_steps": 900, **PPO, **QUIET}
    options |= {"split.inference": "server", "copies": 13} if "memory" in fault else {}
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


class Scaled(torch.nn.Module):
    """It holds constants as plain attributes."""

    def __init__(self, habit=""):
        super().__init__()
        self.habit = habit
        self.scale = torch.tensor([2.0])
        self.parts = {"shifts": [torch.ones(4)], "bounds": (-torch.ones(4), torch.ones(4))}
        self.actor, self.critic = torch.nn.Linear(4, 2), torch.nn.Linear(4, 1)

    def forward(self, x):
        x = (x * self.scale + self.parts["shifts"][0]).clamp(*self.parts["bounds"])
        if self.habit == "makes a tensor":
            x = x + torch.zeros(4)
        if self.habit == "moves its input":
            x = x.to("cpu")
        return self.actor(x), self.critic(x)


@pytest.mark.trains
@pytest.mark.exhaustive(keep=2)
@pytest.mark.parametrize("habit", ["", "makes a tensor", "moves its input"])
def test_constants_follow_the_network_and_a_tensor_of_the_cpu_is_refused(habit, device, tmp_path):
    options = {"backend": "thread", "workers": 1, "total_steps": 300, "device": device, **PPO, **QUIET}
    train = partial(ss.train, "CartPole-v1", network=Scaled(habit), run=tmp_path / "r", **options)
    if habit:
        with pytest.raises(ss.ConfigError, match=r"uses a tensor of the CPU.*device=x.device"):
            train()
        return
    assert train().updates > 0
    log = (tmp_path / "r" / "log.jsonl").read_text()
    assert "torch acts and learns on" in log
    assert "eager torch" not in log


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
