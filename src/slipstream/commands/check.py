"""`slipstream check` and `ss.check_env`: what is wrong with an environment, and what training would make of it."""

from __future__ import annotations

import re
import sys
import traceback
import warnings
from collections.abc import Iterator
from contextlib import closing, redirect_stdout
from dataclasses import asdict, dataclass, field
from typing import Any

import gymnasium as gym
import numpy as np

from slipstream.commands.json_output import put
from slipstream.config.checks import check_run
from slipstream.config.defaults import Facts
from slipstream.config.files import run_to_dict
from slipstream.config.run import Run, UserObjects
from slipstream.config.seeding import Role, seeds
from slipstream.config.values import Json
from slipstream.envs import random_play, registry
from slipstream.envs.core.spaces import bounded, leaves
from slipstream.envs.core.sync_vector import Copies
from slipstream.envs.random_play import RandomPlay
from slipstream.errors import ConfigError, SlipstreamError
from slipstream.training.assembly.environment import request
from slipstream.training.session import probe
from slipstream.training.session.configure import configure, request_of
from slipstream.training.session.precision import with_precision

SECONDS = 2.0  # of the random play that the figures are of
SLOW = 500  # steps/s below which the environment is the bottleneck
CONVENTIONS = (  # warnings of Gymnasium's checker that normalization makes needless, or that this check repeats
    "recommend using a symmetric", "value is -infinity", "value is infinity", "not having a spec",
    "is different from the unwrapped", "not within the observation space", "expecting a numpy array",
    "expecting numpy array dtype", "Casting input x", "eterministic", "is a NaN value", "is an inf value",
    "No render fps was declared", "super().reset(seed=seed)",
)  # fmt: skip
USAGE = """usage: slipstream check ENV [options]

Check an environment in seconds, without training it: Gymnasium's checker, values outside their space, NaN, seeding,
state that copies share, ranges, episode lengths, the return of random play, speed, and the configuration that
`slipstream train` would use. It takes the options of `slipstream train`, such as --env-kwargs, --total-steps and
--json; with --workers 1 --copies 1 the environment is never open twice. The exit code is 1 if there is an error.
"""


@dataclass(frozen=True)
class Problem:
    """Something wrong with an environment; `severity` is `error` where training would fail or be wrong."""

    severity: str
    text: str
    remedy: str


@dataclass
class EnvCheck:
    """What `check_env` found; `print` shows it.

    Attributes:
        problems: errors first, then warnings.
        measured: figures of random play.
        reasons: how `train` would choose its configuration, in words.
        config: that configuration; empty where the environment cannot be trained.
    """

    env: str
    problems: list[Problem] = field(default_factory=list)
    measured: Json = field(default_factory=dict)
    reasons: list[str] = field(default_factory=list)
    config: Json = field(default_factory=dict)

    @property
    def ok(self) -> bool:
        """Whether there is no error; there may be warnings."""
        return all(problem.severity != "error" for problem in self.problems)

    def to_dict(self) -> Json:
        """As a JSON-compatible dict."""
        return {"ok": self.ok, **asdict(self)}

    def __str__(self) -> str:
        count = len(self.problems)
        lines = [f"{self.env}: {count or 'no'} problem{'' if count == 1 else 's'}"]
        lines += [f"  {p.severity}: {p.text}\n    remedy: {p.remedy}" for p in self.problems]
        return "\n".join(
            [*lines, *(["", *_figures(self.measured)] if self.measured else []), "", *self.reasons]
        ).strip()


def check_env(env: object, *, preset: bool = True, options: Run | None = None, **settings: object) -> EnvCheck:
    """Check an environment without training it; it is made and stepped in this process.

    Args:
        env: anything that `train` takes.
        preset, options, **settings: as of `train`, such as `env_kwargs` and `total_steps`. With `workers=1, copies=1`
            the environment is never open twice.

    Raises:
        ConfigError: there is no such environment or option. What is wrong with the environment is in the result.
    """
    name, objects = request_of(env, None, settings, options)
    outcome, examined = EnvCheck(name), list[Facts]()

    def examine(run: Run, objects: UserObjects) -> Facts:
        try:
            examined.append(_examine(run, objects, outcome))
        except SlipstreamError as e:
            outcome.problems.append(_unusable(e.__cause__ if not isinstance(e, ConfigError) and e.__cause__ else e))
            raise _Unusable from e
        except Exception as e:
            outcome.problems.append(_unusable(e))
            raise _Unusable from e
        return examined[0]

    try:
        with redirect_stdout(sys.stderr):
            made = configure(name, objects, settings, preset=preset, base=options, examine=examine)
            if not examined:
                examine(made.run, objects)
            made = with_precision(made, objects, None)
    except _Unusable:
        pass
    else:
        run = check_run(made.run)
        source = "the given configuration" if options is not None else f"the preset of {run.env}"
        outcome.config = run_to_dict(run)
        derived = any("derived" in line for line in made.reasons)
        outcome.reasons = [*([] if derived else [f"configuration: {run.algorithm}, from {source}"]), *made.reasons]
        outcome.reasons += made.shape
    outcome.problems.sort(key=lambda problem: problem.severity != "error")
    return outcome


