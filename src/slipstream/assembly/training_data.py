"""Traces the data on which a policy has trained, through its segments and the policies that it has started from."""

from __future__ import annotations

import os
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from slipstream.config.files import run_from_dict
from slipstream.config.request import START_FILE
from slipstream.config.run import Run
from slipstream.config.scenarios.lists import Scenario, list_played_scenarios
from slipstream.config.scenarios.marks import MarkedScenario, mark_scenarios
from slipstream.config.user_code import arguments
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.config.values import Json
from slipstream.errors import ConfigError
from slipstream.nets.stored import policy_file
from slipstream.store import segments_file

MAX_DEPTH = 2  # of a checkpoint or a policy file within its run
Place = Path | str | None


class Training(NamedTuple):
    """The data of one segment. `run` has only the options that choose them."""

    run: Run
    objects: UserObjects


def _read_ancestors(places: Iterable[Place]) -> dict[Path, list[Json]]:
    """Read the segments' configurations of the runs at these places, and of the runs that they have started from."""
    found: dict[Path, list[Json]] = {}
    directories = [_find_run(place) for place in places]
    for directory in directories:
        if directory is None or directory in found:
            continue
        with suppress(OSError, ValueError, ConfigError):
            found[directory] = [segment["config"] for segment in segments_file.read_segments(directory)]
            directories += [_find_run(config.get("init")) for config in found[directory]]
    return found


def list_trainings(places: Iterable[Place], objects: UserObjects) -> list[Training]:
    """List those of all segments of the runs at these places, and of the runs that they have started from."""
    found: list[Training] = []
    for directory, configs in _read_ancestors(places).items():
        with suppress(OSError, ValueError, ConfigError):
            data = [{name: config.get(name) or {} for name in ("scenarios", "env_kwargs")} for config in configs]
            for run in map(run_from_dict, {repr(each): each for each in data}.values()):
                stored = arguments.read(directory, run.scenarios)
                found.append(Training(run, replace(objects, arguments=stored)))
    return found


def _find_run(place: Place) -> Path | None:
    """Find the run that is at a place, or whose checkpoint or exported policy is."""
    if not place or not os.path.exists(path := Path(place).expanduser()):
        return None
    path = path.resolve()
    is_policy = path.is_dir() or path.suffix == policy_file.SUFFIX
    nearby = [path, *path.parents[:MAX_DEPTH]] if is_policy else []
    return next((each for each in nearby if os.path.exists(each / segments_file.FILE)), None)


def list_marked_scenarios(file: policy_file.PolicyFile | None) -> list[MarkedScenario]:
    """List those that a policy file remembers."""
    marks = file.scenario_marks if file else []
    return [MarkedScenario("", seed, mark=mark, labels=labels) for mark, seed, labels in marks]


def list_former_scenarios(run: Run, objects: UserObjects, directory: Path | None = None) -> list[Scenario]:
    """List those on which the policy of `init` has trained, and the earlier segments of the run in `directory`."""
    trainings = list_trainings([directory, run.init], objects)
    played = [each for training in trainings for each in _list_training_scenarios(training)]
    return [*played, *_read_marks_of_starts(run, directory)]


def _list_training_scenarios(training: Training) -> list[Scenario]:
    try:
        return list_played_scenarios(*training, "train")
    except ConfigError:  # the file of a long list is gone
        return []


def _read_marks_of_starts(run: Run, directory: Path | None) -> list[MarkedScenario]:
    """Read the scenarios of the policy files from which a run or its ancestors have started."""
    found: list[MarkedScenario] = []
    starts = [run.init] if _find_run(run.init) is None else []
    for ancestor, configs in _read_ancestors([directory, run.init]).items():
        if detached := [each["init"] for each in configs if each.get("init") and _find_run(each["init"]) is None]:
            starts += [*detached, str(ancestor / START_FILE)]  # that copy remains if the file is gone
    for path in (Path(start).expanduser() for start in set(starts)):
        if policy_file.is_marked(path):
            with suppress(ConfigError):
                found += list_marked_scenarios(policy_file.read(path))
    return found


def mark_training_scenarios(
    run: Run, objects: UserObjects, place: Place, file: policy_file.PolicyFile | None
) -> list[tuple[str, int | None, tuple[str, ...]]]:
    """Return `PolicyFile.scenario_marks` for the policy that was loaded from a `place`, which may be a `file`."""
    directory = _find_run(place)
    marked = [*_read_marks_of_starts(run, directory), *list_marked_scenarios(file)]
    for training in [*list_trainings([directory, run.init], objects), Training(run, objects)]:
        marked += mark_scenarios(_list_training_scenarios(training))
    return list(dict.fromkeys((each.mark, each.seed, each.labels) for each in marked))
