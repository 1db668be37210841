"""What a process that `ray job submit` has started knows of its job, and where that job's files last."""

from __future__ import annotations

import json
import os
import re
from contextlib import suppress
from hashlib import blake2b, file_digest
from pathlib import Path
from typing import NamedTuple

CACHE = re.compile(r".*?/runtime_resources/working_dir_files/(?P<upload>_ray_pkg_)?(?P<name>[^/]+)")
CHECKSUM_FILE = ".slipstream-checksum"  # in a working directory that Ray has named after its URL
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
    """Return the `working_dir` in which an absolute path lies. Ray names only an upload by a hash of its contents."""
    match = CACHE.match(str(path))
    if match is None:
        return None
    cached = Path(match[0])
    name = match["name"] if match["upload"] else f"{match['name']}-{_identify_contents(cached)}"
    return CachedFolder(cached, Path(os.path.expanduser("~"), KEPT, name).resolve())


def _identify_contents(folder: Path) -> str:
    """The first checksum is kept in the folder, as jobs go on to write into that."""
    with suppress(OSError):
        if known := (folder / CHECKSUM_FILE).read_text(encoding="ascii"):
            return known
    digest = blake2b(digest_size=8)
    for place, folders, names in os.walk(folder):
        folders[:] = sorted(name for name in folders if name not in ("__pycache__", ".venv"))
        for file in filter(Path.is_file, (Path(place, name) for name in sorted(names) if name != CHECKSUM_FILE)):
            with suppress(OSError), file.open("rb") as opened:
                digest.update(os.fsencode(file.relative_to(folder)) + file_digest(opened, "blake2b").digest())
    with suppress(OSError):
        (folder / CHECKSUM_FILE).write_text(digest.hexdigest(), encoding="ascii")
    return digest.hexdigest()
