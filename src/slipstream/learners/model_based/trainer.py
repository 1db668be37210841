"""The rounds of learning. Each is a function of the state and of the run's seed, so it can be replayed."""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Callable, Mapping
from statistics import fmean
from zlib import crc32

import numpy as np

from slipstream.algos.compiled.mbpg import accumulate_returns
from slipstream.algos.mbpg import Imagined, Networks
from slipstream.assembly.updates import make_muon_arithmetic
from slipstream.config.files import run_to_dict
from slipstream.config.metrics import list_constraints
from slipstream.config.run import Run
from slipstream.config.seeding import Role, derive_seeds
from slipstream.envs.description import Description
from slipstream.errors import RunFailed
from slipstream.experience.lagrangian import IMMEDIATE_GAINS, Lagrangian, penalize_rewards
from slipstream.learners.model_based import dataset
from slipstream.learners.model_based.adam import Adam
from slipstream.learners.model_based.dataset import Dataset, Scales
from slipstream.learners.model_based.diagnosis import compare_returns, measure_model_error, predict_sequence
from slipstream.learners.model_based.gradients import Gradients, choose_gradients
from slipstream.learners.model_based.hazard import restrict_termination
from slipstream.learners.model_based.muon import Muon
from slipstream.learners.model_based.policy import IMAGINED_NOISE, PolicyNetwork
from slipstream.learners.model_based.shared_steps import add_shared_steps
from slipstream.learners.model_based.state import Count, State, size_networks
from slipstream.rollout import Array
from slipstream.store.named_numbers import MULTIPLIER

MODEL_SEQUENCES = 64
MODEL_STEPS = 4
BATCH_SIZE = 256  # of the reward model and of the critic
CRITIC_UPDATES = 4  # for each update of the policy
FINAL_RATE = 0.05
CLONE_UPDATES, CLONE_RATE = 600, 3e-3
MOMENTA = Networks(model=0.9, reward=0.9, policy=0.7, critic=0.9)


