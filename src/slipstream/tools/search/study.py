"""A search's trials in an Optuna journal file, which can be resumed and shared by processes."""

from __future__ import annotations

import json
import logging
import math
import os
import time
import warnings
from collections.abc import Callable
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any

import numpy as np

from slipstream.config.files import run_from_dict, run_to_dict
from slipstream.config.run import Run
from slipstream.config.values import Json, flatten_options, nest_options
from slipstream.digits import format_figure
from slipstream.errors import ConfigError, SlipstreamError
from slipstream.planning.search_ranges import Choice, SearchRange
from slipstream.system.files import make_private_directory, open_descriptor
from slipstream.tools.search.claims import Claims
from slipstream.tools.search.metrics import Metric
from slipstream.training.trials.runner import TrialRunner
from slipstream.training.trials.trial import Trial
from slipstream.watch.warnings import LoggedWarning

if TYPE_CHECKING:
    import optuna

JOURNAL = "search.journal"
REPORTS_PER_TRIAL = 20  # intermediate reports per trial
MAX_INITIAL_FAILURES = 5  # a search ends if this many first trials all fail
Tell = Callable[[str], None]


def open_study(directory: Path, same: Json, metric: Metric) -> optuna.Study:
    """The study in a directory, or a new one there.

    Args:
        directory: of the search.
        same: what two searches must have in common to share their trials.
        metric: what is wanted.

    Raises:
        ConfigError: Optuna is not installed; the file there is damaged, cannot be written, or is of another search.
    """
    try:
        import optuna
        from optuna.storages import JournalStorage
        from optuna.storages.journal import JournalFileBackend
    except ImportError:
        raise ConfigError("search: needs Optuna: pip install 'slipstream-rl[search]'") from None
    optuna.logging.set_verbosity(logging.ERROR)
    warnings.filterwarnings("ignore", category=optuna.exceptions.ExperimentalWarning)
    file = directory / JOURNAL
    # An early return says little about the final one, so only the worst quarter is pruned, in the second half.
    pruner = optuna.pruners.PercentilePruner(75.0, n_startup_trials=4, n_warmup_steps=REPORTS_PER_TRIAL // 2)
    try:
        for folder in (directory, directory / "trials", directory / "checks"):  # the first may hold other things
            make_private_directory(folder)
        os.close(open_descriptor(file))  # Optuna would make it readable for all
        study = optuna.create_study(
            study_name="slipstream",
            storage=JournalStorage(JournalFileBackend(str(file))),
            load_if_exists=True,
            direction=metric.direction,
            pruner=pruner,
        )
    except OSError as e:
        raise ConfigError(f"{file}: {e.strerror}") from None
    except (ValueError, KeyError, RuntimeError) as e:
        raise ConfigError(f"{file}: cannot be read as the trials of a search ({e})") from None
    before = study.user_attrs.get("search")
    if before is None:
        study.set_user_attr("search", same)
    elif before != json.loads(json.dumps(same)):
        differs = next(n for n in {**before, **same} if before.get(n) != json.loads(json.dumps(same)).get(n))
        raise ConfigError(
            f"{file}: is of another search, whose {differs} is {before.get(differs)!r}, not {same.get(differs)!r}; "
            "use another --out"
        )
    return study


def make_sampler(seed: int, trial: int) -> optuna.samplers.BaseSampler:
    """The sampler of one trial. With one seed for a whole process, a resumed search would repeat its first trials."""
    import optuna

    own = int(np.random.SeedSequence([seed, trial]).generate_state(1)[0])
    return optuna.samplers.TPESampler(multivariate=True, constant_liar=True, seed=own)


class Study:
    """Carries out trials, several at a time."""

    def __init__(
        self,
        study: optuna.Study,
        template: Run,
        ranges: dict[str, SearchRange | Choice],
        metric: Metric,
        directory: Path,
        tell: Tell,
        cluster: bool = False,
        gpus: float = 0.0,
    ) -> None:
        """`gpus`: the fraction of a GPU that a trial asks of the cluster."""
        self.study = study
        self.template = template
        self.ranges = ranges
        self.metric = metric
        self.directory, self.tell, self.cluster = directory, tell, cluster
        self.claims, self.gpus, self.runner = Claims(directory), gpus, TrialRunner(warn=self._warn)

    def carry_out(self, trials: int, jobs: int, seconds: float) -> None:
        """Run trials until there are `trials` of them or `seconds` have passed.

        Raises:
            ConfigError: none of the first trials could be run; says why.
        """
        end = time.monotonic() + (seconds or float("inf"))

        def run_trials(_: int) -> None:
            while (
                not self.runner.stopping.is_set()
                and time.monotonic() < end
                and len(self.list_finished_trials()) < trials
            ):
                if started := self._start(trials):
                    trial, chosen, claim = started
                    with claim:
                        self._try(trial, chosen, end)
                else:  # the last ones are running; one of another process may yet be stopped
                    self.runner.stopping.wait(0.1)

        self.runner.jobs = jobs
        with self.runner:
            self.runner.map(run_trials, range(jobs))

    def list_finished_trials(self) -> list[Any]:
        """Trials that have finished, been pruned or failed; interrupted ones do not count."""
        return [t for t in self.study.get_trials(deepcopy=False) if {"value", "error"} & set(t.user_attrs)]

    def _start(self, trials: int) -> tuple[optuna.Trial, Json, IO[bytes]] | None:
        """A new trial with its options and its claim; None if enough are finished or running in all processes."""
        from optuna.trial import TrialState

        with self.claims.hold_lock():
            # a trial finishes before its claim ends: this order counts it at least once
            unfinished = self.study.get_trials(deepcopy=False, states=(TrialState.RUNNING,))
            running = [t for t in unfinished if self.claims.is_running(t.number)]
            counted = {t.number: t for t in [*running, *self.list_finished_trials()]}
            if len(counted) >= trials:
                return None
            waiting = self.study.get_trials(deepcopy=False, states=(TrialState.WAITING,))
            if not any("known" in t.user_attrs for t in [*counted.values(), *waiting]):  # the preset is a candidate
                now = flatten_options(run_to_dict(self.template))
                known = {name: range_.find_nearest(now[name]) for name, range_ in self.ranges.items()}
                self.study.enqueue_trial(known, user_attrs={"known": True})
            self.study.sampler = make_sampler(self.template.seed, len(self.study.get_trials(deepcopy=False)))
            trial = self.study.ask()
            chosen = {name: range_.suggest(trial, name) for name, range_ in self.ranges.items()}
            return trial, chosen, self.claims.claim(trial.number)

    def _try(self, trial: optuna.Trial, chosen: Json, end: float) -> None:
        """Run one trial, with pruning."""
        import optuna

        looks, ended = 0, ""

        def should_stop(steps: int, mean_return: float) -> str:
            nonlocal looks, ended
            if self.runner.stopping.is_set() or time.monotonic() > end:
                ended = "stopped"
                return "the search ends"
            if self.metric.by_matches:  # the returns of self-play would prune at random
                return ""
            due = steps * REPORTS_PER_TRIAL >= (looks + 1) * self.template.total_steps
            if due and steps < self.template.total_steps and mean_return == mean_return:
                looks = steps * REPORTS_PER_TRIAL // self.template.total_steps
                trial.report(self.metric.on_the_way(mean_return), looks)
                if trial.should_prune() and "known" not in trial.user_attrs:  # what comes out is at least that
                    ended = "pruned"
                    return "pruned in favour of other trials"
            return ""

        try:
            options = run_from_dict(nest_options(chosen), self.template)
            place = self.directory / "trials" / f"{trial.number:04d}"
            asked = Trial(f"trial {trial.number}", options, place, should_stop=should_stop)
            result = self.runner.train(asked, self.cluster, self.gpus)
            value = math.nan if ended == "stopped" else self.metric.score_run(result)
        except SlipstreamError as e:
            trial.set_user_attr("error", str(e))
            self.study.tell(trial, state=optuna.trial.TrialState.FAIL)
            self.tell(f"trial {trial.number}: failed: {str(e).splitlines()[0]}")
            self._give_up()
            return
        trial.set_user_attr("seconds", result.seconds)
        if ended == "stopped":
            self.study.tell(trial, state=optuna.trial.TrialState.FAIL)
            return
        trial.set_user_attr("value", value)
        state = optuna.trial.TrialState.PRUNED if ended else optuna.trial.TrialState.COMPLETE
        self.study.tell(trial, None if ended else value, state=state)
        shown = ", ".join(f"{name.rpartition('.')[2]} {format_value(v)}" for name, v in chosen.items())
        how = f"pruned at step {result.steps:,}" if ended else f"{self.metric.unit} {format_figure(value)}"
        self.tell(f"trial {trial.number}: {how}  ({shown})")

    def _warn(self, trial: str, warning: LoggedWarning) -> None:
        if not warning.is_alarm:  # alarms are to be expected of bad hyperparameters
            self.tell(f"{trial}, {warning.text}")

    def _give_up(self) -> None:
        """Raise ConfigError if nothing works."""
        ended = self.list_finished_trials()
        errors = [t.user_attrs["error"] for t in ended if "error" in t.user_attrs]
        if len(errors) >= MAX_INITIAL_FAILURES and len(errors) == len(ended):
            self.runner.stopping.set()
            raise ConfigError(f"search: all of the first {len(errors)} trials failed; the last: {errors[-1]}")


def format_value(value: object) -> str:
    """Format a hyperparameter's value for a table."""
    return f"{value:.3g}" if isinstance(value, float) else str(value)
