"""A signal plan as stages, between which an agent chooses, and the intergreen phases that lead from one to another.

A state has one of SUMO's letters for each link: G (priority), g (yield), y, r, u (red and yellow), and so on.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from xml.sax.saxutils import quoteattr

from slipstream.envs.families.traffic.options import YELLOW

LONGEST_CLEARANCE = 10.0  # seconds; a longer phase after yellow with some green is a stage even if no link gains
ACTUATED = 5.0, 50.0  # shortest and longest green, where the plan gives no range: netconvert's defaults
Timed = tuple[str, float]  # a state and its seconds


@dataclass(frozen=True)
class SignalPhase:
    """One phase of a program; `shortest` and `longest` equal `seconds` unless it is actuated."""

    state: str
    seconds: float
    shortest: float
    longest: float
    following: int | None = None  # the index of the next phase, where the program names one


def _is_green(letter: str) -> bool:
    return letter in "Gg"


def _is_transition(state: str) -> bool:
    return any(letter in "yYu" for letter in state)


class SignalPlan:
    """The stages of a cyclic program. Yellow, all-red and pedestrian clearance are no stages.

    Attributes:
        stages: their phases' indices, in the plan's order; of equal ones the first.
        states: of the stages.
        meter: it alternates between one green and red, as a ramp meter does; that red is its second stage.
    """

    def __init__(
        self, phases: Sequence[SignalPhase], crossings: frozenset[int], yellow: float | None = None, meters: bool = True
    ) -> None:
        """`crossings`: the links of pedestrians; `yellow`: seconds that replace the plan's; `meters`: find those."""
        self.phases, self.crossings, self.yellow = list(phases), crossings, yellow
        self.all_stages = [i for i in range(len(phases)) if self._is_stage(i)]
        reds = [i for i, phase in enumerate(phases) if set(phase.state) == {"r"}]
        self.meter = meters and bool(reds) and len({phases[i].state for i in self.all_stages}) == 1
        if self.meter:
            self.all_stages.append(max(reds, key=lambda i: phases[i].seconds))
        self.states = list(dict.fromkeys(phases[i].state for i in self.all_stages))
        self.stages = [next(i for i in self.all_stages if phases[i].state == state) for state in self.states]

    def _is_stage(self, i: int) -> bool:
        """Whether phase `i` gives some link a green, or after yellow the priority, that the phase before did not."""
        phase, before = self.phases[i], self.phases[i - 1].state
        if _is_transition(phase.state) or not any(map(_is_green, phase.state)):
            return False
        pairs, after_yellow = list(zip(before, phase.state, strict=True)), _is_transition(before)
        if any(_is_green(new) and not _is_green(old) for old, new in pairs):
            return True
        ended = any(k in self.crossings and _is_green(old) and not _is_green(new) for k, (old, new) in enumerate(pairs))
        if ("g", "G") in pairs and (after_yellow or not ended):
            return True
        return after_yellow and phase.seconds > LONGEST_CLEARANCE

    def get_min_green(self, stage: int) -> float:
        """The `minDur` of a stage; 0 if the plan has none."""
        phase = self.phases[self.stages[stage]]
        return phase.shortest if phase.shortest < phase.longest else 0.0

    def _list_following_phases(self, i: int) -> tuple[list[SignalPhase], str]:
        """The phases between the stage of phase `i` and the next, and the next stage's state."""
        between: list[SignalPhase] = []
        for _ in self.phases:
            named = self.phases[i].following
            i = (i + 1 if named is None else named) % len(self.phases)
            if i in self.all_stages:
                break
            between.append(self.phases[i])
        return between, self.phases[i].state

    def build_intergreen(self, old: int, new: int) -> list[Timed]:
        """Build the phases between two stages: the plan's own if it has this transition, else from its timings.

        Crossings turn red first, then vehicles get yellow, then red.
        """
        before, after = self.states[old], self.states[new]
        for i in self.all_stages if self.yellow is None else ():
            between, then = self._list_following_phases(i)
            if (self.phases[i].state, then) == (before, after):
                return [(phase.state, phase.seconds) for phase in between]
        pairs = enumerate(zip(before, after, strict=True))
        losing = {k for k, (a, b) in pairs if (_is_green(a) and not _is_green(b)) or (a, b) == ("G", "g")}
        walkers, drivers = losing & self.crossings, losing - self.crossings
        yellow, red = (max(times) for times in zip((0.0, 0.0), *map(self._measure_clearance, drivers), strict=True))
        if drivers:
            yellow = self.yellow if self.yellow is not None else yellow or self._get_longest_yellow()
        clearance = max((sum(self._measure_clearance(k)) for k in walkers), default=0.0)

        def build_state(letter: str) -> str:
            return "".join("r" if k in walkers else (letter or a) if k in drivers else a for k, a in enumerate(before))

        steps = (build_state(""), clearance - yellow - red), (build_state("y"), yellow), (build_state("r"), red)
        return [(state, seconds) for state, seconds in steps if seconds > 0]

    def _measure_clearance(self, link: int) -> tuple[float, float]:
        """The longest yellow of a link in the plan, and the longest red from then until the next stage."""
        yellow = red = 0.0
        for i in self.all_stages:
            if _is_green(self.phases[i].state[link]):
                between, _ = self._list_following_phases(i)
                yellow = max(yellow, sum(p.seconds for p in between if p.state[link] in "yY"))
                red = max(red, sum(p.seconds for p in between if p.state[link] in "ru"))
        return yellow, red

    def _get_longest_yellow(self) -> float:
        return max((p.seconds for p in self.phases if "y" in p.state.lower()), default=YELLOW)

    def format_actuated_program(self, light: str, shortest: float = 0.0, gap: float = 3.0) -> str:
        """The plan as a gap-based actuated program, in SUMO's XML; no green is shorter than `shortest`."""

        def format_durations(p: SignalPhase) -> str:
            ranged = p.shortest < p.longest
            low, high = (p.shortest, p.longest) if ranged else (ACTUATED[0], max(ACTUATED[1], p.seconds))
            return f'duration="{p.seconds:g}" minDur="{max(low, shortest):g}" maxDur="{max(high, shortest):g}"'

        return self._format_program(light, "actuated", format_durations, f'<param key="max-gap" value="{gap:g}"/>')

    def format_retimed_program(self, light: str, factor: float, shortest: float) -> str:
        """The plan as a fixed-time program whose stages last `factor` times as long, in SUMO's XML."""
        return self._format_program(
            light, "static", lambda p: f'duration="{max(shortest, round(factor * p.seconds), 1):g}"'
        )

    def _format_program(self, light: str, kind: str, times: Callable[[SignalPhase], str], parameters: str = "") -> str:
        phases = ""
        for i, p in enumerate(self.phases):
            own = times(p) if i in self.all_stages else f'duration="{p.seconds:g}"'
            following = "" if p.following is None else f' next="{p.following}"'
            phases += f'<phase {own} state="{p.state}"{following}/>'
        head = f'<tlLogic id={quoteattr(light)} type="{kind}" programID="slipstream" offset="0">'
        return f"{head}{parameters}{phases}</tlLogic>"
