"""The configuration of an environment without a preset, derived from its spaces, random play and the step budget.

`benchmarks/learning/suite/` measures it. Options have their dotted names here.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, replace
from typing import Any

from slipstream.config.batch import REFERENCE_WORKERS
from slipstream.config.facts import Facts
from slipstream.config.registry import find_algorithm, get_defaults_name
from slipstream.config.request import find_foreign_options
from slipstream.config.run import Run

Options = dict[str, Any]
Derived = tuple[Options, list[str]]  # and the reasons, as lines for the user
TUNED = ("a3c", "appo", "dqn", "impala", "nstep_q", "ppo", "sac", "td3", "tqc", "xqc")
POLICY_GRADIENTS = ("a3c", "appo", "impala", "ppo")
FEW_STEPS = 100_000  # the largest budget for which expensive steps get xqc
VERY_FEW_STEPS = 20_000
MAX_GRID_FEATURES = 1_000  # features below which an image's CNN is small enough for an MLP's learning rate
LONG_EPISODE = 120  # steps: two of the shortest rollouts
TOTAL_ENVIRONMENTS = 8  # of all workers together


@dataclass(frozen=True)
class Derivation:
    """Derived options, the reason for each, and the choices that the user should read."""

    options: Options
    reasons: dict[str, str]
    notes: list[str]


def rank_algorithms(facts: Facts, asked: Options) -> list[tuple[str, str, str]]:
    """List the suitable algorithms, the best first: each with its reason, and what rules it out, if anything."""
    if asked.get("algorithm"):
        return [(asked["algorithm"], "as given", "")]
    recurrent = ""  # Q-networks for continuous actions are feed-forward and separate
    for name, values in (("net.core", ("lstm", "attention")), ("net.critic", ("shared", "central"))):
        if asked.get(name) in values:
            recurrent = f"{name} is {asked[name]}"
    memory = recurrent or ("the environment needs an LSTM" if _derive_recurrence(facts, asked, False)[0] else "")
    squashed = facts.actions == "gaussian" and facts.bounded and not facts.images
    ranked = []
    if squashed and _has_few_steps(facts, asked, FEW_STEPS):
        ranked.append(("xqc", f"as steps are expensive and the budget is at most {FEW_STEPS:,}", memory))
    if facts.actions == "categorical" and _has_few_steps(facts, asked, VERY_FEW_STEPS):
        ranked.append(("dqn", f"as steps are expensive and the budget is at most {VERY_FEW_STEPS:,}", memory))
    if squashed and facts.goals:
        ranked.append(("sac", "with HER, for a goal-conditioned environment with continuous actions", recurrent))
    if facts.goals and not facts.images and facts.actions == "categorical":
        ranked.append(("dqn", "with HER, for a goal-conditioned environment with discrete actions", ""))
    if asked.get("exclusive"):
        ranked.append(("appo", "so that the only environment is not blocked by learning", ""))
    ranked.append(("ppo", "the default", ""))
    if foreign := find_foreign_options("ppo", asked):
        ranked.append(("a3c", f"since {foreign[0]} is given", ""))
    if of_replay := [name for name in asked if name.startswith("replay.")]:
        if facts.actions == "categorical":
            ranked.append(("dqn", f"since {of_replay[0]} is given", ""))
        elif facts.actions == "gaussian" and facts.bounded:
            ranked.append(("sac", f"since {of_replay[0]} is given", recurrent))
    return [
        (name, reason, objection or "".join(f"it lacks {option}" for option in find_foreign_options(name, asked)[:1]))
        for name, reason, objection in ranked
    ]


def derive(algorithm: str, facts: Facts, asked: Options, own_torso: bool = False) -> Derivation:
    """Derive the options that lie under `asked`. An algorithm without `DEFAULTS_OF` keeps its own hyperparameters."""
    rules: dict[str, Derived] = {"": ({}, ["a hierarchical agent has the algorithm's own defaults"])}
    if not asked.get("hierarchy.every"):  # its subgoals are in raw units, and a trained low level must fit
        rules = _apply_rules(get_defaults_name(algorithm), facts, asked, own_torso)
    rules["assumed" if "step_seconds" in facts.unmeasured else "timed in random play"] = _classify_cost(facts, asked)
    options = {name: value for part, _ in rules.values() for name, value in part.items()}
    reasons = {name: reason for reason, (part, _) in rules.items() for name in part}
    if facts.most_copies is not None and options.get("copies", Run.copies) > facts.most_copies:
        options["copies"], reasons["copies"] = facts.most_copies, "a process can hold no more of this environment"
    notes = [note for _, lines in rules.values() for note in lines]
    return Derivation(options, reasons, notes + _list_open_questions(facts, asked, options))


def _apply_rules(algorithm: str, facts: Facts, asked: Options, own_torso: bool) -> dict[str, Derived]:
    """Return the options that each rule derives, keyed by the rule's reason."""
    rules = {"by the agents' spaces": _derive_policy_sharing(facts, asked)}
    if algorithm in POLICY_GRADIENTS:
        rules["the environment is partially observable"] = _derive_recurrence(facts, asked, own_torso)
        rules["long episodes would run in lockstep"] = _stagger(facts, asked)
    if algorithm in POLICY_GRADIENTS or (algorithm in ("dqn", "xqc") and _has_few_steps(facts, asked, FEW_STEPS)):
        rules["random play found no goal"] = _derive_exploration(algorithm, facts, asked)
    chosen = {name: value for part, _ in rules.values() for name, value in part.items()} | asked
    units, notes = _derive_normalization(facts, chosen, own_torso or "." in asked.get("net.torso", ""))
    rules = {"so that units do not matter": (units, notes)} | rules
    if "observation_offset" in units and chosen.get("explore_ranges") == facts.ranges != ():
        shifted = tuple(value - offset for value, offset in zip(facts.ranges, 2 * facts.offset, strict=True))
        rules["the ranges of random play, after observation_offset"] = {"explore_ranges": shifted}, []
    if algorithm not in TUNED:
        return rules
    rules["the usual horizon; random play cannot reveal the right one"] = _derive_discount(facts, asked)
    rules["for these spaces"] = _derive_network(algorithm, facts, asked, own_torso)
    if find_algorithm(algorithm).REPLAY:
        tune = _derive_off_policy
    else:
        tune = (
            _derive_short_rollouts
            if algorithm not in ("ppo", "appo")
            else _derive_self_play
            if facts.game
            else _derive_ppo
        )
    return rules | {
        f"for {algorithm} with these spaces and {_get_step_budget(asked):,} steps": tune(algorithm, facts, asked)
    }


