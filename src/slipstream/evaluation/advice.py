"""The next step that a verdict recommends. The first concern that applies decides."""

from __future__ import annotations

import inspect
from dataclasses import replace
from importlib.util import find_spec
from pathlib import Path

from slipstream.assembly.metrics import list_missing_metrics
from slipstream.assembly.user_objects import locate_callables
from slipstream.config.run import EXTERNAL, Run, UserObjects
from slipstream.envs.controllers import is_controller
from slipstream.errors import quote_shell_word
from slipstream.evaluation.finished_run import FinishedRun
from slipstream.evaluation.protocol.claims import MIN_EPISODES, TOLERATED_FAILURES
from slipstream.evaluation.verdict import Verdict
from slipstream.planning.learner_kind import find_learner
from slipstream.policies.policy import exists_once
from slipstream.watch.digits import format_figure
from slipstream.watch.python_advice import translate_advice
from slipstream.watch.terminal import is_in_notebook

WIDE_LEAD = 0.9  # of a baseline's return; where that diverges, few episodes give no useful interval
MORE_DATA = "More steps on the same data will not help; train on more data, or on more varied data."


def advise(finished: FinishedRun, verdict: Verdict) -> str:
    """Return one or two sentences that follow from the figures of the verdict."""
    return fit_advice(_choose_advice(finished, verdict), finished.run, finished.objects)


def fit_advice(text: str, run: Run, objects: UserObjects) -> str:
    """Word advice in Python for a notebook, and for a run whose objects no command could import."""
    lacking = name_lacking_objects(run, objects)
    return translate_advice(text, lacking) if lacking or is_in_notebook() else text


def name_lacking_objects(run: Run, objects: UserObjects) -> dict[str, str]:
    """Name what only the run's own program has, by the keywords that take it; `...` stands for one without a name."""
    given = {name: vars(objects)[name] for name, place in locate_callables(objects).items() if not place["import"]}
    if run.base and not is_controller(run.base):
        given["base"] = objects.base
    if run.against and not (is_controller(run.against) or Path(run.against).is_absolute()):
        given["against"] = objects.against.value
    if list_missing_metrics(run, UserObjects()):
        given["metrics"] = None
    return {keyword: _name_object(value) for keyword, value in given.items()}


def _name_object(value: object) -> str:
    is_named = inspect.isclass(value) or inspect.isfunction(value)
    name = value.__qualname__ if is_named else ""  # type: ignore[attr-defined]
    return name if name.isidentifier() else "..."


def _choose_advice(finished: FinishedRun, verdict: Verdict) -> str:
    if finished.run.env == EXTERNAL and not verdict.delivers_clone:
        return "A larger total_steps continues the run."
    if verdict.is_incomplete:
        return f"{suggest_test(finished.run, finished.objects, finished.directory)}."
    if finished.run.constraints and not verdict.feasible:
        return _advise_on_limits(finished, verdict)
    if verdict.delivers_base and verdict.overfits:
        return MORE_DATA
    if verdict.delivers_base:
        learned = quote_shell_word(finished.loaded.path)
        return f"{_suggest_budget(finished)}; `slipstream eval {learned}` measures the learned policy."
    return _warn(finished, verdict) or _judge_target(finished, verdict) or _recommend(finished, verdict)


def _advise_on_limits(finished: FinishedRun, verdict: Verdict) -> str:
    warning = "" if verdict.delivers_base else "Do not use this policy yet. "
    if any(result.limit and result.note for result in verdict.metrics.values()):
        return f"{warning}No limit is decided until its metric is measured in at least {MIN_EPISODES} whole episodes."
    is_undecided = verdict.metrics and all(result.feasible is not False for result in verdict.metrics.values())
    narrower = "; more test episodes narrow the interval" if is_undecided else ""
    return f"{warning}{_suggest_budget(finished)}{narrower}."


def suggest_test(run: Run, objects: UserObjects, directory: Path) -> str:
    """Give the command that completes a run's test, or the call where only this program has the run's objects."""
    outcome = ", and delivers the correction if it wins" if run.base else ""
    return fit_advice(f"`slipstream judge {quote_shell_word(directory)}` completes the test{outcome}", run, objects)


def _warn(finished: FinishedRun, verdict: Verdict) -> str:
    """Give the reason not to use the policy as it is, if there is one."""
    if verdict.first_error and (verdict.failures is None or verdict.failures.fraction > TOLERATED_FAILURES):
        return "Do not use this policy yet. Mend the cause of the error, or let the environment end with a penalty."
    if (better := verdict.better_checkpoint) is not None:
        path = quote_shell_word(finished.directory / better.name)
        return f"{better.name} is better ({format_figure(better.mean)}); `slipstream eval {path}` measures it."
    if verdict.overfits and not (verdict.beats_base or (finished.rules and _beats_rules(finished, verdict))):
        return MORE_DATA
    if verdict.feasible:  # a higher return beyond the limits is no better
        kept = [other for other in verdict.comparisons if other.name not in verdict.infeasible_players]
        verdict = replace(verdict, comparisons=tuple(kept))
    lost = [other.name for other in verdict.comparisons if other.outcome == "worse" and other.name in finished.rules]
    if any(finished.rules[name].controller is not None for name in lost) and not finished.run.base:
        return "Do not use this policy yet. A new run with --base (base=) keeps your controller unless it is beaten."
    if verdict.delivers_clone:
        return f"RL has not improved on the clone. {_suggest_budget(finished)}."
    learner = find_learner(finished.run.algorithm)
    if learner.failure and _has_model_failed(finished, verdict):
        return f"{learner.failure}. {_suggest_budget(finished)}."
    if verdict.is_unchanged and learner.keeps_best_policy and "race_seconds" not in finished.summary:
        return f"No candidate has won its test against the initial policy. {_suggest_steps(finished)}."
    if any(other.outcome == "worse" for other in verdict.comparisons):
        return f"Do not use this policy yet. {_suggest_improvement(finished, verdict)}."
    return ""


