"""From a request to a whole configuration: the user's options over a preset, or over what the environment implies."""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import pairwise
from pathlib import Path
from types import ModuleType
from typing import Any

import cloudpickle
from gymnasium.vector import VectorEnv

from slipstream.config import defaults
from slipstream.config.batch import REFERENCE, Division
from slipstream.config.checks import check_run
from slipstream.config.defaults import Facts
from slipstream.config.files import run_from_dict, run_to_dict
from slipstream.config.machine import free_memory, usable_cores
from slipstream.config.presets import has_preset, left_to_derive, preset_for, preset_under
from slipstream.config.registry import defaults_of, spec_of, spelled_out
from slipstream.config.run import Run, UserObjects
from slipstream.config.values import Json, flat, nested
from slipstream.envs import registry
from slipstream.envs.core import instances
from slipstream.errors import ConfigError
from slipstream.nets.kernels import library
from slipstream.training.assembly import compute_path
from slipstream.training.assembly.fine_tuning import source
from slipstream.training.assembly.user_objects import separated, user_objects_of
from slipstream.training.processes.launcher import Launcher
from slipstream.training.session import probe
from slipstream.training.session.prepare import WORKER_MIB

Examine = Callable[[Run, UserObjects], Facts]
LIGHT = 50_000  # weights of an MLP's hidden layers up to which learning is faster than stepping a Python environment


@dataclass(frozen=True)
class Configuration:
    """A new run's options.

    Attributes:
        reasons: lines that say what was derived, and why.
        warnings: what is wrong with the environment, but does not keep it from being trained.
        random_returns: of the episodes of random play, where there was any.
        division: of the batch among workers; None for a whole configuration.
        shape: lines that say how it was divided.
    """

    run: Run
    reasons: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    random_returns: tuple[float, ...] = ()
    division: Division | None = None
    shape: tuple[str, ...] = ()

    def on(self, cores: int) -> Configuration:
        """The configuration with its batch divided among the workers that help on this many cores."""
        if self.division is None:
            return self
        run, lines = self.division.on(cores)
        return replace(self, run=run, shape=tuple(lines))

    def among(self, workers: int) -> Configuration:
        """The configuration with this many workers."""
        if self.division is None:
            return replace(self, run=replace(self.run, workers=workers))
        run, given = replace(self.division.run, workers=workers), self.division.given | {"workers"}
        return replace(self, division=replace(self.division, run=run, given=given)).on(workers)

    def with_run(self, **options: Any) -> Configuration:
        """The configuration with options that do not bear on the batch."""
        division = self.division and replace(self.division, run=replace(self.division.run, **options))
        return replace(self, run=replace(self.run, **options), division=division)


def exists_once(options: Json) -> bool:
    """Whether options say that the environment can be open only once."""
    if options.get("exclusive") is not None:
        return options["exclusive"] is True
    return options.get("workers") == 1 and options.get("copies") == 1 and options.get("population", 1) == 1


def chosen(settings: dict[str, Any]) -> str | None:
    """The algorithm among `settings`, taken out of them: `algorithm`, or `algo` where it is no mapping of options.

    A module stands for its name, by which every process of the run imports it; a2c leaves its rule among them.
    """
    provided = settings.pop("algorithm", None)
    if isinstance(settings.get("algo"), str | ModuleType):
        provided = settings.pop("algo")
    if provided == "a2c":
        settings.update(spelled_out({**settings, "algorithm": provided}))
        provided = settings.pop("algorithm")
    return spec_of(provided) if isinstance(provided, ModuleType) else provided


def request_of(env: Any, torso: Any, settings: dict[str, Any], base: Run | None) -> tuple[str, UserObjects]:
    """The name of an environment and what is given in Python; `settings` then name their algorithm as `algorithm`."""
    if algorithm := chosen(settings):
        settings["algorithm"] = algorithm
    options = {**(vars(base) if base is not None else {}), **settings}
    borrow = exists_once(options) and settings.get("backend") != "process"
    objects = user_objects_of(env, torso, nested(settings).get("env_kwargs", options.get("env_kwargs")), borrow)
    if objects.env is not None:
        return registry.name_of(objects.env), objects
    return env or (Run.env if base is None else base.env), objects


