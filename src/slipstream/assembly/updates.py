"""Assembles the path from gradients to new weights: compressor, optimizer and update rule."""

from __future__ import annotations

from functools import partial

from slipstream.assembly.environment import Described
from slipstream.assembly.networks.compute_path import get_kernels
from slipstream.assembly.networks.network import target_update
from slipstream.assembly.normalization import get_moment_sizes
from slipstream.config.registry import find_algorithm
from slipstream.config.run import Run
from slipstream.config.seeding import Role, derive_seeds
from slipstream.nets.kernels.optimizer import CompiledArithmetic
from slipstream.rules import Rule, compression
from slipstream.store.muon import MuonArithmetic
from slipstream.store.optimizer import Arithmetic, SharedOptimizer
from slipstream.store.parameters import Store
from slipstream.store.step_size import StepSize


def make_compressor(run: Run, worker: int, incarnation: int, size: int) -> compression.Compressor | None:
    """Make a worker's gradient compressor, or return None without compression."""
    if run.compress == "none" or run.has_owner:
        return None
    return compression.make(run.compress, size, derive_seeds(run, Role.COMPRESSION, worker, incarnation))


def make_arithmetic(run: Run) -> Arithmetic | None:
    """Make the optimizer's arithmetic in kernels; None stands for that of torch."""
    kernels = get_kernels(run)
    hyper = run.algo
    return CompiledArithmetic(kernels, hyper.optimizer, hyper.epsilon, hyper.rmsprop_decay) if kernels else None


def make_muon_arithmetic(run: Run) -> MuonArithmetic:
    """Make what finds Muon's directions outside the shared optimizer; that needs no epsilon or decay."""
    if kernels := get_kernels(run):
        return CompiledArithmetic(kernels, "muon", 0.0, 0.0)
    from slipstream.store.torch_arithmetic import TorchArithmetic

    return TorchArithmetic("muon", 0.0, 0.0, flush=False)


def make_optimizer(run: Run, store: Store, sizes: tuple[int, ...]) -> SharedOptimizer:
    """The optimizer over the store's slots; `sizes` are the run's `get_moment_sizes`."""
    a = run.algo
    return SharedOptimizer(
        store,
        a.optimizer,
        a.epsilon,
        a.rmsprop_decay,
        moment_sizes=sizes,
        options=run.rule_options,
        target_update=target_update(run),
        weight_decay=get_weight_decay(run),
        arithmetic=make_arithmetic(run),
        max_norm=a.max_gradient_norm if run.processes.joint_batch else None,
        by_kl=make_kl_control(run),
        forgets=run.forgets,
    )


def make_kl_control(run: Run) -> StepSize | None:
    """The control of the learning rate by KL divergence, if any."""
    desired = vars(run.algo).get("desired_kl") if find_algorithm(run.algorithm).prepare else 0
    if not desired:
        return None
    return StepSize(desired, run.actor_start)


def get_rate_factor(run: Run, store: Store) -> float:
    """The present factor of the scheduled learning rate."""
    by_kl = make_kl_control(run)
    return 1.0 if by_kl is None else by_kl.factor(store.current)


def get_weight_decay(run: Run) -> float:
    """The decoupled weight decay of SAC, TD3 and TQC; other algorithms apply their own."""
    return float(getattr(run.algo, "weight_decay", 0.0)) if find_algorithm(run.algorithm).critics else 0.0


def count_exchanged_sums(run: Run, networks: int) -> int:
    """Count `Layout.sums`: three per network for each minibatch and for the batch; see `ppo.advantage_sums`."""
    if not run.processes.joint_batch or find_algorithm(run.algorithm).prepare is None:
        return 2 if make_kl_control(run) else 0
    return 3 * networks * (run.updates_per_batch + 1)


def make_rule(run: Run, store: Store, env: Described) -> Rule:
    """The run's update rule over this handle of the store."""
    algorithm = find_algorithm(run.algorithm)
    rate = partial(algorithm.learning_rate, run.algo, horizon=run.total_steps)
    rule: Rule = run.update_rule.Rule(store, make_optimizer(run, store, get_moment_sizes(run, env)), rate)
    return rule
