"""The parts of a run whose algorithm has a loss."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from slipstream.assembly.builder import Builder
from slipstream.assembly.flat_network import AnyNetwork, FlatNetwork, Traits
from slipstream.assembly.life import Life
from slipstream.assembly.networks.architecture import describe_critics
from slipstream.assembly.networks.hidden_matrices import list_hidden_matrices
from slipstream.assembly.networks.network import target_update
from slipstream.assembly.normalization import get_moment_sizes
from slipstream.assembly.pipeline import describe_answers, describe_mailbox
from slipstream.assembly.policy_kind import PolicyKind
from slipstream.assembly.recorded_run import Inspection, RecordedRun
from slipstream.assembly.run_parts import RunParts
from slipstream.assembly.updates import (
    count_exchanged_sums,
    get_rate_factor,
    get_weight_decay,
    make_compressor,
    make_kl_control,
)
from slipstream.config.run import Run
from slipstream.config.values import Json
from slipstream.envs.core.environment import Environment
from slipstream.errors import ConfigError
from slipstream.policies.kinds.network import NetworkKind
from slipstream.policies.kinds.own_network import OwnNetworkKind
from slipstream.store.layout import Layout
from slipstream.store.optimizer import get_state_layout
from slipstream.store.parameters import Store
from slipstream.store.replay_result import Replay

MAX_CHECKSUMMED_PIECES = 1_000  # for more parameters, a checksum of each would make the recording too large
AddStorage = Callable[[Layout, Run, Environment, AnyNetwork, RunParts], Layout]


class GradientBuilder(Builder):
    """`add_storage` makes room for the experience on its way to a learner."""

    times_environments = True

    def __init__(self, run: Run, add_storage: AddStorage) -> None:
        super().__init__(run)
        self.add_storage = add_storage

    def make_policy(self) -> PolicyKind:
        return OwnNetworkKind(self.run) if self.run.network else NetworkKind(self.run)

    def plan_layout(self, env: Environment, flat: FlatNetwork, traits: Traits, parts: RunParts) -> Layout:
        return self.add_storage(_plan_layout(self.run, env, flat, traits), self.run, env, flat.network, parts)

    def make_actor(self) -> Life[Any]:
        from slipstream.workers.actor import act, make_actor
        from slipstream.workers.worker import Worker, run_under_rule

        if self.run.processes.has_learner:
            return Life(make_actor, act)
        return Life(lambda context, store: Worker(context), run_under_rule)

    def make_learner(self) -> Life[Any]:
        from slipstream.workers.learner import Learner
        from slipstream.workers.learner_loop import learn

        return Life(Learner, learn)

    def replay(self, recorded: RecordedRun) -> Replay:
        from slipstream.learners.gradients.replayer import replay_gradients

        return replay_gradients(recorded)

    def inspect(self, recorded: RecordedRun, inspection: Inspection) -> Replay:
        from slipstream.learners.gradients.replayer import aim_at_worker, replay_gradients

        return replay_gradients(recorded, aim_at_worker(recorded, inspection))

    def measure(self, store: Store, steps: int) -> Json:
        run = self.run
        scheduled = run.traits.learning_rate(run.algo, steps, run.total_steps)
        return {"learning_rate": scheduled * get_rate_factor(run, store)}


def _plan_layout(run: Run, env: Environment, flat: FlatNetwork, traits: Traits) -> Layout:
    network = flat.network
    size = len(flat.weights)
    replicas = run.worker_count if run.update_rule.replicated else 0
    has_target = target_update(run) is not None
    by_kl = make_kl_control(run) is not None
    layout = Layout(
        weights=size,
        optimizer=get_state_layout(run.algo.optimizer, size, run.rule_options, has_target, replicas, by_kl=by_kl),
        moments=sum(get_moment_sizes(run, env)),
        workers=run.worker_count + len(run.processes.hubs),
        offers=run.update_rule.meets,
        in_place=run.update_rule.in_place,
        checksums=run.check_reads,
        uplink=_plan_uplink(run, size),
        learners=run.replay.learners,
        replicas=replicas,
        resting=network.resting,
        sums=count_exchanged_sums(run, len(network.beginnings)),
        unit_columns=_list_unit_columns(run, flat),
        matrices=list_hidden_matrices(run, flat),
        buffers=_list_buffer_spans(run, flat),
    )
    if run.is_served:
        form = describe_answers(run, env, network)
        layout = replace(layout, questions=(describe_mailbox(run, env, form).count_bytes(), *form))
    if len(flat.pieces) <= MAX_CHECKSUMMED_PIECES:
        layout = replace(layout, pieces=tuple(piece.offset for piece in flat.pieces))
    if get_weight_decay(run):
        layout = replace(layout, decaying=traits.decaying)
    if len(network.beginnings) > 1:
        layout = replace(layout, networks=network.beginnings)
    return layout


def _list_buffer_spans(run: Run, flat: FlatNetwork) -> tuple[tuple[int, int], ...]:
    """See `Layout.buffers`; raises ConfigError if the gradients that carry them are compressed."""
    statistics, noise = flat.list_changing_buffers()
    pieces = [*statistics, *noise]
    if pieces and make_compressor(run, 0, 0, len(flat.weights)) is not None:
        raise ConfigError(
            f"compress: {run.compress!r} would distort the buffer {pieces[0].name}, whose new values travel with the "
            "gradient; use none"
        )
    return tuple((piece.offset, piece.end) for piece in pieces)


def _list_unit_columns(run: Run, flat: FlatNetwork) -> tuple[tuple[int, ...], ...]:
    """See `Layout.unit_columns`: the weights of categorical critics."""
    critics = describe_critics(run)
    if critics is None or not critics.support:
        return ()
    trained = [piece for piece in flat.pieces if not run.net.freezes(piece.name)]
    return tuple((piece.offset, *piece.shape) for piece in trained if piece.name.split(".")[-2:-1] == ["weights"])


def _plan_uplink(run: Run, size: int) -> tuple[int, int, int]:
    """Return a worker's limit of messages in flight, the bytes of a gradient, and the weights sent with it."""
    if not run.update_rule.served:
        return 0, 0, 0
    made = make_compressor(run, 0, 0, size)
    capacity = 4 * size if made is None else made.capacity
    options = run.rule_options
    return options.under_way(run.worker_count), capacity, size if options.delay_compensation != "none" else 0
