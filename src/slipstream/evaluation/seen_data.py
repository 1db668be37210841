"""Finds out whether a test plays what its policy may have learned by heart, and whether that is the whole task."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from slipstream.config import arguments
from slipstream.config.files import run_from_dict, write_file
from slipstream.config.run import Run, UserObjects
from slipstream.config.scenario_lists import (
    Scenario,
    find_leaked_scenario,
    find_repeated_scenario,
    find_split,
    identify_scenario,
    list_played_scenarios,
    list_scenarios,
)
from slipstream.config.values import Json
from slipstream.errors import ConfigError
from slipstream.evaluation.finished_run import FinishedRun
from slipstream.policies.policy import Policy
from slipstream.store.segments_file import read_segments
from slipstream.verdict.statistics.claims import Checks

DECLARATION_FILE = "fixed-task"  # empty; it says that `judge` was given that option
DATA_OPTIONS = frozenset({"scenarios", "env_kwargs", "evaluate_env_kwargs", "fixed_task"})


def declare_fixed_task(directory: Path, is_fixed: bool) -> None:
    """Keep the option of `judge` for the run's later tests; raises OSError."""
    if is_fixed:
        write_file(directory / DECLARATION_FILE, b"")
    else:
        (directory / DECLARATION_FILE).unlink(missing_ok=True)


def is_fixed_task(run: Run, directory: Path | None) -> bool:
    """Tell whether `train` or `judge` was given `fixed_task`."""
    return run.fixed_task or (directory is not None and (directory / DECLARATION_FILE).exists())


def list_former_scenarios(directory: Path, objects: UserObjects) -> list[Scenario]:
    """List those of training in all segments, as a resume may move some of them into the test."""
    found: list[Scenario] = []
    with suppress(OSError, ValueError, ConfigError):
        configs = [segment["config"] for segment in read_segments(directory) if segment["config"].get("scenarios")]
        for config in {repr([each["scenarios"], each.get("env_kwargs")]): each for each in configs}.values():
            run = run_from_dict(config)
            stored = arguments.read(directory, run.scenarios)
            found += list_played_scenarios(run, replace(objects, arguments=stored), "train")
    return found


def refuse_seen_test(run: Run, objects: UserObjects, directory: Path | None = None) -> None:
    """Raise ConfigError if the list `test` repeats another list, or the earlier training of the run in `directory`."""
    if "test" not in run.scenarios or is_fixed_task(run, directory):
        return
    earlier = [] if directory is None else list_former_scenarios(directory, objects)
    if name := find_leaked_scenario(run, objects, earlier):
        raise ConfigError(
            f"scenarios.test: {name!r} is also a scenario of training or validation, so a policy could win by heart; "
            "give the test scenarios of its own, or `--fixed-task` (fixed_task=True) if these are the whole task"
        )


def is_test_seen(run: Run, objects: UserObjects, earlier: Sequence[Scenario] = ()) -> bool:
    """Tell whether the list that the verdict plays, whatever its name, has a scenario of training."""
    if "test" in run.scenarios:
        return bool(find_leaked_scenario(run, objects, earlier))
    seen = [*list_played_scenarios(run, objects, "train"), *earlier]
    return _repeats(list_scenarios(run, objects, "test"), run.env_kwargs | run.evaluate_env_kwargs, seen)


def _repeats(tested: Sequence[Scenario], env_kwargs: Json, seen: Sequence[Scenario]) -> bool:
    """A single scenario without a seed gives new episodes, as an environment without a list does."""
    if len(set(map(identify_scenario, tested))) == 1 and all(each.seed is None for each in tested):
        return False
    return bool(find_repeated_scenario(tested, env_kwargs, seen))


def mark_test(checks: Checks, finished: FinishedRun) -> Checks:
    """Add `is_seen` and `is_fixed_task` to the checks of a run's own test."""
    run = finished.run
    is_seen = is_test_seen(run, finished.objects, list_former_scenarios(finished.directory, finished.objects))
    has_race = "attempts" in finished.summary
    if has_race and finished.listed_episodes and find_split(run, "test") == "validation":
        is_seen |= not run.evaluate_env_kwargs  # the best of many candidates was chosen on that list
    return replace(checks, is_seen=is_seen, is_fixed_task=is_fixed_task(run, finished.directory))


def mark_evaluation(checks: Checks, policy: Policy | None, run: Run, objects: UserObjects, home: Path | None) -> Checks:
    """Add the same to an evaluation with the options `run`. `home` is the policy's run."""
    if policy is None or policy.is_controller_alone:
        return checks
    seen = [] if home is None else list_former_scenarios(home, policy.objects)
    with suppress(ConfigError):  # a policy file lacks a long list
        seen += list_played_scenarios(policy.run, policy.objects, "train")
    is_seen = _repeats(list_scenarios(run, objects), run.env_kwargs, seen)
    return replace(checks, is_seen=is_seen, is_fixed_task=is_fixed_task(policy.run, home))
