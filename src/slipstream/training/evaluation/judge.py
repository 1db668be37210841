"""Judges a finished run: measures its policy beside baselines, and decides whether it samples its actions."""

from __future__ import annotations

import json
import math
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import numpy as np

from slipstream.config.files import run_from_dict, write_file
from slipstream.config.machine import count_usable_cores
from slipstream.config.run import EXTERNAL, UserObjects
from slipstream.config.values import Json
from slipstream.envs import description
from slipstream.envs.controllers import import_controller, name_controller
from slipstream.errors import SlipstreamError, quote_shell_word
from slipstream.store import checkpoint
from slipstream.system.processes import START_SECONDS
from slipstream.training.assembly.architecture import is_value_based
from slipstream.training.evaluation import players, traces
from slipstream.training.evaluation.episodes import PlayedEpisode
from slipstream.training.evaluation.intervals import (
    Comparison,
    average_return,
    compare_paired,
    compare_unpaired,
    estimate_margin,
)
from slipstream.training.evaluation.survey import TEST_SEEDS, VALIDATION_SEEDS, Entrant, Survey
from slipstream.training.evaluation.trend import find_trend
from slipstream.training.evaluation.verdict import Verdict
from slipstream.training.trained.policy import exists_once

DETERMINISTIC, SAMPLED, CLONE = "deterministic", "sampled", "clone"
POLICY_EPISODES, BASELINE_EPISODES, VALIDATION_EPISODES = 100, 32, 1_000
FEW_EPISODES = 8
MAX_COPIES, MAX_PROCESSES = 16, 16
MAX_EPISODE_STEPS = 100_000
MIN_SECONDS = 0.3  # less would not even start the workers
MIN_SAMPLING_GAIN = 0.05  # of the larger return, for a policy to give up its deterministic actions
Played = dict[str, list[PlayedEpisode]]


@dataclass(frozen=True)
class Allowance:
    """The resources that a verdict may use.

    Attributes:
        seconds: the limit of wall time.
        refusal: why no fresh episode is to be played at all.
        validation: only the policy is measured, on other seeds than those of a verdict.
        max_steps: truncates an episode; 0: by what the time allows.
        cores: 0: all.
        episode_factor: multiplies the episodes of a verdict, where its time is reserved anyway.
        parallel_runs: like this one, whose environments were open at the same time.
    """

    seconds: float
    refusal: str = ""
    validation: bool = False
    max_steps: int = 0
    cores: int = 0
    parallel_runs: int = 1
    episode_factor: int = 1
    should_stop: Callable[[], bool] = lambda: False


