"""Checks a run's options against their declarations, and against the few rules that relate several numbers."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from importlib.util import find_spec
from re import fullmatch

from slipstream.config.declarations import Condition, Declaration, Setting, list_settings, read_declarations
from slipstream.config.env_indices import count_open_envs
from slipstream.config.exploration import check_method
from slipstream.config.registry import find_algorithm, find_rule, list_built_in_names, parse_compression
from slipstream.config.run import Run
from slipstream.errors import ConfigError, unknown
from slipstream.planning.learner_kind import find_learner
from slipstream.planning.own_network import check_own_network
from slipstream.planning.time_limits import parse_duration

TRAIT = "run.traits."  # the message of a condition on a trait may name the algorithms that have it, as {able}
EXTRAS = {  # an option of `watch` -> its module, and the extra that installs it
    "wandb": ("wandb", "wandb"),
    "mlflow": ("mlflow", "mlflow"),
    "video_every": ("imageio_ffmpeg", "video"),
}


def check_run(run: Run, explicit: frozenset[str] = frozenset()) -> None:
    """Raise ConfigError for invalid options; it names the option, its value and what is allowed.

    An option must suit the run if it differs from its default, or if it is `explicit`.
    """
    if run.network:
        check_own_network(run, explicit)
    find_rule(run.update)
    _check_exploration(run)
    settings = list(list_run_settings(run))
    for setting in settings:
        if setting.declaration.within is not None:
            setting.declaration.within.check(setting.name, setting.value)
    run.traits.check(run.algo)
    _check_whole_run(run)
    _check_device(run)
    _check_extras(run)
    if run.workers in (0, "auto"):  # their number is still open, so the fewest must do
        run = replace(run, workers=max(1, run.rule.quorum))
    chosen = [setting for setting in settings if setting.value != setting.default or setting.name in explicit]
    # Every learner can refrain from compiling, and stored runs and the trials of a race say so.
    chosen = [setting for setting in chosen if (setting.name, setting.value) != ("compile", False)]
    for setting in chosen:
        _check_needs(setting, run)
    _check_update(run)
    if 0 < run.max_envs < count_open_envs(run):
        raise ConfigError(
            f"max_envs: {run.max_envs} is fewer than the {count_open_envs(run)} environments that this run opens, "
            f"{run.worker_count} x {run.copies} in its workers; give fewer workers or copies, or exclusive for one"
        )
    find_learner(run.algorithm).check_options(run, {setting.name: setting.value for setting in chosen})


def _check_exploration(run: Run) -> None:
    check_method(run.explore)
    if run.has_own_bonus and run.has_replay and run.n_step > 1:
        raise ConfigError(
            f"algo.n_step: {run.n_step} is incompatible with a bonus of your own, which is of single steps; use 1"
        )


def check_section(run: Run, section: str) -> None:
    """Check the options of one section against their declarations, while the others may still be open."""
    for setting in list_run_settings(run):
        if setting.name.startswith(f"{section}."):
            if setting.declaration.within is not None:
                setting.declaration.within.check(setting.name, setting.value)
            if setting.value != setting.default:
                _check_needs(setting, run)


def list_run_settings(run: Run) -> Iterator[Setting]:
    """List every option of a run with its declaration."""
    return list_settings(run, borrowed=_borrow_declarations(run))


def _borrow_declarations(run: Run) -> dict[str, Declaration]:
    """Give a custom algorithm's undeclared hyperparameters the meaning that built-in ones of its kind give them."""
    borrowed: dict[str, Declaration] = {}
    if run.algorithm in list_built_in_names("algorithm"):
        return borrowed
    for other in map(find_algorithm, list_built_in_names("algorithm")):
        if bool(other.critics) == bool(run.traits.critics):
            for name, declaration in read_declarations(other.Hyperparameters).items():
                borrowed.setdefault(f"algo.{name}", replace(declaration, within=None))
    return borrowed


