"""The resolver: one pure function from a request, an environment's facts and a machine to a plan.

The precedence is: default, then preset or derived, then `init`, then file, then argument.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from itertools import pairwise

from slipstream.config.facts import Access, Facts, Machine
from slipstream.config.files import run_from_dict
from slipstream.config.options import Split
from slipstream.config.presets import (
    find_derived_preset,
    find_preset,
    find_preset_for_options,
    find_preset_target,
    find_variant,
    has_preset,
)
from slipstream.config.registry import find_algorithm, list_built_in_names
from slipstream.config.request import Request, find_foreign_options, is_exclusive
from slipstream.config.run import Run
from slipstream.config.tuning import RACES_GAINS
from slipstream.config.values import KWARGS, Json, flatten_options, nest_options
from slipstream.errors import ConfigError
from slipstream.planning import defaults
from slipstream.planning.batch import BatchPlan
from slipstream.planning.completion import complete_run
from slipstream.planning.decisions import procedures
from slipstream.planning.decisions.algorithms import rank_algorithms
from slipstream.planning.decisions.conditions import REFERENCE_WORKERS, count_reference_workers
from slipstream.planning.decisions.short_rollouts import imply_replays
from slipstream.planning.env_limits import fit_environments
from slipstream.planning.features import list_features
from slipstream.planning.learner_kind import find_learner
from slipstream.planning.own_network import check_own_network, drop_network_defaults
from slipstream.planning.plan import OptionSource, Origin, Plan, list_values
from slipstream.planning.throughput import Costs, scale_overheads
from slipstream.planning.time_limits import estimate_speed, get_time_limit, shorten_rollouts

MAX_LIGHT_WEIGHTS = 50_000  # of an MLP's hidden layers, up to which learning is faster than a Python environment
# These select the preset or say what is trained, so every intermediate plan has them.
DEFINING_OPTIONS = ("algorithm", "total_steps", "init", "base", "residual.noise", *RACES_GAINS, *KWARGS)
# These follow from the other options, and later ones from earlier ones.
LAYOUT_OPTIONS = (
    "split.schedule",
    "update",
    "workers",
    "split.shards",
    "copies",
    "algo.rollout_steps",
    "algo.minibatches",
)


def resolve(request: Request, access: Access, facts: Facts | None, machine: Machine) -> Plan:
    """Make the plan of a request; `facts` are needed if `is_derived`. `finalize_plan` completes it.

    Stating a value that the plan already has changes nothing.

    Raises:
        ConfigError: an unknown option, a value of the wrong type, or one that the environment rules out.
    """
    blank = Plan(request, access, facts if is_derived(request, access) else None, machine, Run())
    stated = _expand_shorthands(request)
    plan = _build_plan(blank, stated)
    if implied := imply_replays(plan.run, stated):
        stated |= implied
        plan = _build_plan(blank, stated)
    if request.config is None:
        plan = _ignore_redundant_options(blank, stated, plan)
    if implied:
        origins = dict.fromkeys(implied, procedures.REPLAYS.explain())
        note = "each rollout is followed by a replay of stored ones (algo.replays 1), as their sampling is given"
        plan = replace(plan, origins=plan.origins | origins, notes=(*plan.notes, note))
    if access.own_torso:
        plan = _adopt_own_code(plan)
    if request.config is None and "algo.n_step" not in stated:
        plan = replace(plan, run=_shorten_returns(plan.run))
    return _record_stated_origins(plan)


def _shorten_returns(run: Run) -> Run:
    """A bonus of the user's is of single steps. Longer returns also skip the actions that UCB is optimistic about."""
    is_optimistic = run.adds_ucb_to_q_values and not run.has_q_ensemble
    if run.n_step > 1 and (run.has_own_bonus or is_optimistic):
        return replace(run, algo=replace(run.algo, n_step=1))
    return run


