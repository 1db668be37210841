"""The owner of a device, with one actor in turns: what it computes, what it copies, and when it leaves its graphs."""

from __future__ import annotations

import re
import time
from copy import deepcopy
from functools import partial

import numpy as np
import pytest
import torch

from benchmarks.system.lockstep import Lockstep, compare_updates
from slipstream import returns
from slipstream.experience.inference_client import Field
from slipstream.nets.distributions import Head, log_prob
from slipstream.nets.heads import sample_actions
from slipstream.nets.policy import adopt
from slipstream.rollout import Rollout
from slipstream.store.counters import Counter
from slipstream.workers.device.frames import ResidentRollout
from slipstream.workers.device.minibatches import select_minibatch
from slipstream.workers.device.versions import SLOTS, Versions
from slipstream.workers.learner_loop import make_updater

SMALL = {"net.hidden": (16, 16), "replay.batch": 16, "replay.start": 64, "replay.capacity": 5_000}
PPO = {"algorithm": "ppo", "algo.epochs": 3, "algo.minibatches": 1, "algo.rollout_steps": 40, "copies": 4}
MINIBATCHES = PPO | {"algo.epochs": 2, "algo.minibatches": 3}
FRAMES = {"algo.rollout_steps": 6, "copies": 2, "env_kwargs": {"max_frames": 70, "noop_max": 4}}
HINDSIGHT = {"algorithm": "impala", "algo.hindsight": 1, "algo.rollout_steps": 6, "copies": 2, "net.core": "lstm"}
NORMALIZED = {"normalize_observations": True, "normalize_rewards": True, "unit_invariant": True}
CAPTURED = {
    "ppo": ("CartPole-v1", PPO | {"algo.desired_kl": 1e-7, "algo.entropy": 0.1, "algo.entropy_schedule": "linear"}),
    "ppo, early stop": ("CartPole-v1", PPO | {"algo.target_kl": 1e-9, "algo.clip_schedule": "linear"}),
    "ppo, normalized": ("Pendulum-v1", PPO | NORMALIZED | {"autoreset": "same_step", "time_limit": 25}),
    "ppo, attention": ("CartPole-v1", PPO | {"net.core": "attention", "net.core_size": 8}),
    "ppo, frames": ("ALE/Pong-v5", PPO | FRAMES),
    "ppo, game": ("openspiel:tic_tac_toe", PPO | {"algo.magnet": 0.0, "self_play": "mirror"}),
    "ppo, local": ("CartPole-v1", PPO | {"split.inference": "local"}),
    "ppo, rule": ("CartPole-v1", PPO | {"update": "hogwild"}),
    "appo": ("CartPole-v1", {"algorithm": "appo", "algo.optimizer": "rmsprop", "algo.minibatches": 1}),
    "a2c": ("CartPole-v1", {"algorithm": "a3c", "update": "sync", "algo.normalize_advantages": True}),
    "a3c, muon": ("ALE/Pong-v5", {"algorithm": "a3c", "algo.replays": 0} | FRAMES),
    "impala": ("CartPole-v1", {"algorithm": "impala", "net.core": "lstm", "algo.optimizer": "sgd"}),
    **{
        f"own {name}": ("CartPole-v1", {"algorithm": "impala", "network": f"own_networks:{name}"})
        for name in ("WithCell", "DeepGRU", "NormalizedGRU", "WithCategorical", "Attending")
    },
    "own Beta": ("Pendulum-v1", PPO | {"network": "own_networks:WithBeta"}),
    "own BatchNorm": ("CartPole-v1", {"algorithm": "impala", "network": "own_networks:WithBatchNorm"}),
}
EAGER = {
    "ppo, magnet": ("Pendulum-v1", MINIBATCHES | {"algo.magnet": 0.5, "algo.magnet_tau": 0.2} | NORMALIZED),
    "ppo, rnd, early stop": ("CartPole-v1", MINIBATCHES | {"explore": "rnd", "algo.target_kl": 1e-9}),
    "ppo, team": ("pettingzoo:mpe/simple_spread_v4", MINIBATCHES | {"policies": "per-agent"}),
    "ppo, tables": ("table_envs:Heaters", MINIBATCHES | {"net.torso": "table", "normalize_observations": True}),
    "nstep_q": ("CartPole-v1", {"algorithm": "nstep_q", "algo.sarsa": True, "algo.target_every": 3}),
    "dqn, tables": ("table_envs:Offers", SMALL | {"algorithm": "dqn", "net.torso": "table"}),
    "muon": ("Pendulum-v1", SMALL | {"algorithm": "td3", "algo.optimizer": "muon"}),
    "dqn": ("CartPole-v1", SMALL | {"algorithm": "dqn", "replay.kind": "prioritized", "algo.quantiles": 3}),
    "dqn, lstm": ("CartPole-v1", SMALL | {"algorithm": "dqn", "net.core": "lstm", "replay.batch": 64}),
    "dqn, ensemble": ("CartPole-v1", SMALL | {"algorithm": "dqn", "explore": "ucb", "algo.target_every": 3}),
    "sac": ("Pendulum-v1", SMALL | {"algorithm": "sac", "algo.critics": 3, "algo.chosen": 2}),
    "td3": ("Pendulum-v1", SMALL | {"algorithm": "td3", "algo.weight_decay": 1.0}),
    "tqc": ("Pendulum-v1", SMALL | {"algorithm": "tqc"}),
    "impala, hindsight": ("goal_envs:Reach", HINDSIGHT),
    "xqc": ("Pendulum-v1", SMALL | {"algorithm": "xqc", "algo.critic_hidden": (16, 16), "algo.epsilon": 1e-5}),
}
CASES = CAPTURED | EAGER
PACKAGES = {"ALE": "ale_py", "pet": "mpe2", "ope": "pyspiel"}


