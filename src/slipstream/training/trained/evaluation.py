"""Evaluation of a trained policy over whole episodes, on environments of its own."""

from __future__ import annotations

import functools
import json
import os
import sys
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from dataclasses import asdict, dataclass, field, replace
from numbers import Integral
from pathlib import Path
from typing import Any, ParamSpec
from zlib import crc32

import numpy as np

from slipstream.config.files import run_from_dict
from slipstream.config.machine import one_thread
from slipstream.config.run import Run, UserObjects
from slipstream.config.values import Json
from slipstream.envs import registry
from slipstream.envs.core import instances
from slipstream.envs.description import Description
from slipstream.envs.multi_agent.rows import Agents
from slipstream.errors import ConfigError, brief
from slipstream.experience.replay_buffer.demonstrations import Episodes
from slipstream.rollout import Array
from slipstream.store import checkpoint, policy_file
from slipstream.training.assembly.user_objects import environment_given, with_arguments
from slipstream.training.trained import baselines as traffic_baselines
from slipstream.training.trained.loading import load as load
from slipstream.training.trained.policy import Policy as Policy
from slipstream.training.trained.policy import opened
from slipstream.watch.iqm import bootstrap, iqm
from slipstream.watch.wrong_behaviour import below_sampled


@dataclass(frozen=True)
class Evaluation:
    """The undiscounted returns of whole episodes.

    Attributes:
        iqm: interquartile mean; `iqm_low`, `iqm_high` its 95 % bootstrap interval.
        agents: multi-agent: each agent's mean return; `returns` are their sums, in games the first player's.
        cut: episodes truncated at the step limit, which count with their return so far.
        success_rate: the fraction of episodes with `is_success` in `info`; None if the environment has no such key.
        baselines: traffic, if asked for: delay, speed, collisions and so on of the policy and of each baseline.
        loops: episodes that did not terminate, and in which most observations repeated earlier ones.
        warning: says so if the deterministic policy is far below the sampled one of training; else empty.
        infos: the last `info` of each episode, as JSON holds it, in the order of `returns`; empty for one that was cut.
    """

    run: str
    checkpoint: str
    steps: int
    episodes: int
    mean: float
    std: float
    iqm: float
    iqm_low: float
    iqm_high: float
    minimum: float
    maximum: float
    length: float
    deterministic: bool
    cut: int
    returns: list[float]
    agents: dict[str, float]
    success_rate: float | None = None
    baselines: dict[str, dict[str, float]] = field(default_factory=dict)
    loops: int = 0
    warning: str = ""
    infos: list[Json] = field(default_factory=list, repr=False)

    def to_dict(self) -> Json:
        """As a JSON-compatible dict."""
        return asdict(self)


Arguments = ParamSpec("Arguments")


def _env_may_come_second(function: Callable[Arguments, Evaluation]) -> Callable[Arguments, Evaluation]:
    """Accept `evaluate(policy, env, episodes=10)`, the order of other libraries."""

    @functools.wraps(function)
    def call(*args: Any, **kwargs: Any) -> Evaluation:
        if len(args) == 2 and "episodes" in kwargs and "env" not in kwargs:
            kwargs, args = kwargs | {"env": args[1]}, args[:1]
        return function(*args, **kwargs)

    return call


