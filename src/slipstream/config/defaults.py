"""The configuration of an environment without a preset, derived from its spaces, its episodes and the step budget.

It is one rule for all environments; `benchmarks/learning/defaults/` measures it. Options have their dotted names here.
"""

from __future__ import annotations

import dataclasses
import math
from dataclasses import dataclass, replace
from typing import Any

from slipstream.config.batch import REFERENCE
from slipstream.config.registry import find_algorithm, hyperparameters
from slipstream.config.run import Run

Options = dict[str, Any]
Derived = tuple[Options, list[str]]  # and the reasons, as lines for the user
TUNED = ("a3c", "appo", "dqn", "impala", "nstep_q", "ppo", "sac", "td3", "tqc")
ENVIRONMENTS = 8  # of all workers together


@dataclass(frozen=True)
class Facts:
    """What is known of an environment before it is trained.

    Attributes:
        actions: kind of the policy's distribution: categorical, multi, gaussian or mixed.
        bounded: all continuous actions have bounds.
        features: size of an encoded observation.
        bytes: observations stay 8-bit up to the network.
        images: they go through convolutions.
        goals: it is goal-conditioned and has a `compute_reward`.
        policies: the parameter sharing that its agents' spaces allow.
        turns, mixed_strategies: see `Description`.
        largest: absolute value among a game's observations.
        length: the mean of the episodes of random play; 0 if none ended.
        horizon: steps of an episode that does not end early, if that is known.
        terminates: random play ended some episodes before the horizon.
        offset, scale: `Run.observation_offset` and `Run.observation_scale`.
        conflict: why two copies cannot be open at once; empty if nothing speaks against it.
        returns: of the episodes of random play.
        warnings: what went wrong in random play.
        waits: its steps spent most of their time waiting off the CPU.
        most_copies: in one process, where its family has a limit.
    """

    actions: str
    bounded: bool = True
    features: int = 1
    bytes: bool = False
    images: bool = False
    goals: bool = False
    agents: int = 1
    policies: str = "shared"
    two_players: bool = False
    horizon: int | None = None
    terminates: bool = False
    offset: tuple[float, ...] = ()
    scale: tuple[float, ...] = ()
    conflict: str = ""
    returns: tuple[float, ...] = ()
    warnings: tuple[str, ...] = ()
    most_copies: int | None = None
    turns: bool = False
    mixed_strategies: bool = False
    largest: float = 0.0
    length: float = 0.0
    waits: bool = False

    @property
    def game(self) -> bool:
        """Whether it is a game in turns, on either path."""
        return self.two_players or self.turns


def implied(asked: Options) -> tuple[str | None, str]:
    """The algorithm that the user's options name or imply, and why; None where they leave it open.

    An update rule or hyperparameters of A3C mean A3C: such values were chosen for it.
    """
    if asked.get("algorithm"):
        return asked["algorithm"], "as given"
    hyper = [name for name in asked if name.startswith("algo.")]
    of_a3c = {f"algo.{f.name}" for f in dataclasses.fields(hyperparameters("a3c"))}
    if others := [name for name in hyper if name not in of_a3c]:
        return "ppo", f"since {others[0]} is given"
    rule = [name for name in asked if name in ("update", "compress", "hierarchy.every") or name.startswith("rule.")]
    if named := rule or hyper:
        return "a3c", f"since {named[0]} is given without an algorithm (name ppo for the usual default)"
    return None, ""


def algorithms(facts: Facts, asked: Options) -> list[tuple[str, str]]:
    """Algorithms for an environment with the reason for each, the best first; the first that fits `asked` is used."""
    named, why = implied(asked)
    if named is not None:
        return [(named, why)]
    found = []
    if facts.goals and not facts.images and facts.actions == "categorical":
        found.append(("dqn", "with HER, for a goal-conditioned environment with discrete actions"))
    if facts.goals and not facts.images and facts.actions == "gaussian" and facts.bounded:
        found.append(("sac", "with HER, for a goal-conditioned environment with continuous actions"))
    if asked.get("exclusive"):
        found.append(("appo", "so that the only environment is not blocked by learning"))
    return [*found, ("ppo", "the default")]


def derive(algorithm: str, facts: Facts, asked: Options, own_torso: bool = False) -> Derived:
    """The options that lie under `asked`. An algorithm of the user's keeps its own hyperparameters."""
    if asked.get("hierarchy.every"):  # its subgoals are in raw units, and a trained low level must fit
        return {}, ["a hierarchical agent has the algorithm's own defaults"]
    steps = [_normalization(facts, asked, own_torso or "." in asked.get("net.torso", "")), _agents(facts, asked)]
    if algorithm in TUNED:
        steps += [_discount(facts, asked), _network(algorithm, facts, asked, own_torso)]
        if find_algorithm(algorithm).REPLAY:
            steps.append(_off_policy(algorithm, facts, asked))
        elif algorithm in ("ppo", "appo"):
            steps.append((_self_play if facts.game else _ppo)(algorithm, facts, asked))
        else:
            steps.append(_short_rollouts(algorithm, facts, asked))
    options = {name: value for found, _ in steps for name, value in found.items()}
    if facts.most_copies is not None:
        options["copies"] = min(options.get("copies", Run.copies), facts.most_copies)
    return options, [line for _, lines in steps for line in lines]