def explain_condition(condition: Condition, run: Run) -> str:
    """Write the message of a condition that is false."""
    able = []
    if condition.path.startswith(TRAIT):
        able = [name for name in list_built_in_names("algorithm") if condition.holds(replace(run, algorithm=name))]
    return condition.otherwise.format(run=run, able=", ".join(able))


def _check_needs(setting: Setting, run: Run) -> None:
    objection = setting.find_objection(setting.declaration.needs, run)
    if objection is not None:
        raise ConfigError(f"{setting.name}: {setting.value} {explain_condition(objection, run)}")


def _check_whole_run(run: Run) -> None:
    if parse_duration(run.time_budget) and (run.population > 1 or run.limits.max_seconds):
        raise ConfigError("time_budget: is incompatible with population and with limits.max_seconds; use one of them")
    if len(run.measured.observation_scale) not in (0, len(run.measured.observation_offset)):
        raise ConfigError("measured.observation_scale: needs as many numbers as observation_offset has")
    if not run.exclusive:
        return
    for name, count in (("workers", run.workers), ("copies", run.copies), ("population", run.population)):
        if count != 1:
            raise ConfigError(f"{name}: {count} contradicts exclusive: true, which allows one environment")


def _check_device(run: Run) -> None:
    if not fullmatch(r"cpu|auto|mps|cuda(:(0|[1-9]\d*))?", run.device):
        raise unknown("device", run.device, ["cpu", "cuda", "cuda:0", "mps", "auto"])
    if run.device in ("cpu", "auto") or run.traits.takes_tensors:
        return
    if run.traits.critics is not None:
        raise ConfigError(
            f"device: {run.device!r} is not for {run.algorithm!r}, whose loss takes NumPy arrays and so learns on the "
            "CPU: use cpu, or write the loss with @tensor_loss as in sac.py"
        )


def _check_extras(run: Run) -> None:
    for name, (module, extra) in EXTRAS.items():
        if vars(run.watch)[name] and find_spec(module) is None:
            package = module.replace("_", "-")
            raise ConfigError(f"watch.{name}: needs {package}: pip install 'slipstream-rl[{extra}]'")


def _check_update(run: Run) -> None:
    parse_compression(run.compress)
    if run.rule.quorum > run.worker_count:
        raise ConfigError(f"rule.quorum: {run.rule.quorum} is more than the {run.workers} workers")
    if run.has_rule_on_device and run.update not in list_built_in_names("update"):
        raise ConfigError(
            f"update: {run.update!r} takes its gradients on the host, and the process that owns a device applies all "
            "of them there; use device: cpu without an inference server, or a built-in rule"
        )
    if run.processes.has_learner and run.update != "lock" and not run.has_rule_on_device:
        raise ConfigError(
            f"update: {run.algorithm!r} has one learner, so there are no concurrent updates; {run.update!r} is for "
            "workers that act and learn (a3c, ppo): use update: lock"
        )


def check_resumed(old: Run, new: Run) -> None:
    """Raise ConfigError if a resumed run changes options that its weights or its state depend on."""
    before = {setting.name: setting.value for setting in list_run_settings(old)}
    for setting in list_run_settings(new):
        was = before.get(setting.name)
        if not setting.declaration.fixed or setting.value == was:
            continue
        if setting.name.startswith("algo."):
            raise ConfigError(f"{setting.name}: the run's state belongs to {was!r}")
        raise ConfigError(
            f"{setting.name}: {setting.value!r} differs from the run's {was!r}, with which its weights were trained; "
            "start a new run instead"
        )
    if old.explore == "counts" and (old.explore_until is None) != (new.explore_until is None):
        raise ConfigError(
            f"explore_until: the run's state belongs to {old.explore_until}; it cannot be turned on or off"
        )
    magnet = vars(old.algo).get("magnet")
    if bool(magnet) != bool(vars(new.algo).get("magnet")):
        raise ConfigError(f"algo.magnet: the run's state belongs to {magnet!r}; it cannot be turned on or off")
