"""The format `c`: a policy as one C99 header, without includes or allocation."""

from __future__ import annotations

import math
import re
import textwrap
from collections.abc import Iterator
from pathlib import Path
from string import Template

import numpy as np

from slipstream.config.values import Json
from slipstream.envs.core.spaces import is_integer_box, list_leaf_paths
from slipstream.exporting.c_source import CSource
from slipstream.exporting.translation import join_affines, translate_policy
from slipstream.nets.distributions import LOG_STD
from slipstream.policies.action_distribution import EPSILON
from slipstream.policies.standalone import Standalone

TEMPLATE = Path(__file__).with_name("policy.h.in")
SAMPLING = Path(__file__).with_name("sampling.h.in")
# The user's text must not end the comment, or continue its line.
UNSAFE_IN_COMMENT = re.compile(r"[^\w ,.:;'()\[\]=+/-]", re.ASCII)


def make_identifier(stem: str) -> str:
    """The prefix of a header's names, from its file's."""
    name = re.sub(r"[^a-z0-9]+", "_", stem.lower()).strip("_")
    return name if name[:1].isalpha() else f"policy_{name}".rstrip("_")


def _write_observation(s: Standalone, source: CSource) -> str:
    """Write element i of the program's observation."""
    offset, factor = join_affines(s)
    if not offset.any() and (factor == 1).all():
        return "(float)observation[i]"
    offsets = source.define_constant("offset", offset, "double")
    factors = source.define_constant("factor", factor, "double")
    return f"(float)((observation[i] - {offsets}[i]) * {factors}[i])"


def _write_number(s: Standalone) -> str:
    """Write element i of the raw continuous action."""
    if not s.samples and s.head.kind == "gaussian":
        return "parameters[i]"
    if not s.samples:
        return "$_tanh(parameters[i])"
    log_std = f"parameters[{len(s.head.sizes)} + i]"
    if s.head.kind == "squashed":
        return f"$_tanh(parameters[i] + $_draw_noise($_clip({log_std}, {LOG_STD[0]}f, {LOG_STD[1]}f)))"
    if s.head.kind == "noisy":
        return f"$_clip($_tanh(parameters[i]) + $_draw_noise({log_std}), -1.0f, 1.0f)"
    return f"(parameters[i] + $_draw_noise({log_std}))"


def _write_choice(s: Standalone, first: int, size: int) -> str:
    """Write the index that one discrete component chooses."""
    scores = f"parameters + {first}, {size}"
    if not s.samples:
        return f"$_argmax({scores})"
    if s.by_value:
        return f"$_draw_greedy({scores}, {EPSILON}f)"
    return f"$_draw_choice({scores})"


def _emit_action(s: Standalone, source: CSource) -> None:
    """Emit the statements that compute `action` from `parameters`."""
    if not s.head.choices:
        bounds = (np.clip(bound.numpy(), -3e38, 3e38) for bound in (s.middle, s.stretch, s.low, s.high))
        middle, stretch, low, high = map(source.define_constant, ("middle", "stretch", "low", "high"), bounds)
        raw = _write_number(s)
        source.emit_loop(
            len(s.head.sizes), f"action[i] = $_clip({middle}[i] + {stretch}[i] * {raw}, {low}[i], {high}[i])"
        )
        if is_integer_box(s.action_space):
            source.emit_loop(
                len(s.head.sizes), "action[i] = (float)(long long)(action[i] + (action[i] < 0 ? -0.5f : 0.5f))"
            )
        return
    source.emit_loop(s.head.outputs, "if (mask && !mask[i]) parameters[i] = -1e9f")
    for n, (size, start) in enumerate(zip(s.head.sizes, s.start.reshape(-1).tolist(), strict=True)):
        source.statements.append(f"action[{n}] = {_write_choice(s, sum(s.head.sizes[:n]), size)} + {start};")


def _write_checks(s: Standalone) -> Iterator[str]:
    """Write the statements that set `status` for a state or a mask that is of no use."""
    if s.memory:
        yield "if (!state) status = $__NO_STATE;"
    if s.needs_mask:
        yield "if (!mask) status = $__NO_MASK;"
    if not s.head.choices:
        return
    for branch in s.head.branches:
        yield f"if (mask && !$_allows(mask + {branch.start}, {branch.stop - branch.start})) status = $__EMPTY_MASK;"


def _define_fallback(s: Standalone, source: CSource) -> str:
    """Define the action that comes with an error: the one that is nearest to 0."""
    if not s.head.choices:
        return source.define_constant("fallback", np.clip(0.0, s.low.numpy(), s.high.numpy()))
    first = s.start.numpy().ravel()
    return source.define_constant("fallback", np.clip(0, first, first + s.head.sizes - 1), "long")


def _replace_character(found: re.Match[str]) -> str:
    if found[0].isascii():
        return " "
    return f"U+{ord(found[0]):04X}"


def _format_comment(s: Standalone, about: Json) -> Iterator[str]:
    lines = [f"{name}: {about[name]}" for name in ("env", "algorithm", "steps", "agents") if name in about]
    start = 0
    for path, leaf in list_leaf_paths(s.space):
        size = math.prod(leaf.shape or ())
        place = f"{start}..{start + size - 1}" if size > 1 else start
        lines.append(f"observation[{place}]: {'.'.join(map(str, path))} {leaf}")
        start += size
    lines.append(f"action: {s.action_space}")
    if "deployment" in about:
        lines.append(f"To deploy it: {about['deployment']}")
    for line in lines:
        plain = UNSAFE_IN_COMMENT.sub(_replace_character, line)
        yield from textwrap.wrap(" ".join(plain.split()), 120, initial_indent=" * ", subsequent_indent=" *     ")


def has_double_observations(s: Standalone) -> bool:
    """Whether observations are doubles."""
    return any(i.dtype == "float64" for i in s.inputs)


def write(s: Standalone, path: Path, about: Json) -> None:
    """Write the header; `about["name"]` gives the prefix of its names.

    Raises:
        ConfigError: as `translate_policy`.
    """
    targets = {"parameters": "parameters"}
    if s.memory:
        targets["state_after"] = "state"
    program = translate_policy(s, "c").prune(list(targets))
    source = CSource()
    source.emit_program(program, _write_observation(s, source), targets)
    name = make_identifier(about["name"])
    _emit_action(s, source)
    fallback = _define_fallback(s, source)
    text = Template(TEMPLATE.read_text(encoding="utf-8")).safe_substitute(
        about="\n".join(_format_comment(s, about)),
        observations=len(join_affines(s)[0]),
        actions=len(s.head.sizes),
        parameters=program.outputs["parameters"].size,
        choices=s.head.choices,
        mask="mask" if s.head.choices else "0",
        state=s.state_size,
        work=source.size,
        fallback=fallback,
        choice="sampled (see $_seed)" if s.samples else "deterministic",
        sampling=SAMPLING.read_text(encoding="utf-8") if s.samples else "",
        mask_rule="must not" if s.needs_mask else "may",
        checks="".join(f"    {statement}\n" for statement in _write_checks(s)),
        input="double" if has_double_observations(s) else "float",
        output="long" if s.head.choices else "float",
        constants="\n".join(source.constants.values()),
        statements="\n".join(f"    {statement}" for statement in source.statements),
    )
    path.write_text(text.replace("$__", f"{name.upper()}_").replace("$_", f"{name}_"), encoding="ascii")