def _budget(asked: Options) -> int:
    return max(1, int(asked.get("total_steps", Run.total_steps)))


def _power_of_two(value: float, low: int, high: int) -> int:
    return int(min(high, max(low, 2 ** round(math.log2(max(value, 1))))))


def _normalization(facts: Facts, asked: Options, own_torso: bool) -> Derived:
    """Running statistics, so that nothing depends on units; not where the user's options are in the raw units."""
    if facts.game:
        return _game_units(facts, asked, own_torso)
    in_raw_units = {"reward_scale", "algo.lowest_reward", "algo.highest_reward"} & set(asked)
    observations = asked.get("normalize_observations", not (facts.bytes or own_torso))
    rewards = asked.get("normalize_rewards", not (in_raw_units or asked.get("algo.hindsight")))
    options: Options = {"normalize_observations": observations, "normalize_rewards": rewards, "unit_invariant": True}
    both = " and ".join(name for name, on in (("observations", observations), ("rewards", rewards)) if on)
    lines = [f"{both} are normalized, so their units do not matter"] if both else []
    if own_torso and not observations and not facts.bytes:
        lines.append("your torso gets observations as they are; normalize_observations standardizes them")
    # these read observations in the units of their space
    raw = asked.get("explore", "none") != "none" or asked.get("replay.demonstrations") or own_torso
    if facts.offset and not raw and (facts.scale or observations):
        options |= {"observation_offset": facts.offset, "observation_scale": facts.scale}
        what = (
            "scaled by their ranges in random play" if facts.scale else "centred in float64 where float32 would round"
        )
        lines.append(f"features are {what}")
    return options, lines


def _game_units(facts: Facts, asked: Options, own_torso: bool) -> Derived:
    """Fixed units where possible: statistics would amplify rare features, and move under a pool's opponents."""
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


def _agents(facts: Facts, asked: Options) -> Derived:
    if facts.agents == 1 or "policies" in asked:
        return {}, []
    how = "share one network" if facts.policies == "shared" else f"differ in their spaces: policies {facts.policies}"
    return {"policies": facts.policies}, [f"{facts.agents} agents {how}"]


def _discount(facts: Facts, asked: Options) -> Derived:
    """gamma = 1 - 2 / horizon within [0.98, 0.995].

    With continuous actions it is at most 0.99, and 0.98 where no episode ends early: then no failure lies far ahead.
    """
    if facts.mixed_strategies:
        gamma, why = 1.0, "a discount would change the game's equilibria"
    elif facts.horizon is None or facts.game:
        gamma, why = 0.99, "episodes vary in length"
    else:
        most = 0.995 if facts.actions != "gaussian" else 0.99 if facts.terminates else 0.98
        gamma = round(min(most, max(0.98, 1 - 2 / facts.horizon)), 3)
        why = f"episodes of {'up to ' if facts.terminates else ''}{facts.horizon:,} steps"
    return {"algo.gamma": gamma}, [] if "algo.gamma" in asked else [f"gamma {gamma}: {why}"]


def _network(algorithm: str, facts: Facts, asked: Options, own_torso: bool) -> Derived:
    options: Options = {}
    if not (facts.images or own_torso) and asked.get("net.torso", "mlp") in ("auto", "mlp"):
        wide = 128 if find_algorithm(algorithm).REPLAY or facts.features > 12 or facts.game else 64
        # tanh where ReLU is unreliable: with few updates (a constant observation leaves its units at 0), and for
        # continuous actions that must avoid a termination
        balances = algorithm in ("ppo", "appo") and facts.actions == "gaussian" and facts.terminates
        smooth = balances or algorithm in ("a3c", "impala")
        options |= {"net.hidden": (wide, wide), "net.activation": "tanh" if smooth else "relu"}
    if facts.actions in ("gaussian", "mixed") and not find_algorithm(algorithm).critics:
        options["net.log_std"] = -0.7
    return options, []


def reference_workers(asked: Options) -> int:
    """The workers that a configuration is derived for: the user's if the shape of their rollouts is given too."""
    workers = asked.get("workers")
    shaped = {"copies", "algo.rollout_steps"} & set(asked)
    return workers if shaped and isinstance(workers, int) and workers > 0 else REFERENCE


def _batch(asked: Options, images: bool = False) -> int:
    """It grows with the budget. 15/16 of a power of two divides among 3, 5, 6, 10 and 12 workers, too."""
    return (1024 if images else _power_of_two(3 * math.sqrt(_budget(asked)), 512, 8192)) // 16 * 15


