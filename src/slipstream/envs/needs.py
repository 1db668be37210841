"""The abilities that each feature needs of a batch of environments, and the refusal where one is missing."""

from __future__ import annotations

from typing import NamedTuple

from slipstream.envs.core.abilities import Abilities
from slipstream.errors import ConfigError


class Need(NamedTuple):
    """The fields of `Abilities` that must all be true for a feature, and what the user can do otherwise."""

    abilities: tuple[str, ...]
    remedy: str = "leave the option out"


WRAPPER = Need(("takes_wrappers",))  # of any option that wraps each copy, and has no entry
NEEDS = {
    "metrics": Need(("single_agent", "takes_transforms")),  # and `constraints`
    "metric functions": Need(("single_agent", "takes_wrappers"), "report the number in info"),
    "robust": Need(("single_agent", "takes_transforms")),  # and the stress test
    "robust env_kwargs": Need(("single_agent", "takes_wrappers"), "vary that argument in the environment's reset"),
    "scenarios": Need(("single_agent", "takes_wrappers")),
    "time_limit": Need(("takes_wrappers",), "set it to 0, and give the environment's own limit in env_kwargs"),
    "max_rows": Need(("exposes_copies",), "pad the observations in the environment"),
    "base": Need(("takes_transforms",)),
    "autoreset": Need(("single_agent", "seeds_each_copy")),
    "algo.group_size": Need(("single_agent", "seeds_each_copy"), "use 1"),
    "action_masks": Need(("single_agent",), "leave the option out, as the masks are the legal moves"),
    "privileged": Need(("single_agent", "takes_encoder"), "give net.critic central"),
    "explore": Need(("single_agent",), "use none"),
    "replay.demonstrations": Need(("single_agent",)),
    "traced episodes": Need(("single_agent",)),
    "controller": Need(("single_agent",), "among several it can be the opponent of a match, if teams compete"),
    "self_play": Need(("takes_turns",)),
    "policies": Need(("multi_agent",)),
    "agent_id": Need(("multi_agent",)),
    "net.critic": Need(("multi_agent",), "for one agent, name the critic's own entries with privileged"),
    "small policy": Need(("single_agent",), "use ppo"),
    "search": Need(("single_agent", "takes_encoder"), "use ppo"),
    "learned model": Need(("single_agent", "seeds_each_copy"), "use ppo"),
}
PURPOSES = {
    "single_agent": "a single agent",
    "multi_agent": "multi-agent environments (pettingzoo:...)",
    "takes_turns": "games in turns",
    "seeds_each_copy": "environments that are reset one by one with a seed",
    "exposes_copies": "environments that are made one by one",
    "takes_wrappers": "Gymnasium environments that it can wrap one by one",
    "takes_transforms": "Gymnasium environments, batched simulators in Python and pure functions in JAX",
    "takes_encoder": "environments that Slipstream makes itself",
}
OF_SINGLES = ("seeds_each_copy", "exposes_copies", "takes_wrappers", "takes_transforms")


def find_missing_ability(abilities: Abilities, feature: str) -> str | None:
    """Name the first ability that a feature needs and a batch lacks."""
    return next((name for name in NEEDS.get(feature, WRAPPER).abilities if not getattr(abilities, name)), None)


def require_abilities(
    abilities: Abilities, env: str, feature: str, option: str = "", value: object = "", cause: str = ""
) -> None:
    """Raise ConfigError unless a batch can serve a feature.

    `option` is the user's, if that has another name. `cause` is an option that has made a team of a single agent.
    """
    missing = find_missing_ability(abilities, feature)
    if missing is None:
        return
    remedy = NEEDS.get(feature, WRAPPER).remedy
    if abilities.two_players:
        kind = "is a board game, in which both players share one network"
    elif abilities.multi_agent and cause:
        kind = f"with {cause} has several agents"
        remedy = "give only one of these options"
    elif abilities.multi_agent:
        kind = "has several agents"
    elif abilities.vectorized and missing in OF_SINGLES:
        kind = "steps its copies as one batch"
        remedy += ", or give a class or function that makes a single environment"
    else:
        kind = "has one agent" if missing in ("multi_agent", "takes_turns") else "is of another kind"
    given = f"{option or feature}: {value}".rstrip()
    raise ConfigError(f"{given} is for {PURPOSES[missing]}, and {env} {kind}; {remedy}")
