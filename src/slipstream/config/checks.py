"""Validation of a run's options against each other, before anything starts."""

from __future__ import annotations

import dataclasses
import re

from slipstream.config.devices import find_gpu
from slipstream.config.files import run_from_dict, run_to_dict
from slipstream.config.machine import count_usable_cores, detect_native_bfloat16
from slipstream.config.options import GOSSIP_OPTIONS, QUEUE_OPTIONS, SERVER_OPTIONS, Replay, Rule, Split
from slipstream.config.presets import find_preset, find_variant
from slipstream.config.registry import (
    find_algorithm,
    find_rule,
    find_sampler,
    list_built_in_names,
    make_name_absolute,
    make_spec_absolute,
    parse_compression,
)
from slipstream.config.run import EXTERNAL, Run
from slipstream.config.time_limits import parse_duration
from slipstream.config.values import flatten_options
from slipstream.errors import ConfigError, unknown


def _check_rule(run: Run, workers: int | str) -> None:
    """Check that the update rule's options are in range and belong to the chosen rule."""
    r = run.rule
    r.check()
    if workers != "auto" and run.update_rule.served and r.quorum > int(workers):
        raise ConfigError(f"rule.quorum: {r.quorum} is more than the {workers} workers")
    for name in () if find_rule(run.update).served else SERVER_OPTIONS:
        if getattr(r, name) != getattr(Rule(), name):
            raise ConfigError(f"rule.{name}: {getattr(r, name)} is an option of update: server, not of {run.update!r}")
    if run.compress != "none" and not run.update_rule.served:
        raise ConfigError(
            f"compress: {run.compress!r} needs update: server; under {run.update!r} gradients are not sent anywhere"
        )
    for name in () if run.update_rule.replicated else GOSSIP_OPTIONS:
        if getattr(r, name) != getattr(Rule(), name):
            raise ConfigError(f"rule.{name}: {getattr(r, name)} is an option of update: gossip, not of {run.update!r}")
    for name in ("staleness_scaling", "delay_compensation") if run.update_rule.replicated else ():
        if getattr(r, name) != getattr(Rule(), name):
            raise ConfigError(
                f"rule.{name}: {getattr(r, name)} is for stale gradients; under {run.update!r} each is "
                "applied to the weights it came from"
            )
    parse_compression(run.compress)


def _check_cluster(run: Run) -> None:
    """A cluster needs a learner, a server or gossip, and excludes features that need shared memory."""
    if not run.cluster:
        return
    said = f"cluster: {run.cluster}"
    if not run.processes.hubs and not run.update_rule.replicated:
        raise ConfigError(
            f"{said} is incompatible with update: {run.update!r}, as that needs shared memory; a cluster supports "
            "algorithms with a learner "
            "(impala, appo, dqn, sac, td3, tqc, xqc), and a3c and ppo with update: server, sync or gossip"
        )
    for name, value, plain in (
        ("backend", run.backend, "process"),
        ("self_play", run.self_play, "mirror"),
        ("trace", run.trace, False),
        ("split.inference", run.split.inference, "local"),
    ):
        if value != plain:
            raise ConfigError(f"{said} is incompatible with {name}: {value}, which needs shared memory or files")


def _check_exploration(run: Run) -> None:
    """`ucb` needs an algorithm with an ensemble; the other bonuses suit all algorithms."""
    if not 0 <= run.explore_bonus < float("inf"):
        raise ConfigError(f"explore_bonus: {run.explore_bonus} is not a positive number")
    if not 0 <= run.correlated_noise < 1:
        raise ConfigError(f"correlated_noise: {run.correlated_noise} is not a fraction from 0 to below 1")
    if run.explore != "ucb":
        return
    if not find_algorithm(run.algorithm).ENSEMBLE:
        able = ", ".join(name for name in list_built_in_names("algorithm") if find_algorithm(name).ENSEMBLE)
        raise ConfigError(
            f"explore: ucb is for algorithms that learn an ensemble of values ({able}), not for {run.algorithm!r}; "
            "all algorithms support counts and rnd"
        )
    if getattr(run.algo, "quantiles", 0):
        raise ConfigError(f"algo.quantiles: {run.algo.quantiles} is incompatible with explore: ucb")
    if run.split.inference != "local":
        raise ConfigError(
            "split.inference: server is incompatible with explore: ucb: it returns only the ensemble's mean"
        )