def _ppo(algorithm: str, facts: Facts, asked: Options) -> Derived:
    """For the reference number of workers; `batch.Division` keeps the updates with another."""
    budget, batch, workers = _budget(asked), _batch(asked, facts.images), reference_workers(asked)
    copies = max(
        1, asked.get("copies", min(facts.most_copies or ENVIRONMENTS, ENVIRONMENTS // workers // facts.agents))
    )
    rows = copies * facts.agents
    steps = max(1, asked.get("algo.rollout_steps", max(15, -(-batch // (workers * rows)))))
    minibatch = max(min(240, batch // 4), batch // 8)
    short = (facts.horizon or math.inf) <= 200
    gae_lambda = 0.95 if facts.images or (facts.horizon and facts.terminates and not short) else 0.8 if short else 0.9
    rate = 0.8 if facts.actions == "gaussian" else 1.3
    update = asked.get("update", "sync" if algorithm == "ppo" else "lock")
    meet = workers if update == "sync" else 1  # their minibatches are then one
    options: Options = {
        "update": update,
        "copies": copies,
        "algo.rollout_steps": steps,
        "algo.minibatches": max(1, min(steps * rows * meet // minibatch, steps * rows * meet // 30)),
        "algo.epochs": 4 if facts.images else 10,
        "algo.learning_rate": 5e-4 if facts.images else float(f"{min(3e-3, rate / math.sqrt(budget)):.1g}"),
        "algo.gae_lambda": gae_lambda,
        "algo.entropy": 0.0 if facts.actions == "gaussian" else 0.01,
    }
    used = options | asked
    line = (
        f"{used['algo.epochs']} epochs, learning rate {used['algo.learning_rate']:g}: for a budget of {budget:,} steps"
    )
    return options, [line]


def _self_play(algorithm: str, facts: Facts, asked: Options) -> Derived:
    """PPO in a game: many games at once, as a move is cheap, and entropy, or both sides settle on one game."""
    workers = reference_workers(asked)
    copies = max(1, asked.get("copies", _batch(asked) // (workers * 30)))
    options, _ = _ppo(algorithm, replace(facts, agents=1), {**asked, "copies": copies, "workers": workers})
    options |= {"algo.epochs": 4, "algo.gae_lambda": 0.9}
    lines = [f"self-play in {workers * copies} games: for a budget of {_budget(asked):,} moves"]
    if facts.mixed_strategies:
        # the entropy stays: as it decays to 0, the policy becomes exploitable again
        options |= {"algo.minibatches": 4, "algo.normalize_over": "rollout", "algo.entropy": 0.1, "algo.magnet": 0.2}
        lines.append("magnetic mirror descent (algo.magnet), as information is hidden; its policy is sampled")
    else:  # beside advantages in units of the result, entropy counts most where no move matters
        entropy = float(f"{min(0.2, 2 / (facts.length or 200)):.1g}")
        options |= {
            "algo.minibatches": 8, "algo.learning_rate": 2e-3, "algo.normalize_advantages": False,
            "algo.entropy": entropy,
        }  # fmt: skip
        lines.append(f"entropy {entropy:g}: random games have about {facts.length or 200:.0f} moves")
    return options, lines


def _short_rollouts(algorithm: str, facts: Facts, asked: Options) -> Derived:
    """A3C, IMPALA and n-step Q-learning: one update for each rollout."""
    if facts.game and algorithm != "nstep_q":
        return {"algo.learning_rate": 1e-3, "algo.entropy": 0.1}, []
    if facts.images or facts.two_players:
        return {}, []
    options: Options = {"algo.learning_rate": 2e-3}
    if algorithm == "nstep_q":
        options["algo.explore_steps"] = min(20_000, _budget(asked) // 5)
    elif not asked.get("algo.hindsight"):
        options["algo.gae_lambda" if algorithm == "a3c" else "algo.trace_lambda"] = 0.9
    return options, []


def _off_policy(algorithm: str, facts: Facts, asked: Options) -> Derived:
    """Fewer updates for each step as the budget grows; rewards are normalized, so they are about 0.1 in size."""
    budget = _budget(asked)
    recurrent = asked.get("net.core", "none") != "none"
    her = facts.goals and asked.get("replay.hindsight") != "none" and not recurrent and asked.get("algo.n_step", 1) == 1
    options: Options = {"replay.hindsight": "auto"} if her else {}
    if not facts.images and not facts.two_players:
        options |= {"algo.learning_rate": 1e-3, "replay.batch": 128}
    if algorithm != "dqn":
        if asked.get("normalize_rewards", True) and "reward_scale" not in asked and algorithm != "td3":
            options["algo.initial_temperature"] = 0.05
        return options, []
    options |= {"algo.explore_steps": min(100_000, budget // 5), "algo.n_step": 1 if her else 3}
    if ("replay.hindsight" in asked and asked["replay.hindsight"] != "none") or facts.two_players:
        options["algo.n_step"] = 1
    if not facts.images and not facts.two_players:
        options |= {
            "workers": 1, "replay.kind": "uniform", "replay.samples_per_insert": 16.0, "algo.huber": False,
            "algo.learning_rate_schedule": "linear", "algo.explore_end": 0.02,
        }  # fmt: skip
        if not {"algo.target_every", "algo.tau"} & set(asked):
            options |= {"algo.target_every": 1, "algo.tau": 0.02}
        if {"replay.alpha", "replay.beta"} & set(asked):
            del options["replay.kind"]
    return options, []
