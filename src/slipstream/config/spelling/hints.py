"""Suggests replacements for an unknown option. A hint names only options that the run would accept."""

from __future__ import annotations

from slipstream.config.declarations import list_settings
from slipstream.config.registry import (
    get_hyperparameter_class,
    list_built_in_names,
    shorten_name,
)
from slipstream.config.run import Run
from slipstream.errors import ConfigError, nearest

# Names of other libraries whose meaning may differ from that of ours; the first option that the run accepts is named.
OTHER_NAMES = {
    "total_steps": ("steps", "timesteps", "num_steps", "max_steps"),
    "algo.learning_rate": ("lr",),
    "run": ("run_dir", "log_dir", "logdir", "output", "output_dir", "save_dir", "tensorboard_log"),
    "workers": ("n_workers",),
    "replay.batch": ("batch_size",),
    "algo.minibatches": ("batch_size",),
    "algo.rollout_steps": ("n_steps", "horizon", "batch_size"),
    "algo.population": ("popsize", "population_size", "batch_size"),
    "algo.rivals": ("popsize", "population_size", "batch_size"),
    "algo.rollouts": ("batch_size",),
    "algo.step_size": ("sigma", "sigma0"),
    "algo.entropy": ("ent_coef",),
    "algo.initial_temperature": ("ent_coef",),
    "algo.value_coefficient": ("vf_coef",),
    "algo.max_gradient_norm": ("max_grad_norm",),
    "algo.epochs": ("n_epochs",),
    "algo.gamma": ("discount",),
    "net.hidden": ("net_arch", "hidden_sizes"),
    "net": ("policy_kwargs", "policy"),
    "update": ("rule",),
    "watch.wandb": ("track",),
    "watch.checkpoint_every": ("checkpoint_freq",),
    "device": ("cuda",),
    "show": ("verbose", "progress_bar"),
    "target_return": ("reward_threshold",),
    "callbacks": ("callback",),
    "evaluate_every": ("eval_freq",),
    "evaluate_env_kwargs": ("eval_env",),
    "time_limit": ("max_episode_steps",),
}
REMOVED = ("split.double_buffer",)


def list_accepted_options(run: Run) -> list[str]:
    """List the dotted names of the options that the run's algorithm and update rule accept."""
    accepted = []
    for setting in list_settings(run):
        hiding = [condition for condition in setting.declaration.needs if condition.hides]
        if all(condition.holds(run) for condition in hiding):
            accepted.append(setting.name)
    return accepted


def suggest_options(unknown: str, accepted: list[str]) -> list[str]:
    """List the accepted options that an unknown one may stand for, the likeliest first."""
    group, _, leaf = unknown.rpartition(".")
    translated = [name for name, others in OTHER_NAMES.items() if leaf in others and name in accepted]
    same_leaf = [name for name in accepted if name.rpartition(".")[2] == leaf]
    siblings = [name for name in accepted if name.rpartition(".")[0] == group]
    leaves = {name.rpartition(".")[2]: name for name in [*accepted, *siblings]}
    similar = [leaves[name] for name in nearest(leaf, leaves, cutoff=0.75)]
    return translated[:1] or same_leaf or similar or nearest(unknown, siblings or accepted)


def refuse_removed_option(unknown: str) -> None:
    """Raise ConfigError for an option that is gone, also as the flag that turns it off."""
    group, dot, leaf = unknown.rpartition(".")
    if (name := group + dot + leaf.removeprefix("no_")) in REMOVED:
        raise ConfigError(f"{name}: this option is gone; leave it out")


def explain_foreign_option(unknown: str, run: Run) -> str:
    """Say which algorithms have a hyperparameter that the run's lacks; the text is empty for any other name."""
    group, _, leaf = unknown.rpartition(".")
    owners = [name for name in list_built_in_names("algorithm") if leaf in vars(get_hyperparameter_class(name)())]
    if group not in ("", "algo") or not owners or leaf in vars(run.algo):
        return ""
    own = "".join(f" That has algo.{name}." for name in vars(run.algo) if name.endswith(f"_{leaf}"))
    return f" It is a hyperparameter of {', '.join(owners)}, and not of {shorten_name(run.algorithm)}.{own}"
