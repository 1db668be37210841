"""The configuration of a run whose environment is external: one actor with independent episodes, and a learner."""

from __future__ import annotations

from dataclasses import replace

from slipstream.config import defaults
from slipstream.config.checks import check_run
from slipstream.config.files import run_from_dict, run_to_dict
from slipstream.config.registry import find_algorithm
from slipstream.config.run import EXTERNAL, Run, UserObjects
from slipstream.config.values import Json, flat, nested, without_aliases
from slipstream.errors import ConfigError, brief
from slipstream.training.session.configure import Configuration, Examine, chosen, configure

OF_THE_PROGRAM = {
    "the program decides how many episodes are open": ("workers", "copies", "exclusive", "waits"),
    "the program makes and ends its episodes": ("env_kwargs", "time_limit", "stagger", "autoreset"),
    "it needs an environment that Slipstream can step": (
        "evaluate_every", "watch.video_every", "population", "cluster", "hierarchy.every", "algo.hindsight",
    ),
    "the program's process is the one actor of a learner": ("update", "split.schedule", "split.inference"),
}  # fmt: skip
FIXED = {"workers": 1, "exclusive": False, "waits": True}


def checked(settings: Json) -> Json:
    """The user's options by dotted names.

    Raises:
        ConfigError: one is unknown, or has no meaning for an external environment.
    """
    settings = dict(without_aliases(settings))
    algorithm = chosen(settings)
    asked = flat(nested(settings)) | ({"algorithm": algorithm} if algorithm else {})
    name = defaults.implied(asked)[0] or "ppo"
    if not (find_algorithm(name).SPLIT or find_algorithm(name).prepare):
        raise ConfigError(
            f"algorithm: {name} has no learner, which an external environment needs; ppo, appo, impala, dqn, sac, td3, "
            "tqc and xqc have one"
        )
    usual = flat(run_to_dict(Run()))
    for why, names in OF_THE_PROGRAM.items():
        for option in names:
            if (value := asked.pop(option, None)) and value != usual.get(option):
                raise ConfigError(f"{option}: {brief(value)} is not for an external environment, as {why}")
    if not asked.get("init"):  # whose algorithm decides which hyperparameters there are
        run_from_dict(nested(asked | {"algorithm": name}))
    return asked


def configured(asked: Json, objects: UserObjects, examine: Examine, base: Run | None) -> Configuration:
    """The derived configuration, or `base`, under the user's options; raises ConfigError if that is not valid."""
    split = {name: value for name, value in asked.items() if name.startswith("split.")}
    others = {name: value for name, value in asked.items() if name not in split}
    made = configure(EXTERNAL, objects, others | FIXED, preset=False, base=base, examine=examine)
    run = replace(made.run, copies=1, update="lock")
    checked({"algorithm": run.algorithm})
    if not run.has_replay:
        batch = run.split.batch if "minibatches" in vars(run.algo) else max(run.split.batch, Run.copies)
        run = replace(run, split=replace(run.split, schedule="independent", batch=batch))
    elif run.step_cost == "expensive" and "replay.throttle" not in asked:  # no step is dropped
        run = replace(run, replay=replace(run.replay, throttle=False))
    check_run(run := run_from_dict(nested(split), run))
    warnings = tuple(text.removesuffix("; see `slipstream check`") for text in made.warnings)
    return replace(made, run=run, division=None, shape=(), warnings=warnings)
