"""The run's network, fitted to labelled states, and the files from which RL then starts."""

from __future__ import annotations

import math
import tempfile
from dataclasses import replace
from pathlib import Path

import numpy as np
import torch

from slipstream.assembly.fine_tuning import source
from slipstream.assembly.networks.architecture import is_value_based
from slipstream.assembly.networks.network import flatten_module
from slipstream.assembly.networks.own_network import make_probe
from slipstream.assembly.networks.torch_network import make_network, show_first
from slipstream.assembly.normalization import get_moment_sizes, make_normalizer
from slipstream.assembly.policy_contents import collect_policy_contents
from slipstream.config.files import run_to_dict
from slipstream.config.run import Run
from slipstream.config.seeding import Role, derive_seeds
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.config.values import Json
from slipstream.envs.core.failures import HEARTBEAT
from slipstream.envs.description import Description
from slipstream.experience.normalizer import Normalizer
from slipstream.migrations import FORMAT
from slipstream.nets.distributions import compute_mode
from slipstream.nets.own.constant_outputs import solve_last_layers
from slipstream.nets.policy import Policy as Network
from slipstream.nets.small.module import SmallPolicy
from slipstream.nets.torsos.mlp.module import MLP
from slipstream.policies.policy import Policy
from slipstream.rollout import Array
from slipstream.store import checkpoint
from slipstream.training.features.cloning.fidelity import list_missed_actions
from slipstream.training.features.cloning.losses import Examples, compute_cloning_loss, compute_outputs, split_outputs
from slipstream.training.features.cloning.options import LOG_STD, MAX_GREEDY_PROBABILITY, Q_TEMPERATURE
from slipstream.training.features.cloning.statistics import update_statistics
from slipstream.training.features.cloning.whitening import compute_whitening

LEARNING_RATE, IMAGE_LEARNING_RATE, WEIGHT_DECAY = 1e-2, 1e-3, 0.1
MIN_FINAL_UPDATES, MAX_FINAL_UPDATES = 1_000, 5_000
STATISTICS_WEIGHT = 10  # of each state of cloning, so that the normalization hardly moves under the clone
MIN_DEVIATION = 1e-3  # of a raw action, below which the teacher holds it constant
MAX_KEPT_EXAMPLES, MAX_KEPT_BYTES = 30_000, 64 * 2**20


