"""What a process that `ray job submit` has started knows of its job, and where that job's files last."""

from __future__ import annotations

import json
import os
import re
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

CACHE = re.compile(r".*?/runtime_resources/working_dir_files/(?:_ray_pkg_)?([^/]+)")
KEPT = "slipstream-jobs"  # in the home folder
STOP_SECONDS = 3.0  # Ray's default


class RayJob(NamedTuple):
    """A submitted job. `ray job stop` kills its processes `stop_seconds` after it has sent them SIGTERM."""

    id: str
    has_working_dir: bool
    stop_seconds: float


class CachedFolder(NamedTuple):
    """A `working_dir`, which Ray may delete once no job uses it, and the place of its lasting copy."""

    cached: Path
    kept: Path

    def translate(self, path: str | Path) -> Path:
        """Return the place of one of its paths in the lasting copy."""
        return self.kept / Path(path).relative_to(self.cached)


def find_ray_job() -> RayJob | None:
    """Return the job whose entry point has started this process, if there is one."""
    with suppress(KeyError, ValueError):
        job = json.loads(os.environ["RAY_JOB_CONFIG_JSON_ENV_VAR"])
        stop_seconds = float(os.environ.get("RAY_JOB_STOP_WAIT_TIME_S", STOP_SECONDS))
        return RayJob(job["metadata"]["job_submission_id"], bool(job["runtime_env"].get("working_dir")), stop_seconds)
    return None


def find_cached_folder(path: str | Path) -> CachedFolder | None:
    """Return the `working_dir` in which an absolute path lies. Ray names it by a hash of its contents."""
    match = CACHE.match(str(path))
    return CachedFolder(Path(match[0]), Path(os.path.expanduser("~"), KEPT, match[1]).resolve()) if match else None
