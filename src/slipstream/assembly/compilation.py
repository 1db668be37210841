"""When torch's compiler takes over from eager torch.

The choice depends on the run's options and its steps, and never on a clock or on the cache. So the same seed gives the
same weights, and a replay needs no record of it.
"""

from __future__ import annotations

import inspect
import math
from dataclasses import replace
from typing import TYPE_CHECKING

from slipstream.assembly import compute_path
from slipstream.assembly.worker_context import WorkerContext
from slipstream.config.run import EXTERNAL, Run, UserObjects
from slipstream.envs.core.failures import HEARTBEAT
from slipstream.rollout import Array, Forward

if TYPE_CHECKING:
    from slipstream.assembly.policy_copy import PolicyCopy
    from slipstream.nets.graphs.function import Compilation

COMPILE_SECONDS = 15.0  # for which the workers wait for one graph
SAVED_PER_GRADIENT = 7e-4  # seconds, with the smallest networks
SAVED_PER_ACTION = 5e-5
MIN_RETURN = 2  # times the cost
MAX_LOSS = 0.05  # of the time of a run that ends before the cost is repaid
MIN_SECONDS = 90.0  # of a limit of time


def find_start_of_compiled_loss(run: Run) -> float:
    """Return the step from which the loss is compiled; infinity for none."""
    if run.has_replay:  # without a throttle, the actors might finish while the learner waits
        return _find_start(run, SAVED_PER_GRADIENT * run.replay.planned_updates_per_step * run.replay.throttle)
    gradients = run.updates_per_batch * (1 + vars(run.algo).get("replays", 0))
    return _find_start(run, SAVED_PER_GRADIENT * gradients / (run.algo.rollout_steps * run.copies * run.worker_count))


def find_start_of_compiled_acting(run: Run) -> float:
    """Return the step from which acting is compiled; infinity for none."""
    return _find_start(run, SAVED_PER_ACTION / (run.copies * run.worker_count))


def _find_start(run: Run, saved: float) -> float:
    """`saved` are the seconds that a graph saves for each step of the run, if every process has a core."""
    if run.compile is not None:
        return 0 if run.compile else math.inf
    # Slow simulators leave nothing to gain, and one that runs in real time must not wait for a compiler.
    if run.waits_or_is_expensive or run.exclusive or run.env == EXTERNAL:
        return math.inf
    if not saved or 0 < run.limits.max_seconds < MIN_SECONDS:
        return math.inf
    first = 0.0 if run.target_return is None else COMPILE_SECONDS / MAX_LOSS / saved
    return first if saved * (run.total_steps - first) >= MIN_RETURN * COMPILE_SECONDS else math.inf


def keep_trial_eager(run: Run, objects: UserObjects) -> Run:
    """Forbid the graphs of a race's trial, whose time slice may end long before its steps have repaid them."""
    if run.compile is not None or not run.traits.has_loss:
        return run
    may_use_torch = run.network or isinstance(compute_path.choose(run, objects), str)
    would_compile = min(find_start_of_compiled_loss(run), find_start_of_compiled_acting(run)) < math.inf
    return replace(run, compile=False) if may_use_torch and would_compile else run


def describe_compilation(context: WorkerContext, policy: PolicyCopy, precision: str) -> Compilation:
    """Describe a worker to `nets/graphs`, whose import takes a second."""
    from slipstream.nets.graphs.function import Compilation

    loss = context.run.traits.loss
    roots = {"policy": policy.network, "target": policy.target, "function": inspect.unwrap(loss), "loss": vars(loss)}
    return Compilation(bool(context.run.compile), precision, context.log, lambda: HEARTBEAT.get()(), roots)


def compile_acting(context: WorkerContext, policy: PolicyCopy, eager: Forward, rows: int) -> Forward:
    """Make a torch network's step of all `rows` environments a compiled graph, once its time has come."""
    first = find_start_of_compiled_acting(context.run)
    compiled: Forward | None = None

    def act(obs: Array, state: Array, starts: Array) -> tuple[Array, Array]:
        nonlocal compiled
        if policy.snapshot.steps < first or len(obs) != rows:
            return eager(obs, state, starts)
        if compiled is None:
            from slipstream.nets.graphs.acting import GraphActing

            compilation = describe_compilation(context, policy, "float32")
            compiled = GraphActing(policy.network, eager, context.run.has_q_ensemble, compilation)  # type: ignore[arg-type]
        return compiled(obs, state, starts)

    return eager if first == math.inf else act