def _adopt_own_code(plan: Plan) -> Plan:
    names: Json = dict(plan.access.own_names)
    run = replace(plan.run, **names)
    if not run.network:
        find_learner(run.algorithm).check_own_torso(run)
        return replace(plan, run=run)
    if plan.request.config is None:
        inherited = {name: value for name, value in plan.request.inherited.items() if name == "normalize_observations"}
        run = drop_network_defaults(run, inherited | plan.request.stated)
    check_own_network(run)
    return replace(plan, run=run)


def resolve_again(plan: Plan, arguments: Mapping[str, object] | None = None, cores: int = 0) -> Plan:
    """Make the plan of the same request with further arguments, or on another number of cores."""
    machine = replace(plan.machine, cores=cores or plan.machine.cores)
    return resolve(plan.request.with_arguments(arguments or {}), plan.access, plan.facts, machine)


def is_derived(request: Request, access: Access) -> bool:
    """Tell whether the configuration is derived from the environment, for lack of a preset or a whole one."""
    algorithm = request.fixed.get("algorithm")
    may_have_preset = request.preset and access.by_id and not request.stated.get("base")
    variant = find_variant(request.env, request.stated.get("env_kwargs"))
    return request.config is None and not (may_have_preset and has_preset(variant, algorithm))


def draft_run(request: Request, access: Access, unparsed: Iterable[str] = ()) -> Run:
    """Return the options that are known without facts.

    An algorithm that is still open is one that has the stated hyperparameters, and those named in `unparsed`.

    Raises:
        ConfigError: as `resolve`.
    """
    options = request.fixed
    if request.config is not None:
        below = replace(request.config, env=request.env)
    elif is_derived(request, access):
        options = _get_preset_choices(request, access) | options
        needed = options | dict.fromkeys(unparsed)
        able = (
            name for name in ("ppo", "a3c", *list_built_in_names("algorithm")) if not find_foreign_options(name, needed)
        )
        below = run_from_dict({"env": request.env, "algorithm": options.get("algorithm") or next(able, "ppo")})
    else:
        preset = find_preset_for_options(request.env, options.get("algorithm"), options, access.own_torso)
        below = run_from_dict({"env": request.env, **preset})
    run = run_from_dict(nest_options(options), below)
    forced, _ = _find_forced_options(request, access, request.stated)
    return replace(run, **{"exclusive": False, **forced})


def _expand_shorthands(request: Request) -> Json:
    """Expand the pairs of stated options that have a joint meaning."""
    stated = {
        name: value for name, value in request.stated.items() if name != "workers" or value != 0 or request.config
    }
    # PPO's learner also applies its gradients under the lock, so the rule alone does not ask for learning workers.
    if request.config is None and stated.get("update") == "lock" and "algorithm" in stated:
        stated.setdefault("split.schedule", None)
    algorithm = (request.inherited | stated).get("algorithm")
    return find_learner(algorithm).expand_shorthands(stated) if algorithm else stated


def _ignore_redundant_options(blank: Plan, stated: Json, full: Plan) -> Plan:
    """Return the plan of only those stated options whose values it would not have without them.

    Rules give way to an option because it is stated, whatever its value. So a redundant option must not reach them.
    """
    wanted, reached = list_values(run_from_dict(nest_options(stated), full.run)), list_values(full.run)
    kept = {name for name in stated if name in DEFINING_OPTIONS or name not in wanted}
    if "copies" in stated and reached["copies"] != wanted["copies"]:  # workers x copies simulators get a worker each
        kept |= {"workers", "copies"} & set(stated)
    order = [*sorted(set(stated) - set(LAYOUT_OPTIONS)), *(name for name in LAYOUT_OPTIONS if name in stated)]
    order = [name for name in order if name not in kept]

    def try_options(chosen: set[str]) -> tuple[Plan, list[str]]:
        """Return their plan, and the other stated options whose values it lacks."""
        others = [name for name in order if name not in chosen]
        with suppress(ConfigError):
            plan = _build_plan(blank, {name: stated[name] for name in chosen}) if others else full
            values = list_values(plan.run)
            return plan, [name for name in others if name not in values or values[name] != wanted[name]]
        return full, others

    plan, lacking = try_options(kept)
    while lacking:
        kept.add(lacking[0])
        plan, lacking = try_options(kept)
    for name in [name for name in reversed(order) if name in kept]:  # a later option may have implied an earlier one
        smaller, lacking = try_options(kept - {name})
        if not lacking:
            plan, kept = smaller, kept - {name}
    return plan if _find_objection(plan) is None else full


