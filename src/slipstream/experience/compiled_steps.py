"""The common case of `Collector.steps` as a program for `envs.core.step_loop`, with the same bits."""

from __future__ import annotations

from time import perf_counter
from typing import cast

import numpy as np

from slipstream.envs.core.step_loop import Program, StepLoop
from slipstream.envs.core.sync_vector import BegunStep, Copies
from slipstream.experience.collector import ENVIRONMENT, Collector
from slipstream.experience.normalizer import CLIP, Normalizer
from slipstream.exploration.action_noise import ActionNoise, CorrelatedNoise, EpsilonGreedy
from slipstream.nets.kernels.actor_critic import CompiledActorCritic
from slipstream.nets.kernels.definitions import find_edited_update_path
from slipstream.nets.kernels.library import Calls
from slipstream.nets.kernels.parameters import F32
from slipstream.nets.kernels.policy import CompiledPolicy
from slipstream.rollout import Array

SLICE_SECONDS = 0.005  # after which the collector asks whether the run has stopped


class CompiledSteps:
    """Fills a collector's rollout, for as many steps at a time as nothing unusual happens."""

    def __init__(self, collector: Collector, network: CompiledPolicy | CompiledActorCritic) -> None:
        self.collector = collector
        self.env = cast(Copies, collector.env)
        self.library = network.library
        self.loop = StepLoop(self.env, self.env.copies, keeps_episodes=True)
        self.sampler = collector.selector.sample
        self.raw = np.zeros_like(self.env.obs)
        self.seen = self.raw
        self.network = network
        self.is_greedy = isinstance(self.sampler, EpsilonGreedy)  # recorded runs have NumPy's random numbers for that
        self._record_program()
        if collector.behaviour:
            collector.params = np.zeros((len(collector.raw_reward), *self.params.shape), F32)

    @staticmethod
    def covers(collector: Collector, network: object) -> bool:
        """Tell whether the loop can choose a collector's actions."""
        if not (isinstance(network, CompiledPolicy | CompiledActorCritic) and network.acts_in_kernels):
            return False
        sampler = collector.selector.sample
        if type(sampler) in (ActionNoise, CorrelatedNoise):
            sampler = cast(ActionNoise, sampler).policy
        return (
            StepLoop.suits(collector.env)
            and collector.stack == 1
            and (collector.raw is None or type(collector.normalizer) is Normalizer)
            and hasattr(collector.selector.select, "compiled_twin")  # neither overridden nor replaced
            and not find_edited_update_path()
            and (type(sampler) is EpsilonGreedy or sampler == network.distribution.sample)
        )

    def _record_program(self) -> None:
        self.mask = self.env.mask
        with self.library.record_calls() as self.acting:
            self._record_acting(self.network)

    def _record_acting(self, network: CompiledPolicy | CompiledActorCritic) -> None:
        collector = self.collector
        rows = self.env.copies
        if collector.raw is not None:
            normalizer = cast(Normalizer, collector.normalizer)
            self.seen = np.zeros_like(self.raw)
            statistics = normalizer.mean.reshape(-1), normalizer.scale.reshape(-1)
            self.library.standardize(self.raw.reshape(rows, -1), *statistics, CLIP, self.seen.reshape(rows, -1))
        self.params, _ = network.act(self.seen, collector.state, collector.starts)
        if self.is_greedy:
            return
        self.shifted = self.params
        if isinstance(self.sampler, CorrelatedNoise):
            self.shifted = np.zeros_like(self.params)  # begins each step as the noise
            self.library.assign(self.params, True, self.shifted)
        self.action = network.distribution.draw(self.shifted, 0, self.loop.key, self.mask)
        self.as_actions = network.distribution.as_actions

    def take_turn(self) -> bool:
        """Tell whether the next step is played here."""
        if self.collector.spans.ring is not None:  # a trace shows each step
            return False
        if self.env.mask is not None and self.collector.rollout.mask is None:  # the collector makes room for them
            return False
        if isinstance(self.sampler, CorrelatedNoise) and not self.sampler.steps_left:  # the first step samples it
            return False
        if type(self.sampler) is ActionNoise and np.count_nonzero(self.sampler.epsilon):
            return False
        return self.loop.take_turn()

    def play(self, first: int) -> tuple[int, BegunStep | None]:
        """Play from timestep `first` on. Return the next timestep, and its part that is done, if it has its actions."""
        collector = self.collector
        rollout = collector.rollout
        if self.mask is not self.env.mask:
            self._record_program()
        draw_key = None if self.is_greedy else collector.rng.bit_generator.random_raw
        decode = self._choose_greedily if self.is_greedy else self._decode
        program = Program(self._list_before(), decode, self._list_after(), draw_key)
        begun_at = perf_counter()
        t, begun = self.loop.play(program, first, len(rollout.action), SLICE_SECONDS)
        collector.spans.add(ENVIRONMENT, begun_at + self.loop.acting_seconds)
        chosen = t + (begun is not None)
        if self.mask is not None:
            collector.mask = self.mask.copy()
        elif rollout.mask is not None:
            rollout.mask[first:chosen] = True
        if isinstance(self.sampler, CorrelatedNoise):
            self.sampler.steps_left -= chosen - first
        if self.loop.info_keys:
            for name, (total, count) in self.loop.take_info_sums().items():
                collector.numbers.add(f"info/{name}", total, count)
        return t, begun

    def _decode(self) -> Array:
        return self.env.decoder.decode(self.as_actions(self.action))

    def _choose_greedily(self) -> Array:
        action = self.sampler(self.params, self.collector.rng, self.mask)
        self.collector.rollout.action[self.loop.step.item()] = action
        return self.env.decoder.decode(action)

    def _get_observations(self) -> Array:
        """Return the array that gets the environments' own observations."""
        return self.collector.rollout.obs if self.collector.raw is None else self.collector.raw

    def _list_before(self) -> Calls:
        collector = self.collector
        rollout = collector.rollout
        library = self.library
        step = self.loop.step
        calls: Calls = [(library.load_step, (self._get_observations(), step, self.raw))]
        if isinstance(self.sampler, CorrelatedNoise):
            calls.append((library.load_step, (self.sampler.shifts, step, self.shifted)))
        calls += self.acting
        if collector.raw is not None:
            calls.append((library.store_step, (self.seen, step, rollout.obs)))
        if collector.behaviour:
            calls.append((library.store_step, (self.params, step, collector.params)))
        if self.mask is not None:
            calls.append((library.store_flags, (self.mask, step, rollout.mask)))
        if self.is_greedy:
            return calls
        store_action = library.store_step if rollout.action.dtype == F32 else library.store_choices
        calls.append((store_action, (self.action, step, rollout.action)))
        return calls

    def _list_after(self) -> Calls:
        rollout = self.collector.rollout
        library = self.library
        step = self.loop.step
        calls: Calls = [
            (library.store_step, (self.env.obs, step, self._get_observations()[1:])),
            (library.store_rewards, (self.loop.rewards, step, self.collector.raw_reward)),
        ]
        targets = rollout.terminated, rollout.truncated, rollout.valid, rollout.starts[1:]
        for flags, target in zip(self.loop.flags, targets, strict=True):
            calls.append((library.store_flags, (flags, step, target)))
        return calls
