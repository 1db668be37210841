"""The decision whether agents compete, which makes every comparison a match."""

from __future__ import annotations

from slipstream.planning.decisions.conditions import when_unstated
from slipstream.planning.decisions.record import Case, Decision, Formula, When

IF_THEY_COMPETE = "if they compete, give teams per-agent or per-kind"


def _describe_teams(case: Case) -> str:
    facts = case.facts
    if facts.two_players:
        return ""
    if facts.teams == "one":
        return f"the agents cooperate, as random play gave all the same rewards; {IF_THEY_COMPETE}"
    if not facts.teams:
        return f"the agents are assumed to cooperate, so the sum of their returns is judged; {IF_THEY_COMPETE}"
    finding = "are assumed to compete" if facts.has_doubtful_teams else "compete"
    return f"the agents {finding} (teams {facts.teams}), so matches judge them; if they cooperate, give teams one"


TEAMS = Decision(
    "teams",
    when=(
        When("agents of PettingZoo or OpenSpiel", lambda case: case.facts.teams or case.facts.has_doubtful_teams),
        when_unstated("teams"),
    ),
    sets={"teams": Formula("those whose rewards cancel in random play", lambda case: case.facts.teams)},
    reason="the sum of opponents' returns says nothing of their strength",
    note=_describe_teams,
)