def configure(
    name: str, objects: UserObjects, settings: dict[str, Any], *, preset: bool = True, base: Run | None = None,
    launcher: Launcher | None = None, examine: Examine | None = None,
) -> Configuration:  # fmt: skip
    """The configuration of a new run; it is not checked yet.

    Args:
        name: of the environment.
        objects: what the run is given in Python; large arguments of the environment are added to it.
        settings: the user's options, nested or by dotted names.
        preset: whether the environment's preset counts.
        base: a whole configuration, in the place of the preset or the derived one.
        launcher: starts the process that examines the environment.
        examine: finds the facts of the environment, in the place of that process.

    Raises:
        ConfigError: an unknown option or environment, or an environment that cannot be trained.
        RunFailed: the environment cannot be made.
    """
    asked = {key.replace("-", "_"): value for key, value in flat(nested(settings)).items()}
    if asked.get("init"):
        asked["init"] = _absolute(asked["init"])
        if base is None:
            asked |= source.inherited(source.read(asked["init"]), asked)
            settings = asked
    known = preset and objects.env is None and uses_preset(name, asked.get("algorithm"))
    if base is not None:
        first = run_from_dict(nested(asked), replace(base, env=name))
    elif known:
        values = preset_under(name, asked.get("algorithm"), settings)
        tuned = run_from_dict({"env": name, **values})
        first = run_from_dict(nested(asked), tuned)
    else:
        asked = {**(left_to_derive(name) if preset and objects.env is None else {}), **asked}
        first = run_from_dict(nested({**asked, "env": name, "algorithm": defaults.implied(asked)[0] or "ppo"}))
    if objects.env is None:
        first = replace(first, env=registry.find(first.env))
    first = separated(first, objects)
    constrained, reasons = _constraints(first, objects, asked if base is None else {**vars(first), **asked}, asked)
    first = replace(first, **constrained).as_new()
    lacking = library.find() if asked.get("kernels") else None
    warnings: tuple[str, ...] = (f"kernels: True cannot take effect, as {lacking}",) if isinstance(lacking, str) else ()
    if base is not None:
        return Configuration(first, tuple(reasons), warnings)
    limit = registry.family_of(objects.env or first.env).copies
    if known:
        if asked.get("step_cost"):
            warnings += (f"step_cost: {first.step_cost} changes nothing, as {name} has a preset; see --no-preset",)
        division = _of_preset(first, tuned, _given(asked | constrained), limit)
        return Configuration(first, tuple(reasons), warnings, division=division).on(_cores(first))
    asked |= {"env": first.env, "env_kwargs": first.env_kwargs, "evaluate_env_kwargs": first.evaluate_env_kwargs}
    plain = replace(first, copies=min(first.copies, limit or first.copies), observation_offset=(), observation_scale=())
    facts = examine(plain, objects) if examine is not None else probe.facts(plain, objects, launcher)
    made = _derived(first, replace(facts, most_copies=limit), asked | constrained, objects, reasons)
    return replace(made, warnings=made.warnings + warnings)


