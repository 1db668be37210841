"""Decides which node runs a worker. Nodes are given with their cores, and this machine has the empty name."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

HERE = ""


def choose_node(cores: Mapping[str, int], jobs: Mapping[str, int]) -> str:
    """Choose the node with the fewest jobs for each core after one more. This machine is the last resort."""
    usable = [node for node in cores if cores[node]]
    return min(usable, key=lambda node: (jobs.get(node, 0) + 1) / cores[node], default=HERE)


def assign_workers_to_nodes(
    workers: int, cores: Mapping[str, int], before: Mapping[int, str] | None = None
) -> dict[int, str]:
    """Divide workers in proportion to the cores, and move as few as possible from where they were `before`.

    Worker 0 stays on this machine if that has a core, as the examination has opened its simulator there.
    """
    shares = Counter([HERE] if cores.get(HERE) else [])
    while shares.total() < workers:
        shares[choose_node(cores, shares)] += 1
    places = {}
    for worker, node in sorted({**(before or {}), 0: HERE}.items()):
        if worker < workers and shares[node]:
            shares[node] -= 1
            places[worker] = node
    free = shares.elements()
    return {worker: places[worker] if worker in places else next(free) for worker in range(workers)}
