"""A run on two nodes of a Ray cluster beside the same run without Ray: what does the way over the network cost?

    pip install 'slipstream-rl[cluster]'
    python -m benchmarks.system.cluster  # Acrobot-v1 by IMPALA, 5 turns of 20 s each
    python -m benchmarks.system.cluster --env HalfCheetah-v5

Both nodes are on this machine, and the second has all actors but one: as many processes step environments on the same
cores either way.
"""

from __future__ import annotations

import argparse
import dataclasses
import os
import statistics
import tempfile
import time
from pathlib import Path

os.environ["RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER"] = "0"  # Ray keeps to loopback then
os.environ["RAY_USAGE_STATS_ENABLED"] = "0"
# with Ray's 15 the second node's actors would have what the first leaves over
os.environ["RAY_worker_niceness"] = "0"  # noqa: SIM112


def speed(env: str, algorithm: str, workers: int, seconds: float, cluster: str) -> tuple[float, float]:
    """Steps/s of a run once all of its workers take part, and GB an hour between the nodes."""
    import json

    import slipstream as ss
    from slipstream.config.files import run_from_dict
    from slipstream.config.options import Limits
    from slipstream.config.presets import find_preset

    run = run_from_dict({"env": env, **find_preset(env, algorithm), "algorithm": algorithm, "cluster": cluster})
    run = dataclasses.replace(
        run, workers=workers, target_return=None, total_steps=10**9, limits=Limits(max_seconds=seconds)
    )
    with tempfile.TemporaryDirectory() as room:
        ss.train(options=run, run=Path(room) / "run", show="none")
        lines = [json.loads(line) for line in (Path(room) / "run" / "metrics.jsonl").read_text().splitlines()]
    late = [m for m in lines if m["wall"] > 0.5 * seconds]
    rate = (late[-1]["steps"] - late[0]["steps"]) / (late[-1]["wall"] - late[0]["wall"])
    return rate, late[-1].get("network_gb_per_hour", 0.0)


def main() -> None:
    """Print a table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--env", default="Acrobot-v1")
    parser.add_argument("--algo", default="impala")
    parser.add_argument("--workers", type=int, default=2)
    parser.add_argument("--turns", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=20.0)
    a = parser.parse_args()
    import ray
    from ray.cluster_utils import Cluster

    nodes = Cluster(initialize_head=True, head_node_args={"num_cpus": 1, "include_dashboard": False})
    nodes.add_node(num_cpus=a.workers - 1)
    time.sleep(2)
    here, there, sent = [], [], []
    try:
        for _ in range(a.turns):
            here.append(speed(a.env, a.algo, a.workers, a.seconds, "")[0])
            rate, gb = speed(a.env, a.algo, a.workers, a.seconds, nodes.address)
            there.append(rate)
            sent.append(gb)
    finally:
        ray.shutdown()
        nodes.shutdown()
    ratios = [b / a for a, b in zip(here, there, strict=True)]
    median = statistics.median(ratios)
    print("| | steps/s, median (least to most) |\n| --- | --- |")
    for name, found in (("without Ray", here), ("two nodes", there)):
        print(f"| {name} | {statistics.median(found):,.0f} ({min(found):,.0f} to {max(found):,.0f}) |")
    print(f"\nratio {median:.2f} ({min(ratios):.2f} to {max(ratios):.2f}); ", end="")
    print(f"{statistics.median(sent):.1f} GB an hour between the nodes")


if __name__ == "__main__":
    main()