def _classify_cost(facts: Facts, asked: Options) -> Derived:
    cost = "expensive" if facts.expensive else "cheap"
    note = f"steps are {cost}: {1000 * facts.step_seconds:.2g} ms each (step_cost)"
    if why := facts.unmeasured.get("step_seconds"):
        note = f"the cost of a step was not measured, as {why}; it is taken to be {cost} (step_cost)"
    return {"step_cost": cost, "waits": facts.waits}, [] if asked.get("step_cost") else [note]


def _list_open_questions(facts: Facts, asked: Options, derived: Options) -> list[str]:
    """List the tests that were skipped and the findings that were not acted on, unless the user has decided."""
    notes = []
    for fact, option, subject, found in (
        ("hidden", "net.core", "an LSTM", bool(facts.hidden)),
        ("sparse", "explore", "an exploration bonus", facts.sparse is not None and not facts.goals),
    ):
        if option not in asked and (why := facts.unmeasured.get(fact)):
            notes.append(f"the need for {subject} ({option}) was not tested, as {why}")
        elif found and option not in asked | derived:
            notes.append(f"random play suggests {subject} ({option}), which this configuration does not have")
    if why := facts.unmeasured.get("conflict"):
        notes.append(f"the independence of the environment's copies was not tested, as {why}")
    return notes