def _cores(run: Run) -> int:
    """The cores of a run, or of each member of its population, as far as their workers fit into the memory."""
    cores = min(usable_cores(), int(free_memory() // WORKER_MIB))
    return max(1, cores // max(1, run.population))


def _given(asked: Json) -> frozenset[str]:
    """The names of the user's options; 0 workers are a request to choose."""
    return frozenset(name for name, value in asked.items() if (name, value) != ("workers", 0))


def _of_preset(run: Run, tuned: Run, given: frozenset[str], limit: int | None) -> Division:
    """`tuned` is the preset without the user's options."""
    shaped = "algo.rollout_steps" in given or ("copies" in given and limit != 1)
    sized = shaped and "workers" in given
    workers = run.workers if sized and run.workers != "auto" else tuned.worker_count or REFERENCE
    return Division(run, given, workers, tuned.update, fixed=bool(tuned.workers), sized=sized, most_copies=limit)


def _is_light(run: Run, facts: Facts, objects: UserObjects) -> bool:
    """Whether the network is a small MLP in kernels; larger ones learn faster when all workers compute gradients."""
    weights = sum(a * b for a, b in pairwise((facts.features, *run.net.hidden)))
    plain = run.net.torso in ("auto", "mlp") and run.net.core == "none" and run.policies == "shared"
    compiled = compute_path.covers_original(run, objects)
    return plain and compiled and weights <= LIGHT and not (facts.images or facts.game or run.hierarchy.every)


def _absolute(init: object) -> str:
    if not isinstance(init, str | os.PathLike):
        raise ConfigError(f"init: {type(init).__name__} is not a path; `policy.save(FILE)` makes a file of a policy")
    return str(Path(init).expanduser().absolute())


def uses_preset(name: str, algorithm: object) -> bool:
    """Whether a preset says how to train this environment with this algorithm; otherwise that is derived."""
    return has_preset(name, algorithm if isinstance(algorithm, str) else None) and not registry.is_python(name)


def _constraints(run: Run, objects: UserObjects, options: Json, asked: Json) -> tuple[Json, list[str]]:
    """The options that follow from an environment that exists once, or cannot be sent to another process."""
    forced: Json = {"exclusive": exists_once(options)}
    reasons = []
    if isinstance(objects.env, instances.Instance) and objects.env.borrowed:
        why = objects.env.why_borrowed or "it is an object, with workers=1 and copies=1"
        size = objects.env.env.num_envs if isinstance(objects.env.env, VectorEnv) else 1
        forced |= {"exclusive": size == 1, "backend": "thread", "workers": 1, "copies": size}
        fixed = {"workers": 1, "copies": size, "backend": "thread", "population": 1, "cluster": ""}
        for option, only in (fixed | ({} if size == 1 else {"evaluate_every": 0, "watch.video_every": 0})).items():
            if asked.get(option, only) != only:
                raise ConfigError(f"{option}: {asked[option]} needs several environments, and {why}; give its class")
        reasons.append(f"one environment, in a thread of this process: {why}")
    elif run.backend == "process" and (why := _unsendable(objects)):
        if "backend" in asked or run.cluster:
            raise ConfigError(f"backend: process needs what can be sent to other processes, and {why}; use thread")
        forced["backend"] = "thread"
        reasons.append(f"workers are threads of this process: {why}")
    if forced["exclusive"]:
        forced |= {option: 1 for option in ("workers", "copies") if option not in asked}
    return forced, reasons


def _unsendable(objects: UserObjects) -> str:
    """Why what was given cannot be pickled for a worker process; empty if it can."""
    things = {"env": objects.env, "torso": objects.torso} | objects.arguments
    for name, thing in things.items():
        try:
            cloudpickle.dumps(thing)
        except Exception as e:
            return f"{name} cannot be pickled ({e})"
    return ""


def _derived(first: Run, facts: Facts, asked: Json, objects: UserObjects, reasons: list[str]) -> Configuration:
    """The user's options over the first derived configuration that they fit."""
    warnings = [f"{text}; see `slipstream check`" for text in facts.warnings]
    if size := facts.vector_size:
        if asked.setdefault("copies", size) != size:
            raise ConfigError(f"copies: {first.copies} is not the {size} of the vectorized environment")
        first, facts = replace(first, copies=size), replace(facts, waits=False)
    if facts.conflict and not {"workers", "copies", "population", "cluster"} & set(asked):
        asked |= {"workers": 1, "copies": 1, "exclusive": True}
        warnings.append(f"{facts.conflict}. Training uses one environment; see `slipstream check`")
    elif facts.conflict and "copies" not in asked:
        asked |= {"copies": 1}
        asked["exclusive"] = exists_once({**asked, "exclusive": None})
        warnings.append(f"{facts.conflict}. Each worker has one environment; see `slipstream check`")
    elif facts.conflict:
        raise ConfigError(f"copies: {first.copies} is too many, as {facts.conflict}; use workers=1, copies=1")
    typed = {name: value for name, value in flat(run_to_dict(first)).items() if name in asked} | {
        name: asked[name] for name in ("workers", "copies", "exclusive") if name in asked and facts.conflict
    }
    candidates = []
    for algorithm, why in defaults.algorithms(facts, typed):
        values, said = defaults.derive(algorithm, facts, typed, objects.torso is not None)
        own = preset_for("", algorithm)  # what the algorithm says of any environment
        below, above = (own, values) if defaults_of(algorithm) in defaults.TUNED else (values, own)
        run = run_from_dict({"algorithm": algorithm})
        for layer in (below, above, asked):
            run = run_from_dict(nested({k: v for k, v in flat(layer).items() if k != "algorithm"}), run)
        lines = [f"configuration derived from the environment: {algorithm}, {why}", *(f"  {s}" for s in said)]
        run = replace(run, waits=facts.waits if run.waits is None else run.waits).as_new()
        if run.step_cost is None:
            run = replace(run, step_cost="expensive" if facts.expensive else "cheap")
            lines.append(
                f"  steps are {run.step_cost}: {'5 ms or more' if facts.expensive else 'below 5 ms'} (step_cost)"
            )
        tuned = {**flat(below), **flat(above)}.get("workers")
        workers = defaults.reference_workers(typed)
        division = Division(
            run,
            _given(asked),
            tuned or workers,
            run.update,
            fixed=bool(tuned),
            sized=bool(run.workers == workers and {"copies", "algo.rollout_steps"} & set(asked)),
            most_copies=facts.most_copies,
            agents=facts.agents if not facts.game else 1,
            light=_is_light(run, facts, objects),
        )
        candidates.append(
            Configuration(run, (*reasons, *lines), tuple(warnings), facts.returns, division).on(_cores(run))
        )
        with suppress(ConfigError):
            check_run(candidates[-1].run)
            return candidates[-1]
    return candidates[0]  # whoever checks it says what is wrong