def _find_objection(plan: Plan) -> str | None:
    """Return why the plan's options are invalid, if they are."""
    try:
        complete_run(plan.run)
    except ConfigError as error:
        return str(error)
    return None


def _record_stated_origins(plan: Plan) -> Plan:
    """Name the user as the source of the stated options, and tell of those that have no effect."""
    request, run, origins = plan.request, plan.run, dict(plan.origins)
    wanted, values = list_values(run_from_dict(nest_options(request.stated), run)), list_values(run)
    for options, origin in (
        (request.file, Origin(OptionSource.FILE, "as given in the file")),
        (request.arguments, Origin(OptionSource.ARGUMENT, "as given")),
    ):
        origins |= {name: origin for name in options if name in KWARGS or values.get(name) == wanted.get(name)}
    notes, warnings = list(plan.notes), list(plan.warnings)
    if "update" in request.stated and run.split.schedule and origins["split.schedule"].source is OptionSource.DERIVED:
        notes.append("update lock is the learner's; with --split.schedule none, every worker learns under the lock")
    if run.has_owner and request.stated.get("replay.learners", 0) > 1:
        warnings.append(f"replay.learners: {run.replay.learners} changes nothing, as one process owns the device")
    if request.stated.get("kernels") and plan.machine.missing_kernels:
        warnings.append(f"kernels: True cannot take effect, as {plan.machine.missing_kernels}")
    if request.stated.get("step_cost") and request.config is None and plan.facts is None:
        warnings.append(f"step_cost: {run.step_cost} changes nothing, as {run.env} has a preset; see --no-preset")
    return replace(plan, origins=origins, notes=tuple(notes), warnings=tuple(warnings))


def _build_plan(blank: Plan, stated: Json) -> Plan:
    """Make the plan of exactly these stated options."""
    plan = _layer_options(blank, stated)
    request = blank.request
    settled = []  # a whole configuration has the options of its own features
    if request.config is not None:
        settled = [type(feature) for feature in list_features(request.config)]
    for feature in list_features(plan.run):
        is_changed = any(name.partition(".")[0] == feature.SECTION for name in stated)
        if feature.PROCEDURE is None or (type(feature) in settled and not is_changed):
            continue
        chosen = feature.choose_options(plan.facts, plan.access.own_torso)
        chosen = {name: value for name, value in chosen.items() if name not in request.inherited | stated}
        origins = dict.fromkeys(chosen, feature.PROCEDURE.explain())
        plan = replace(plan, run=run_from_dict(nest_options(chosen), plan.run), origins=plan.origins | origins)
    return plan


def _layer_options(blank: Plan, stated: Json) -> Plan:
    """Lay the stated options over the whole configuration, the preset or the derived configuration."""
    request = blank.request
    forced, why = _find_forced_options(request, blank.access, stated)
    origins = dict.fromkeys(request.inherited, Origin(OptionSource.INIT, "follows from what init names"))
    origins |= dict.fromkeys(stated, Origin(OptionSource.ARGUMENT, "as given"))
    origins |= dict.fromkeys(forced, procedures.ACCESS.explain(why))
    options = request.inherited | stated | forced
    plan = replace(blank, origins=origins, notes=(why,) if why else ())
    if request.config is not None:
        run = run_from_dict(
            nest_options({**options, "exclusive": False, **forced}), replace(request.config, env=request.env)
        )
        return _set_run(plan, run, {}, Origin(OptionSource.CONFIGURATION, "from the given configuration"))
    if plan.facts is None:
        return _apply_preset(plan, options)
    derived = _derive_plan(plan, plan.facts, options)
    if not find_learner(derived.run.algorithm).has_rollouts:
        return derived
    if derived.run.waits_or_is_expensive and plan.facts.step_seconds and math.isfinite(get_time_limit(derived.run)):
        return _fit_into_time(plan, derived, plan.facts, options)
    return derived


