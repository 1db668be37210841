"""Corrects the advice of a refusal: the resolver tries each alternative with the user's other options."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace

from slipstream.config.facts import Access, Facts, Machine
from slipstream.config.registry import list_built_in_names
from slipstream.config.request import Request
from slipstream.config.run import Run
from slipstream.config.values import Json
from slipstream.errors import ConfigError
from slipstream.planning.advice import check_advised_run, read_advised_options
from slipstream.planning.plan import Plan
from slipstream.planning.resolver import draft_run, is_derived, resolve

SUBJECT = re.compile(r"[\w.]+(?=: )")
# The last clause of a refusal, if that tells the user what to do.
ADVICE = re.compile(r"(?P<lead>[;:] (?:to [^;,]*, )?)(?P<verb>use|give|set) (?P<alternatives>[^;]*)$")
# An option that the reason itself names as what is missing.
PREREQUISITE = re.compile(r"\b(?:needs|is an option of|is for) (?P<option>[\w.]+:? \w+)")
TORSO = "torso="


@dataclass(frozen=True)
class Attempt:
    """The inputs of the resolver for a call that has been refused."""

    request: Request
    access: Access
    facts: Facts | None
    machine: Machine

    @classmethod
    def from_plan(cls, plan: Plan) -> Attempt:
        """Take the inputs of a plan."""
        return cls(plan.request, plan.access, plan.facts, plan.machine)

    def follow_advice(self, options: Json) -> Attempt:
        """Return the call with these options. `TORSO` makes the user's network a feature extractor."""
        access = replace(self.access, own_names=()) if TORSO in options else self.access
        request = self.request.with_arguments({name: value for name, value in options.items() if name != TORSO})
        return replace(self, request=request, access=access)

    def leave_out(self, option: str) -> Attempt:
        """Return the call without one of its options."""
        arguments = {name: value for name, value in self.request.arguments.items() if name != option}
        file = {name: value for name, value in self.request.file.items() if name != option}
        return replace(self, request=replace(self.request, arguments=arguments, file=file))

    def make_run(self) -> Run:
        """Resolve the call, as far as that is possible if the environment has not been examined."""
        if self.facts is None and is_derived(self.request, self.access):
            return draft_run(self.request, self.access)
        return resolve(self.request, self.access, self.facts, self.machine).run

    def find_refusal(self) -> str:
        """Return the reason why the call is refused; it is empty if the resolver knows of none."""
        try:
            run = self.make_run()
            check_advised_run(run, self.request.stated)
        except ConfigError as error:
            return str(error)
        if self.facts is None:
            return ""
        if run.traits.by_value and not run.traits.has_q_values_for(self.facts.actions):
            return f"algorithm: {run.algorithm!r} has no Q-values for these actions"
        if run.traits.critics and not (self.facts.actions == "gaussian" and (self.facts.bounded or run.base)):
            return f"algorithm: {run.algorithm!r} needs continuous actions with finite bounds"
        return ""


@contextmanager
def correct_refusals(attempt: Attempt) -> Iterator[None]:
    """Correct the advice of a ConfigError that is raised within."""
    try:
        yield
    except ConfigError as error:
        with suppress(ConfigError):  # the options cannot even be read, so there is no run to try advice on
            error.args = (correct_advice(str(error), attempt),)
        raise


def list_alternatives(refusal: str, run: Run) -> dict[str, Json]:
    """Return each alternative that a refusal advises, with the options that it names."""
    subject = SUBJECT.match(refusal)
    advice = ADVICE.search(refusal)
    if subject is None or advice is None:
        return {}
    names = re.split(", or |, | or ", advice["alternatives"])
    if set(names) <= set(list_built_in_names("algorithm")):
        return {name: {"algorithm": name} for name in names}
    return {text: _read_alternative(text, subject[0], run) for text in advice["alternatives"].split(", or ")}


def _read_alternative(text: str, subject: str, run: Run) -> Json:
    if text.endswith(TORSO):
        return {TORSO: True}
    is_bare_value = re.fullmatch(r"\w+", text) and "_" not in text
    return read_advised_options(f"{subject} {text}" if is_bare_value else text, run)


def correct_advice(refusal: str, attempt: Attempt) -> str:
    """Return the refusal without advice that would be refused in its turn."""
    subject = SUBJECT.match(refusal)
    advice = ADVICE.search(refusal)
    prerequisite = PREREQUISITE.search(refusal)
    if subject is None or not (advice or prerequisite):
        return refusal
    run = draft_run(attempt.request, attempt.access)
    alternatives = list_alternatives(refusal, run)
    if prerequisite and not alternatives:
        alternatives = {prerequisite["option"]: read_advised_options(prerequisite["option"], run)}
    objections = {text: _find_objection(attempt, options, subject[0]) for text, options in alternatives.items()}
    accepted = [text for text, objection in objections.items() if not objection]
    if len(accepted) == len(alternatives):
        return refusal
    if advice and accepted:
        return f"{refusal[: advice.start('alternatives')]}{', or '.join(accepted)}"
    if subject[0] in attempt.request.stated and not attempt.leave_out(subject[0]).find_refusal():
        reason = refusal[: advice.start()] if advice else f"{refusal}; this run cannot have {next(iter(alternatives))}"
        return f"{reason}; leave out {subject[0]}"
    second_fault = next(iter(objections.values()))
    return refusal if second_fault == refusal else f"{refusal}. Besides, {second_fault}"


def _find_objection(attempt: Attempt, options: Json, subject: str) -> str:
    if not options:
        return ""
    objection = attempt.follow_advice(options).find_refusal()
    has_only_numbers = all(isinstance(value, int | float) for value in options.values())
    is_same_fault = objection.startswith(f"{subject}: ") and not {subject, TORSO} & set(options)
    if has_only_numbers and is_same_fault:  # the example of a number was too small, and the user's will not be
        return ""
    return objection
