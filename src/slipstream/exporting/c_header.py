"""The format `c`: a policy as one C99 header, without includes or allocation."""

from __future__ import annotations

import ctypes
import math
import os
import re
import shlex
import subprocess
import tempfile
import textwrap
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from string import Template

import numpy as np

from slipstream.config.values import Json
from slipstream.envs.core.spaces import is_integer_box, list_leaf_paths
from slipstream.errors import ConfigError, RunFailed
from slipstream.exporting.c_source import CSource
from slipstream.exporting.standalone import Standalone
from slipstream.exporting.translation import join_affines, translate_policy
from slipstream.rollout import Array

TEMPLATE = Path(__file__).with_name("policy.h.in")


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


def _emit_action(s: Standalone, source: CSource) -> None:
    """Emit the statements that compute `action` from `parameters`."""
    if not s.head.choices:
        bounds = (np.clip(bound.numpy(), -3e38, 3e38) for bound in (s.middle, s.stretch, s.low, s.high))
        middle, stretch, low, high = map(source.define_constant, ("middle", "stretch", "low", "high"), bounds)
        mean = "parameters[i]" if s.head.kind == "gaussian" else "$_tanh(parameters[i])"
        source.emit_loop(
            len(s.head.sizes), f"action[i] = $_clip({middle}[i] + {stretch}[i] * {mean}, {low}[i], {high}[i])"
        )
        if is_integer_box(s.action_space):
            source.emit_loop(
                len(s.head.sizes), "action[i] = (float)(long long)(action[i] + (action[i] < 0 ? -0.5f : 0.5f))"
            )
        return
    source.emit_loop(s.head.outputs, "if (mask && !mask[i]) parameters[i] = -1e9f")
    for n, (size, start) in enumerate(zip(s.head.sizes, s.start.reshape(-1).tolist(), strict=True)):
        source.statements.append(f"action[{n}] = $_argmax(parameters + {sum(s.head.sizes[:n])}, {size}) + {start};")


def _format_comment(s: Standalone, about: Json) -> Iterator[str]:
    lines = [f"{name}: {about[name]}" for name in ("env", "algorithm", "steps", "agents") if name in about]
    start = 0
    for path, leaf in list_leaf_paths(s.space):
        size = math.prod(leaf.shape or ())
        place = f"{start}..{start + size - 1}" if size > 1 else start
        lines.append(f"observation[{place}]: {'.'.join(map(str, path))} {leaf}")
        start += size
    for line in [*lines, f"action: {s.action_space}"]:
        # the user's text must not end the comment, or continue its line
        plain = re.sub(
            r"[^\w ,.:'()\[\]=+-]", lambda c: " " if c[0].isascii() else f"U+{ord(c[0]):04X}", line, flags=re.A
        )
        yield from textwrap.wrap(" ".join(plain.split()), 120, initial_indent=" * ", subsequent_indent=" *     ")


def _has_double_observations(s: Standalone) -> bool:
    """Whether observations are doubles."""
    return any(i.dtype == "float64" for i in s.inputs)


def write(s: Standalone, path: Path, about: Json) -> None:
    """Write the header; `about["name"]` gives the prefix of its names.

    Raises:
        ConfigError: as `translate_policy`.
    """
    targets = {"parameters": "parameters", "state_after": "state"} if s.memory else {"parameters": "parameters"}
    program = translate_policy(s, "c").prune(list(targets))
    source = CSource()
    source.emit_program(program, _write_observation(s, source), targets)
    name = make_identifier(about["name"])
    _emit_action(s, source)
    text = Template(TEMPLATE.read_text(encoding="utf-8")).safe_substitute(
        about="\n".join(_format_comment(s, about)),
        observations=len(join_affines(s)[0]),
        actions=len(s.head.sizes),
        parameters=s.head.parameters,
        choices=s.head.choices,
        state=s.network.state_size,
        work=source.size,
        input="double" if _has_double_observations(s) else "float",
        output="long" if s.head.choices else "float",
        constants="\n".join(source.constants.values()),
        statements="\n".join(f"    {statement}" for statement in source.statements),
    )
    path.write_text(text.replace("$__", f"{name.upper()}_").replace("$_", f"{name}_"), encoding="ascii")


def read(path: Path, s: Standalone) -> Callable[[Sequence[Array]], Sequence[Array]]:
    """Compile a header; returns a function of the exported inputs.

    Raises:
        ConfigError: there is no C compiler.
        RunFailed: it does not compile.
    """
    name = re.findall(r"void (\w+)_step\(", path.read_text(encoding="ascii"))[0]
    compiler = shlex.split(os.environ.get("CC") or "cc")
    with tempfile.TemporaryDirectory() as place:
        driver = f"void (*const step)(void) = (void (*)(void)){name}_step;"
        flags = ["-std=c99", "-Wall", "-Werror", "-O1", "-shared", "-fPIC", "-o", f"{place}/policy.so", "-x", "c", "-"]
        try:
            done = subprocess.run(
                [*compiler, *flags],
                input=path.read_text(encoding="ascii") + driver,
                capture_output=True,
                text=True,
                check=False,
            )
        except OSError:
            raise ConfigError(f"format: c is verified by compiling it, and there is no {compiler[0]}; set CC") from None
        if done.returncode:
            raise RunFailed(f"{compiler[0]} does not compile the header; no file was written: {done.stderr[:300]}")
        step = ctypes.CFUNCTYPE(None, *[ctypes.c_void_p] * 5)(
            ctypes.c_void_p.in_dll(ctypes.CDLL(f"{place}/policy.so"), "step").value or 0
        )

    def run(arrays: Sequence[Array]) -> Sequence[Array]:
        given, rows = dict(zip((i.name for i in s.inputs), arrays, strict=True)), len(arrays[0])
        parts = [a.reshape(rows, -1) for name, a in given.items() if name.startswith("observation")]
        obs = np.concatenate(
            parts, 1, dtype=np.float64 if _has_double_observations(s) else np.float32, casting="unsafe"
        )
        mask = np.ascontiguousarray(given.get("mask", np.ones((rows, s.head.outputs))), np.uint8)
        state = np.where(given["starts"][:, None], np.float32(0), given["state"]) if s.memory else np.zeros((rows, 1))
        params = np.empty((rows, s.head.parameters), np.float32)
        action = np.empty((rows, len(s.head.sizes)), "l" if s.head.choices else np.float32)
        for row in zip(obs, mask, state, params, action, strict=True):
            step(*(array.ctypes.data for array in row))
        action = action.astype(s.action_space.dtype).reshape(rows, *s.action_space.shape)
        return [params, action, *([state] if s.memory else [])]

    return run