def get_case(name: str) -> tuple[str, dict]:
    env, options = CASES[name]
    pytest.importorskip(PACKAGES.get(env[:3], "numpy"))
    return env, options


def list_eager(run: Lockstep) -> list[str]:
    return [message for message in run.messages if "runs in eager torch" in message]


@pytest.mark.heavy
@pytest.mark.exhaustive(keep=7)
@pytest.mark.parametrize("case", CAPTURED)
def test_the_first_updates_of_the_graphs_are_those_of_the_cpu(case, device, tolerance, capsys):
    errors = compare_updates(*get_case(case), device, updates=6)
    assert max(errors.values()) < tolerance, errors
    assert not capsys.readouterr().out


@pytest.mark.heavy
@pytest.mark.exhaustive(keep=4)
@pytest.mark.parametrize("case", EAGER)
def test_the_first_updates_from_the_hosts_batches_are_those_of_the_cpu(case, device, tolerance):
    errors = compare_updates(*get_case(case), device)
    assert max(errors.values()) < tolerance, errors


@pytest.mark.heavy
@pytest.mark.exhaustive(keep=2)
@pytest.mark.parametrize("case", ["ppo, normalized", "a2c", "ppo, frames", "dqn", "own WithCell"])
def test_the_same_engine_runs_on_the_cpu(case):
    errors = compare_updates(*get_case(case), "cpu", updates=6)
    assert max(errors.values()) < 1e-2, errors


@pytest.mark.heavy
@pytest.mark.exhaustive(keep=2)
@pytest.mark.parametrize("simulated", ["mps"], indirect=True)
@pytest.mark.parametrize("case", ["ppo, magnet", "impala", "dqn", "sac", "xqc"])
def test_mps_gets_no_float64(case, simulated):
    assert max(compare_updates(*CASES[case], "mps").values()) < 1e-2


def compute_on_host(run: Lockstep, rollout: Rollout) -> tuple[np.ndarray, np.ndarray, np.ndarray]:
    """Return the outputs, the values and the last state of the store's weights, for what the actor has kept."""
    network, normalizer = deepcopy(run.learner.policy.network), run.actor.policy.normalizer
    adopt(network, run.store.current.weights.copy())
    obs = np.ascontiguousarray(rollout.observations())
    if normalizer.obs:
        obs = np.clip((obs - normalizer.mean) * normalizer.scale, -10, 10)
    with torch.no_grad():
        inputs = map(torch.from_numpy, (obs[:-1], rollout.state, rollout.starts[:-1]))
        (params, value), state = network(*inputs)
    return params.numpy(), value.numpy(), state.numpy()