class _Unusable(Exception):
    """The environment cannot be created or stepped; the cause is already listed as a problem."""


def _unusable(error: BaseException) -> Problem:
    if isinstance(error, SlipstreamError):
        text, _, remedy = str(error).removeprefix("env: ").partition("; ")
        return Problem("error", text, remedy or "correct the environment, or the space that it declares")
    frame = traceback.extract_tb(error.__traceback__)[-1]
    text = f"{frame.name} raised {type(error).__name__}: {error} ({frame.filename}, line {frame.lineno})"
    return Problem("error", text, "correct it there; the other checks need an environment that runs")


def _examine(run: Run, objects: UserObjects, found: EnvCheck) -> Facts:
    """Run every check, with one environment at a time except for the test of shared state."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # Gymnasium's passive checker repeats its full checker
        run, env = probe.opened(run, objects)
        with closing(env):
            relabels, played = probe.relabels(env), probe.play(run, objects, env)
            rng = np.random.default_rng(seeds(run, Role.EVALUATION, 6))
            longer = _longer(env, played, rng)
        found.measured = _measured(longer)
        found.problems += _of_play(longer, relabels)
        independence = probe.independence(run, objects) if not longer.failures else None
        if independence is not None:
            found.problems += _of_independence(independence)
            found.measured["seed_repeats_episode"] = independence.repeats
    if (
        longer.description.team is None
        and not longer.description.two_players
        and registry.family_of(objects.env or run.env).wraps
    ):
        found.problems += _of_gymnasium(run, objects)
    return probe.facts_of(run, played, relabels, independence.conflict if independence else "")


def _longer(env: Any, played: RandomPlay, rng: np.random.Generator) -> RandomPlay:
    """More random play than a small budget allows the run itself."""
    if played.description.team is None:
        env.encoder = played.description.encoder
    return random_play.play(env, 10_000, 100, rng, lambda found: found.seconds > SECONDS)


def _measured(played: RandomPlay) -> Json:
    def spread(values: Any) -> dict[str, float] | None:
        finite = np.asarray(values, np.float64)[np.isfinite(values)]
        figures = {"mean": np.mean, "std": np.std, "min": np.min, "max": np.max}
        return {name: float(of(finite)) for name, of in figures.items()} if finite.size else None  # type: ignore[operator]

    d = played.description
    return {
        "observation_space": str(d.observation_space), "action_space": str(d.action_space), "agents": d.agents,
        "action_masks": played.masks, "steps": played.steps, "episodes": len(played.returns),
        "steps_per_second": played.steps / max(played.seconds, 1e-9),
        "observations": {f.name: {"min": f.low.tolist(), "max": f.high.tolist()} for f in played.features},
        "reward": spread(played.rewards), "length": spread(played.lengths), "return": spread(played.returns),
    }  # fmt: skip


def _figures(m: Json) -> list[str]:
    def ranges(seen: dict[str, list[float]]) -> str:
        each = [f"{low:.4g} to {high:.4g}" for low, high in zip(seen["min"], seen["max"], strict=True)]
        overall = f"{np.fmin.reduce(seen['min']):.4g} to {np.fmax.reduce(seen['max']):.4g} in {len(each)} features"
        return ", ".join(each) if len(each) <= 8 else overall

    rows = {
        "observation space": m["observation_space"],
        "action space": m["action_space"] + (", with action masks" if m["action_masks"] else ""),
        **({"agents": str(m["agents"])} if m["agents"] > 1 else {}),
        "random play": f"{m['steps']:,} steps, {m['episodes']} episodes, {m['steps_per_second']:,.0f} steps/s",
        **{name: ranges(seen) for name, seen in m["observations"].items()},
        **{
            title: f"mean {s['mean']:.4g}, std {s['std']:.3g}, {s['min']:.4g} to {s['max']:.4g}"
            for title, name in (("reward", "reward"), ("episode length", "length"), ("episode return", "return"))
            if (s := m[name])
        },
    }
    if "seed_repeats_episode" in m:
        rows["seeding"] = f"the same seed gives {'the same' if m['seed_repeats_episode'] else 'another'} episode"
    return [f"{name:<{max(map(len, rows))}}  {text}" for name, text in rows.items()]


def _of_play(played: RandomPlay, relabels: bool) -> Iterator[Problem]:
    d, speed = played.description, played.steps / max(played.seconds, 1e-9)
    if played.raised:
        yield Problem("error", played.raised, "handle every action of the action space, or mask the invalid ones")
    if played.not_finite:
        yield Problem("error", played.not_finite, "return finite numbers; rollouts with NaN are not learned from")
    if unsaved := probe.unsaved_statistics(played):
        yield Problem("warning", *unsaved.split("; "))
    for text in filter(None, (feature.outside() for feature in played.features)):
        yield Problem("warning", text, "widen the observation space, or clip the observation")
    if not played.returns:
        text = f"no episode ended in {played.steps:,} steps"
        yield Problem("warning", text, "if none ever does, give time_limit, or return truncated=True")
    elif len(played.returns) > 1 and not any(played.rewards):
        text = f"all {len(played.rewards):,} rewards of random play were 0"
        yield Problem("warning", text, "check the reward; if it is sparse, try explore=counts or rnd, or shape it")
    elif len(set(played.returns)) == 1 and len(played.returns) > 1 and not (d.two_players or d.turns):
        text = f"every episode of random play had the return {played.returns[0]:g}"
        yield Problem("warning", text, "check that actions matter; for sparse rewards try explore=counts or rnd")
    if any(isinstance(leaf, gym.spaces.Box) and not bounded(leaf).all() for leaf in leaves(d.action_space)):
        text = "continuous actions have no bounds, so the policy starts with actions of size 1"
        yield Problem("warning", text, "declare the real range in the action space; SAC, TD3 and TQC need it")
    if d.relabels and not relabels:
        text = "observations have goals, but there is no compute_reward, so HER cannot be used"
        yield Problem("warning", text, "add compute_reward(achieved_goal, desired_goal, info)")
    if speed < SLOW:
        text = f"at {speed:,.0f} steps/s, 100,000 steps of one environment take {1e5 / max(speed, 1e-3) / 60:,.0f} min"
        yield Problem("warning", text, "give a small total_steps, to which the defaults adapt, or more workers")


def _of_independence(found: random_play.Independence) -> Iterator[Problem]:
    if found.conflict:
        remedy = "keep state in instance attributes, use env_index for ports and files, or give workers=1, copies=1"
        yield Problem("error", found.conflict, remedy)
    seeding = "call super().reset(seed=seed) in reset, and take every random number from self.np_random"
    if not found.repeats:
        text = "the same seed and actions gave another episode, so runs cannot be replayed bit for bit"
        yield Problem("warning", text, seeding)
    elif found.global_generator:
        yield Problem(
            "warning", "it uses a global random generator, which all environments in a process share", seeding
        )


def _of_gymnasium(run: Run, objects: UserObjects) -> Iterator[Problem]:
    """What `gymnasium.utils.env_checker.check_env` raises or warns of, without rendering or opening a second copy."""
    from gymnasium.utils.env_checker import check_env as gymnasium_check

    asked = request(run, objects, 1, seeds(run, Role.EVALUATION, 7))
    rows = registry.make_single(asked)
    assert isinstance(rows, Copies)
    env = rows.envs[0]
    with closing(rows), warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        try:
            gymnasium_check(env, skip_render_check=True, skip_close_check=True)
            said = []
        except Exception as e:
            said = [str(e) or type(e).__name__]
    said += [str(w.message) for w in caught if issubclass(w.category, UserWarning)]
    texts = dict.fromkeys(re.sub(r"\x1b\[\d+m|WARN: ", "", text) for text in said)
    for text in (text for text in texts if not any(known in text for known in CONVENTIONS)):
        yield Problem("warning", f"Gymnasium's checker: {text}", "follow Gymnasium's API for custom environments")


def command(arguments: list[str]) -> int:
    """`slipstream check ENV`; returns the exit code."""
    from slipstream.commands.train_options import asked_for

    if not arguments or {"-h", "--help"} & set(arguments):
        print(USAGE, end="", file=sys.stdout if arguments else sys.stderr)
        return 0 if arguments else 2
    asked = asked_for(arguments, "slipstream check")
    outcome = check_env(asked.env, preset=asked.preset, options=asked.base, **asked.settings)
    if asked.parsed.json:
        put(outcome.to_dict())
    else:
        print(outcome)
    return 0 if outcome.ok else 1