def _get_step_budget(asked: Options) -> int:
    return max(1, int(asked.get("total_steps", Run.total_steps)))


def _has_few_steps(facts: Facts, asked: Options, most: int) -> bool:
    """Whether many updates for each step pay: a single agent without images has a small budget of expensive steps."""
    return (
        facts.expensive and _get_step_budget(asked) <= most and facts.agents == 1 and not (facts.game or facts.images)
    )


def _round_to_power_of_two(value: float, low: int, high: int) -> int:
    return int(min(high, max(low, 2 ** round(math.log2(max(value, 1))))))


def _derive_normalization(facts: Facts, asked: Options, own_torso: bool) -> Derived:
    """Normalize by running statistics, so that units do not matter, unless the user's options are in raw units."""
    if facts.game:
        return _derive_game_units(facts, asked, own_torso)
    in_raw_units = {"reward_scale", "algo.lowest_reward", "algo.highest_reward"} & set(asked)
    observations = asked.get("normalize_observations", not (facts.bytes or own_torso))
    rewards = asked.get("normalize_rewards", not (in_raw_units or asked.get("algo.hindsight")))
    options: Options = {"normalize_observations": observations, "normalize_rewards": rewards, "unit_invariant": True}
    both = " and ".join(name for name, on in (("observations", observations), ("rewards", rewards)) if on)
    lines = [f"{both} are normalized, so their units do not matter"] if both else []
    if own_torso and not observations and not facts.bytes:
        lines.append("your torso gets observations as they are; normalize_observations standardizes them")
    # These read observations in the units of their space. The derived bonus has the ranges of random play instead.
    raw = (
        (asked.get("explore", "none") != "none" and "explore_ranges" not in asked)
        or asked.get("replay.demonstrations")
        or own_torso
    )
    if facts.offset and not raw and (facts.scale or observations):
        options |= {"observation_offset": facts.offset, "observation_scale": facts.scale}
        what = (
            "scaled by their ranges in random play" if facts.scale else "centred in float64 where float32 would round"
        )
        lines.append(f"features are {what}")
    return options, lines


def _derive_game_units(facts: Facts, asked: Options, own_torso: bool) -> Derived:
    """Prefer fixed scales in games: statistics would amplify rare features, and drift under a pool's opponents."""
    options: Options = {}
    lines = []
    if facts.largest > 2 and not (facts.bytes or own_torso):
        options["normalize_observations"] = True
        lines.append(f"observations are normalized, as they reach {facts.largest:g}")
    size = math.sqrt(sum(r * r for r in facts.returns) / len(facts.returns)) if facts.returns else 0.0
    if size and not 0.25 < size < 2 and not {"reward_scale", "normalize_rewards"} & set(asked):
        options["reward_scale"] = 2.0 ** -round(math.log2(size))
        lines.append(
            f"rewards are scaled by {options['reward_scale']:g}, as returns of random play are about {size:.2g}"
        )
    return options, lines


def _derive_policy_sharing(facts: Facts, asked: Options) -> Derived:
    if facts.agents == 1 or "policies" in asked:
        return {}, []
    how = "share one network" if facts.policies == "shared" else f"differ in their spaces: policies {facts.policies}"
    return {"policies": facts.policies}, [f"{facts.agents} agents {how}"]


def _derive_discount(facts: Facts, asked: Options) -> Derived:
    """Choose the discount without the episode lengths of random play, which say nothing about the horizon."""
    gamma, why = 0.99, "rewards count for about 100 steps; raise it where consequences come later"
    if facts.mixed_strategies:
        gamma, why = 1.0, "a discount would change the game's equilibria"
    return {"algo.gamma": gamma}, [] if "algo.gamma" in asked else [f"gamma {gamma}: {why}"]