@_env_may_come_second
def evaluate(
    run: str | os.PathLike[str] | Policy, episodes: Any = None, *, deterministic: bool | None = None, copies: int = 16,
    seed: int | None = None, max_episode_steps: int = 100_000, env: Any = None,
    torso: Callable[..., Any] | None = None, save: str | os.PathLike[str] | None = None,
    env_kwargs: dict[str, Any] | None = None, baselines: bool = False,
) -> Evaluation:  # fmt: skip
    """Evaluate a run's latest policy, or a loaded one, in fresh environments.

    Every environment plays the same number of episodes, so long ones are not under-represented. Normalization is frozen
    and returns are raw.

    Args:
        run: a run directory, a checkpoint in it, the result of `train`, or a `Policy`.
        episodes: 100 by default; 5 for traffic. An environment here is taken as `env`.
        deterministic: take the deterministic action, else a sample; default: sample only in games of hidden
            information.
        copies: parallel environments; an environment that exists once has one.
        seed: of the episodes; default: the run's.
        max_episode_steps: truncates an episode.
        env: replaces the run's environment; anything that `train` takes.
        torso: the torso's factory, for a run trained with a callable.
        save: a file for the episodes, as demonstrations (`replay.demonstrations`).
        env_kwargs: arguments that override the run's, such as test data.
        baselines: traffic: also simulate the same episodes with the untrained policy and with SUMO's controllers.

    Raises:
        ConfigError: no policy there, an environment with other spaces, no episodes, or they cannot be saved.
    """
    if env is None and (isinstance(episodes, str) or callable(episodes) or instances.is_instance(episodes)):
        env, episodes = episodes, None
    for name, value in (("episodes", 1 if episodes is None else episodes), ("copies", copies)):
        if not isinstance(value, Integral):
            raise ConfigError(f"{name}: {brief(value)} is not int")
        if int(value) < 1:
            raise ConfigError(f"{name}: {value} is too small; the minimum is 1")
    if isinstance(run, Policy):
        policy, place = run, checkpoint.home(run.checkpoint)
        objects = replace(run.objects, arguments=dict(run.objects.arguments))
        if env is not None:
            objects.env = environment_given(env, borrow=bool(run.run.exclusive))
        options = with_arguments(run.run, objects, place, env_kwargs)
    else:
        policy, place = load(run, env=env, torso=torso, env_kwargs=env_kwargs), Path(run)
        options, objects = policy.run, policy.objects
    episodes = int(episodes or registry.family_of(objects.env or options.env).episodes)
    options = options if seed is None else run_from_dict({"seed": seed}, options)
    with one_thread(needs_torch=not policy.compiled):
        evaluation = measure(
            policy,
            options,
            episodes,
            deterministic=deterministic,
            copies=copies,
            max_episode_steps=max_episode_steps,
            run=str(place),
            save=save,
            objects=objects,
            baselines=baselines,
            outputs=None if policy.file else checkpoint.home(place) / "outputs" / "evaluation",
        )
    if (
        env is None
        and not env_kwargs
        and (warning := against_training(evaluation, policy.run, policy.description, policy.training_returns))
    ):
        print(f"warning: {warning}", file=sys.stderr)
        return replace(evaluation, warning=warning)
    return evaluation


def against_training(evaluation: Evaluation, run: Run, env: Description, returns: Sequence[float]) -> str | None:
    """The warning of a deterministic evaluation that is far below the `returns` of training, if they are comparable."""
    if (
        not evaluation.deterministic
        or run.time_limit
        or env.turns
        or env.two_players
        or evaluation.cut > evaluation.loops
    ):
        return None
    return below_sampled(evaluation.returns, returns, evaluation.loops)


def measure(
    policy: Policy, options: Run, episodes: int, deterministic: bool | None = None, copies: int = 16,
    max_episode_steps: int = 100_000, run: str = "", save: str | os.PathLike[str] | None = None, *,
    objects: UserObjects | None = None, baselines: bool = False, outputs: Path | None = None,
) -> Evaluation:  # fmt: skip
    """As `evaluate`, of a policy that is loaded, in the environment of `options` and `objects`."""
    copies = max(1, min(copies, episodes))
    deterministic = policy.deterministic if deterministic is None else deterministic
    objects, simulated = objects or policy.objects, []
    if baselines:
        traffic_baselines.check(options, objects)
    rows: Any = opened(policy, options, objects, copies, outputs)

    def note() -> None:
        if baselines:
            simulated.append((rows.seeds[0], rows.figures))

    how = policy, rows, episodes, deterministic, max_episode_steps
    with closing(rows):
        kept = None if save is None else _episodes(rows, options.env, Path(save))
        if isinstance(rows, Agents):
            returns, lengths, cut, agents, succeeded, loops, infos = _together(policy, rows, *how[2:], note)
        else:
            returns, lengths, cut, agents, succeeded, loops, infos = _play(*how, kept)
    if kept is not None and save is not None:
        kept.restore_units(policy.description.encoder)
        kept.save(Path(save))
    policy.reset()
    low, high = bootstrap(returns)
    return Evaluation(
        run=run,
        checkpoint=policy.checkpoint.name,
        steps=policy.steps,
        episodes=len(returns),
        mean=float(returns.mean()),
        std=float(returns.std()),
        iqm=float(iqm(returns)),
        iqm_low=float(low),
        iqm_high=float(high),
        minimum=float(returns.min()),
        maximum=float(returns.max()),
        length=float(lengths.mean()),
        deterministic=deterministic,
        cut=cut,
        returns=[float(r) for r in returns],
        agents=agents,
        success_rate=succeeded,
        loops=loops,
        infos=infos,
        baselines=traffic_baselines.compare(policy, options, objects, simulated, deterministic) if baselines else {},
    )


def _episodes(rows: Any, env: str, file: Path) -> Episodes:
    """The recorder of an evaluation's episodes; invalid requests are rejected before playing."""
    if isinstance(rows, Agents) or hasattr(rows, "player"):
        raise ConfigError(f"save: episodes of one agent can be saved, {env} has several")
    if file.suffix != ".npz":
        raise ConfigError(f"save: {file} must end in .npz")
    if not file.parent.is_dir():
        raise ConfigError(f"save: there is no directory {file.parent}")
    return Episodes(rows.copies)