def _fit_into_time(blank: Plan, plan: Plan, facts: Facts, options: Json) -> Plan:
    """Derive a plan with slow steps for the steps that its time allows, unless the user has chosen their number."""
    run, cores = plan.run, plan.machine.cores
    steps = max(1, int(get_time_limit(run) * estimate_speed(run, facts.step_seconds, cores)))
    if steps < run.total_steps == Run.total_steps:
        plan = _derive_plan(blank, facts, options | {"total_steps": steps})
        if not run.time_budget:  # a budget knows the time that its verdict leaves, and says so itself
            plan = replace(plan, notes=(*plan.notes, f"  the time allows about {steps:,} steps"))
    fitted = shorten_rollouts(plan.run, facts.step_seconds, cores, frozenset(options))
    if not run.time_budget or "total_steps" in options:  # `resume` continues a run that a limit has stopped
        fitted = replace(fitted, total_steps=run.total_steps)
    before = list_values(replace(plan.run, total_steps=run.total_steps))
    origin = procedures.TIME_LIMIT.explain()
    changed = {
        name: origin for name, value in list_values(fitted).items() if name not in KWARGS and value != before[name]
    }
    layout = (f"{fitted.workers} x {fitted.copies} environments, rollouts of {fitted.algo.rollout_steps} steps",)
    return replace(plan, run=fitted, origins=plan.origins | changed, layout_notes=layout)


def _set_run(plan: Plan, run: Run, origins: dict[str, Origin], others: Origin | None = None) -> Plan:
    """Give the plan its run; the origins that the plan already has override `origins`."""
    rest = dict.fromkeys(list_values(run), others or Origin(OptionSource.DEFAULT))
    return replace(plan, run=replace(run, exclusive=bool(run.exclusive)), origins=rest | origins | plan.origins)


def _find_forced_options(request: Request, access: Access, stated: Json) -> tuple[Json, str]:
    """Return the options, with reasons, that an exclusive or unpicklable environment forces."""
    options = (vars(request.config) if request.config else {}) | stated
    forced: Json = {"exclusive": True} if request.exclusive else {}
    reason = ""
    if why := access.borrowed:
        size = access.borrowed_copies
        forced = {"exclusive": size == 1, "backend": "thread", "workers": 1, "copies": size}
        fixed = {"workers": 1, "copies": size, "backend": "thread", "population": 1, "cluster": ""}
        for option, only in (fixed | ({} if size == 1 else {"evaluate_every": 0, "watch.video_every": 0})).items():
            if stated.get(option, only) != only:
                raise ConfigError(f"{option}: {stated[option]} needs several environments, and {why}; give its class")
        reason = f"one environment, in a thread of this process: {why}"
    elif options.get("backend", Run.backend) == "process" and (why := access.unsendable):
        if "backend" in stated or options.get("cluster"):
            raise ConfigError(f"backend: process needs what can be sent to other processes, and {why}; use thread")
        forced["backend"] = "thread"
        reason = f"workers are threads of this process: {why}"
    if forced.get("exclusive"):
        forced |= {option: 1 for option in ("workers", "copies") if option not in stated}
    has_processes = (options | forced).get("backend", Run.backend) == "process"
    if has_processes and request.arguments.get("exclusive") and options.get("keep_open") is None:
        forced["keep_open"] = True
    elif request.arguments.get("keep_open") and not (has_processes or access.borrowed):
        raise ConfigError("keep_open: true needs backend: process")
    return forced, reason


def _apply_preset(plan: Plan, options: Json) -> Plan:
    """Lay the options over the environment's preset."""
    env, limit = plan.request.env, plan.access.most_copies
    preset = find_preset_for_options(env, options.get("algorithm"), options, plan.access.own_torso)
    tuned = run_from_dict({"env": env, **preset})
    origins = dict.fromkeys(
        ["algorithm", *flatten_options(preset)], Origin(OptionSource.PRESET, f"from the preset of {env}")
    )
    plan = _set_run(plan, run_from_dict(nest_options(options), tuned), origins)
    sized = "workers" in options and ("algo.rollout_steps" in options or ("copies" in options and limit != 1))
    division = BatchPlan(
        plan.run,
        frozenset(options),
        plan.run.workers if sized and plan.run.workers != "auto" else tuned.worker_count or REFERENCE_WORKERS,
        tuned.update,
        fixed=bool(tuned.workers),
        sized=sized,
        most_copies=limit,
    )
    return _divide_batch(plan, division)


