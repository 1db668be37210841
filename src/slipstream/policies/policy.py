"""A trained policy: act with it and save it. Neither opens its environment."""

from __future__ import annotations

import copy
import os
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import Any, cast

import numpy as np

from slipstream.assembly.builder import make_policy_kind
from slipstream.assembly.environment import get_description, make_stand_in
from slipstream.assembly.exploration import drop_exploration_networks
from slipstream.assembly.flat_network import TorchFree
from slipstream.assembly.networks.architecture import is_value_based
from slipstream.assembly.networks.own_network import check_same_network, get_findings, get_head
from slipstream.assembly.normalization import make_normalizer
from slipstream.assembly.policy_contents import collect_policy_contents
from slipstream.assembly.training_data import mark_training_scenarios
from slipstream.config.options import Net
from slipstream.config.run import Run
from slipstream.config.seeding import Role, derive_seeds
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.config.values import Json
from slipstream.envs import description, registry
from slipstream.envs.controllers.controller import Situation
from slipstream.envs.controllers.residual.parameters import Parameters
from slipstream.envs.core import infos
from slipstream.envs.core.privileged import separate_entries
from slipstream.envs.core.spaces import Observations
from slipstream.envs.families.board_games.positions import convert_zoo_observation
from slipstream.envs.families.board_games.rows import ZOO
from slipstream.errors import ArgumentError, ConfigError
from slipstream.experience.normalizer import CLIP
from slipstream.nets import distributions
from slipstream.nets.stored.policy_file import PolicyFile
from slipstream.policies.action_distribution import (
    ActionDistribution,
    describe_parameters,
    describe_q_values,
    sample_actions,
)
from slipstream.policies.corrected import CorrectedEpisode, find_base, list_needed_context, may_have_state
from slipstream.policies.finite import require_finite
from slipstream.policies.inputs import encode_inputs, explain_inputs, is_batch
from slipstream.policies.masks import check_mask, check_team_masks, read_low_level_mask, require_mask_entry
from slipstream.policies.resizing import ResizedPolicies
from slipstream.policies.usage import has_mixed_strategy, read_usage
from slipstream.policies.zero_correction import ADVICE, BEST_NETWORK, NO_CORRECTION, make_zero_correction
from slipstream.rollout import Array
from slipstream.store import checkpoint
from slipstream.store.delivery import TUNED_VALUES
from slipstream.verdict.tuning import restore_containers
from slipstream.warning import warn