def keep(run: str | os.PathLike[str], evaluation: Evaluation) -> None:
    """Leave an evaluation in the run's directory, where its page finds it; on a full disk the one before stays."""
    if policy_file.is_policy_file(Path(run)):  # it has no directory
        return
    with suppress(OSError):
        file = checkpoint.home(Path(run)) / "evaluation.json"
        checkpoint.write_file(file, json.dumps(evaluation.to_dict(), indent=1).encode())


# returns, lengths, episodes cut, the mean of each agent, the fraction that succeeded, loops, last infos
Played = tuple[Array, Array, int, dict[str, float], float | None, int, list[Json]]


def _quota(episodes: int, copies: int) -> Array:
    """How many episodes each environment plays: as many as the others, so that long ones are not under-represented."""
    quota = np.full(copies, episodes // copies)
    quota[: episodes % copies] += 1
    return quota


def _play(
    policy: Policy, env: Any, episodes: int, deterministic: bool, limit: int, kept: Episodes | None = None
) -> Played:
    quota = _quota(episodes, env.copies)
    totals, lengths = np.zeros(env.copies), np.zeros(env.copies, int)
    done: list[tuple[float, int]] = []
    succeeded: list[float] = []
    infos: list[Json] = []
    cut, loops, seen = 0, 0, [set[int]() for _ in range(env.copies)]  # checksums of each episode's observations
    policy.reset()
    obs, mask = env.reset()
    while quota.any():
        side = 1 - 2 * env.player if hasattr(env, "player") else 1  # of a game, the return is player 0's
        action = policy.choose(obs, deterministic, mask)
        for row in np.flatnonzero(quota).tolist() if deterministic else ():
            seen[row].add(crc32(obs[row].tobytes()))
        step = env.step(action)
        totals += side * step.reward * step.valid
        lengths += step.valid
        over = lengths >= limit
        if kept is not None:
            kept.add(obs, env.decoder.decode(action), step, quota > 0, over)
        obs, mask = step.obs, step.mask
        ended = step.terminated | step.truncated
        if step.lost is not None:  # a lost life ends no game
            ended &= ~step.lost
        for b in np.flatnonzero(ended | over):
            if quota[b]:
                done.append((float(totals[b]), int(lengths[b])))
                infos.append((step.last_infos or {}).get(int(b), {}))
                quota[b] -= 1
                cut += bool(over[b])
                loops += bool(not step.terminated[b] and 0 < len(seen[b]) < lengths[b] / 2)
                if step.success is not None and step.success[b] == step.success[b]:
                    succeeded.append(float(step.success[b]))
            if over[b]:
                env.replace(int(b))
            totals[b], lengths[b], seen[b] = 0.0, 0, set()
        for b in np.flatnonzero(step.starts):
            policy.reset(int(b))
    returns, steps = zip(*done, strict=True)
    return np.array(returns), np.array(steps), cut, {}, float(np.mean(succeeded)) if succeeded else None, loops, infos


def _together(
    policy: Policy, env: Agents, episodes: int, deterministic: bool, limit: int, ended: Callable[[], None]
) -> Played:
    """The same for multi-agent environments; `ended` is called after each whole episode."""
    quota, cut = _quota(episodes, env.copies), 0
    done: list[tuple[float, int]] = []
    infos: list[Json] = []
    each: dict[str, list[float]] = {name: [] for name in env.names}
    succeeded: list[float] = []
    policy.reset()
    obs, mask = env.reset()
    while quota.any():
        step = env.step(policy.choose(obs, deterministic, mask))
        obs, mask = step.obs, step.mask
        over = env.ages.max(1) >= limit
        for c in np.flatnonzero(env.ended | over):
            if quota[c]:
                whole, *agents = env.standing(int(c))
                done.append(whole[:2])
                if whole[3] == whole[3]:
                    succeeded.append(whole[3])
                for total, _, who, _ in agents:
                    each[env.names[who - 1]].append(total)
                infos.append((step.last_infos or {}).get(int(c), {}))
                quota[c] -= 1
                cut += not env.ended[c]
                if env.ended[c]:
                    ended()
            env.replace(int(c) * env.agents)
        for b in np.flatnonzero(step.starts):
            policy.reset(int(b))
    returns, steps = zip(*done, strict=True)
    means = {n: float(np.mean(r)) for n, r in each.items() if r}
    return np.array(returns), np.array(steps), cut, means, float(np.mean(succeeded)) if succeeded else None, 0, infos