class Judge:
    """Reads the newest checkpoint of a run, and changes none of its weights."""

    def __init__(self, directory: Path, objects: UserObjects, summary: Json, random_returns: Sequence[float] = ()):
        """`random_returns` are those of random play before training, if there was any."""
        self.directory, self.objects, self.summary, self.random_returns = directory, objects, summary, random_returns
        self.loaded = checkpoint.load_newest(directory)
        self.run = run_from_dict(self.loaded.state["config"])
        self.env = description.read_description(self.loaded.state["parts"])
        clone = directory / "checkpoints" / checkpoint.CLONE
        self.clone = checkpoint.read_policy(clone) if self.run.teacher and clone.exists() else None
        self.cloning_returns: dict[str, list[float]] = self.clone.state["cloning"] if self.clone else {}
        self.controller_name = f"the controller {name_controller(self.run.init)}"

    def pass_verdict(self, allowance: Allowance) -> Verdict:
        """Make the verdict, and leave it in the run's directory."""
        place, state = quote_shell_word(self.directory), self.loaded.state
        if self.env is not None and (self.env.two_players or self.env.turns):
            advice = f"`slipstream arena {place} random` rates it."
            verdict = Verdict(reason="the returns of self-play say nothing of its strength", advice=advice)
        elif not state["version"] and not self.run.init:
            reason = f"nothing was learned: the run ended after {state['steps']:,} steps, before its first update"
            verdict = Verdict(reason=reason, advice="Give it more time or more steps.")
        else:
            verdict = self._measure(allowance)
            verdict = replace(verdict, trend=find_trend(self.directory, float(np.std(state["returns"] or 0))))
            verdict = replace(verdict, advice=self._advise(verdict))
        with suppress(OSError):
            kept = verdict.to_dict() | {"version": self.loaded.state["version"]}
            write_file(self.directory / checkpoint.VERDICT_FILE, json.dumps(kept, indent=1).encode())
        return verdict

    def _measure(self, allowance: Allowance) -> Verdict:
        reason = self.find_refusal() or allowance.refusal
        if not reason and (survey := self._plan_survey(allowance)):
            try:
                played = survey.play(allowance.should_stop)
            except SlipstreamError as error:
                reason = f"its evaluation failed ({str(error).splitlines()[0]})"
            else:
                if DETERMINISTIC in played and math.isfinite(average_return(played[DETERMINISTIC])):
                    return self._judge_fresh_episodes(played, survey)
        return self._judge_training_episodes(reason or "that would have taken too much of the run's time")

    def find_refusal(self) -> str:
        """Say why the environment must not be stepped beyond training, if that is so."""
        if self.run.env == EXTERNAL or self.objects.stand_in is not None:
            return "only its own program can step the environment"
        if exists_once(self.run, self.objects):
            return "the environment exists once, and further steps could do harm"
        return "" if self.run.verdict else "the option verdict is off"

    def _list_entrants(self, validation: bool) -> dict[str, Entrant]:
        assert self.env is not None
        arrays = {name: self.loaded.arrays[name] for name in ("weights", "moments")}
        saved = checkpoint.SavedPolicy(self.loaded.path, self.loaded.state, arrays)
        episodes = VALIDATION_EPISODES if validation else POLICY_EPISODES
        entrants = {
            name: Entrant(players.StoredPolicy(self.run, self.objects, saved, name == DETERMINISTIC), episodes, True)
            for name in (DETERMINISTIC, SAMPLED)
        }
        if self.clone is not None:
            entrants[CLONE] = Entrant(players.StoredPolicy(self.run, self.objects, self.clone, True), episodes, True)
        if self.run.teacher == "controller" and not validation:
            with suppress(SlipstreamError):  # only the program that began the run may have it
                import_controller(controller := self.objects.controller or self.run.init)
                entrants[self.controller_name] = Entrant(partial(players.ControllerPlayer, controller), episodes, True)
        entrants[SAMPLED] = entrants.pop(SAMPLED)
        if self.run.teacher and is_value_based(self.run):  # its samples are epsilon-greedy
            del entrants[SAMPLED]
        if not validation and not self.run.init:  # random actions may harm what is being fine-tuned
            entrants[players.RANDOM_PLAY] = Entrant(players.Player, BASELINE_EPISODES)
            for name, action in players.list_constant_actions(self.env).items():
                entrants[name] = Entrant(partial(players.ConstantPlayer, action), BASELINE_EPISODES)
        return entrants

    def _plan_survey(self, allowance: Allowance) -> Survey | None:
        """Size the rounds by the cost of training's steps. No more environments are opened than training had."""
        run, lengths, summary = self.run, self.loaded.state["lengths"], self.summary
        if allowance.seconds < MIN_SECONDS or self.env is None:
            return None
        entrants = self._list_entrants(allowance.validation)
        processes = 1 if run.backend == "thread" else allowance.cores or count_usable_cores()
        processes = min(
            run.worker_count * allowance.parallel_runs, MAX_PROCESSES if run.waits else min(processes, MAX_PROCESSES)
        )
        affordable = allowance.seconds / max(1e-6, summary.get("step_seconds", 0.0) * self.env.agents)  # by a process
        usual = float(np.mean(lengths or 0))
        if affordable < usual:
            return None
        each = affordable / len(entrants) / 2
        copies = int(np.clip(each / usual if usual else 4 / processes, 1, min(run.copies, MAX_COPIES)))
        max_steps = min(MAX_EPISODE_STEPS, max(2 * max(lengths, default=1), int(each / copies)))
        return Survey(
            replace(run, env_kwargs=run.env_kwargs | run.evaluate_env_kwargs),
            self.objects,
            {name: replace(e, episodes=e.episodes * allowance.episode_factor) for name, e in entrants.items()},
            processes,
            copies,
            allowance.max_steps or max_steps,
            time.monotonic() + allowance.seconds + START_SECONDS * (run.backend == "process"),
            VALIDATION_SEEDS if allowance.validation else TEST_SEEDS,
        )

    def _judge_fresh_episodes(self, played: Played, survey: Survey) -> Verdict:
        assert self.env is not None
        played = {name: episodes for name, episodes in played.items() if math.isfinite(average_return(episodes))}
        samples = SAMPLED in played and _is_sampling_clearly_better(played[DETERMINISTIC], played[SAMPLED])
        own = played[SAMPLED if samples else DETERMINISTIC]
        if delivers_clone := CLONE in played and self._is_clone_better(compare_paired(own, played[CLONE], CLONE)):
            own, samples = played[CLONE], False
        returns = [episode.total for episode in own]
        baselines = [name for name in survey.entrants if name not in (DETERMINISTIC, SAMPLED, CLONE)]
        compared = {name: compare_paired(own, played[name], name) for name in baselines if name in played}
        if players.RANDOM_PLAY not in compared and self.random_returns and not self.run.time_limit:
            compared[players.RANDOM_PLAY] = compare_unpaired(returns, self.random_returns, players.RANDOM_PLAY)
        if self.controller_name not in compared and (earlier := self.cloning_returns.get("controller")):
            compared[self.controller_name] = compare_unpaired(returns, earlier, self.controller_name)
        unmeasured = tuple(name for name in baselines if name not in compared)
        constants = [compared.pop(name) for name in players.list_constant_actions(self.env) if name in compared]
        comparisons = (*compared.values(), *sorted(constants, key=lambda other: other.difference)[:1])
        reported = [*own, *(episode for other in comparisons for episode in played.get(other.name, ()))]
        plotted = {"policy": own} | {name: played[name] for name in [self.controller_name] if name in played}
        traces.keep_curves(self.directory, {name: traces.extract_curves(e, self.env) for name, e in plotted.items()})
        return replace(
            _summarize_returns(returns),
            fresh=True,
            delivers_clone=delivers_clone,
            deterministic=not samples,
            deterministic_mean=average_return(played[DETERMINISTIC]),
            sampled_mean=average_return(played[SAMPLED]) if SAMPLED in played else None,
            cut_at=survey.max_steps * any(episode.cut for episode in reported),
            comparisons=comparisons,
            unmeasured=unmeasured,
        )

    def _is_clone_better(self, fresh: Comparison) -> bool:
        """Tell whether the clone is better. If few fresh episodes decide, those of training and cloning must agree."""
        of_training, of_clone = self.loaded.state["returns"][-FEW_EPISODES:], self.cloning_returns.get("clone")
        if fresh.episodes < FEW_EPISODES and fresh.outcome != "worse" and of_training and of_clone:
            return fresh.difference < 0 and bool(np.mean(of_training) < np.mean(of_clone))
        return fresh.difference < 0

    def _judge_training_episodes(self, reason: str) -> Verdict:
        state = self.loaded.state
        returns = [r for r in state["returns"][-max(1, state["episodes"] // 4) :] if math.isfinite(r)]
        if not returns:
            return Verdict(reason=f"no training episode has ended and {reason}")
        if self.clone is not None:
            return replace(self._compare_with_cloning(returns, self.cloning_returns), reason=reason)
        verdict = replace(_summarize_returns(returns), reason=reason, unmeasured=("constant actions",))
        if not self.random_returns:
            return replace(verdict, unmeasured=(players.RANDOM_PLAY, *verdict.unmeasured))
        return replace(verdict, comparisons=(compare_unpaired(returns, self.random_returns, players.RANDOM_PLAY),))

    def _compare_with_cloning(self, returns: list[float], cloning: dict[str, list[float]]) -> Verdict:
        """Compare the last training episodes with those that the clone and the controller played while cloning."""
        verdict = _summarize_returns(returns)
        if cloning.get("clone") and compare_unpaired(returns, cloning["clone"], CLONE).outcome == "worse":
            returns = cloning["clone"]
            verdict = replace(_summarize_returns(returns), delivers_clone=True, sampled_mean=verdict.mean)
        if not cloning.get("controller"):
            return replace(verdict, unmeasured=(self.controller_name if cloning else "the clone",))
        return replace(verdict, comparisons=(compare_unpaired(returns, cloning["controller"], self.controller_name),))

    def _advise(self, verdict: Verdict) -> str:
        place, outcomes = quote_shell_word(self.directory), {other.outcome for other in verdict.comparisons}
        if self.run.env == EXTERNAL:
            return "A larger total_steps continues the run."
        longer = f"`slipstream resume {place} --total-steps {2 * self.loaded.state['steps']}` trains it further."
        others = "A longer --time-budget" if "attempts" in self.summary else "--time-budget 10m"
        if self.run.teacher and (verdict.delivers_clone or outcomes - {"better"}):
            return longer
        if "worse" in outcomes:
            more = longer if verdict.trend == "improving" else f"{others} tries other configurations."
            return f"Do not use this policy yet. {more}"
        if self.summary.get("solved_at") is not None:
            return f"It has reached its target; `slipstream export {place}` writes it to a file."
        if verdict.trend == "improving":
            return longer
        if verdict.trend == "falling":
            return "A run with --evaluate-every keeps its best policy."
        if not verdict.fresh or outcomes != {"better"}:
            return f"`slipstream eval {place}{'' if self.run.init else ' --baselines'}` measures it on more episodes."
        return f"{others} tries other configurations; `slipstream export {place}` writes this policy to a file."


def _summarize_returns(returns: Sequence[float]) -> Verdict:
    margin = estimate_margin(returns)
    return Verdict(float(np.mean(returns)), margin if math.isfinite(margin) else None, len(returns))


def _is_sampling_clearly_better(deterministic: list[PlayedEpisode], sampled: list[PlayedEpisode]) -> bool:
    comparison = compare_paired(deterministic, sampled, SAMPLED)
    scale = max(abs(comparison.mean), abs(comparison.mean + comparison.difference))
    return comparison.outcome == "worse" and -comparison.difference > MIN_SAMPLING_GAIN * scale
