"""Finds out whether a test plays what its policy may have learned by heart, and whether that is the whole task."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from slipstream.assembly.training_data import Training, list_former_scenarios, list_marked_scenarios, list_trainings
from slipstream.config.files import write_file
from slipstream.config.run import Run
from slipstream.config.scenarios.lists import (
    SPLITS,
    Scenario,
    Split,
    find_split,
    list_played_scenarios,
    list_scenarios,
)
from slipstream.config.scenarios.repeats import find_repeated_scenario, identify_data, merge_units, number_units
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.config.values import Json
from slipstream.envs import registry
from slipstream.envs.description import Description
from slipstream.envs.plant_scales import list_measured_paths
from slipstream.envs.signatures import find_parameters
from slipstream.errors import ConfigError, abbreviate_value
from slipstream.evaluation.finished.finished_run import FinishedRun
from slipstream.evaluation.omitted_options import get_env_kwargs, pair_dependent_scenarios, respell_scenarios
from slipstream.nets.stored import policy_file
from slipstream.policies.policy import Policy
from slipstream.store.delivery import read_decision
from slipstream.verdict.decision import Decision
from slipstream.verdict.statistics.claims import Checks

DECLARATION_FILE = "fixed-task"  # empty; it says that `judge` was given that option
DATA_OPTIONS = frozenset({"scenarios", "env_kwargs", "evaluate_env_kwargs", "fixed_task"})
PLAIN = Scenario("")  # what an environment plays without a list


def declare_fixed_task(directory: Path, is_fixed: bool) -> None:
    """Keep the option of `judge` for the run's later tests; raises OSError."""
    if is_fixed:
        write_file(directory / DECLARATION_FILE, b"")
    else:
        (directory / DECLARATION_FILE).unlink(missing_ok=True)


def is_fixed_task(run: Run, directory: Path | None) -> bool:
    """Tell whether `train` or `judge` was given `fixed_task`."""
    return run.fixed_task or (directory is not None and (directory / DECLARATION_FILE).exists())


def _read_defaults(run: Run, objects: UserObjects) -> Json:
    """Read those of the environment's constructor, as a scenario that writes one out is no other scenario."""
    env = objects.env or run.env
    with suppress(Exception):  # making the environment explains why it cannot be imported
        if registry.find_family(env).name in ("python", "gymnasium"):
            parameters = find_parameters(registry.find_factory(env)) or {}
            return {name: each.default for name, each in parameters.items() if each.default is not each.empty}
    return {}


def number_listed_units(run: Run, objects: UserObjects, split: Split = "train") -> dict[str, int]:
    """Return the `number_units` of a split's list. A single scenario has none, as its seeds choose the episodes."""
    scenarios = list_scenarios(run, objects, split)
    if len(scenarios) < 2:
        return {}
    defaults = _read_defaults(run, objects)
    units = number_units(scenarios, get_env_kwargs(run, split), defaults)
    return merge_units(units, pair_dependent_scenarios(run, objects, split, defaults))


class _ComparedTest(NamedTuple):
    """The list that the verdict plays, and the scenarios that it must not repeat."""

    tested: list[Scenario]
    env_kwargs: Json
    seen: list[Scenario]
    defaults: Json


def _compare_test(run: Run, objects: UserObjects, directory: Path | None) -> _ComparedTest:
    others = SPLITS[:2] if "test" in run.scenarios else SPLITS[:1]
    seen = [each for split in others for each in list_played_scenarios(run, objects, split)]
    seen += list_former_scenarios(run, objects, directory)
    defaults = _read_defaults(run, objects)
    tested = respell_scenarios(run, objects, "test", seen, defaults)
    return _ComparedTest(tested, run.env_kwargs | run.evaluate_env_kwargs, seen, defaults)


def find_leaked_scenario(run: Run, objects: UserObjects, directory: Path | None = None) -> str:
    """Name a scenario of the list `test` that another list has too, or that an earlier training has played."""
    if "test" not in run.scenarios:
        return ""
    return find_repeated_scenario(*_compare_test(run, objects, directory))