class Policy:
    """A trained policy with its normalization frozen.

    `act` takes one observation or a batch; a policy with state needs `reset` at the start of each episode.
    """

    def __init__(self, run: Run, objects: UserObjects, loaded: checkpoint.Loaded | checkpoint.SavedPolicy) -> None:
        self.run, self.objects, self.checkpoint = run, objects, loaded.path
        self.file: PolicyFile | None = None  # what it was loaded from, if that was a policy file
        self.steps, self.version = int(loaded.state["steps"]), int(loaded.state["version"])
        self.training_returns: list[float] = loaded.state.get("returns", [])  # the last ones, of a checkpoint
        self._recent_returns = checkpoint.unpack_returns(loaded.state)
        self.description = description.read_description(loaded.state.get("parts", {})) or get_description(run, objects)
        self.env: Any = make_stand_in(run, self.description)
        self.kind = make_policy_kind(drop_exploration_networks(run))
        self._flat = flat = self.kind.build(objects, self.description, on_device=False)
        if run.network:
            stored = loaded.state.get("parts", {}).get("network", {}).get("signature", ())
            check_same_network(stored, get_findings(run, objects, self.description))
        weights = loaded.arrays["weights"]
        if run.has_exploration_networks:
            weights = weights[: len(flat.weights)]
        if weights.shape != flat.weights.shape:
            raise ConfigError(f"{loaded.path}: its weights do not fit a network of {len(flat.weights):,} parameters")
        flat.weights[:] = weights
        for piece in flat.pieces:
            if piece.name in loaded.state.get("parts", {}).get("noise", ()):
                piece.view_in(flat.weights)[...] = 0
        self.compiled, self.state_size = isinstance(flat.network, TorchFree), flat.network.state_size
        if not isinstance(flat.network, TorchFree):
            flat.network.eval()
        self.head = get_head(run, self.description, flat.network)
        self.forward, self.value = flat.make_acting_functions()
        self.normalizer: Any = make_normalizer(run, self.description)
        self._moments = loaded.arrays["moments"][: self.normalizer.size]
        self.normalizer.use(self._moments)
        self.rng = np.random.Generator(np.random.PCG64(derive_seeds(run, Role.EVALUATION, 2)))
        self.state: Array | None = None
        self.starts: Array = np.ones(0, bool)
        self.usage = read_usage(run, loaded)
        self.corrected_episode: CorrectedEpisode | None = None
        self._resized: ResizedPolicies[Policy] | None = None
        if run.net.has_tables:
            self._resized = ResizedPolicies(self, run.net, self._rebuild)
        self.reset()
        self._was_reset = False  # by the caller of `act`

    @property
    def deterministic(self) -> bool:
        """Whether it is deterministic by default: not with a mixed strategy, nor if the verdict is against it."""
        return not (self.usage.samples or has_mixed_strategy(self.run, self.description, self.usage.has_pure_moves))

    @property
    def needs_base(self) -> bool:
        """Whether the controller of `base` takes part in its actions."""
        return self.kind.needs_controller(self.usage)

    @property
    def needs_mask(self) -> bool:
        """Whether it was trained with action masks, and so has not learned to avoid what they forbid."""
        return self.description.has_masks and self.run.action_masks

    @property
    def is_controller_alone(self) -> bool:
        """Whether it is the controller of `base` without a network, as it came or tuned."""
        return self.kind.is_controller_alone(self.usage)

    @property
    def parameters(self) -> Json:
        """The values with which the controller of `base` acts in it, by the names of `tune`."""
        values = self.kind.read_parameters(self.description, self.weights, self.usage)
        return restore_containers(values, Parameters(self.run.residual.parameters).list_containers())

    def begin_corrected_episode(self) -> CorrectedEpisode:
        """Make the controller's part of a new episode; raises ConfigError if there is no controller."""
        values = self.kind.read_parameters(self.description, self.weights, self.usage)
        return cast(CorrectedEpisode, self.kind.begin_episode(self.objects, self.description, self.usage, values))

    def __deepcopy__(self, memo: dict[int, object]) -> Policy:
        """Build the network again, as compiled kernels hold the addresses of its arrays."""
        made = Policy(self.run, self.objects, self.snapshot())
        for name in ("file", "usage", "training_returns", "_recent_returns"):
            setattr(made, name, vars(self)[name])
        made.rng, made.state, made.starts = copy.deepcopy((self.rng, self.state, self.starts), memo)
        is_whole = self.corrected_episode is None and not self.description.has_levels  # their states are not copied
        made._was_reset = self._was_reset and is_whole
        return made

    @property
    def earlier_returns(self) -> list[list[float]]:
        """The recent returns of training, among which an evaluation looks for catastrophes."""
        return [self._recent_returns]

    @property
    def weights(self) -> Array:
        """All weights as one vector, which `act` reads."""
        return self._flat.weights

    def _rebuild(self, net: Net, env: description.Description) -> Policy:
        saved = self.snapshot()
        saved.state["parts"] = {"environment": env.to_dict()}
        made = Policy(replace(self.run, net=net), self.objects, saved)
        made.usage = self.usage
        made.file = self.file
        return made

    def resize(self, *rows: int) -> Policy:
        """Return a copy for tables with these numbers of rows, to save or export it; `act` takes any number anyway.

        Raises:
            ConfigError: it is not a single agent's policy for so many tables.
        """
        if self._resized is None or self.description.team is not None:
            raise ArgumentError("resize: this is not a single agent's policy for tables (net.torso table)")
        resizer = self._resized.resizer
        if len(rows) != len(resizer.rows) or not all(isinstance(count, int) and count > 0 for count in rows):
            raise ArgumentError(f"resize: {rows} is not a positive number for each of {', '.join(resizer.net.tables)}")
        return self._resized.make_copy(resizer.resize_description(rows))

    def adapt_to_spaces(self, env: description.Description) -> description.Description:
        """Let `choose` take an environment's observations, and return the spaces that it expects of them.

        Raises:
            ConfigError: the policy cannot act in the environment.
        """
        if self.description.plant is not None and env.plant is None:
            if not self.description.plant.fits(env):
                raise ConfigError(f"env: it has {env}, but the policy was trained with {self.description.plant}")
            return self.description.plant
        if self.description.fits(env):
            return self.description
        if self._resized is None or env.shape == self.description.shape:
            raise ConfigError(f"env: it has {env}, but the policy was trained with {self.description}")
        return self._resized.admit_environment(env).description

    def count_simulators(self, objects: UserObjects | None = None) -> int:
        """Count training's environments if they wait, take an `env_index` or have a limit; else return 0."""
        if self.run.measured.one_per_process:
            return 1
        indexed = registry.takes_index((objects or self.objects).env or self.run.env)
        return self.usage.environments if self.usage.waits or indexed or self.run.max_envs else 0

    def snapshot(self) -> checkpoint.SavedPolicy:
        """Copy the weights and statistics, from which another process can build the same policy."""
        state: Json = {
            "steps": self.steps,
            "version": self.version,
            "parts": {"environment": self.description.to_dict()},
        }
        state["follows_base"] = self.usage.follows_base
        if self.usage.follows_tuned:
            state[TUNED_VALUES] = list(self.run.residual.values)
        arrays = {"weights": self._flat.weights.copy(), "moments": self._moments.copy()}
        return checkpoint.SavedPolicy(self.checkpoint, state, arrays)

    @property
    def network(self) -> Any:
        """The inner torch module, which shares its weights with `act`. It takes encoded, normalized observations.

        For a run with `network`, it is of your own class, and of a hierarchy it is the low level.
        `as_module` gives one that takes the environment's.
        """
        if not self.run.network:
            return self.inner_module
        if self.normalizer.obs:
            warn(
                "option",
                "this network needs normalized observations; see observation_statistics",
            )
        from slipstream.nets.user_modules.buffers import restore_types

        own = self.inner_module.each[-1] if self.description.has_levels else self.inner_module
        restore_types(own.network)
        return own.network

    @property
    def observation_statistics(self) -> tuple[Array, Array, float] | None:
        """The mean, scale and limit of a single agent's network, which gets clip((x - mean) * scale, -limit, limit)."""
        if self.description.has_levels and self.run.network and self.normalizer.obs:
            lower, width = self.normalizer.each[-1], self.description.groups[-1].shape[0]
            return lower.mean[:width].copy(), lower.scale[:width].copy(), CLIP
        if self.description.team is not None or not self.normalizer.obs:
            return None
        return self.normalizer.mean.copy(), self.normalizer.scale.copy(), CLIP

    @cached_property
    def inner_module(self) -> Any:
        """The torch module with the interface of `nets.policy.Policy`, which shares its weights with `act`."""
        if not self.compiled:
            return self._flat.network
        from slipstream.nets.policy import adopt

        module = self.kind.make_module(self.objects, self.description).eval()
        adopt(module, self._flat.weights)
        return module

    def choose_network(self) -> Policy:
        """Return the policy that an export of a network holds, which is this one unless an unasked tuning has won.

        A program may then apply the network to the controller as it came, so it must be no worse than that.
        """
        if not (self.usage.follows_tuned and self.run.residual.races_gains) or self.description.outer.decoder.parts:
            return self
        if self.usage.network_beats_base:
            made = copy.deepcopy(self)
            made.usage = replace(self.usage, follows_tuned=False)
        else:
            made = Policy(*make_zero_correction(self.run, self.objects, self.description, self.snapshot()))
            made.usage = replace(self.usage, follows_tuned=False, samples=False)
            made.file = self.file
        warn("option", f"{BEST_NETWORK if self.usage.network_beats_base else NO_CORRECTION}; {ADVICE}")
        return made

    def as_module(self, output: str = "action", deterministic: bool | None = None) -> Any:
        """Return a frozen torch module from a batch of the environment's observations to one differentiable output.

        It is called as `module(obs, mask=None, state=None)`. With `base` it is the correction, as an export is.

        Args:
            output: `action`, `probabilities`, `q_values` or `value`, as in `distribution`, or the raw `parameters`.
            deterministic: as in `act`; sampled actions come from torch's generator.

        Raises:
            ConfigError: the policy has no such output, is multi-agent, or has only the export format `policy`.
        """
        from slipstream.policies.module import PolicyModule
        from slipstream.policies.standalone import explain_lack_of_module

        policy = self.choose_network()
        if reason := explain_lack_of_module(policy):
            raise ArgumentError(f"as_module: {reason}")
        if self.description.team is not None:
            raise ArgumentError("as_module: this policy is multi-agent; `export` writes a file for each network")
        return PolicyModule(policy, output, policy.deterministic if deterministic is None else deterministic)

    @property
    def value_unit(self) -> float:
        """The return, in the environment's units, for which a value of 1 of the network stands."""
        scale = self.normalizer.reward_scale or 1.0  # 0 while every return has been 0
        return float(1 / (self.run.reward_scale * scale))

    def distribution(self, obs: object, action_mask: object = None, batched: bool | None = None) -> ActionDistribution:
        """Return the action probabilities, the Q-values or the Gaussian for one observation or a batch, as in `act`.

        Nothing changes: a recurrent policy reads its hidden state, so call this before `act` for the same observation.

        Raises:
            ConfigError: as `act`; or the policy is multi-agent, or needs the controller of `base`.
        """
        if self.description.team is not None:
            raise ArgumentError(
                "distribution: this policy is multi-agent or hierarchical; an export has its parameters"
            )
        if self.needs_base:
            raise ArgumentError(
                "distribution: asking the controller of base would change its state; `as_module` takes its "
                "action as an input"
            )
        self._require_reset("distribution")
        sized, rows, mask, many = self._read_inputs("distribution", obs, action_mask, batched)
        state, starts = self._get_state(len(rows))
        seen = sized._normalize_observations(rows)
        parameters = np.array(sized.forward(seen, state.copy(), starts)[0])
        has_value = self.kind.traits.has_value and not self.description.privileged
        value = np.array(sized.value(seen, state.copy(), starts)[0]) if has_value else None
        if value is not None and is_value_based(self.run):
            made = describe_q_values(
                distributions.q_values(parameters, value, self.run.dueling) * self.value_unit, mask
            )
        else:
            made = describe_parameters(sized.head, sized.env.decoder, parameters, mask)
            made = replace(made, value=None if value is None else value * self.value_unit)
        return made if many else made.select_first()

    def save(self, path: str | os.PathLike[str], notes: Json | None = None) -> Path:
        """Write the policy as one safetensors file, which `load` reads without the environment; returns its path.

        Args:
            path: the file. An existing one is replaced only if it is a policy file.
            notes: values of your own, as JSON holds them; they come back as `policy.file.notes`.

        Raises:
            ConfigError: the file cannot be written, or the agents' ids cannot be stored.
        """
        made = collect_policy_contents(self.run, self.objects, self._flat.pieces, self._flat.weights, self._moments)
        made.description, made.steps, made.version = self.description.to_dict(), self.steps, self.version
        if description.read_description({"environment": made.description}) is None:
            raise ConfigError("save: the agents' ids must be texts, numbers or tuples of these to be stored")
        if self.file is not None:
            made.env, made.env_kwargs, made.notes = self.file.env, self.file.env_kwargs, self.file.notes
        if self.run.network:
            made.signature = get_findings(self.run, self.objects, self.description)["signature"]
        made.usage = self.usage
        made.scenario_marks = mark_training_scenarios(self.run, self.objects, self.checkpoint, self.file)
        made.notes = made.notes if notes is None else notes
        made.write(file := Path(path).expanduser())
        return file

    def reset(self, row: int | None = None) -> None:
        """Reset the hidden state of one environment of a batch, or of all, at the start of an episode."""
        if self.description.has_levels or self.description.turns:
            self.env.forget()
        self._was_reset = True
        self.corrected_episode = None
        if row is None:
            self.state = None
        elif self.state is not None and row < len(self.starts):  # any other row has no hidden state yet
            self.starts[row] = True

    def act(
        self,
        obs: object,
        deterministic: bool | None = None,
        action_mask: object = None,
        batched: bool | None = None,
        *,
        info: Json | None = None,
        env: object = None,
    ) -> Any:
        """Return the policy's actions for one observation or a batch, in the environment's action space.

        Args:
            obs: one observation of the environment's space, or a batch `[B, ...]` of them. Multi-agent: a dictionary by
                agent, as PettingZoo returns it. A hierarchical policy needs `reset` at each episode's start. In a
                game in turns, the dictionary has the player to move.
            deterministic: the deterministic action, else a sample (epsilon = 0.05 for value-based algorithms).
                Default: `self.deterministic`.
            action_mask: `[actions]` or `[B, actions]`, True where an action is allowed; multi-agent: a dictionary.
            batched: whether `obs` is a batch; inferred from its shape if not given.
            info, env: for a controller of `base` that reads them. Such a policy takes one observation at a time, and
                `reset` gives it a new controller. The controller gets `obs` unchanged, so keep the environment's types.

        Returns:
            An action the environment takes, or `B` of them; multi-agent: a dictionary.

        Raises:
            ConfigError: the observation is not finite, it or the mask does not fit the environment's spaces, the mask
                allows no action, or the policy lacks something that it had in training: its mask, a first `reset`, or
                its controller's `info` or `env`. The policy's state is then unchanged. It is a ValueError too.
        """
        self._require_reset("act")
        if self.needs_base:
            return self._act_with_base(Situation(obs, None, info, env), deterministic, action_mask, batched)
        return self._act_alone(obs, deterministic, action_mask, batched)

    @cached_property
    def _plant_encoder(self) -> Observations:
        """The encoder of what a policy with `base` needs of the environment's observations."""
        plant = self.description.plant
        if plant is None or not self.run.privileged:
            return self.description.outer.encoder
        return separate_entries(plant.encoder, self.run.privileged, has_critic=False)

    @cached_property
    def _needed_context(self) -> set[str]:
        return list_needed_context(self.run, self.objects)

    def _act_with_base(
        self, situation: Situation, deterministic: bool | None, action_mask: object, batched: bool | None
    ) -> Any:
        plant = self.description.outer
        encoder = self._plant_encoder
        with explain_inputs("act", situation.obs, encoder.space):
            if batched or (batched is None and is_batch(situation.obs, encoder.space)):
                raise ArgumentError("a policy with base has one controller, so it takes one observation at a time")
            require_finite(situation.obs)
            encoder.encode(situation.obs)  # before the controller's state changes
            if action_mask is None and infos.has_action_mask(plant.observation_space, plant.head):
                action_mask = situation.obs[infos.MASK]
            if action_mask is not None:
                situation = situation._replace(mask=infos.to_full_mask(action_mask, plant.head, plant.action_space))
            check_mask(situation.mask, plant.head, self.needs_mask and not self.run.has_only_own_mask)
        episode = self.corrected_episode or self.begin_corrected_episode()
        episode.require_context(situation, self._needed_context)
        if episode.is_alone:
            action = episode.controller.ask(situation)
        else:
            seen, mask = episode.observe(situation)
            action = episode.correct(situation, self._act_alone(seen, deterministic, self._keep_mask(mask), False))
        self.corrected_episode = episode
        return action

    def _read_inputs(
        self, call: str, obs: object, action_mask: object, batched: bool | None
    ) -> tuple[Policy, Array, Array | None, bool]:
        """Return the policy for the observation's tables, and the results of `encode_inputs`."""
        with explain_inputs(call, obs, self.description.observation_space):
            is_team = self.description.team is not None
            if self.description.has_levels:
                action_mask = read_low_level_mask(self.description, obs, action_mask, self.needs_mask)
            elif is_team:
                check_team_masks(self.env, obs, action_mask, self.needs_mask)
            if self.description.two_players:
                require_mask_entry("the observation", obs, self.env.encoder.space)
            require_finite(obs)
            if self.description.two_players and infos.strip_mask(obs) is not obs:
                action_mask = cast(Json, obs)[infos.MASK] if action_mask is None else action_mask
                obs = infos.strip_mask(obs)
            if self.run.env in ZOO:
                obs = convert_zoo_observation(obs)
            sized = self._find_size(obs, batched)
            rows, mask, many = encode_inputs(sized.run, sized.description, sized.env, obs, action_mask, batched)
            if not is_team:
                check_mask(mask, sized.env.head, self.needs_mask)
        if self.state_size and self.state is not None and len(self.state) != len(rows):
            raise ArgumentError(
                f"{call}: this policy holds the hidden states of {len(self.state)} episodes, and obs is of "
                f"{len(rows)}; keep each episode in its row, or call policy.reset() to begin new ones"
            )
        return sized, rows, mask, many

    def _keep_mask(self, mask: Array | None) -> Array | None:
        return mask if self.run.action_masks else None

    def _act_alone(self, obs: object, deterministic: bool | None, action_mask: object, batched: bool | None) -> Any:
        sized, rows, mask, many = self._read_inputs("act", obs, action_mask, batched)
        raw = self._choose_with(sized, rows, self.deterministic if deterministic is None else deterministic, mask)
        if self.description.team is not None:
            self.starts = ~(self.env.present[0] | self.env.waits[0])  # absent agents reset their hidden state
            return self.env.decode_actions(raw)
        chosen = sized.env.decoder.decode(raw)
        return sized.env.decoder.unpack(chosen if many else chosen[0])

    def _find_size(self, obs: object, batched: bool | None) -> Policy:
        """Return this policy, or its copy for the numbers of rows in an observation's tables."""
        if self._resized is None or self.description.team is not None:
            return self
        if batched is None:
            batched = is_batch(obs, self.env.encoder.space)
        return self._resized.find_by_rows(self._resized.resizer.count_rows(obs, batched))

    def _require_reset(self, call: str) -> None:
        """A loop that never resets would carry the state of one episode into the next."""
        if not self._was_reset and self._state_name:
            raise ArgumentError(
                f"{call}: this policy {self._state_name}; call policy.reset() at the start of each episode, also of "
                "the first"
            )

    @cached_property
    def _state_name(self) -> str:
        """What it keeps from step to step; the text is empty if it keeps nothing."""
        if self.state_size:
            return "has a hidden state"
        if self.description.has_levels:
            return "is hierarchical, and keeps its subgoal and its clock"
        if self.needs_base and may_have_state(find_base(self.run, self.objects)):
            return "keeps one instance of its controller, with any state of that"
        if self.kind.remembers_action() and not self.is_controller_alone:
            return "remembers its last action"
        if self.run.residual.lags and not self.is_controller_alone:
            return "remembers the last steps of its episode"
        return ""

    def choose(self, rows: Array, deterministic: bool, mask: Array | None) -> Array:
        """Raw actions for encoded observations `[B, *shape]`; keeps recurrent state."""
        self._was_reset = False  # the state is now of an episode that no caller of `act` has begun
        mask = self._keep_mask(mask)
        if self._resized is None:
            return self._choose_with(self, rows, deterministic, mask)
        return self._choose_with(self._resized.find_by_shape(rows), rows, deterministic, mask)

    def _choose_with(self, sized: Policy, rows: Array, deterministic: bool, mask: Array | None) -> Array:
        head = sized.head
        params, self.state = sized.forward(sized._normalize_observations(rows), *self._get_state(len(rows)))
        self.starts = np.zeros(len(rows), bool)
        if deterministic:
            return distributions.compute_mode(head, params, mask)
        return sample_actions(head, params, self.rng, mask, is_value_based(self.run))

    def _get_state(self, rows: int) -> tuple[Array, Array]:
        """Return the hidden state of a batch, and which of its episodes start."""
        if self.state is None or len(self.state) != rows:
            return np.zeros((rows, self.state_size), np.float32), np.ones(rows, bool)
        return self.state, self.starts

    def outputs(self, rows: Array) -> Array:
        """The logits or Q-values for encoded observations `[B, *shape]`, each as the first of an episode."""
        state = np.zeros((len(rows), self.state_size), np.float32)
        return np.array(self.forward(self._normalize_observations(rows), state, np.ones(len(rows), bool))[0])

    def _normalize_observations(self, rows: Array) -> Array:
        if not self.normalizer.obs:
            return np.ascontiguousarray(rows)
        self.normalizer.observations(rows, out=(seen := np.zeros(rows.shape, np.float32)))
        return seen
