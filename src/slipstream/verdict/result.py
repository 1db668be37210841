"""The verdict of a run. `text/` has its wording."""

from __future__ import annotations

from dataclasses import asdict, dataclass

from slipstream.display import show_briefly
from slipstream.migrations import FORMAT, lift_values
from slipstream.verdict.episode import Json
from slipstream.verdict.fields import VerdictFields
from slipstream.verdict.rows import join_paragraphs
from slipstream.verdict.stored_form import decode, encode
from slipstream.verdict.text.layout import list_rows


@dataclass(frozen=True)
class Verdict(VerdictFields):
    """The measured quality of a run's policy; `print` shows its outcome, and then the figures.

    Attributes:
        outcome: `won`, `lost` or `undecided`, said of the learned policy; `outcome_reason` says why.
        delivery: the `final` weights, the `clone`, the `peak`, an earlier `proof`, or the `controller`; `tuned` if a
            time budget delivers the tuned controller instead of its network.
        mean: the mean return; None if there is none to report.
        margin: the distance to the farther end of its 95 % interval, `low` to `high`; None for too few episodes.
        episodes: those in the mean: without repeats, and without those that have failed.
        fresh: the episodes were played after training. Otherwise they are the last of training, for the `reason`.
        deterministic: whether the policy takes its deterministic action by default.
        deterministic_mean, sampled_mean: the mean return of each kind of action, if it was played.
        cut_at: the steps after which some episodes were truncated; 0 if all ended by themselves.
        comparisons: with the user's players (`against`, `init`), random play, and the best of a few constant actions.
        unmeasured: the players that have no return, with the reason unless it is a lack of time.
        trend: the trend of the training return: `improving`, `level`, `falling` or `unknown`.
        trend_returns: the mean training return in the third and in the last quarter of the steps.
        delivers_clone: RL has made the clone of `init` worse, so the clone is the run's policy.
        peak_steps: likewise the steps of `checkpoints/peak`, if RL has made that policy worse; else 0.
        advice: what to do next; `next_step` is its main part.
        next_steps: the same as data, each with its `reason`, and with a `command` and `options` if there is one.
        played, distinct: all fresh episodes of the policy, and those that differ from each other.
        order: what decides an episode: `seeded`, `in order` (the episodes before it), or `unseeded`.
        failures: the fresh episodes in which the environment has raised; `first_error` says what.
        training_failures: such episodes of training, where the verdict is from training.
        successes: the episodes with `is_success` in `info`, if the environment has that key.
        worst_return, worst_seed: the worst episode, and the seed of its `reset` if that repeats it.
        catastrophe: the worst rare return of training or evaluation, for which the interval is widened.
        training_mean: the mean of the last training episodes, if the policy is far below it on the test data, or
            without such data, if fresh episodes with the same noise are far from it.
        better_checkpoint: a policy of the run that is better than the delivered one.
        env_kwargs: the arguments, as text, in which the environment differed from that of training.
        lacks_rule: the user has given no controller to compare with.
        is_unchanged: training has changed no weight.
        rules: the names of the user's own players, and `clipped` those whose actions have exceeded the bounds.
        base, form: the name of the controller of `base`, and the form of its correction.
        beats_base: the learned policy has won its paired test. Otherwise that controller is the run's policy.
        base_mean, learned_mean: the returns of both, if the controller is delivered after such a test.
        corrections: the minimum, mean and maximum by which the learned policy has changed each number.
        seed, first_position: decide the scenarios; the latter in an environment that walks through its data.
        remedy: what the control experiment has found, and how the test has been made fair; empty if nothing.
        is_incomplete: the test against the user's own players lacked time; `slipstream judge` completes it.
        proven_steps: those of a policy that has won an earlier test, if the figures are of it; else 0. It stays
            delivered if `beats_base`, and otherwise its proof is withdrawn.
        is_suspended: that proof does not hold for today's conditions, and the next test plays it again.
        seeds: of `reset` in the episodes of `mean`, if they repeat them; a deployment can be checked on these.
        metrics: those of the learned policy by their names, beside the controller's.
        feasible: whether the learned policy is shown to meet every constraint; None without any.
        infeasible_players: those of the `comparisons` that are shown to violate a constraint.
        scenarios: a row for each of the user's scenarios and each player; `pandas.DataFrame` takes them.
        split, choice_split: the lists of scenarios that the test and the choices have played; empty for none.
        listed: the length of the test's list, if it has several scenarios.
        worst_scenario: the name of that of `worst_return`.
        leaked_scenario: one of the test that another list has too.
        intervals: the mean return and its 95 % interval, of the learned `policy` and of each of the user's players.
        target: the run's `target_return`.
        test_number: among the run's tests of the same data. A later one needs more evidence.
        horizon: the steps of each episode for which the claims hold; 0 if all have ended by themselves.
        declared_horizon: the `evaluate_time_limit` of the test.
        unproven_players: the baselines that are not shown to meet the limits, nor to violate one.
        averaged_scenarios: their number, if the list repeats them with other seeds; else 0.
        tuning: the old and the new values of `tune`, and what a network adds; `parameters` has those to install.
        tunable: the controller's numeric arguments, in a run without `tune`.
        robust: the ranges from which the episodes have drawn their perturbations.
        stresses: the results of the stress test; with `robust`, those on the unchanged plant and at the ends of the
            ranges. They are of its limits, and against the first of the `rules`. `stress_note` says how to go on.
        further_stresses: the same against each further player that it has beaten, by their names.
        travel: the mean sum of |change of the action| in an episode, of the learned policy and of the user's first
            player, by the names of the actuators.
        matches: the result against each opponent, where agents compete; `mean` is then that of the first match.
        assumes_one_team: the agents were judged by the sum of their returns, as `teams` is not known.
        learned_catastrophe: the `catastrophe` of the learned policy, if the controller is delivered.
        planned: the scenarios that the test was to play, if the limit of time has stopped it before them; else 0.
    """

    _repr_pretty_ = show_briefly

    def to_dict(self) -> Json:
        """Return it as JSON holds it, with its `lines`."""
        plain = {name: list(value) if isinstance(value, tuple) else value for name, value in asdict(self).items()}
        plain["corrections"] = {name: list(figures) for name, figures in self.corrections.items()}
        plain["travel"] = {name: list(figures) for name, figures in self.travel.items()}
        plain["further_stresses"] = {name: list(map(asdict, own)) for name, own in self.further_stresses.items()}
        plain["next_steps"] = [encode(vars(step)) for step in self.next_steps]
        if self.tuning is not None:
            plain |= {"tuning": encode(self.tuning), "parameters": self.tuning.to_install}
        return plain | {"lines": str(self).splitlines(), "format": FORMAT}

    @classmethod
    def from_dict(cls, values: Json) -> Verdict:
        """Read what `to_dict` has returned."""
        return decode(cls, lift_values("verdict", values, "the verdict"))

    def __str__(self) -> str:
        return "\n".join(join_paragraphs(list_rows(self)))
