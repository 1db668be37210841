"""The command line of `slipstream serve`."""

from __future__ import annotations

import argparse
import asyncio
import os
import socket

from slipstream.cli.train import print_result
from slipstream.cli.train_options import parse_train_arguments
from slipstream.config.run import EXTERNAL
from slipstream.errors import ConfigError, Interrupted
from slipstream.policies.loading import load
from slipstream.tools.serve.server import SocketServer, listen
from slipstream.tools.serve.services import Acting, LearningBackend
from slipstream.training.external.options import read_external_request
from slipstream.training.session.result import Result
from slipstream.training.session.stop_signals import catch_stop_signals

ABOUT = """Train on simulators that connect over TCP and ask for actions, with the options of `slipstream train`,
such as --total-steps, --run and --json. The same command continues its run. With POLICY, a run or a policy file,
answer from that policy without learning. The protocol is one JSON object in each line; see the guide
'Simulators in other programs'."""


def _build_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser("slipstream serve", "%(prog)s [POLICY] [options]", ABOUT, allow_abbrev=False)
    parser.add_argument("--port", type=int, default=5555, help="default: 5555; 0: a free one, which is printed")
    parser.add_argument("--host", default="127.0.0.1", help="any but loopback needs a token; nothing is encrypted")
    parser.add_argument("--token", default="", help="a secret that clients must send; default: $SLIPSTREAM_TOKEN")
    parser.add_argument("--wait", action="store_true", help="clients that are faster than the learner wait for it")
    parser.add_argument("--sample", action="store_true", help="with POLICY: sample the actions")
    parser.add_argument("--base", help="with POLICY: its controller as FILE.py:NAME; a run finds it by itself")
    return parser


def main(arguments: list[str]) -> Result | None:
    """Serve until the run ends or a signal comes; returns the result of training."""
    a, rest = _build_parser().parse_known_args(arguments)
    token = a.token or os.environ.get("SLIPSTREAM_TOKEN", "")
    if rest and not rest[0].startswith("-"):
        if rest[1:] or a.wait:
            raise ConfigError(f"{[*rest, '--wait'][1]}: is for training, and the policy {rest[0]} does not learn")
        server = SocketServer(Acting(load(rest[0], base=a.base), a.sample), token)
        with listen(a.host, a.port, token) as listener, catch_stop_signals() as signals:
            asyncio.run(server.serve(listener, lambda: False, lambda: bool(signals)))
        return None
    if a.sample:
        raise ConfigError("--sample: is for `slipstream serve POLICY`; training always samples its actions")
    rest += ["--base", a.base] if a.base else []
    asked = parse_train_arguments([EXTERNAL, *rest], "slipstream serve")
    parsed = asked.parsed
    own = {"run": parsed.run, "show": "json" if parsed.json else parsed.show, "notify": parsed.notify, "wait": a.wait}
    read_external_request(asked.settings, None)  # refuses bad options before a client connects
    service = LearningBackend(asked.settings | own)
    with listen(a.host, a.port, token) as listener:
        service.prepare()
        return _train(service, listener, token)


def _train(service: LearningBackend, listener: socket.socket, token: str) -> Result | None:
    with catch_stop_signals(save=service.save) as signals:
        try:
            asyncio.run(
                SocketServer(service, token).serve(listener, lambda: not service.training, lambda: bool(signals))
            )
            stopped = service.training
        finally:
            result = service.agent.close() if service.agent else None
    if stopped:
        kept = f"at step {result.steps:,}; with --run {result.directory} it continues" if result else "before training"
        raise Interrupted.by(signals[0], f" {kept}")
    return result


def run_command(arguments: list[str]) -> int:
    """Run `slipstream serve`, and return the exit code."""
    result = main(arguments)
    return 0 if result is None else print_result(result, "--json" in arguments)
