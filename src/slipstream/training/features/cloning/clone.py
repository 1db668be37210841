"""The run's network, fitted to labelled states, and the files from which RL then starts."""

from __future__ import annotations

import math
import tempfile
from dataclasses import replace
from pathlib import Path

import numpy as np
import torch

from slipstream.config.files import FORMAT, run_to_dict
from slipstream.config.run import Run, UserObjects
from slipstream.config.seeding import Role, derive_seeds
from slipstream.config.values import Json
from slipstream.envs.core.failures import HEARTBEAT
from slipstream.envs.description import Description
from slipstream.experience.normalizer import Normalizer
from slipstream.nets.policy import Policy as Network
from slipstream.nets.policy import flatten, locate_parameters
from slipstream.rollout import Array
from slipstream.store import checkpoint
from slipstream.training.assembly.architecture import is_value_based
from slipstream.training.assembly.fine_tuning import source
from slipstream.training.assembly.normalization import get_moment_sizes, make_normalizer
from slipstream.training.assembly.policy_contents import collect_policy_contents
from slipstream.training.assembly.torch_network import make_network, show_first
from slipstream.training.features.cloning.losses import Examples, compute_cloning_loss, compute_outputs, split_outputs
from slipstream.training.features.cloning.options import LOG_STD, Q_TEMPERATURE
from slipstream.training.trained.policy import Policy

LEARNING_RATE, IMAGE_LEARNING_RATE, WEIGHT_DECAY = 1e-2, 1e-3, 0.1
MIN_FINAL_UPDATES, MAX_FINAL_UPDATES = 1_000, 5_000
STATISTICS_WEIGHT = 10  # of each state of cloning, so that the normalization hardly moves under the clone
MAX_GREEDY_PROBABILITY = 0.9  # of the greedy action on average, so that RL still explores
MAX_KEPT_EXAMPLES, MAX_KEPT_BYTES = 30_000, 64 * 2**20


class Clone:
    """Behaviour cloning with the network and the normalization of a run."""

    def __init__(self, run: Run, objects: UserObjects, env: Description) -> None:
        self.run, self.objects, self.env = run, objects, env
        network, normalizer = make_network(run, objects, env).eval(), make_normalizer(run, env)
        assert isinstance(network, Network)
        assert isinstance(normalizer, Normalizer)
        self.network, self.normalizer, self.moments = network, normalizer, np.zeros(sum(get_moment_sizes(run, env)))
        self.weights, self.gradient = flatten(network)
        self.rng, self.fitted = np.random.default_rng(derive_seeds(run, Role.CLONING, 0)), False

    def fit(self, examples: Examples, updates: int) -> None:
        """Fit the policy to the examples' raw actions, by Adam with a cosine schedule and decoupled weight decay."""
        if self.normalizer.obs:
            statistics = self.normalizer.measure_observations(examples.obs)
            statistics[[0, *range(1 + len(statistics) // 2, len(statistics))]] *= STATISTICS_WEIGHT
            self.moments[: len(statistics)] = statistics
            self.normalizer.use(self.moments)
        elif self.env.images and not self.fitted:
            show_first(self.network, examples.obs[:1])
        self.fitted, decay = True, np.zeros_like(self.weights)
        for piece in locate_parameters(self.network)[0]:
            piece.view_in(decay)[...] = WEIGHT_DECAY * (piece.decays and piece.name.startswith(("torso.", "pi.")))
        mean, square = np.zeros((2, len(self.weights)), np.float32)  # torch.optim would import torch's compiler
        for update in range(1, updates + 1):
            HEARTBEAT.get()()
            rows = examples.sample_indices(self.rng, recurrent=self.network.state_size > 0)
            mask, action = (torch.from_numpy(array[rows.ravel()]) for array in (examples.mask, examples.target))
            self.gradient[:] = 0
            params = self._compute_outputs(examples, rows)
            torch.autograd.backward(compute_cloning_loss(self.env.head, params, mask, action, LOG_STD))
            mean += 0.1 * (self.gradient - mean)
            square += 0.01 * (np.square(self.gradient) + 1e-20 - square)
            mean[np.abs(mean) < 1e-20] = 0  # denormal numbers are slow
            step = mean / (1 - 0.9**update) / (np.sqrt(square / (1 - 0.99**update)) + 1e-8)
            rate = (IMAGE_LEARNING_RATE if self.env.images else LEARNING_RATE) * math.cos(
                update / updates * math.pi / 2
            ) ** 2
            self.weights -= rate * (step + decay * self.weights)

    def _compute_outputs(self, examples: Examples, rows: Array) -> torch.Tensor:
        obs = examples.obs[rows]
        if self.normalizer.obs:
            self.normalizer.observations(obs, obs)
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
        most = min(count, MAX_KEPT_EXAMPLES, MAX_KEPT_BYTES // examples.obs[0].nbytes)
        rows = np.arange(most) if self.network.state_size else np.linspace(0, count - 1, most).astype(int)
        kept = Examples(*(array[rows] for array in vars(examples).values()))
        with torch.no_grad():
            params = self._compute_outputs(kept, np.arange(most)[:, None])
            scale = self._find_logit_scale(params, torch.from_numpy(kept.mask))
            if is_value_based(self.run):
                scale *= Q_TEMPERATURE
            self.network.scale_logits(scale)
            params[:, : self.env.head.choices] *= scale
        with tempfile.TemporaryDirectory(prefix="slipstream-") as place:
            room, saved = Path(place), self._save_policy()
            file = collect_policy_contents(
                self.run, self.objects, locate_parameters(self.network)[0], self.weights, self.moments
            )
            replace(file, description=self.env.to_dict(), steps=self.run.cloning_steps).write(room / source.FILE)
            checkpoint.write_part(room / source.EXAMPLES_FILE, {}, vars(replace(kept, target=params.numpy())))
            (room / "checkpoints").mkdir()
            # Without a configuration of its own, it has that of each run that starts from it.
            state = {"steps": self.run.cloning_steps, "version": 0, "cloning": returns}
            replace(saved, state=state).write(room / "checkpoints" / checkpoint.CLONE)
            return {
                str(path.relative_to(room)): path.read_bytes() for path in sorted(room.rglob("*")) if path.is_file()
            }

    def _find_logit_scale(self, params: torch.Tensor, mask: torch.Tensor) -> float:
        """Return the factor of the logits that leaves room to explore; it does not change the greedy action."""
        scale = 1.0
        while self.env.head.choices and scale > 0.01:
            log_probs, _ = split_outputs(self.env.head, scale * params, mask)
            if torch.stack([part.amax(-1) for part in log_probs]).sum(0).exp().mean() <= MAX_GREEDY_PROBABILITY:
                break
            scale *= 0.8
        return scale