class Trainer:
    """Works on its own copy of a version.

    Attributes:
        shared: the steps of other trials.
        on_update: is called before each update.
    """

    def __init__(
        self,
        run: Run,
        env: Description,
        weights: Array,
        arrays: Mapping[str, Array],
        steps: int,
        version: int,
        environment_start: int = 0,
    ) -> None:
        self.run = run
        self.hyper = run.algo
        self.steps = steps
        self.version = version
        self.policy = PolicyNetwork(run, env)
        self.policy.weights[:] = weights
        own = {name: array.copy() for name, array in arrays.items()}
        self.state = State(run, env, own)
        self.errors = env.encoder.error_features
        self.sizes = size_networks(run, env)
        self.weights = Networks(own["model"], own["reward"], self.policy.mlp, own["critic"])
        moments = [own[f"{name}_adam"] for name in Networks._fields]
        self.optimizers = Networks(*map(Adam, self.weights, moments, MOMENTA))
        if self.hyper.model_optimizer == "muon":
            arithmetic = make_muon_arithmetic(run)
            model, reward = (Muon(self.sizes[i], self.weights[i], moments[i], arithmetic) for i in range(2))
            self.optimizers = self.optimizers._replace(model=model, reward=reward)
        self.make_gradients = choose_gradients(run, self.sizes, self.weights)
        self.shared = self.state.transitions[:0]
        self.on_update: Callable[[], None] = lambda: None
        self.terms: dict[str, list[float]] = defaultdict(list)
        self._forget_other_environment(environment_start)

    def _forget_other_environment(self, start: int) -> None:
        """One model cannot fit the steps of different environments. Quick changes would leave it too few."""
        counts = self.state.counts
        checksum = crc32(json.dumps(run_to_dict(self.run)["env_kwargs"], sort_keys=True).encode(), start)
        has_learned = counts[Count.LAST_ROUND] - counts[Count.FIRST_STEP] >= self.hyper.warmup_steps
        if checksum != counts[Count.ENVIRONMENT] and has_learned:
            counts[Count.FIRST_STEP] = self.steps
        counts[Count.ENVIRONMENT] = checksum

    @property
    def next_round(self) -> int:
        """The steps at which a round is due."""
        due: int = self.hyper.warmup_steps
        if self.version:
            interval = self.hyper.round_steps
            due += ((int(self.state.counts[Count.LAST_ROUND]) - due) // interval + 1) * interval
            due = max(due, int(self.state.counts[Count.FIRST_STEP]) + interval)
        return min(due, self.run.total_steps)

    @property
    def scales(self) -> Scales:
        """The scales that the first round has fixed."""
        mean, scale = self.state.reward_moments.tolist()
        return Scales(self.policy.mean, self.policy.scale, self.state.change_scale, mean, scale)

    def add_steps(self, steps: Array) -> None:
        """Put steps into the replay buffer."""
        ring = self.state.transitions
        ring[(self.steps + np.arange(len(steps))) % len(ring)] = steps
        self.steps += len(steps)

    @np.errstate(all="ignore")
    def learn_round(self) -> dict[str, float]:
        """Fit the models, improve the policy in them, and return the metrics.

        Raises:
            RunFailed: no step is finite.
        """
        rng = np.random.default_rng(derive_seeds(self.run, Role.NOISE, 0, self.version))
        self.terms.clear()
        data = self._prepare_data(rng)
        gradients = self.make_gradients(data.plant)
        metrics = self._test_model(data, rng) if self.version else {}
        if self.run.algo.clone_base and not self.version:
            self._clone_controller(gradients, rng)
        decay = FINAL_RATE + max(0.0, 1 - self.steps / self.run.total_steps)
        self._fit_models(data, gradients, rng, decay * self.hyper.model_learning_rate)
        restrict_termination(data, self.state.exogenous, self.sizes.reward, self.weights.reward)
        predicted = gradients.predict_changes(data.states, data.actions[None, :-1], data.given[None, :-1])
        data.errors[:-1] = data.changes[:-1] - predicted[0]
        self._improve_policy(data, gradients, rng, decay)
        self.version += 1
        self.state.counts[Count.LAST_ROUND] = self.steps
        return metrics | {name: fmean(values) for name, values in self.terms.items()}

    def _prepare_data(self, rng: np.random.Generator) -> Dataset:
        state = self.state
        steps = dataset.keep_finite_steps(state.list_transitions(self.steps))
        if not len(steps):
            raise RunFailed("every step has NaN or Inf in its observation or its reward, so no model can be fitted")
        if self.run.constraints:
            steps = self._penalize_steps(steps)
        if not self.version:
            self._initialize(dataset.measure_scales(steps), rng)
        if self.steps <= len(state.transitions) and not state.counts[Count.FIRST_STEP]:  # else the probes are gone
            state.exogenous[:] = dataset.find_exogenous_features(steps)
            if self.errors:
                state.exogenous[dataset.find_steady_set_points(steps, self.errors)] = 1
                state.exogenous[-len(self.errors) :] = 0
        steps = add_shared_steps(steps, self.shared, self.scales)
        return Dataset(self.hyper, steps, self.scales, state.exogenous, self.errors)

    def _clone_controller(self, gradients: Gradients, rng: np.random.Generator) -> None:
        """The policy's own optimizer is left for gradients of another size."""
        steps = dataset.keep_finite_steps(self.state.list_transitions(self.steps))
        steps = steps[np.isfinite(steps["advice"]).all(1)]
        if not len(steps):
            return
        obs = (steps["obs"] - self.policy.mean) / self.policy.scale
        optimizer = Adam(self.policy.mlp, np.zeros(2 * len(self.policy.mlp) + 1, np.float32), MOMENTA.model)
        for rows in rng.integers(len(steps), size=(CLONE_UPDATES, BATCH_SIZE)):
            batch = obs[rows], steps["advice"][rows]
            self._update("clone_loss", optimizer, CLONE_RATE, *gradients.differentiate_clone(*batch))

    def _penalize_steps(self, steps: Array) -> Array:
        """Update the multipliers by the new episodes, and relabel all steps, to which the reward model is fitted."""
        sums = self.state.arrays["lagrangian"].view(np.float64)
        lagrangian = Lagrangian(list_constraints(self.run), 0, IMMEDIATE_GAINS)
        count = self.steps - int(self.state.counts[Count.LAST_ROUND])
        outcomes = steps["outcome"][-count:]
        lagrangian.use(sums)
        sums += lagrangian.gather(0, outcomes[np.isfinite(outcomes).all(1)].tolist())
        lagrangian.use(sums)
        sums += lagrangian.gather(count, [])
        lagrangian.use(sums)
        for name, multiplier in lagrangian.multipliers.items():
            self.terms[MULTIPLIER + name].append(multiplier)
        penalized = steps.copy()
        penalized["reward"] = penalize_rewards(steps["reward"], steps["costs"], lagrangian.weights)
        return penalized

    def _initialize(self, scales: Scales, rng: np.random.Generator) -> None:
        self.policy.mean[:] = scales.mean
        self.policy.scale[:] = scales.obs
        self.state.change_scale[:] = scales.change
        self.state.reward_moments[:] = scales.reward_mean, scales.reward
        for sizes, weights in zip(self.sizes, self.weights, strict=True):
            if weights is not self.policy.mlp:
                weights[:] = sizes.sample_weights(rng)

    def _test_model(self, data: Dataset, rng: np.random.Generator) -> dict[str, float]:
        """Test the model on the steps since the last round, before it is fitted to them."""
        state = self.state
        gradients = self.make_gradients(data.plant._replace(can_terminate=0.0))
        unseen = data.by_time[int(state.counts[Count.LAST_ROUND]) - self.steps :]
        prediction = predict_sequence(data, gradients, self.scales, unseen)
        state.counts[Count.PREDICTED_STEPS] = length = prediction.shape[1]
        state.prediction[:, :length] = prediction
        starts = rng.choice(unseen, self.hyper.rollouts)
        imagined, real = compare_returns(self.hyper, data, gradients, self.scales, starts)
        error = measure_model_error(data, gradients, unseen)
        return {"model_error": error, "imagined_return": imagined, "real_return": real}

    def _update(self, term: str, optimizer: Adam, rate: float, loss: float, gradient: Array) -> None:
        self.on_update()
        is_applied = optimizer.step(gradient, rate)
        self.terms["skipped_updates"].append(not is_applied)
        if is_applied:
            self.terms[term].append(loss)

    def _fit_models(self, data: Dataset, gradients: Gradients, rng: np.random.Generator, rate: float) -> None:
        for starts in data.sample_rows(rng, self.hyper.model_updates, MODEL_SEQUENCES):
            real = data.take_sequences(starts, MODEL_STEPS)
            self._update("model_loss", self.optimizers.model, rate, *gradients.differentiate_model(real))
        for rows in data.sample_rows(rng, self.hyper.model_updates, BATCH_SIZE):
            batch = data.outcomes.take(rows, 0), data.rewards[rows], data.terminated[rows]
            self._update("reward_loss", self.optimizers.reward, rate, *gradients.differentiate_reward(*batch))

    def _improve_policy(self, data: Dataset, gradients: Gradients, rng: np.random.Generator, decay: float) -> None:
        rate = decay * self.hyper.learning_rate
        noise_size = IMAGINED_NOISE * (min(1.0, decay) if self.hyper.anneal_imagined_noise else 1)
        for starts in data.sample_rows(rng, self.hyper.policy_updates, self.hyper.rollouts):
            real = data.take_sequences(starts, self.hyper.horizon)
            noise = noise_size * rng.standard_normal(real.actions.shape, np.float32)
            loss, gradient, imagined = gradients.differentiate_policy(real, noise)
            self._update("policy_loss", self.optimizers.policy, rate, loss, gradient)
            self._fit_critic(imagined, gradients, rng, rate)

    def _fit_critic(
        self, imagined: Imagined[Array], gradients: Gradients, rng: np.random.Generator, rate: float
    ) -> None:
        """The targets are G_t = r_t + discount_t ((1 - λ) V(z_t+1) + λ G_t+1)."""
        states = imagined.states.reshape(imagined.weights.size, -1)
        values = gradients.estimate_values(states).reshape(imagined.weights.shape)
        rewards = imagined.rewards + (1 - self.hyper.td_lambda) * imagined.discounts * values[1:]
        targets = accumulate_returns(rewards, self.hyper.td_lambda * imagined.discounts, values[-1])
        for rows in rng.integers(rewards.size, size=(CRITIC_UPDATES, BATCH_SIZE)):
            batch = states[rows], targets.take(rows), imagined.weights.take(rows)
            self._update("value_loss", self.optimizers.critic, rate, *gradients.differentiate_critic(*batch))