@pytest.mark.heavy
@pytest.mark.exhaustive(keep=3)
@pytest.mark.parametrize("case", ["ppo, frames", "ppo, attention", "ppo, game", "own WithCell", "impala"])
def test_the_server_acts_as_the_published_weights_do(case, device, tolerance):
    env, options = get_case(case)
    with Lockstep(env, options | {"device": device, "algo.learning_rate": 0.003}) as run:
        has_restarted = False
        for _ in range(4):
            rollout = run.collect()
            params, _, state = compute_on_host(run, rollout)
            expected = log_prob(run.actor.env.head, params, rollout.action, rollout.mask)
            np.testing.assert_allclose(rollout.log_prob, expected, atol=tolerance / 2)
            np.testing.assert_allclose(run.actor.collector.state, state, atol=tolerance / 2)
            assert rollout.version == run.store.current.version
            has_restarted |= rollout.starts[1:].any()
            run.learn_batch()
        assert has_restarted


def test_the_value_of_a_final_observation_leaves_the_state_as_it_is(device, tolerance):
    options = PPO | {"device": device, "net.core": "lstm", "net.core_size": 8, "time_limit": 7, "copies": 2}
    options |= {"algo.rollout_steps": 8, "normalize_observations": False}
    with Lockstep("Pendulum-v1", options | {"autoreset": "same_step"}) as run:
        finals, step = [], run.actor.env.step
        run.actor.env.step = lambda action: finals.append(made := step(action)) or made
        rollout = run.collect()
        params, _, _ = compute_on_host(run, rollout)
        np.testing.assert_allclose(rollout.log_prob, log_prob(run.actor.env.head, params, rollout.action), atol=0.01)
        continued = deepcopy(rollout)
        continued.obs[7], continued.starts[7] = finals[6].final[1], False
        assert rollout.has_bootstrap[6].all()
        np.testing.assert_allclose(rollout.bootstrap[6], compute_on_host(run, continued)[1][7], atol=tolerance / 10)


@pytest.mark.guarantee
@pytest.mark.heavy
def test_a_new_owner_continues_in_the_middle_of_a_rollout(device, tolerance):
    env, options = get_case("ppo, frames")
    with Lockstep(env, options | {"device": device, "env_kwargs": {}}) as run:
        run.learn(3)
        steps, step, asked = [], run.actor.env.step, []
        successor = make_updater(run.learner, run.store)

        def replace_owner(action):
            steps.append(action)
            asked.append(run.actor.client.box.fields[Field.HAS_CONTEXT])
            if len(steps) == 3:
                run.updater = successor
            return step(action)

        run.actor.env.step = replace_owner
        with successor.open(is_serving=False):
            rollout = deepcopy(run.collect())
            assert asked == [0, 0, 0, 1, 0, 0]
            expected = log_prob(run.actor.env.head, compute_on_host(run, rollout)[0], rollout.action)
            np.testing.assert_allclose(rollout.log_prob, expected, atol=tolerance / 2)
            run.learn_batch()
            learned = successor.data["obs"].cpu().numpy()
        assert np.array_equal(learned[0], rollout.observations()[:-1].reshape(learned[0].shape))


@pytest.mark.heavy
def test_a_step_uploads_one_frame_and_waits_once(simulated):
    env, options = get_case("ppo, frames")
    with Lockstep(env, options | {"device": "cuda"}) as run:
        run.learn(3)
        for graphs in run.updater.server.graphs.variants.values():
            graphs[0].next_check = 10**6
        run.collect()  # which takes the new weights
        simulated.counts.clear()
        run.collect()
    steps, frames = 6, 2 * 84 * 84
    assert simulated.counts["uploads"] == simulated.counts["synchronizations"] == steps
    assert frames <= simulated.counts["uploaded bytes"] / steps < frames + 512
    assert simulated.counts["downloaded bytes"] / steps == 2 * 3 * 4  # the action, its log-probability, the value
    assert simulated.counts["launches"] == 2 * steps


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("options", "updates"), [({"algorithm": "impala"}, 1), (MINIBATCHES, 6)], ids=["impala", "ppo"]
)
def test_an_update_is_one_launch_without_a_wait_and_only_metrics_come_down(options, updates, simulated):
    pytest.importorskip("ale_py")
    with Lockstep("ALE/Pong-v5", options | FRAMES | {"device": "cuda"}) as run:
        run.learn(1)
        updater = run.updater
        for graphs in updater.graphs.variants.values():
            graphs[0].next_check = 10**6
        updater.published_steps = updater.published_at = 1e18
        run.collect()
        simulated.counts.clear()
        for _ in range(3):
            updater.learn_from_batch()
        assert (updater.version, run.store.current.version) == (2 * updates, updates)
        with updater.server.lane.use():
            updater.server._take_version()
        assert updater.server.version == 2 * updates
        assert simulated.counts["launches"] == updates + 2  # and one upload, and the server's copy of the weights
        assert simulated.counts["synchronizations"] == 0
        assert simulated.counts["downloaded bytes"] <= 1024 * updates
        assert simulated.counts["uploaded bytes"] < 2 * 84 * 84 + 8192  # the frames after the last step, and the state
        assert not list_eager(run)


