"""Finds the options that a user has set, but that change nothing in this run."""

from __future__ import annotations

from dataclasses import dataclass

from slipstream.config.files import run_from_dict
from slipstream.config.presets import find_preset, find_variant
from slipstream.config.run import Run
from slipstream.planning.checks import explain_condition, list_run_settings
from slipstream.planning.features import list_features
from slipstream.planning.plan import list_values


@dataclass(frozen=True)
class Built:
    """What is known of a run once its environment and network exist; conditions name it `built`.

    Attributes:
        mlp: the torso is fully connected, at least in part.
        deviations: actions are sampled with standard deviations.
        images: the torso has convolutions.
        goals: the environment is goal-conditioned.
        choices: some actions are discrete.
        shardable: the learner can split its minibatches.
    """

    run: Run
    mlp: bool
    deviations: bool
    images: bool
    goals: bool
    choices: bool = True
    shardable: bool = True

    @property
    def own_critic(self) -> bool:
        """Whether a critic has layers of its own, whose widths are `net.value_hidden`."""
        net = self.run.net
        if self.run.traits.critics:
            return "critic_hidden" not in vars(self.run.algo)
        if net.critic == "auto":
            return self.mlp and net.core == "none" and not self.run.traits.by_value
        return self.mlp and net.critic != "shared"

    @property
    def schedules(self) -> bool:
        """Whether a hyperparameter may change over time."""
        shapes = {value for name, value in vars(self.run.algo).items() if name.endswith("_schedule")}
        return shapes != {"constant"}


def list_unused_options(built: Built, explicit: frozenset[str]) -> dict[str, str]:
    """Word a warning for each option without an effect that is `explicit`, or that differs from the preset."""
    run = built.run
    preset = find_preset(find_variant(run.env, run.env_kwargs), run.algorithm, run.explore, given=list_values(run))
    standard = list_values(run_from_dict({**preset, "env": run.env}))
    for feature in list_features(run):
        standard |= feature.choose_options(None, own_torso=False)
    unused = {}
    for setting in list_run_settings(run):
        if setting.value in (None, standard.get(setting.name)) and setting.name not in explicit:
            continue
        objection = setting.find_objection(setting.declaration.acts_if, run, built)
        if objection is not None:
            value = list(setting.value) if isinstance(setting.value, tuple) else setting.value
            unused[setting.name] = f"{setting.name}: {value} changes nothing, as {explain_condition(objection, run)}"
    return unused
