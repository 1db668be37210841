"""The resources that Ray has given to this process before it asks for any. Ray reports them as taken."""

from __future__ import annotations

import importlib
import json
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from slipstream.system.ray_job import find_ray_job

Resources = dict[str, float]


@dataclass(frozen=True)
class Grant:
    """What the entry point of a Ray Job holds, or the task or actor that calls Slipstream.

    Attributes:
        node: the id of this process's node, on which it holds `own`.
        group: Ray's handle of the placement group that it runs in.
        is_confined: the group captures the process's tasks, as that of a Ray Tune trial does.
    """

    node: str = ""
    own: Resources = field(default_factory=dict)
    group: Any = None
    is_confined: bool = False

    def count(self, kind: str, node: str, available: Resources) -> int:
        """Count the CPUs or GPUs on a node that are the process's own, or unused in its group."""
        own = self.own.get(kind, 0) if node == self.node else 0
        unused = available.get(f"{kind}_group_{self.group.id.hex()}", 0) if self.group else 0
        return int(own + unused)

    def find_gpu_bundle(self, available: Resources) -> tuple[int, int]:
        """Return the most unused GPUs that one bundle of the group has on a node, and that bundle's index."""
        indices = range(self.group.bundle_count if self.group else 0)
        unused = [(int(available.get(f"GPU_group_{index}_{self.group.id.hex()}", 0)), index) for index in indices]
        return max(unused, default=(0, -1))


def read_grant() -> Grant:
    """Read it in the thread that the user has called: Ray tells no other thread of a task about its group."""
    import ray

    if ray.util.client.ray.is_connected():
        return Grant()
    context = ray.get_runtime_context()
    if context.worker.mode != ray.WORKER_MODE:
        return _read_entry_point()
    group = ray.util.get_current_placement_group()
    is_confined = group is not None and context.should_capture_child_tasks_in_placement_group
    return Grant(context.get_node_id(), context.get_assigned_resources(), group, is_confined)


def _read_entry_point() -> Grant:
    """Read the job's record from Ray's head. The public API for it needs the dashboard's address."""
    if (job := find_ray_job()) is None:
        return Grant()
    with suppress(ImportError, KeyError, TypeError, ValueError):  # another version of Ray
        store = importlib.import_module("ray.experimental.internal_kv")
        record = json.loads(store._internal_kv_get(f"_ray_internal_job_info_{job.id}", namespace="job"))
        own = {"CPU": record["entrypoint_num_cpus"] or 0, "GPU": record["entrypoint_num_gpus"] or 0}
        return Grant(record["driver_node_id"], own)
    return Grant()