@pytest.mark.parametrize("core", ["none", "lstm"])
def test_each_epoch_has_each_valid_step_once(core, device):
    options = MINIBATCHES | {"device": device, "net.core": core, "net.core_size": 8, "algo.rollout_steps": 19}
    with Lockstep("CartPole-v1", options) as run:
        (rollout,) = run.learn(1)
        data = run.updater.data
        parts = [select_minibatch(data, torch.tensor([part], device=device)) for part in range(6)]
        seen = [part["obs"][part["valid"]].cpu().numpy()[:, 0] for part in parts]
    for epoch in (seen[:3], seen[3:]):
        assert sorted(np.concatenate(epoch)) == sorted(rollout.obs[:-1][rollout.valid][:, 0])
    assert core == "lstm" or not np.array_equal(seen[0], seen[3])


@pytest.mark.heavy
def test_a_replay_has_the_frames_and_the_priorities_of_its_rollout(device):
    env, options = get_case("a3c, muon")
    with Lockstep(env, options | {"device": device, "algo.replays": 1, "algo.replay_rollouts": 5}) as run:
        updater, rollouts = run.updater, []
        for _ in range(5):  # more than the ring holds
            rollouts.append(deepcopy(run.collect()))
            run.learn_batch()
            run.learn_batch()
            staged = updater.staging.tensors
            frames = updater.frames.rows[staged["places"]].cpu().numpy().reshape(7, 2, 4, 84, 84)
            for column, cell in enumerate(staged["cells"].cpu().numpy() - 1 - updater.ring_cells):
                source = rollouts[cell // 2]
                assert np.array_equal(frames[:, column], source.observations()[:, cell % 2])
                assert np.array_equal(staged["action"].cpu().numpy()[:, column], source.action[:, cell % 2])
        assert run.store.progress() == (10, sum(each.samples for each in rollouts))
        assert len(set(updater.replays.priorities)) == 10
        assert not list_eager(run)


@pytest.mark.parametrize("case", ["ppo", "impala"])
def test_steps_in_which_an_agent_waits_get_a_graph_of_their_own(case, device):
    env, options = get_case(case)
    with Lockstep(env, options | {"device": device}) as run:
        run.learn(1)
        run.collect().valid[1:3, 0] = False
        run.learn_batch()
        assert any(has_waits for *_, has_waits in run.updater.graphs.variants)
        assert not list_eager(run)


@pytest.mark.parametrize("case", ["ppo", "ppo, magnet"])
def test_an_update_that_is_not_finite_changes_nothing(case, device):
    env, options = CASES[case]
    with Lockstep(env, options | {"device": device}) as run:
        run.learn(1)
        before = run.store.current.trained.copy()
        run.collect().log_prob[3] = np.nan
        run.learn_batch()
        assert np.array_equal(run.store.current.trained, before)
        run.learn(run.store.current.version + 1)
        assert run.store.row[Counter.NONFINITE] >= 1
        assert np.isfinite(run.store.current.weights).all()
        assert np.isfinite(run.collect().log_prob).all()


class Unusual(torch.nn.Module):
    out_features = 8

    def __init__(self, shape, habit):
        super().__init__()
        self.layer = torch.nn.Linear(shape[0], 8)
        self.dropout = torch.nn.Dropout(0.5 * (habit == "dropout"))
        self.habit = habit
        self.calls = 0

    def forward(self, x):
        x = self.dropout(self.layer(x))
        if not torch.is_grad_enabled():
            return x
        if self.habit == "branch" and x.abs().max() > 100:
            x = x / 100
        if self.habit == "count":
            self.calls += 1
            x = x * min(1.0, self.calls / 1e6 + 0.5)
        return x * (1 + 1e-12 * time.time()) if self.habit == "clock" else x


@pytest.mark.parametrize(
    ("habit", "reason"), [("branch", "the host waits"), ("count", "calls"), ("clock", "time.time")]
)
def test_what_a_graph_would_get_wrong_runs_eagerly_and_says_why(habit, reason, device):
    with Lockstep("CartPole-v1", PPO | {"device": device, "torso": partial(Unusual, habit=habit)}) as run:
        run.learn(6)
        (message,) = list_eager(run)
        assert message.startswith("the update runs in eager torch")
        assert re.search(reason, message), message
        assert not run.updater.server.graphs.is_eager


def test_a_graph_that_comes_to_differ_is_given_up(device):
    with Lockstep("CartPole-v1", PPO | {"device": device, "torso": partial(Unusual, habit="")}) as run:
        run.learn(3)
        assert not list_eager(run)
        layer = run.updater.backward.networks[0].torso.layer
        layer.register_forward_hook(lambda module, inputs, output: 2 * output)
        run.learn(3 * 17)
        assert "the graph differs from it" in list_eager(run)[0]


LOSS = """
import numpy as np
from slipstream.algos import tensor_loss
from slipstream.algos.impala import DEFAULTS_OF, SPLIT, Hyperparameters
from slipstream.nets.heads import log_prob_and_entropy

@tensor_loss
def loss(hyper, policy, rollout, steps, horizon):
    (params, value), _ = policy(rollout.observations(), rollout.state, rollout.starts, carry=False)
    log_prob, entropy = log_prob_and_entropy(policy.head, params[:-1], rollout.action)
    {returns}
    bonus = 0.5 * (1 - steps / 1000) if steps < 200 else 0.0
    total = -((log_prob * returns + bonus * entropy) * rollout.valid).sum() / rollout.samples
    return total, {{"loss": total, "bonus": bonus}}
"""


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("line", "is_captured"),
    [
        ("returns = rollout.reward.flip(0).cumsum(0).flip(0)", True),
        ("(returns,) = rollout.scan(lambda _: [rollout.host.obs[1:, :, 0].cumsum(0)], value)", False),
    ],
)
def test_the_users_loss_follows_its_schedule_and_its_branch(line, is_captured, device, tolerance, tmp_path, capsys):
    (file := tmp_path / f"mine_{is_captured}.py").write_text(LOSS.format(returns=line))
    errors = compare_updates("CartPole-v1", {"algorithm": str(file), "copies": 4}, device)
    assert max(errors.values()) < tolerance, errors
    assert ("the host waits" in capsys.readouterr().out) != is_captured


