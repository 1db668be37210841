"""What a finished run's directory knows for its verdict: its policies, its rules, and the returns that it has met."""

from __future__ import annotations

import math
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property, partial
from pathlib import Path
from zlib import crc32

import numpy as np

from slipstream.config.files import run_from_dict
from slipstream.config.run import EXTERNAL, Run, UserObjects
from slipstream.config.values import Json
from slipstream.envs import description
from slipstream.envs.controllers import Controller, is_controller, name_controller
from slipstream.errors import ConfigError
from slipstream.evaluation import players
from slipstream.evaluation.trend import Trend, find_trend
from slipstream.policies.policy import Policy, exists_once
from slipstream.store import checkpoint
from slipstream.store.checkpoint import SavedPolicy


@dataclass(frozen=True)
class Opponent:
    """A controller or a policy of the user's, with which the verdict compares. `controller` is None for a policy."""

    make: players.MakePlayer
    controller: Controller | None = None


class FinishedRun:
    """Reads the newest checkpoint of a run, and changes none of its weights."""

    def __init__(self, directory: Path, objects: UserObjects, summary: Json, random_returns: Sequence[float] = ()):
        """`random_returns` are those of random play before training, if there was any."""
        self.directory = directory
        self.objects = objects
        self.summary = summary
        self.random_returns = random_returns
        self.loaded = checkpoint.load_newest(directory)
        self.state = self.loaded.state
        self.run: Run = run_from_dict(self.state["config"])
        described = description.read_description(self.state["parts"])
        self.env = described and described.outer
        self.base_name = f"the controller {name_controller(self.run.base)}" if self.run.base else ""
        self.init_name = f"the controller {name_controller(self.run.init)}"
        if self.run.clones_policy:
            self.init_name = f"the policy {self.run.init}"

    @property
    def final_policy(self) -> SavedPolicy:
        """The policy of the newest checkpoint."""
        return _extract_policy(self.loaded)

    @property
    def has_initial_weights(self) -> bool:
        """Whether training has changed no weight."""
        return bool(self.state["parts"].get("initial_checksum") == crc32(self.loaded.arrays["weights"].tobytes()))

    @cached_property
    def clone(self) -> SavedPolicy | None:
        """The clone from which the run has started."""
        file = self.directory / "checkpoints" / checkpoint.CLONE
        return checkpoint.read_policy(file) if self.run.teacher and file.exists() else None

    @cached_property
    def peak(self) -> SavedPolicy | None:
        """The policy with the highest returns in the training of a clone, if the last returns are lower."""
        with suppress(ConfigError):
            peak = checkpoint.read_policy(self.directory / "checkpoints" / checkpoint.PEAK)
            if self.run.teacher and peak.state["training_mean"] > np.mean(self.state["returns"] or math.inf):
                return peak
        return None

    @property
    def cloning_returns(self) -> dict[str, list[float]]:
        """The returns of the `controller` and of the `clone` during cloning."""
        return dict(self.clone.state["cloning"]) if self.clone else {}

    @property
    def earlier_returns(self) -> list[Sequence[float]]:
        """The series of returns in which the policy may have met catastrophes."""
        recent = checkpoint.unpack_returns(self.state)
        if len(recent) < self.state["episodes"]:  # so many later episodes say more than the first ones
            return [recent]
        return [recent, self.random_returns, self.cloning_returns.get("clone", [])]

    @property
    def last_returns(self) -> list[float]:
        """The returns of the last quarter of the episodes, as far as the checkpoint has them; one of each group."""
        count = max(1, self.state["episodes"] // 4)
        return [value for value in self.state["returns"][-count :: self.run.group_size] if math.isfinite(value)]

    @cached_property
    def trend(self) -> tuple[Trend, tuple[float, ...]]:
        """See `find_trend`."""
        return find_trend(self.directory, float(np.std(self.last_returns or 0)))

    @cached_property
    def kept_policies(self) -> dict[str, SavedPolicy]:
        """The policies that may be better than the final one, by their paths in the run's directory."""
        kept = {}
        with suppress(ConfigError):
            kept[checkpoint.BEST] = checkpoint.read_policy(self.directory / "checkpoints" / checkpoint.BEST)
        if self.trend[0] == "falling":
            for path in checkpoint.list_checkpoints(self.directory)[-3:-1]:
                with suppress(ConfigError):
                    kept[path.name] = _extract_policy(checkpoint.Loaded(path))
        final = self.state["version"]
        return {f"checkpoints/{name}": saved for name, saved in kept.items() if saved.state["version"] != final}

    @cached_property
    def rules(self) -> dict[str, Opponent]:
        """The user's own players by their names: the controller of `base`, that of `against`, and that of `init`."""
        rules = {}
        if self.run.base:
            rules[self.base_name] = _make_controller_rule(self.objects.base or self.run.base)
        against = self.objects.against.value or self.run.against
        if isinstance(against, Policy):
            stored = players.StoredPolicy(against.run, against.objects, against.snapshot(), against.deterministic)
            rules[f"the policy {self.run.against}"] = Opponent(partial(players.ForeignPolicyPlayer, stored))
        elif against and (is_controller(against) or not Path(against).is_absolute()):  # a path is absolute
            name = f"the controller {name_controller(against)}"
            if self.run.against != self.run.base or name_controller(against) == "<lambda>":
                rules[name + " of against" * (name in rules)] = _make_controller_rule(against)
        elif against:
            rules[f"the policy {against}"] = Opponent(partial(players.ForeignPolicyPlayer, against))
        teacher = self.objects.controller or self.run.init
        if self.run.clones_policy:
            rules[self.init_name] = Opponent(partial(players.ForeignPolicyPlayer, self.run.init))
        elif self.run.teacher == "controller" and teacher != against:
            if self.init_name in rules:
                self.init_name += " of init"
            rules[self.init_name] = _make_controller_rule(teacher)
        return rules

    def find_refusal(self) -> str:
        """Say why the environment must not be stepped beyond training, if that is so."""
        if self.run.env == EXTERNAL or self.objects.stand_in is not None:
            return "only its own program can step the environment"
        if exists_once(self.run, self.objects):
            return "the environment exists once, and further steps could do harm"
        if not self.run.verdict:
            return "the option verdict is off"
        return ""


def _make_controller_rule(controller: Controller) -> Opponent:
    return Opponent(partial(players.ControllerPlayer, controller), controller)


def _extract_policy(loaded: checkpoint.Loaded) -> SavedPolicy:
    return SavedPolicy(loaded.path, loaded.state, {name: loaded.arrays[name] for name in ("weights", "moments")})