class Clone:
    """Behaviour cloning with the network and the normalization of a run."""

    def __init__(self, run: Run, objects: UserObjects, env: Description) -> None:
        self.run, self.objects, self.env = run, objects, env
        network, normalizer = make_network(run, objects, env).eval(), make_normalizer(run, env)
        assert isinstance(network, Network)
        assert isinstance(normalizer, Normalizer)
        if isinstance(network, SmallPolicy):
            network.uses_feedback = False
        self.network, self.normalizer, self.moments = network, normalizer, np.zeros(sum(get_moment_sizes(run, env)))
        flat = flatten_module(run, network)
        self.weights, self.gradient = flat.weights, flat.gradient
        self.roles = flat.name_roles()
        for piece in flat.list_changing_buffers()[1]:  # the delivered policy has no noise
            piece.view_in(self.weights)[...] = 0
        self.rng, self.fitted = np.random.default_rng(derive_seeds(run, Role.CLONING, 0)), False
        self.pieces = {piece.name: piece for piece in flat.pieces}
        is_plain = run.network or (isinstance(network.torso, MLP) and not run.net.relative_goals)
        first_layers = [layer.weights[0] for layer in self.roles.inputs] if is_plain else []
        self.actor_inputs = [name for name in first_layers if name in self.roles.actor]
        self.critic_inputs = [name for name in first_layers if name not in self.roles.actor]
        self.whitening: Array | None = None  # of the first layer's inputs, while it is being fitted
        self.last_whitening: Array | None = None

    def fit(self, examples: Examples, updates: int) -> None:
        """Fit the policy to the examples' raw actions, by Adam with a cosine schedule and decoupled weight decay."""
        if self.normalizer.obs:
            statistics = self.normalizer.measure_observations(examples.obs)
            statistics[[0, *range(1 + len(statistics) // 2, len(statistics))]] *= STATISTICS_WEIGHT
            self.moments[: len(statistics)] = statistics
            self.normalizer.use(self.moments)
        elif self.env.images and not (self.fitted or self.run.network):
            show_first(self.network, examples.obs[:1])
        if self.run.network:
            self._set_own_deviations(examples.target)
        elif self.run.relative_noise and self.network.log_std is not None:
            self._scale_deviations(examples.target, self.pieces[self.roles.spread.biases[0]].view_in(self.weights))
        self._whiten_inputs(examples)
        self.fitted, decay = True, np.zeros_like(self.weights)
        is_trained = self._choose_trained_weights(examples)
        for name in self.roles.actor:
            self.pieces[name].view_in(decay)[...] = WEIGHT_DECAY * self.pieces[name].decays
        mean, square = np.zeros((2, len(self.weights)), np.float32)  # torch.optim would import torch's compiler
        for update in range(1, updates + 1):
            HEARTBEAT.get()()
            rows = examples.sample_indices(self.rng, recurrent=self.network.state_size > 0)
            mask, action = (torch.from_numpy(array[rows.ravel()]) for array in (examples.mask, examples.target))
            self.gradient[:] = 0
            with update_statistics(self.network, self.rng), torch.enable_grad():
                params = self._compute_outputs(examples, rows)
                torch.autograd.backward(compute_cloning_loss(self.env.head, params, mask, action, LOG_STD))
            mean += 0.1 * (self.gradient - mean)
            square += 0.01 * (np.square(self.gradient) + 1e-20 - square)
            mean[np.abs(mean) < 1e-20] = 0  # denormal numbers are slow
            step = mean / (1 - 0.9**update) / (np.sqrt(square / (1 - 0.99**update)) + 1e-8)
            rate = (IMAGE_LEARNING_RATE if self.env.images else LEARNING_RATE) * math.cos(
                update / updates * math.pi / 2
            ) ** 2
            self.weights -= rate * is_trained * (step + decay * self.weights)
        self._fold_whitening()

    def _choose_trained_weights(self, examples: Examples) -> Array:
        """Mark the weights to fit. A constant action gets only the head, or the hidden units would die."""
        is_trained = np.ones(len(self.weights), bool)
        if (examples.target == examples.target[0]).all():
            last = [name for layer in (self.roles.output, *self.roles.row_outputs) for name in layer.names]
            for name, piece in self.pieces.items():
                piece.view_in(is_trained)[...] = name in last or not last
        for name, parameter in self.network.named_parameters():
            if not parameter.requires_grad:  # weight decay would shrink it
                self.pieces[name].view_in(is_trained)[...] = False
        return is_trained

    def _whiten_inputs(self, examples: Examples) -> None:
        """Let an MLP take whitened observations until `_fold_whitening`. A log has too few kinds of states for it."""
        if not self.actor_inputs or not self.normalizer.obs or self.run.teacher != "controller":
            return
        if self.run.net.frozen:  # the transform is folded into weights
            return
        obs = examples.obs.copy()
        self.normalizer.observations(obs, obs)
        self.whitening = compute_whitening(obs.reshape(len(obs), -1))
        self.last_whitening = self.whitening
        if self.whitening is not None and self.fitted:
            self._multiply_layers(self.actor_inputs, np.linalg.inv(self.whitening))

    def _fold_whitening(self) -> None:
        self._multiply_layers(self.actor_inputs, self.whitening)
        self.whitening = None

    def _multiply_layers(self, names: list[str], matrix: Array | None) -> None:
        if matrix is None:
            return
        for name in names:
            weight = self.pieces[name].view_in(self.weights)
            weight[:] = weight @ matrix

    def _set_own_deviations(self, labels: Array) -> None:
        """Give a network of the user's the noise of a built-in clone, if its standard deviations can be set."""
        if self.env.head.kind != "gaussian" or (self.fitted and not self.run.relative_noise):
            return
        log_std = np.full(self.env.head.deviations, self.run.net.log_std)
        if self.run.relative_noise:
            self._scale_deviations(labels, log_std)
        probe = make_probe(self.run, self.objects, self.env, self.weights)
        for name, values in solve_last_layers(probe, [self.roles.spread], probe.compute_spreads, log_std).items():
            self.pieces[name].view_in(self.weights)[...] = values

    def _scale_deviations(self, labels: Array, log_std: Array) -> None:
        """Make `log_std` that of a noise which is proportional to the labels' standard deviation, where they vary."""
        deviations = labels.reshape(len(labels), -1)[:, -self.env.head.deviations :].std(0)
        if len(log_std) < len(deviations):  # the rows of a table share theirs
            deviations = np.full(len(log_std), deviations.mean())
        varies = deviations > MIN_DEVIATION
        log_std[varies] = np.log(self.run.relative_noise * deviations[varies])

    def _compute_outputs(self, examples: Examples, rows: Array) -> torch.Tensor:
        obs = examples.obs[rows]
        if self.normalizer.obs:
            self.normalizer.observations(obs, obs)
        if self.whitening is not None:
            obs[...] = (obs.reshape(*rows.shape, -1) @ self.whitening).reshape(obs.shape)
        return compute_outputs(self.network, obs, examples.starts[rows])

    def _save_policy(self) -> checkpoint.SavedPolicy:
        state: Json = {"format": FORMAT, "config": run_to_dict(self.run), "steps": self.run.cloning_steps, "version": 0}
        state["parts"] = {"environment": self.env.to_dict()}
        return checkpoint.SavedPolicy(Path("clone"), state, {"weights": self.weights, "moments": self.moments})

    def make_policy(self) -> Policy:
        """Return a copy that acts."""
        return Policy(self.run, self.objects, self._save_policy())

    def finish(self, examples: Examples, returns: dict[str, list[float]]) -> dict[str, bytes]:
        """Fit thoroughly, and return the files of a run's directory. `returns` are of the episodes of cloning."""
        count = len(examples.obs)
        self.fit(examples, min(count, int(np.clip(count // 6, MIN_FINAL_UPDATES, MAX_FINAL_UPDATES))))
        self._multiply_layers(self.critic_inputs, self.last_whitening)
        most = min(count, MAX_KEPT_EXAMPLES, MAX_KEPT_BYTES // examples.obs[0].nbytes)
        rows = np.arange(most) if self.network.state_size else np.linspace(0, count - 1, most).astype(int)
        kept = Examples(*(array[rows] for array in vars(examples).values()))
        with torch.no_grad():
            params = self._compute_outputs(kept, np.arange(most)[:, None])
            head = self.env.head
            greedy = compute_mode(head, params.numpy(), kept.mask if head.choices else None)
            missed = list_missed_actions(head, kept.target, greedy)
            scale = self._find_logit_scale(params, torch.from_numpy(kept.mask), self._choose_confidence(kept.target))
            if is_value_based(self.run):
                scale *= Q_TEMPERATURE
            params[:, : self.env.head.choices] *= self._scale_logits(scale)
        with tempfile.TemporaryDirectory(prefix="slipstream-") as place:
            room, saved = Path(place), self._save_policy()
            pieces = list(self.pieces.values())
            file = collect_policy_contents(self.run, self.objects, pieces, self.weights, self.moments)
            replace(file, description=self.env.to_dict(), steps=self.run.cloning_steps).write(room / source.FILE)
            checkpoint.write_part(room / source.EXAMPLES_FILE, {}, vars(replace(kept, target=params.numpy())))
            (room / "checkpoints").mkdir()
            # Without a configuration of its own, it has that of each run that starts from it.
            state = {"steps": self.run.cloning_steps, "version": 0, "cloning": returns, "missed": missed}
            replace(saved, state=state).write(room / "checkpoints" / checkpoint.CLONE)
            return {
                str(path.relative_to(room)): path.read_bytes() for path in sorted(room.rglob("*")) if path.is_file()
            }

    def _scale_logits(self, factor: float) -> float:
        """Multiply the logits or Q-values by a factor and return it, or return 1 if no last layer can do so."""
        if not self.run.network:
            self.network.scale_logits(factor)
            return factor
        if not self.roles.output.is_linear:
            return 1.0
        for name in self.roles.output.names:
            self.pieces[name].view_in(self.weights)[...] *= factor
        return factor

    def _choose_confidence(self, labels: Array) -> float:
        """Choose the mean probability of the greedy action. A teacher that rarely acts gets little noise."""
        if not (self.run.relative_noise and self.env.head.choices):
            return MAX_GREEDY_PROBABILITY
        _, counts = np.unique(
            labels.reshape(len(labels), -1)[:, : len(self.env.head.sizes)], axis=0, return_counts=True
        )
        unusual = 1 - counts.max() / len(labels)
        if not unusual:
            return MAX_GREEDY_PROBABILITY
        return float(max(MAX_GREEDY_PROBABILITY, 1 - self.run.relative_noise * unusual))

    def _find_logit_scale(self, params: torch.Tensor, mask: torch.Tensor, confidence: float) -> float:
        """Return the factor of the logits that leaves room to explore; it does not change the greedy action."""
        scale = 1.0
        while self.env.head.choices and scale > 0.01:
            log_probs, _ = split_outputs(self.env.head, scale * params, mask)
            if torch.stack([part.amax(-1) for part in log_probs]).sum(0).exp().mean() <= confidence:
                break
            scale *= 0.8
        return scale