def test_a_loss_for_numpy_learns_on_a_device(device, tolerance, tmp_path):
    (tmp_path / "wrapped.py").write_text(
        "from slipstream.algos import ppo\n"
        "from slipstream.algos.ppo import DEFAULTS_OF, Hyperparameters, minibatch, prepare\n"
        "def loss(hyper, policy, batch, steps, horizon):\n"
        "    total, terms = ppo.loss(hyper, policy, batch=batch, steps=steps, horizon=horizon)\n"
        "    assert batch['obs'].flags and type(terms['loss']) is float\n"
        "    return total, terms\n"
    )
    errors = compare_updates("CartPole-v1", MINIBATCHES | {"algorithm": str(tmp_path / "wrapped.py")}, device)
    assert max(errors.values()) < tolerance


@pytest.mark.exhaustive(keep=1)
@pytest.mark.parametrize("name", ["FrozenLSTM", "FrozenGRU", "FrozenRNN"])
def test_a_layer_before_a_frozen_rnn_learns_as_on_the_cpu(name, device, tolerance):
    errors = compare_updates("CartPole-v1", PPO | {"net.torso": f"own_networks:{name}"}, device)
    assert max(errors.values()) < tolerance, errors


@pytest.mark.guarantee
@pytest.mark.heavy
@pytest.mark.parametrize("case", ["dqn", "dqn, lstm", "sac", "td3", "tqc", "xqc"])
def test_a_group_of_replay_updates_waits_once(case, simulated):
    env, options = CASES[case]
    with Lockstep(env, options | {"device": "cuda"}) as run:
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