def _derive_recurrence(facts: Facts, asked: Options, own_torso: bool) -> Derived:
    """Choose an LSTM for a partially observable environment, unless the user has chosen the kind of network."""
    if not facts.hidden or own_torso or {"net.core", "net.critic", "algo.hindsight"} & set(asked):
        return {}, []
    return {"net.core": "lstm"}, [f"an LSTM, as {facts.hidden} in random play; policy.reset() starts an episode"]


def _derive_exploration(algorithm: str, facts: Facts, asked: Options) -> Derived:
    """Choose an exploration bonus if the rewards of random play are sparse."""
    if facts.sparse is None or facts.goals or "explore" in asked:
        return {}, []
    until = facts.sparse + 1e-4 * abs(facts.sparse)  # sums of the same rewards differ by their rounding
    line = f"an exploration bonus (explore counts) until returns exceed {until:.3g}, as random play found no goal"
    bonus = 1.0 if algorithm in POLICY_GRADIENTS else 0.1  # a Q-function gets it at every visit
    return {"explore": "counts", "explore_bonus": bonus, "explore_until": until, "explore_ranges": facts.ranges}, [line]


def _stagger(facts: Facts, asked: Options) -> Derived:
    """Stagger long episodes: in lockstep, each batch has one phase of them, and the policy forgets the others."""
    length = min(facts.lockstep, asked.get("time_limit") or facts.lockstep)
    if length < LONG_EPISODE or asked.get("exclusive") or "stagger" in asked:
        return {}, []
    few = {0: "none ended sooner in random play", 1: "the only one that ended in random play was that long"}
    why = few.get(len(facts.returns), "those of random play were long and of equal length")
    return {"stagger": length}, [f"episodes are staggered over {length:,} steps, as {why}"]


def _derive_network(algorithm: str, facts: Facts, asked: Options, own_torso: bool) -> Derived:
    options: Options = {}
    if not (facts.images or own_torso) and asked.get("net.torso", "mlp") in ("auto", "mlp"):
        large = find_algorithm(algorithm).REPLAY or facts.features > 12
        width = (
            256
            if algorithm == "xqc" and _get_step_budget(asked) > VERY_FEW_STEPS
            else 128
            if large or facts.game
            else 64
        )
        # ReLU is unreliable with few updates, and with few features it drives continuous actions to their limits.
        smooth = algorithm in ("a3c", "impala") or (facts.actions == "gaussian" and not large)
        options |= {"net.hidden": (width, width), "net.activation": "tanh" if smooth else "relu"}
    if facts.actions in ("gaussian", "mixed") and not find_algorithm(algorithm).critics:
        options["net.log_std"] = -0.7
    if facts.codes and not (own_torso or facts.game or "net.torso" in asked):
        return options | {"net.torso": "codes"}, [
            "the grid's bytes are categories (net.torso codes), as few distinct values occur"
        ]
    return options, []


def count_reference_workers(asked: Options) -> int:
    """Count the workers to derive a configuration for: the user's, if the rollout shape is given too."""
    workers = asked.get("workers")
    shaped = {"copies", "algo.rollout_steps"} & set(asked)
    return workers if shaped and isinstance(workers, int) and workers > 0 else REFERENCE_WORKERS


def _derive_batch_size(asked: Options, images: bool = False) -> int:
    """Derive a batch size from the budget. 15/16 of a power of two also divides among 3, 5, 6, 10 and 12 workers."""
    return (1024 if images else _round_to_power_of_two(3 * math.sqrt(_get_step_budget(asked)), 512, 8192)) // 16 * 15


