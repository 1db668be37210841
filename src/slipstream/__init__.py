"""Slipstream: asynchronous deep reinforcement learning.

import slipstream as ss
run = ss.train("CartPole-v1", update="lock", total_steps=200_000)
policy = ss.load(run)
action = policy.act(observation)
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from slipstream.version import __version__ as __version__

if TYPE_CHECKING:
    from slipstream.commands.check import EnvCheck, check_env
    from slipstream.commands.export.export import Export, export
    from slipstream.commands.federate.client import client_app as client_app
    from slipstream.commands.federate.server import server_app as server_app
    from slipstream.commands.federate.simulation import Federated, federate
    from slipstream.commands.replay.diff import Diff, diff
    from slipstream.commands.replay.execute import Replay, replay
    from slipstream.commands.video.record import Video, record_video
    from slipstream.config.run import Run
    from slipstream.errors import ConfigError, Interrupted, RunFailed, SlipstreamError
    from slipstream.training.callbacks import Episode, Progress
    from slipstream.training.evaluation.comparison import Comparison
    from slipstream.training.evaluation.evaluate import evaluate
    from slipstream.training.evaluation.result import Evaluation
    from slipstream.training.evaluation.verdict import Verdict
    from slipstream.training.external.agent import Agent
    from slipstream.training.external.episode import AgentEpisode
    from slipstream.training.live_run import LiveRun, start
    from slipstream.training.session.result import Result
    from slipstream.training.train import resume, train
    from slipstream.training.trained.loading import load
    from slipstream.training.trained.policy import Policy

_PLACES = {
    "train": "training.train", "resume": "training.train", "Result": "training.session.result",
    "start": "training.live_run", "LiveRun": "training.live_run",
    "Agent": "training.external.agent", "AgentEpisode": "training.external.episode",
    "Progress": "training.callbacks", "Episode": "training.callbacks",
    "load": "training.trained.loading", "Policy": "training.trained.policy",
    "evaluate": "training.evaluation.evaluate", "Evaluation": "training.evaluation.result",
    "Verdict": "training.evaluation.verdict", "Comparison": "training.evaluation.comparison",
    "check_env": "commands.check", "EnvCheck": "commands.check",
    "export": "commands.export.export", "Export": "commands.export.export",
    "replay": "commands.replay.execute", "Replay": "commands.replay.execute",
    "federate": "commands.federate.simulation", "Federated": "commands.federate.simulation",
    "client_app": "commands.federate.client", "server_app": "commands.federate.server",
    "diff": "commands.replay.diff", "Diff": "commands.replay.diff",
    "record_video": "commands.video.record", "Video": "commands.video.record",
    "Run": "config.run",
    "ConfigError": "errors", "Interrupted": "errors", "RunFailed": "errors", "SlipstreamError": "errors",
}  # fmt: skip

__all__ = [  # not client_app and server_app, which need Flower
    "Agent",
    "AgentEpisode",
    "Comparison",
    "ConfigError",
    "Diff",
    "EnvCheck",
    "Episode",
    "Evaluation",
    "Export",
    "Federated",
    "Interrupted",
    "LiveRun",
    "Policy",
    "Progress",
    "Replay",
    "Result",
    "Run",
    "RunFailed",
    "SlipstreamError",
    "Verdict",
    "Video",
    "check_env",
    "diff",
    "evaluate",
    "export",
    "federate",
    "load",
    "record_video",
    "replay",
    "resume",
    "start",
    "train",
]


def __getattr__(name: str) -> Any:
    """Import a public name on first use, to keep start-up fast."""
    if name not in _PLACES:
        raise AttributeError(f"module 'slipstream' has no attribute {name!r}")
    import importlib

    value = getattr(importlib.import_module(f"slipstream.{_PLACES[name]}"), name)
    globals()[name] = value
    return value


def __dir__() -> list[str]:
    return __all__