@pytest.mark.guarantee
@pytest.mark.parametrize("seed", range(5))
def test_no_version_is_written_while_it_may_be_read(seed):
    versions, rng, written = Versions(3, torch.device("cpu"), has_checksums=True), np.random.default_rng(seed), []
    for version, event in enumerate(rng.integers(3, size=300)):
        if event == 0 and len(written) < SLOTS - 2:
            written.append((slot := versions.find_free_slot([each for each, _ in written]), version))
            versions.write(torch.tensor([slot]), torch.full((3,), float(version)), torch.zeros(0))
        elif event == 1 and written:
            versions.offer(*written.pop(0))
        elif event == 2:
            versions.take_offer()
        for slot, number in (versions.offered, versions.taken):
            assert number < 0 or versions.slots[slot].tolist() == [number] * 3
    copy = versions.slots[versions.taken.slot].clone()
    assert not versions.is_torn(copy)
    copy[1] += 1
    assert versions.is_torn(copy)


@pytest.mark.parametrize("seed", range(12))
def test_the_returns_of_tensors_are_those_of_arrays(seed):
    rng = np.random.default_rng(seed)
    shape = int(rng.integers(1, 40)), 5

    def draw(rows=shape[0]):
        return rng.normal(size=(rows, 5)).astype(np.float32)

    flags = {name: rng.random(shape) < 0.1 for name in ("terminated", "truncated", "has_bootstrap")}
    flags |= {"valid": rng.random(shape) < 0.8, "flip": rng.random(shape) < 0.5 * (seed % 2)}
    starts = np.vstack([np.zeros((1, 5), bool), ~flags["valid"] & (rng.random(shape) < 0.5 + seed % 3 / 2)])
    arrays = {name: draw() for name in ("obs", "action", "reward", "bootstrap", "log_prob", "state")}
    host = Rollout(**arrays, **flags, starts=starts)
    named = arrays | flags | {"starts": starts} | ({} if host.waits is None else {"waits": host.waits})
    resident = ResidentRollout({name: torch.from_numpy(array) for name, array in named.items()}, 1, 0)

    def estimate(r, value, own):
        ends = r.terminated, r.truncated, r.valid, r.bootstrap, r.has_bootstrap
        advantage = returns.gae(r.reward, value, *ends, 0.9, 0.8, r.flip, r.waits)
        return [advantage, *returns.vtrace(r, value, own, 0.9, 0.8, 1.2, 0.9)]

    value, own = draw(shape[0] + 1), draw()
    found = resident.estimate(estimate, torch.from_numpy(value), torch.from_numpy(own))
    for tensor, expected in zip(found, estimate(host, value, own), strict=True):
        np.testing.assert_allclose(tensor.numpy(), expected, atol=1e-5)


def test_the_device_samples_by_the_probabilities_and_never_a_masked_action():
    head, generator = Head("mixed", (3, 2), 1), torch.Generator().manual_seed(0)
    params = torch.tensor([0.0, 1.0, 9.0, 0.0, -1.0, 2.0, -1.0]).expand(20_000, -1)
    mask = torch.tensor([True, True, False, True, True, True]).expand(20_000, -1)
    action = sample_actions(head, params, mask, generator).numpy()
    assert action[:, 0].max() == 1
    np.testing.assert_allclose(action.mean(0), [0.731, 0.269, 2.0], atol=0.015)
    assert action[:, 2].std() == pytest.approx(np.exp(-1), abs=0.01)


def test_a_capture_of_the_simulation_is_strict(simulated):
    simulated.enter()
    total, step = (torch.ones(2, device=simulated.device) for _ in range(2))
    graph, factors = torch.cuda.CUDAGraph(), [2.0]
    with torch.cuda.stream(torch.cuda.Stream(simulated.device, priority=0)):
        graph.capture_begin()
        total += factors[0] * step
        for refused in (total.sum().item, lambda: step.copy_(torch.ones(2), non_blocking=True), total.cpu):
            with pytest.raises(RuntimeError, match="when stream is capturing"):
                refused()
        graph.capture_end()
        assert total.tolist() == [1, 1]
        factors[0] = 100.0
        step.fill_(3)
        graph.replay()
        assert total.tolist() == [7, 7]