def _derive_ppo(algorithm: str, facts: Facts, asked: Options) -> Derived:
    """Derive PPO's options for the reference number of workers; `batch.BatchPlan` adapts them to other numbers."""
    batch, workers = _derive_batch_size(asked, facts.images), count_reference_workers(asked)
    copies = max(
        1,
        asked.get(
            "copies", min(facts.most_copies or TOTAL_ENVIRONMENTS, TOTAL_ENVIRONMENTS // workers // facts.agents)
        ),
    )
    rows = copies * facts.agents
    steps = max(1, asked.get("algo.rollout_steps", max(15, -(-batch // (workers * rows)))))
    minibatch = max(min(240, batch // 4), batch // 8)
    update = asked.get("update", "sync" if algorithm == "ppo" else "lock")
    meet = workers if update == "sync" else 1  # their minibatches are then one
    options: Options = {
        "update": update,
        "copies": copies,
        "algo.rollout_steps": steps,
        "algo.minibatches": max(1, min(steps * rows * meet // minibatch, steps * rows * meet // 30)),
        "algo.epochs": 4 if facts.images else 10,
        "algo.learning_rate": 3e-4
        if asked.get("init") and not asked.get("teacher")
        else 5e-4
        if facts.images and facts.features >= MAX_GRID_FEATURES
        else 3e-3,
        "algo.desired_kl": 0.02 if facts.images else 0.03,
        "algo.entropy": 0.0 if facts.actions == "gaussian" else 0.01,
    }
    if not (facts.dimensions or facts.game or facts.images or asked.get("init")):
        # At this learning rate a discrete policy would otherwise be deterministic before its critic is accurate.
        options |= {"algo.entropy": 0.05, "algo.entropy_schedule": "linear"}
    if facts.dimensions and not facts.game:  # the noise has a norm of 1, but at least 0.5 in each dimension
        options |= {"net.log_std": round(math.log(1 / min(4, facts.dimensions)) / 2, 2), "correlated_noise": 0.3}
        if facts.sparse is None and not facts.images:  # a distant reward needs the longer traces of the default
            options["algo.gae_lambda"] = 0.9
    used = options | asked
    rate, kl = used["algo.learning_rate"], used["algo.desired_kl"]
    return options, [f"learning rate at most {rate:g}, lower while the KL divergence exceeds {kl:g}"] * bool(kl)


def _derive_self_play(algorithm: str, facts: Facts, asked: Options) -> Derived:
    """Derive PPO for a game: many parallel games, as moves are cheap, and entropy, so that the games stay varied."""
    workers = count_reference_workers(asked)
    copies = max(1, asked.get("copies", _derive_batch_size(asked) // (workers * 30)))
    options, _ = _derive_ppo(algorithm, replace(facts, agents=1), {**asked, "copies": copies, "workers": workers})
    options |= {"algo.epochs": 4, "algo.gae_lambda": 0.9, "algo.desired_kl": 0.0, "algo.learning_rate": 2e-3}
    entropy = options["algo.entropy"]  # a Gaussian's has no maximum, so a large bonus would grow it without end
    discrete = facts.actions in ("categorical", "multi")
    lines = [f"self-play in {workers * copies} games: for a budget of {_get_step_budget(asked):,} moves"]
    if facts.mixed_strategies:
        # the entropy stays: as it decays to 0, the policy becomes exploitable again
        options |= {"algo.minibatches": 4, "algo.normalize_over": "rollout", "algo.magnet": 0.2}
        options["algo.entropy"] = 0.1 if discrete else entropy
        options["algo.learning_rate"] = float(f"{min(3e-3, 1.3 / math.sqrt(_get_step_budget(asked))):.1g}")
        lines.append("magnetic mirror descent (algo.magnet), as information is hidden; its policy is sampled")
    else:  # beside advantages in units of the result, entropy counts most where no move matters
        if discrete:
            entropy = float(f"{min(0.2, 2 / (facts.length or 200)):.1g}")
            moves = f"random games have about {facts.length:.0f} moves" if facts.length else "no random game ended"
            lines.append(f"entropy {entropy:g}: {moves}")
        options |= {"algo.minibatches": 8, "algo.normalize_advantages": False, "algo.entropy": entropy}
    return options, lines


def _derive_short_rollouts(algorithm: str, facts: Facts, asked: Options) -> Derived:
    """Derive the options of A3C, IMPALA and n-step Q-learning, which make one update per rollout."""
    if facts.game and algorithm != "nstep_q":
        return {
            "algo.learning_rate": 1e-3,
            "algo.entropy": 0.1 if facts.actions in ("categorical", "multi") else 0.01,
        }, []
    if facts.images or facts.two_players:
        return {}, []
    options: Options = {"algo.learning_rate": 2e-3}
    if algorithm == "nstep_q":
        options["algo.explore_steps"] = min(20_000, _get_step_budget(asked) // 5)
    elif not asked.get("algo.hindsight"):
        options["algo.gae_lambda" if algorithm == "a3c" else "algo.trace_lambda"] = 0.9
    return options, []


def _derive_off_policy(algorithm: str, facts: Facts, asked: Options) -> Derived:
    """Derive off-policy options: the replay ratio falls as the budget grows, and normalized rewards are about 0.1."""
    budget = _get_step_budget(asked)
    recurrent = asked.get("net.core", "none") != "none"
    her = facts.goals and asked.get("replay.hindsight") != "none" and not recurrent and asked.get("algo.n_step", 1) == 1
    options: Options = {"replay.hindsight": "auto"} if her else {}
    if algorithm == "xqc":
        return _adapt_to_few_steps(facts, asked, options | _derive_xqc(budget, her))
    if not facts.images and not facts.two_players:
        options |= {"algo.learning_rate": 1e-3, "replay.batch": 128}
    if algorithm == "dqn":
        options |= _derive_dqn(facts, asked, her)
        return (
            _adapt_to_few_steps(facts, asked, options)
            if _has_few_steps(facts, asked, VERY_FEW_STEPS)
            else (options, [])
        )
    if asked.get("normalize_rewards", True) and "reward_scale" not in asked and algorithm != "td3":
        options["algo.initial_temperature"] = 0.05
    return options, []


def _derive_dqn(facts: Facts, asked: Options, her: bool) -> Options:
    single_steps = her or asked.get("replay.hindsight", "none") != "none" or facts.two_players
    options: Options = {
        "algo.explore_steps": min(100_000, _get_step_budget(asked) // 5),
        "algo.n_step": 1 if single_steps else 3,
    }
    if facts.images or facts.two_players:
        return options
    options |= {
        "workers": 1,
        "replay.samples_per_insert": 16.0,
        "algo.huber": False,
        "algo.learning_rate_schedule": "linear",
        "algo.explore_end": 0.02,
    }
    if not {"algo.target_every", "algo.tau"} & set(asked):
        options |= {"algo.target_every": 1, "algo.tau": 0.02}
    if not {"replay.alpha", "replay.beta"} & set(asked):
        options["replay.kind"] = "uniform"
    if _has_few_steps(facts, asked, VERY_FEW_STEPS):  # two updates for each step
        options |= {"replay.samples_per_insert": 256.0, "algo.dueling": True}
    return options


def _derive_xqc(budget: int, her: bool) -> Options:
    """Derive XQC's options. A very small budget has few updates, so it gets smaller networks and larger steps."""
    if budget > VERY_FEW_STEPS:
        return {}
    return {
        "algo.critic_hidden": (128, 128),
        "algo.learning_rate": 3e-3,
        "algo.tau": 0.03,
        "algo.policy_delay": 2,
        "algo.n_step": 1 if her else 3,
        "algo.random_steps": budget // 20,
    }


def _adapt_to_few_steps(facts: Facts, asked: Options, options: Options) -> Derived:
    """Learning starts early in a very small budget, and never holds up expensive steps."""
    lines = []
    if (budget := _get_step_budget(asked)) <= VERY_FEW_STEPS:
        options = options | {"replay.start": max(1, budget // 20)}
        lines.append(f"small networks and an early start, for a budget of at most {VERY_FEW_STEPS:,}")
    if facts.expensive:
        options = options | {"replay.throttle": False, "workers": 0}
        if not asked.get("replay.throttle"):
            lines.append("the learner makes as many updates as the time allows, and never holds up an environment")
    return options, lines