def refuse_seen_test(run: Run, objects: UserObjects, directory: Path | None = None) -> None:
    """Raise ConfigError if the list `test` repeats another list, or the earlier training of the run in `directory`."""
    if "test" not in run.scenarios or is_fixed_task(run, directory):
        return
    if name := find_leaked_scenario(run, objects, directory):
        others = "training, of validation or of the run of init" if run.init else "training or validation"
        if directory is not None and not run.init:
            others += ", now or before the resume"
        text = (
            f"scenarios.test: {name!r} is also a scenario of {others}, so a policy could win by heart; "
            "give the test scenarios of its own, or `--fixed-task` (fixed_task=True) if these are the whole task"
        )
        names = [set(each.options) for split in SPLITS for each in list_played_scenarios(run, objects, split)]
        if omitted := set.union(*names) - set.intersection(*names):
            shown = abbreviate_value(sorted(map(str, omitted)))
            text += f". If the two differ in an option that one omits, among {shown}, give that option in both"
        if run.init.endswith(policy_file.SUFFIX):
            text += (
                ". A policy file cannot compare a credential, a URL, or a text that all its scenarios share; "
                "if only that differs, give init the run's directory"
            )
        raise ConfigError(text)


def is_test_seen(run: Run, objects: UserObjects, directory: Path | None = None) -> bool:
    """Tell whether the list that the verdict plays, whatever its name, has a scenario of training."""
    return _is_seen(run, _compare_test(run, objects, directory))


def _is_seen(run: Run, test: _ComparedTest) -> bool:
    return bool(find_repeated_scenario(*test)) if "test" in run.scenarios else _repeats(*test)


def _repeats(tested: Sequence[Scenario], env_kwargs: Json, seen: Sequence[Scenario], defaults: Json) -> bool:
    """A single scenario without a seed gives new episodes, as an environment without a list does."""
    is_single = len({identify_data(each, env_kwargs, defaults) for each in tested}) == 1
    if is_single and all(each.seed is None for each in tested):
        return False
    return bool(find_repeated_scenario(tested, env_kwargs, seen, defaults))


def _is_training_data(
    tested: Sequence[Scenario], env_kwargs: Json, own: Training, directory: Path | None, defaults: Json
) -> bool:
    """Tell whether only their seeds set the `tested` scenarios apart from those on which a policy has trained."""
    trained = set()
    for training in [own, *list_trainings([directory, own.run.init], own.objects)]:
        with suppress(ConfigError):
            played = list_played_scenarios(*training, "train") or [PLAIN]
            trained |= {identify_data(each, training.run.env_kwargs, defaults) for each in played}
    return all(identify_data(each, env_kwargs, defaults) in trained for each in tested or [PLAIN])


def _is_tabular(env: Description | None) -> bool:
    return env is not None and not list_measured_paths(env.observation_space)


def mark_test(checks: Checks, finished: FinishedRun) -> Checks:
    """Add what is known of the data to the checks of a run's own test."""
    run = finished.run
    objects = finished.objects
    test = _compare_test(run, objects, finished.directory)
    is_seen = _is_seen(run, test)
    has_race = "attempts" in finished.summary
    if has_race and finished.listed_episodes and find_split(run, "test") == "validation":
        is_seen |= not run.evaluate_env_kwargs  # the best of many candidates was chosen on that list
    tested, env_kwargs, _, defaults = test
    return replace(
        checks,
        is_seen=is_seen,
        is_fixed_task=is_fixed_task(run, finished.directory),
        is_training_data=_is_training_data(tested, env_kwargs, Training(run, objects), finished.directory, defaults),
        is_tabular=_is_tabular(finished.env),
    )


def mark_evaluation(checks: Checks, policy: Policy | None, run: Run, objects: UserObjects, home: Path | None) -> Checks:
    """Add the same to an evaluation with the options `run`. `home` is the policy's run."""
    if policy is None or policy.usage.follows_base:
        return checks
    seen = list_former_scenarios(policy.run, policy.objects, home)
    seen += list_marked_scenarios(policy.file)
    with suppress(ConfigError):  # the file of a long list is gone
        seen += list_played_scenarios(policy.run, policy.objects, "train")
    defaults = _read_defaults(run, objects)
    tested = respell_scenarios(run, objects, "train", seen, defaults)
    is_seen = _repeats(tested, run.env_kwargs, seen, defaults)
    is_training_data = _is_training_data(tested, run.env_kwargs, Training(policy.run, policy.objects), home, defaults)
    if is_training_data and run.robust and home is not None:  # only the verdict has played the unchanged plant
        is_seen |= (read_decision(home) or Decision()).findings.lacks_new_data
    return replace(
        checks,
        is_seen=is_seen,
        is_fixed_task=is_fixed_task(policy.run, home),
        is_training_data=is_training_data,
        is_tabular=_is_tabular(policy.description),
    )
