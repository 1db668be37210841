"""A kind of learner and a kind of policy of your own: asynchronous random search for a linear policy.

Run it with: python examples/own_learner.py, or give it to any command as --algo examples/own_learner.py

Each worker plays the weights w + noise d and w - noise d on one seed, and moves the newest weights towards the better.
"""

from contextlib import closing
from dataclasses import dataclass

import numpy as np

import slipstream as ss
from slipstream.assembly.builder import Builder
from slipstream.assembly.environment import make_environment
from slipstream.assembly.flat_network import FlatNetwork
from slipstream.assembly.life import Life
from slipstream.assembly.policy_kind import PolicyKind
from slipstream.envs.core.seeded_episodes import SeededEpisodes
from slipstream.errors import ConfigError
from slipstream.nets.distributions import compute_mode
from slipstream.nets.numpy_network import NumpyNetwork
from slipstream.nets.pieces import lay_out_parameters
from slipstream.planning.learner_kind import LearnerKind
from slipstream.planning.race_profile import RaceProfile
from slipstream.store.counters import Counter, Phase
from slipstream.store.layout import Snapshot, compute_checksum
from slipstream.store.replay_result import Differs, Replay
from slipstream.workers.bookkeeping import record_version, report_episode, report_failures
from slipstream.workers.lifecycle import keep_working

PRESETS = {"*": {"copies": 1}}


@dataclass(frozen=True)
class Hyperparameters:
    noise: float = 0.5
    """Standard deviation of the perturbations."""
    step_size: float = 0.1
    """Size of an update, for each weight."""
    gamma: float = 1.0
    """Discount of the returns that are compared."""


# -- the policy


class LinearNetwork(NumpyNetwork):
    def __init__(self, env):
        self.pieces, size = lay_out_parameters([("weight", (env.head.outputs, *env.shape))])
        self.weights = np.zeros(size, np.float32)

    def act(self, obs, state, starts):
        return obs @ self.pieces[0].view_in(self.weights).T, state


class LinearKind(PolicyKind):
    def build(self, objects, env, on_device):
        if len(env.shape) != 1 or env.head.deviations or env.team or env.two_players:
            raise ConfigError("algorithm: this linear policy needs one agent, flat observations and discrete actions")
        network = LinearNetwork(env)
        return FlatNetwork(network, network.weights, np.zeros_like(network.weights), network.pieces, self.run)

    def make_module(self, objects, env):
        import torch  # only exports need it

        class LinearModule(torch.nn.Linear):
            state_size = 0

            def forward(self, obs, state, starts):
                logits = super().forward(obs)
                return (logits, torch.zeros_like(logits[..., 0])), state

        return LinearModule(*env.shape, env.head.outputs, bias=False)

    def describe(self, env, own_torso=False, parent=None):
        return "random search, linear policy"

    def translate(self, translator, x):
        return translator.run_linear(translator.network, x)


# -- the learner


class Explorer:
    """An update is a pure function of the pulled weights and of a key, so it can be replayed."""

    def __init__(self, run, objects, worker=0):
        self.run = run
        seeds = np.random.SeedSequence(run.seed)
        self.env = make_environment(run, objects, 1, seeds, training=True, first=worker * run.copies)
        self.episodes = SeededEpisodes(self.env)
        self.network = LinearNetwork(self.env)

    def play(self, weights, seed):
        self.network.weights[:] = weights
        self.episodes.begin(seed)
        rewards, ended = [], []
        while not ended:
            logits, _ = self.network.act(self.episodes.obs, None, None)
            reward, ended = self.episodes.step(compute_mode(self.env.head, logits, self.episodes.mask))
            rewards += reward
        self.episodes.remove(0)
        return rewards

    def compute_update(self, weights, key):
        """Return the change of the weights, and the rewards of both episodes."""
        hyper = self.run.algo
        rng = np.random.default_rng([self.run.seed, *key])
        direction = np.zeros_like(weights)
        view = self.network.pieces[0].view_in(direction)
        view[:] = rng.standard_normal(view.shape)
        seed = int(rng.integers(2**31))
        played = [self.play(weights + sign * hyper.noise * direction, seed) for sign in (1, -1)]
        plus, minus = (rewards @ hyper.gamma ** np.arange(len(rewards)) for rewards in played)
        return hyper.step_size * (int(plus > minus) - int(plus < minus)) * direction, played

    def close(self):
        self.env.close()


class Worker(Explorer):
    """It needs no state: after a restart, its new incarnation gives it new keys."""

    def __init__(self, context, store):
        super().__init__(context.run, context.objects, context.index)
        self.context = context

    def save(self):
        return {}, {}

    def restore(self, values, arrays):
        pass


def work(worker, store, directory):
    context = worker.context
    pulled = Snapshot(np.zeros_like(worker.network.weights), store.layout.moments)
    while keep_working(worker, store, directory):
        store.read(pulled)
        context.row[Counter.PHASE] = Phase.COLLECT
        change, played = worker.compute_update(pulled.weights, (context.index, context.incarnation, context.rollouts))
        steps = sum(map(len, played))
        total = sum(map(sum, played))
        with store.update() as slot:
            slot.weights += change
            record_version(context, store, slot, steps=steps, pulled=pulled.tick, rollout=context.rollouts, loss=total)
        context.rollouts += 1
        context.row[Counter.STEPS] += steps
        report_failures(context, worker.env)
        for rewards in played:
            report_episode(context, store, sum(rewards), len(rewards))


class RandomSearchBuilder(Builder):
    def make_policy(self):
        return LinearKind(self.run)

    def make_actor(self):
        return Life(Worker, work)

    def replay(self, recorded):
        if recorded.first is not None:
            raise ConfigError("from: random search is replayed from its beginning")
        entries = recorded.entries[: recorded.until]
        versions = []  # by tick
        for segment in range(len(recorded.segments)):
            with closing(Explorer(*recorded.load_segment(segment))) as explorer:
                versions = versions or [explorer.network.weights.copy()]
                for entry in (each for at, each in enumerate(entries) if recorded.find_segment(at) == segment):
                    key = [int(entry[name]) for name in ("worker", "incarnation", "rollout")]
                    change, played = explorer.compute_update(versions[entry["pulled"]], key)
                    versions.append(versions[-1] + change)
                    total = sum(map(sum, played))  # NaN after an error
                    is_same_return = np.array_equal(np.float32(total), np.float32(entry["loss"]), equal_nan=True)
                    if not is_same_return or entry["checksum"] not in (0, compute_checksum(versions[-1])):
                        raise Differs(f"the replay differs at update {entry['version']}")
        return Replay(
            str(recorded.directory),
            identical=True,
            updates=len(entries),
            contributions=len(entries),
            checksums=int(np.count_nonzero(entries["checksum"])),
            workers=self.run.worker_count,
            final_checksum=compute_checksum(versions[-1]),
            compared_with_checkpoint=False,
            steps=int(entries["steps"].max(initial=0)),
            seconds=0.0,
            compared="pairs of episodes; each return",
        )


class RandomSearch(LearnerKind):
    seeds_episodes = True
    race_profiles = (RaceProfile("random search", has_schedules=False),)

    def make_builder(self, run):
        return RandomSearchBuilder(run)


LEARNER = RandomSearch


if __name__ == "__main__":
    ss.train("CartPole-v1", algorithm=__file__, total_steps=60_000, run="runs/random-search")