def _check_hierarchy(run: Run) -> None:
    """A hierarchy needs an algorithm that supports turn-taking agents."""
    h = run.hierarchy
    if h.every < 0 or not 0 < h.reach < float("inf"):
        name, value = ("every", h.every) if h.every < 0 else ("reach", h.reach)
        raise ConfigError(f"hierarchy.{name}: {value} is not a positive number")
    if h.frozen and not h.lower:
        raise ConfigError("hierarchy.frozen: true is for a trained lower level: name its run by hierarchy.lower")
    if not h.every:
        if h.lower:
            raise ConfigError(f"hierarchy.lower: {h.lower} is for a hierarchical agent: give hierarchy.every, too")
        return
    if not find_algorithm(run.algorithm).TURNS:
        able = ", ".join(name for name in list_built_in_names("algorithm") if find_algorithm(name).TURNS)
        raise ConfigError(f"hierarchy.every: {h.every} is for {able}, not for {run.algorithm!r}")
    provided = {
        "policies": run.policies != "shared",
        "agent_id": run.agent_id,
        "net.critic": run.net.critic == "central",
    }
    for option in (option for option, other in provided.items() if other):
        value = flatten_options(run_to_dict(run))[option]
        raise ConfigError(f"{option}: {value} is incompatible with hierarchy.every, whose levels have a network each")


def _check_evaluation(run: Run) -> None:
    """Check that the options of evaluation are in range, and given only if the run evaluates."""
    for name, low in (("every", 0), ("episodes", 1), ("patience", 0)):
        if (value := getattr(run, f"evaluate_{name}")) < low:
            raise ConfigError(f"evaluate_{name}: {value} is too small; the minimum is {low}")
    if run.evaluate_every:
        return
    if run.evaluate_env_kwargs and not run.verdict:
        raise ConfigError(f"evaluate_env_kwargs: {run.evaluate_env_kwargs} needs evaluations: set evaluate_every")
    for name, none in (("target", None), ("patience", 0)):
        if (value := getattr(run, f"evaluate_{name}")) != none:
            raise ConfigError(f"evaluate_{name}: {value} needs evaluations: set evaluate_every")


def _check_schedule(run: Run) -> None:
    """A schedule needs an algorithm that corrects for policy lag, and replaces some options of the learner."""
    s, algorithm = run.split, find_algorithm(run.algorithm)
    said = f"split.schedule: {s.schedule}"
    if algorithm.REPLAY or not (algorithm.SPLIT or algorithm.prepare):
        raise ConfigError(f"{said} is for ppo, appo and impala, not for {run.algorithm!r}")
    if run.update != "lock":
        raise ConfigError(f"{said} has one learner, so it is incompatible with update: {run.update}; use one of them")
    rounds = s.schedule == "rounds"
    for name in ("max_lag", "double_buffer", *(("batch", "inference") if rounds else ())):
        if getattr(s, name) != getattr(Split(), name):
            raise ConfigError(f"{said} is incompatible with split.{name}: {getattr(s, name)}")
    if rounds and run.cluster:
        raise ConfigError(f"{said} needs shared memory; on a cluster use split.schedule: independent")