def _has_model_failed(finished: FinishedRun, verdict: Verdict) -> bool:
    """A regulator that works beats random play and every constant action."""
    baselines = [other for other in verdict.comparisons if other.name not in finished.rules and not other.withheld]
    undecided = [other for other in baselines if other.outcome != "better"]
    return verdict.is_unchanged or any(other.difference <= WIDE_LEAD * abs(other.mean) for other in undecided)


def _judge_target(finished: FinishedRun, verdict: Verdict) -> str:
    """Compare the target that training has met with the interval of fresh episodes."""
    target = finished.run.target_return
    if target is None or finished.summary.get("solved_at") is None or verdict.mean is None:
        return ""
    shown = format_figure(target)
    if not verdict.fresh:
        return f"Training has met its target of {shown}, which may be luck. {_suggest_evaluation(finished)}."
    low = verdict.mean if verdict.is_one_episode else verdict.low
    high = verdict.mean if verdict.is_one_episode else verdict.high
    if low is not None and low >= target and _beats_rules(finished, verdict):
        return f"It has reached its target of {shown}; {_suggest_export(finished)}."
    if high is not None and high < target:
        return f"The policy is below the target of {shown} that training met. {_suggest_steps(finished)}."
    if low is None or low < target:
        return f"These episodes do not confirm the target of {shown}. {_suggest_evaluation(finished)}."
    return ""


def _recommend(finished: FinishedRun, verdict: Verdict) -> str:
    if verdict.is_one_episode:
        return "Let the seed choose the episode, or give other data in --evaluate-env-kwargs."
    if (finished.rules or verdict.feasible) and _beats_rules(finished, verdict) and verdict.fresh:
        return f"{_suggest_improvement(finished, verdict)}; {_suggest_export(finished)}."
    if verdict.trend == "improving":
        return f"{_suggest_improvement(finished, verdict)}."
    if verdict.trend == "falling" and not finished.run.evaluate_every:
        return "A run with --evaluate-every keeps its best policy."
    is_undecided = any(other.outcome != "better" for other in verdict.comparisons) or not verdict.comparisons
    if not verdict.fresh or (is_undecided and not finished.rules):
        return f"{_suggest_evaluation(finished)}."
    if finished.rules:
        return f"It has not been shown to beat your controller. {_suggest_budget(finished)}."
    return f"{_suggest_budget(finished)}."


def _beats_rules(finished: FinishedRun, verdict: Verdict) -> bool:
    return set(finished.rules) - set(verdict.infeasible_players) <= {
        other.name for other in verdict.comparisons if other.outcome == "better"
    }


def _suggest_improvement(finished: FinishedRun, verdict: Verdict) -> str:
    """Suggest more steps only outside a race, as they would continue its best checkpoint alone."""
    if verdict.overfits:
        return "More varied data may improve it"
    if verdict.trend == "improving" and "race_seconds" not in finished.summary:
        return _suggest_steps(finished)
    return _suggest_budget(finished)


def _suggest_steps(finished: FinishedRun) -> str:
    place = quote_shell_word(finished.directory)
    return f"`slipstream resume {place} --total-steps {2 * finished.state['steps']}` trains it further"


def _suggest_budget(finished: FinishedRun) -> str:
    if seconds := finished.summary.get("race_seconds"):
        place = quote_shell_word(finished.directory)
        return f"`slipstream resume {place} --time-budget {seconds}s` continues the race, with further candidates"
    run = finished.run
    if run.population > 1 or run.limits.max_seconds or exists_once(run, finished.objects):  # it allows no race
        return _suggest_steps(finished)
    option = "a longer --time-budget" if "attempts" in finished.summary else "--time-budget 10m"
    return f"A new run with {option} tries other configurations"


def _suggest_evaluation(finished: FinishedRun) -> str:
    if finished.listed_episodes:
        return "More test scenarios measure it better"
    option = "" if finished.run.has_start else " --baselines"
    return f"`slipstream eval {quote_shell_word(finished.directory)}{option} --episodes 1000` measures it better"


def _suggest_export(finished: FinishedRun) -> str:
    has_parts = finished.env is not None and finished.env.team is None and finished.env.decoder.parts
    has_onnx = all(map(find_spec, ("onnx", "onnxruntime", "onnxscript")))
    option = " --format policy" if has_parts or finished.run.hierarchy.every or not has_onnx else ""
    return f"`slipstream export {quote_shell_word(finished.directory)}{option}` writes this policy to a file"
