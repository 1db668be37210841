"""The Flower client app: a device trains for one round on request, and keeps its data."""

from __future__ import annotations

import dataclasses
from typing import Any

import numpy as np

from slipstream.commands.federate import local_learner
from slipstream.commands.federate.flower import (
    Array,
    ArrayRecord,
    ClientApp,
    ConfigRecord,
    Context,
    Message,
    MetricRecord,
    RecordDict,
)
from slipstream.commands.federate.settings import read, yaml_value
from slipstream.config.run import Run, UserObjects
from slipstream.training.assembly.user_objects import EnvFactory, user_objects_of

OPTIMIZER = "slipstream-optimizer"  # the device's optimizer state between rounds


def client_app(env: EnvFactory | None = None, *, mods: list[Any] | None = None) -> ClientApp:
    """The app of a device.

    Args:
        env: makes the device's own environment, in place of the one that the server names.
        mods: Flower's message middleware, such as `flwr.clientapp.mod.LocalDpMod`.
    """
    return app_of(user_objects_of(env, None), mods)


def app_of(own: UserObjects, mods: list[Any] | None = None) -> ClientApp:
    """As `client_app`, with the user's Python objects."""
    made = ClientApp(mods=mods)

    @made.train()  # type: ignore[untyped-decorator]
    def train(message: Message, context: Context) -> Message:
        """One round."""
        run, config = _asked(message, context)
        kept = context.state.array_records.get(OPTIMIZER, {})
        done = local_learner.learn(
            run, own, numpy(message.content["arrays"]), numpy(kept), int(config["local-steps"]),
            device=_number(context), turn=int(config["server-round"]) - 1,
            proximal=float(config.get("proximal-mu", 0.0)),
        )  # fmt: skip
        context.state[OPTIMIZER] = record(done.optimizer)
        last = done.returns[-100:]
        told = {"steps": done.steps, "episodes": len(done.returns), "return": float(np.mean(last)) if last else np.nan}
        return Message(RecordDict({"arrays": record(done.arrays), "metrics": MetricRecord(told)}), reply_to=message)

    @made.evaluate()  # type: ignore[untyped-decorator]
    def evaluate(message: Message, context: Context) -> Message:
        """Evaluate the global policy on this device."""
        run, config = _asked(message, context)
        returns = local_learner.evaluate(run, own, numpy(message.content["arrays"]), int(config["episodes"]))
        told = {"steps": len(returns), "return": float(np.mean(returns)), "device": _number(context)}
        return Message(RecordDict({"metrics": MetricRecord(told)}), reply_to=message)

    return made


def _asked(message: Message, context: Context) -> tuple[Run, ConfigRecord]:
    """The server's configuration, with this device's environment."""
    config: Any = message.content["config"]
    run, number = read(str(config["run"])), _number(context)
    each = yaml_value("client-env-kwargs", str(config["client-env-kwargs"]), list)
    own = yaml_value("env-kwargs", context.node_config.get("env-kwargs", ""), dict)
    kwargs = {**run.env_kwargs, **(each[number % len(each)] if each else {}), **own}
    return local_learner.local(dataclasses.replace(run, env_kwargs=kwargs)), config


def _number(context: Context) -> int:
    """Which device this is: as its `--node-config partition-id=N` says, else by Flower's number for it."""
    return int(context.node_config.get("partition-id", context.node_id % 2**31))


def record(arrays: local_learner.Arrays) -> ArrayRecord:
    """Arrays as Flower sends them."""
    return ArrayRecord({name: Array(value) for name, value in arrays.items()})


def numpy(found: Any) -> local_learner.Arrays:
    """The reverse of `record`."""
    return {name: value.numpy() for name, value in found.items()}