def _check_split(run: Run) -> None:
    """Check that the learner's options are in range, and that the algorithm has a learner."""
    s = run.split
    s.check()
    if s.schedule is not None:
        _check_schedule(run)
    if not run.processes.has_learner:
        for name, value in vars(s).items():
            if value != getattr(Split(), name):
                raise ConfigError(
                    f"split.{name}: {value} is an option of algorithms with a learner (impala, appo), "
                    f"not of {run.algorithm!r}"
                    + " without split.schedule"
                    * bool(find_algorithm(run.algorithm).prepare)
                )
        return
    if run.update != "lock":
        raise ConfigError(
            f"update: {run.algorithm!r} has one learner, so there are no concurrent updates; {run.update!r} is for "
            "workers that act and learn (a3c, ppo): use update: lock"
        )
    if run.has_replay:
        for name in QUEUE_OPTIONS:
            if getattr(s, name) != getattr(Split(), name):
                raise ConfigError(
                    f"split.{name}: {getattr(s, name)} is an option of algorithms that learn from rollouts as they "
                    f"come (impala, appo), not of {run.algorithm!r}, which samples from a replay buffer: see "
                    "replay.batch"
                )
        return
    if s.double_buffer and run.copies % 2:
        raise ConfigError(f"split.double_buffer: needs an even number of copies, not {run.copies}")
    slots, parts = run.slots_per_actor, run.halves
    if slots < parts:
        least = -(-run.updates_per_batch * run.worker_count * parts // s.batch)
        raise ConfigError(
            f"split.max_lag: {s.max_lag} is less than the {least} updates made of the rollouts that "
            f"{run.worker_count} actors collect at the same time; raise it or split.batch"
        )
    if s.batch > slots * run.worker_count:
        raise ConfigError(
            f"split.batch: {s.batch} rollouts are more than the {slots * run.worker_count} that {run.worker_count} "
            "actors can have in flight; raise split.queue"
        )


def _check_replay(run: Run) -> None:
    """Validate the replay buffer's options, and that the algorithm has one."""
    r = run.replay
    if not run.has_replay:
        for name, value in vars(r).items():
            if value != getattr(Replay(), name):
                raise ConfigError(
                    f"replay.{name}: {value} is an option of algorithms with a replay buffer "
                    f"(dqn, sac, td3, tqc, xqc), not of {run.algorithm!r}"
                )
        return
    find_sampler(r.kind)
    r.check()
    r.check_sequences(run.algo.rollout_steps if run.chain else 0)
    least = run.least_rows
    if run.replay_rows < least:
        raise ConfigError(
            f"replay.capacity: {r.capacity} is too small for {run.worker_count} actors with {run.copies} copies each: "
            f"the minimum is {least * run.worker_count * run.copies}"
        )


def list_unused_options(run: Run, mlp: bool, deviations: bool, images: bool, goals: bool) -> list[str]:
    """Options that were set but have no effect, each with the reason.

    Args:
        run: checked.
        mlp: whether the torso is fully connected.
        deviations: whether actions are sampled with standard deviations.
        images: whether there are convolutions.
        goals: whether the environment has goals.
    """
    algo, net, rule = vars(run.algo), run.net, run.rule
    shapes = {value for name, value in algo.items() if name.endswith("_schedule")}
    algorithm = find_algorithm(run.algorithm)
    separate = net.critic in ("separate", "central") or (
        net.critic == "auto" and net.core == "none" and not algorithm.by_value
    )
    own_critic = "critic_hidden" not in algo if algorithm.critics else mlp and separate
    reasons = {
        "net.value_hidden": "" if own_critic else "no critic takes its widths from it",
        "net.hidden": "" if mlp else "the torso is not an MLP",
        "net.activation": "" if mlp else "the torso is not an MLP",
        "net.centre": "" if images else "the torso is an MLP",
        "net.background": "" if images else "the torso is an MLP",
        "net.fast_lstm": "net.core is none" if net.core == "none" else "",
        "net.core_size": "net.core is none" if net.core == "none" else "",
        "net.window": "" if net.core == "attention" else "net.core is not attention",
        "net.heads": "" if net.core == "attention" else "net.core is not attention",
        "net.log_std": "" if deviations or run.teacher else "actions are discrete",
        "correlated_noise": "" if deviations and algorithm.explore is None else "it is for on-policy Gaussian policies",
        "rule.delay_lambda": "rule.delay_compensation is none" if rule.delay_compensation == "none" else "",
        "rule.delay_momentum": ""
        if rule.delay_compensation == "adaptive"
        else "rule.delay_compensation is not adaptive",
        "replay.alpha": "replay.kind is uniform" if run.replay.kind == "uniform" else "",
        "replay.beta": "replay.kind is uniform" if run.replay.kind == "uniform" else "",
        "algo.rmsprop_decay": "" if algo["optimizer"] == "rmsprop" else f"algo.optimizer is {algo['optimizer']}",
        "algo.epsilon": "algo.optimizer is sgd" if algo["optimizer"] == "sgd" else "",
        "algo.schedule_steps": "every schedule is constant" if shapes == {"constant"} else "",
        "algo.magnet_tau": "" if algo.get("magnet") else "algo.magnet is 0",
        "explore_bonus": "explore is none" if run.explore == "none" else "",
        "explore_until": "" if run.explore == "counts" else "explore is not counts",
        "hierarchy.reach": "" if run.hierarchy.every else "hierarchy.every is 0",
        "watch.histograms_every": "" if run.watch.tensorboard else "watch.tensorboard is false",
    }
    if run.replay.hindsight == "none" or not goals:
        why = "replay.hindsight is none" if run.replay.hindsight == "none" else "the environment has no goals"
        reasons |= dict.fromkeys(("replay.relabelled", "replay.moved", "replay.filtered"), why)
    if find_algorithm(run.algorithm).critics:
        reasons["net.log_std"] = (
            "algo.noise sets the action noise" if "noise" in algo else "the standard deviation depends on the state"
        )
        if not mlp or net.activation != "relu":
            reasons["net.sparse"] = "the torso is not an MLP of relu units"
        elif run.split.threads > 1:
            reasons["net.sparse"] = "several split.threads use dense matrix multiplication"
    else:
        reasons["net.sparse"] = f"{run.algorithm} has no Q-networks"
    if "ladder_alpha" in algo:
        ladder = algo["explore"] == "ladder"
        reasons |= dict.fromkeys(("algo.ladder_alpha", "algo.ladder_base"), "" if ladder else "algo.explore is linear")
        linear = ("algo.explore_start", "algo.explore_end", "algo.explore_steps")
        reasons |= dict.fromkeys(linear, "algo.explore is ladder" if ladder else "")
    values = find_preset(find_variant(run.env, run.env_kwargs), run.algorithm, run.explore)
    preset = run_from_dict({**values, "env": run.env}).as_new()
    provided, standard = flatten_options(run_to_dict(run)), flatten_options(run_to_dict(preset))
    return [
        f"{name}: {provided[name]} changes nothing, as {why}"
        for name, why in reasons.items()
        if why and provided.get(name) is not None and provided[name] != standard[name]
    ]


def check_run(run: Run) -> Run:
    """Run all cross-checks, and return the run with `workers`, `precision` and `replay.learners` filled in.

    Raises:
        ConfigError: names the option, its value and what is allowed.
    """
    kind = make_name_absolute(run.replay.kind)
    run = dataclasses.replace(
        run,
        update=make_name_absolute(run.update),
        compress=make_spec_absolute(run.compress),
        replay=dataclasses.replace(run.replay, kind=kind),
    )
    find_rule(run.update)
    find_algorithm(run.algorithm)
    least = {"copies": 1, "total_steps": 0, "target_window": 1, "seed": 0, "workers": 0, "population": 1}
    for name, low in {**least, "population_every": 0, "stagger": 0}.items():
        if getattr(run, name) != "auto" and getattr(run, name) < low:
            raise ConfigError(f"{name}: {getattr(run, name)} is too small; the minimum is {low}")
    _check_evaluation(run)
    _check_against(run)
    if parse_duration(run.time_budget) and (run.population > 1 or run.limits.max_seconds):
        raise ConfigError("time_budget: is incompatible with population and with limits.max_seconds; use one of them")
    if run.population > 1 and run.cluster:
        raise ConfigError(f"population: {run.population} is incompatible with cluster: {run.cluster}; use one of them")
    if not 0 < run.reward_scale < float("inf"):
        raise ConfigError(f"reward_scale: {run.reward_scale} is not a positive number")
    if run.observation_scale and len(run.observation_scale) != len(run.observation_offset):
        raise ConfigError("observation_scale: needs as many numbers as observation_offset has")
    for name in ("workers", "copies", "population") if run.exclusive else ():
        if getattr(run, name) != 1:
            raise ConfigError(f"{name}: {getattr(run, name)} contradicts exclusive: true, which allows one environment")
    if run.time_limit < 0:
        raise ConfigError(f"time_limit: {run.time_limit} is negative; 0 leaves episodes as they are")
    if not 0 <= run.normalize_epsilon < float("inf"):
        raise ConfigError(f"normalize_epsilon: {run.normalize_epsilon} is negative or NaN")
    if not re.fullmatch(r"cpu|auto|mps|cuda(:(0|[1-9]\d*))?", run.device):
        raise unknown("device", run.device, ["cpu", "cuda", "cuda:0", "mps", "auto"])
    if run.device == "auto":  # a plan or a stored run, which know the network's size, has decided it before
        run = dataclasses.replace(run, device=find_gpu())
    run.watch.check()
    for name, value in [*vars(run.limits).items(), *vars(run.watch).items()]:
        if not isinstance(value, str) and not value >= 0:
            raise ConfigError(f"{name}: {value} is negative")
    for name, widths in (("hidden", run.net.hidden), ("value_hidden", run.net.critic_widths)):
        if any(h < 1 for h in widths):
            raise ConfigError(f"net.{name}: {widths} has a layer without units")
    if run.net.core_size < 1:
        raise ConfigError(f"net.core_size: {run.net.core_size} is too small; the minimum is 1")
    for name in ("window", "heads"):
        if getattr(run.net, name) < 1:
            raise ConfigError(f"net.{name}: {getattr(run.net, name)} is too small; the minimum is 1")
    if run.net.critic == "separate" and (run.net.core != "none" or run.net.torso not in ("auto", "mlp")):
        raise ConfigError("net.critic: separate is for a plain MLP; with a core or your own torso use shared")
    workers = run.workers or count_usable_cores()
    if workers != "auto" and workers > 1024:
        raise ConfigError(f"workers: {workers} is too many; the maximum is 1024")
    algorithm = find_algorithm(run.algorithm)
    algorithm.check(run.algo)
    if algorithm.critics is not None and run.device != "cpu" and not algorithm.takes_tensors:
        raise ConfigError(
            f"device: {run.device!r} is not for {run.algorithm!r}, whose loss takes NumPy arrays and so learns on the "
            "CPU: use cpu, or write the loss with @tensor_loss as in sac.py"
        )
    if run.autoreset == "same_step" and (algorithm.REPLAY or vars(run.algo).get("hindsight")):
        raise ConfigError("autoreset: same_step keeps no final observations, which a replay buffer and HER need")
    _check_rule(run, workers)
    if run.update_rule.in_place and run.check_reads:
        raise ConfigError(
            f"check_reads: true contradicts update: {run.update}, whose reads may mix versions by design "
            "(its metrics count overlapped reads); use update: lock"
        )
    if run.update_rule.replicated and run.check_reads:
        raise ConfigError(
            f"check_reads: true is for weights that all share; under {run.update} each worker has its own"
        )
    if run.teacher and run.cluster and not run.processes.has_learner:
        raise ConfigError("init: on a cluster, a clone needs a run with a learner; use split.schedule: independent")
    if run.init and run.hierarchy.lower:
        raise ConfigError("init and hierarchy.lower both give the low-level policy its weights; use one of them")
    precision = run.precision
    if precision == "auto":
        precision = "bfloat16" if detect_native_bfloat16() and run.device == "cpu" else "float32"
    run = dataclasses.replace(run, workers=workers, precision=precision)
    if run.split.schedule and vars(run.algo).get("decoupled", False) is None:
        run = dataclasses.replace(run, algo=dataclasses.replace(run.algo, decoupled=False))
    run = run.with_learners(1 if run.population > 1 or run.device != "cpu" else count_usable_cores())
    one = run if workers != "auto" else dataclasses.replace(run, workers=1)
    _check_split(one)
    _check_replay(one)
    _check_cluster(one)
    _check_exploration(one)
    _check_hierarchy(one)
    one.pool.check(one.self_play)
    return run


def _check_against(run: Run) -> None:
    if not run.against:
        return
    if run.env == EXTERNAL:
        raise ConfigError("against: only its own program can step an external environment, so no rule can play it")
    if run.exclusive or run.verdict is False:
        cause = "an exclusive environment" if run.exclusive else "verdict: false"
        raise ConfigError(
            f"against: with {cause} the verdict plays no episode; after training, use `slipstream eval RUN --against`"
        )


def check_resumed(old: Run, new: Run) -> None:
    """Raise ConfigError if a resumed run changes options that its weights depend on."""
    may_change = {name: getattr(new.replay, name) for name in ("place", "learners", "capacity", "save_mib", "throttle")}
    same = dataclasses.replace(old, replay=dataclasses.replace(old.replay, **may_change))
    for fixed in (
        "env",
        "algorithm",
        "net",
        "normalize_observations",
        "normalize_rewards",
        "reward_scale",
        "seed",
        "replay",
        "init",
        "policies",
        "agent_id",
        "explore",
        "hierarchy",
        "unit_invariant",
        "observation_offset",
        "observation_scale",
        "revised_traffic",
    ):
        now, was = getattr(new, fixed), getattr(same, fixed)
        if now != was:
            name = fixed
            while dataclasses.is_dataclass(now) and type(now) is type(was):
                part = next(f.name for f in dataclasses.fields(now) if getattr(now, f.name) != getattr(was, f.name))
                name, now, was = f"{name}.{part}", getattr(now, part), getattr(was, part)
            raise ConfigError(
                f"{name}: {now!r} differs from the run's {was!r}, with which its weights were trained; start a new "
                "run instead"
            )
    if (old.explore_until is None) != (new.explore_until is None) and old.explore == "counts":
        raise ConfigError(
            f"explore_until: the run's state belongs to {old.explore_until}; it cannot be turned on or off"
        )
    if bool(was := vars(old.algo).get("magnet")) != bool(vars(new.algo).get("magnet")):
        raise ConfigError(f"algo.magnet: the run's state belongs to {was!r}; it cannot be turned on or off")
    of_critics = (
        ("critics", "layer_norm", "critic_hidden", "atoms", "support") if find_algorithm(new.algorithm).critics else ()
    )
    for part in ("optimizer", "quantiles", *of_critics):
        if (was := getattr(old.algo, part, None)) != getattr(new.algo, part, None):
            raise ConfigError(f"algo.{part}: the run's state belongs to {was!r}")
