"""Tells the gains among a controller's numbers by their names. A name that leaves any doubt is none."""

from __future__ import annotations

import re
from collections.abc import Collection

GAIN = re.compile(r"k(p|i|d|c|f|ff|fb)\d?|gains?|proportional|derivative|feedforward")
# These also name springs, motors and rates of reaction.
GAIN_WITHOUT_MODEL = re.compile(r"k\d*|k[ahjqrsuvxyz]\d?")
TERMS, TIMES = ("p", "i", "d"), ("ti", "td", "tn", "tv")  # of a PID controller, if it has the others too
LIMITS = re.compile(
    r"(max|min)(imum)?|lim(it|iter)?s?|bounds?|clip|clamp|sat(uration)?|cap|upper|lower|ceiling|floor|threshold|margin"
    r"|safe(ty)?|protect(ion)?|guard|interlock|stall|emergency|alarm|trip|barrier|cbf|fault|dt|ts|timestep"
)
MODELS = re.compile(
    r"model|plant|process|system|sim(ulator)?|env|physics|dynamics|static|dc|nominal|sensor|adc|dac|calibration"
    r"|conversion|units?|spring|drag|friction|stiffness"
)
# Before `gain` or after `k`, these name a property of the plant. After `kp` they name a loop.
SOURCES = re.compile(r"heat(er)?|solar|internal|actuator|motor|valve|pump|amplifier|antenna|thrust|torque|loss")
PHYSICS = re.compile(r"m|mass|g|gravity|inertia|rho|density|cp|area|volume|length|radius|resistance|inductance|ea|tau")


def split_words(name: str) -> list[str]:
    """Split a name at its dots, underscores and capitals. `kP` and `KP` are one word."""
    spaced = re.sub(r"(?<=[a-z]{2})(?=[A-Z])", "_", name)
    return [
        word
        for word in re.split(r"[._]+", re.sub(r"(?i)(?<![a-z])k_([pidc])(?![a-z])", r"k\1", spaced).lower())
        if word
    ]


def select_gain_names(names: Collection[str]) -> list[str]:
    """Select among the dotted names of all numbers of a controller."""
    return [name for name in names if _is_gain(name, _list_neighbours(name, names))]


def _list_neighbours(name: str, names: Collection[str]) -> set[str]:
    """List the last parts of the names with the same holder, without their underscores."""
    holder = name.rpartition(".")[0]
    parts = (each.rpartition(".") for each in names)
    return {"".join(split_words(last)) for other, _, last in parts if other == holder}


def _is_gain(name: str, neighbours: set[str]) -> bool:
    path = split_words(name)
    words = split_words(name.rpartition(".")[2])
    whole = "".join(words)
    if not words or any(LIMITS.fullmatch(word) or MODELS.fullmatch(word) for word in path):
        return False
    if whole == "kp" and "kc" in neighbours:  # process control calls the plant's gain so
        return False
    if any(GAIN.fullmatch(word) and word.startswith("k") for word in words):
        return True
    if any(map(SOURCES.fullmatch, path)):
        return False
    is_in_gains = "gains" in path[: -len(words)] and not PHYSICS.fullmatch(whole)
    if is_in_gains or any(map(GAIN.fullmatch, words)):
        return True
    if whole in TIMES:
        return bool(neighbours & {"kp", "kc", "k", "gain"})
    has_model = any(map(PHYSICS.fullmatch, neighbours))
    if whole in TERMS:
        return "p" in neighbours and len(neighbours & set(TERMS)) > 1 and not has_model
    return bool(GAIN_WITHOUT_MODEL.fullmatch(words[0])) and not has_model