def _get_preset_choices(request: Request, access: Access) -> Json:
    """Return the algorithm and the budget of a preset that leaves the other options to be derived."""
    return find_derived_preset(request.env) if request.preset and access.by_id else {}


def _derive_plan(plan: Plan, facts: Facts, options: Json) -> Plan:
    """Lay the options over the derived configuration of the best algorithm that accepts them."""
    chosen = _get_preset_choices(plan.request, plan.access)
    if options.get("algorithm") and not find_algorithm(options["algorithm"]).has_loss:
        has_target = plan.request.preset and plan.access.by_id
        chosen = find_preset_target(plan.request.env) if has_target else {}  # a budget for gradients is far too small
    origins = dict.fromkeys(chosen, Origin(OptionSource.PRESET, f"from the preset of {plan.request.env}"))
    draft = draft_run(replace(plan.request, arguments=options, file={}), plan.access)
    options = chosen | {name: value for name, value in list_values(draft).items() if name in options}
    for feature in list_features(draft):
        facts = feature.adapt_facts(facts)
    limited, why, warnings = _limit_copies(facts, options)
    origins |= plan.origins | dict.fromkeys(limited, procedures.CONFLICT.explain(why))
    plan = replace(plan, origins=origins, warnings=tuple(f"{text}; see `slipstream check`" for text in warnings))
    options |= limited
    facts = replace(facts, most_copies=plan.access.most_copies, waits=False if facts.vector_size else facts.waits)
    if options.get("step_cost"):
        facts = replace(facts, expensive=options["step_cost"] == "expensive")

    refused: list[Plan] = []
    ruled_out = ""
    for algorithm, origin, objection in rank_algorithms(facts, options):
        if objection is None:
            origin = replace(origin, reason=origin.reason + ruled_out)
            candidate = _derive_for_algorithm(plan, facts, options, algorithm, origin)
            objection = _find_objection(candidate)
            if objection is None:
                return candidate
            refused.append(candidate)
        ruled_out = ruled_out or f"; {algorithm} is ruled out ({objection})"
    # Either `complete_run` or the unknown hyperparameter tells the user what is wrong.
    return refused[0] if refused else _derive_for_algorithm(plan, facts, options, "ppo", Origin(OptionSource.DEFAULT))


def _limit_copies(facts: Facts, options: Json) -> tuple[Json, str, list[str]]:
    """Return the options that a vectorized environment or shared state dictate, the reason, and all warnings."""
    warnings = list(facts.warnings)
    if (size := facts.vector_size) and not facts.is_resizable:
        if options.get("copies", size) != size:
            raise ConfigError(f"copies: {options['copies']} is not the {size} of the vectorized environment")
        return {"copies": size}, "the environment is vectorized", warnings
    if not facts.conflict:
        return {}, "", warnings
    if facts.conflict_is_local and options.get("copies", 1) != 1:
        raise ConfigError(f"copies: {options['copies']} is too many, as {facts.conflict}; use copies=1")
    if facts.conflict_is_local and not is_exclusive(options):
        limits = {"copies": 1, "exclusive": False, "measured.one_per_process": True}
        return limits, facts.conflict, [*warnings, f"{facts.conflict}. Each process has one environment"]
    if options.get("copies", 1) != 1:
        raise ConfigError(f"copies: {options['copies']} is too many, as {facts.conflict}; use workers=1, copies=1")
    if not options.get("cluster") and is_exclusive({"workers": 1, **options, "copies": 1}):
        warnings.append(f"{facts.conflict}. Training uses one environment")
        return {"workers": 1, "copies": 1, "exclusive": True}, facts.conflict, warnings
    return {"copies": 1}, facts.conflict, [*warnings, f"{facts.conflict}. Each worker has one environment"]


