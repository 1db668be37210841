"""The verdict of a run, and its wording."""

from __future__ import annotations

from dataclasses import asdict, dataclass, fields

from slipstream.config.values import Json
from slipstream.training.evaluation.intervals import Comparison
from slipstream.training.evaluation.trend import Trend
from slipstream.watch.digits import format_figure

TRENDS = {
    "improving": "The return was still improving.",
    "level": "The return showed no clear rise at the end.",
    "falling": "The return was falling at the end.",
    "unknown": "The run was too short to show a trend.",
}


@dataclass(frozen=True)
class Verdict:
    """The measured quality of a run's policy; `print` shows it in two or three lines.

    Attributes:
        mean: the mean return; None if there is none to report.
        margin: half the width of its 95 % interval; None for too few episodes.
        fresh: the episodes were played after training. Otherwise they are the last of training, for the `reason`.
        deterministic: whether the policy takes its deterministic action by default.
        deterministic_mean, sampled_mean: the mean return of each kind of action, if it was played.
        cut_at: the steps after which some episodes were truncated; 0 if all ended by themselves.
        comparisons: with random play, the best of a few constant actions, and the controller of `init`.
        unmeasured: the baselines that were not played.
        trend: the trend of the training return: `improving`, `level`, `falling` or `unknown`.
        delivers_clone: RL has made the clone of `init` worse, so the clone is the run's policy.
        advice: what to do next.
    """

    mean: float | None = None
    margin: float | None = None
    episodes: int = 0
    fresh: bool = False
    reason: str = ""
    deterministic: bool = True
    deterministic_mean: float | None = None
    sampled_mean: float | None = None
    cut_at: int = 0
    comparisons: tuple[Comparison, ...] = ()
    unmeasured: tuple[str, ...] = ()
    trend: Trend = "unknown"
    delivers_clone: bool = False
    advice: str = ""

    def to_dict(self) -> Json:
        """Return it as JSON holds it, with its `lines`."""
        plain = {name: list(value) if isinstance(value, tuple) else value for name, value in asdict(self).items()}
        return plain | {"lines": str(self).splitlines()}

    @classmethod
    def from_dict(cls, values: Json) -> Verdict:
        """Read what `to_dict` has returned."""
        known = {field.name: values[field.name] for field in fields(cls)}
        known["comparisons"] = tuple(Comparison(**comparison) for comparison in known["comparisons"])
        known["unmeasured"] = tuple(known["unmeasured"])
        return cls(**known)

    def __str__(self) -> str:
        if self.mean is None:
            return f"The policy was not measured, as {self.reason}.\n{self.advice}"
        lines = [self._describe_return(self.mean), self._describe_baselines(), f"{TRENDS[self.trend]} {self.advice}"]
        return "\n".join(filter(None, lines))

    def _describe_return(self, mean: float) -> str:
        value = format_figure(mean) + ("" if self.margin is None else f" +/- {format_figure(self.margin)}")
        episodes = "episode" + "s" * (self.episodes != 1)
        if self.delivers_clone:
            where = f"fresh {episodes}" if self.fresh else f"{episodes} of cloning, with exploration"
            after_rl = format_figure((self.deterministic_mean if self.fresh else self.sampled_mean) or 0.0)
            return f"The clone is delivered: it returns {value} in {self.episodes} {where}, and after RL {after_rl}."
        if not self.fresh:
            return (
                f"The last {self.episodes} training {episodes} returned {value}, with exploration. The final policy "
                f"was not evaluated, as {self.reason}."
            )
        cut = f" (cut at {self.cut_at:,} steps)" if self.cut_at else ""
        how = "with deterministic actions."
        if not self.deterministic and self.deterministic_mean is not None:
            how = f"and samples its actions, as deterministic ones return {format_figure(self.deterministic_mean)}."
        return f"The policy returns {value} in {self.episodes} fresh {episodes}{cut} {how}"

    def _describe_baselines(self) -> str:
        by_relation: dict[str, list[str]] = {}
        for other in sorted(self.comparisons, key=lambda other: other.outcome, reverse=True):
            by_relation.setdefault(other.relation, []).append(f"{other.name} ({format_figure(other.mean)})")
        clauses = ", and ".join(f"{relation} {' and '.join(names)}" for relation, names in by_relation.items())
        missing = f" Not measured: {', '.join(self.unmeasured)}." if self.unmeasured else ""
        return ((f"That is {clauses}." if clauses else "") + missing).strip()