def _derive_for_algorithm(plan: Plan, facts: Facts, options: Json, algorithm: str, origin: Origin) -> Plan:
    """Lay the options over the derived configuration of one algorithm."""
    derived = defaults.derive(algorithm, facts, options, plan.access.own_torso)
    own = flatten_options(find_preset("", algorithm))  # what the algorithm says of any environment
    below = own
    below_origins = dict.fromkeys(own, Origin(OptionSource.PRESET, "from the algorithm's file"))
    above = derived.options
    above_origins = derived.origins
    if not defaults.is_tuned(algorithm):  # the general rules know less than the algorithm's own preset
        below, above = above, below
        below_origins, above_origins = above_origins, below_origins
    unset = {name for name in ("waits", "step_cost", "keep_open") if options.get(name) is None}
    values = below | above | {name: value for name, value in options.items() if name not in unset}
    run = run_from_dict(nest_options(values | {"env": plan.request.env, "algorithm": algorithm}))
    plan = _set_run(plan, run, below_origins | above_origins | {"algorithm": origin})
    tuned_workers, workers = (below | above).get("workers"), count_reference_workers(options)
    division = BatchPlan(
        plan.run,
        frozenset(options),
        tuned_workers or workers,
        run.update,
        fixed=bool(tuned_workers),
        sized=bool(run.workers == workers and {"copies", "algo.rollout_steps"} & set(options)),
        most_copies=facts.most_copies,
        agents=1 if facts.game else facts.agents,
        light=_has_light_network(plan, facts),
        costs=_measure_costs(plan, facts),
    )
    return _divide_batch(replace(plan, notes=(*(f"  {note}" for note in derived.notes), *plan.notes)), division)


def _has_light_network(plan: Plan, facts: Facts) -> bool:
    """Tell whether the network is a small MLP in kernels; a larger one learns faster if every worker has gradients."""
    run = plan.run
    weights = sum(a * b for a, b in pairwise((facts.features, *run.net.hidden)))
    plain = (
        run.net.torso in ("auto", "mlp") and not run.net.tables and run.net.core == "none" and run.policies == "shared"
    )
    compiled = not plan.access.own_torso and plan.machine.compiles(replace(run, split=Split()))
    is_self_play = facts.game or run.mixes_moves  # a learner's policy lag would slow it, and make it cycle
    single = not (facts.images or is_self_play or run.hierarchy.every)
    return plain and compiled and single and weights <= MAX_LIGHT_WEIGHTS


def _measure_costs(plan: Plan, facts: Facts) -> Costs | None:
    """Measure the costs of a step and of a gradient, where they decide the layout."""
    time_gradient = plan.machine.time_gradient
    if time_gradient is None or not facts.batched_step_seconds or not _has_light_network(plan, facts):
        return None
    gradient = time_gradient(facts.features, tuple(plan.run.net.hidden))
    costs = Costs(facts.batched_step_seconds, gradient, threads_per_core=plan.machine.threads_per_core)
    return scale_overheads(costs, plan.machine.time_overhead()) if plan.machine.time_overhead else costs


def _divide_batch(plan: Plan, division: BatchPlan) -> Plan:
    """Divide the batch among the workers that help on the machine, or on each population member's part of it."""
    cores = max(1, plan.machine.cores // max(1, plan.run.population))
    warnings: list[str] = []
    if plan.facts is not None and plan.facts.vector_size:
        run, notes = division.for_vector(cores, plan.facts)
    else:
        free_mib = plan.machine.free_mib / max(1, plan.run.population)
        run, notes, warnings = fit_environments(division, cores, plan.facts, free_mib)
    plan = replace(plan, warnings=(*plan.warnings, *warnings))
    before = list_values(plan.run)
    origin = procedures.LAYOUT.explain("a process for each simulator" if run.waits else f"the layout on {cores} cores")
    changed = {name: origin for name, value in list_values(run).items() if name not in KWARGS and value != before[name]}
    return replace(plan, run=run, origins=plan.origins | changed, layout_notes=tuple(notes))
