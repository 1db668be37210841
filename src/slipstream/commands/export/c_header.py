"""The format `c`: an MLP, an LSTM policy or a small policy as one C99 header, without includes or allocation."""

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
from typing import Any

import numpy as np
from gymnasium import spaces

from slipstream.commands.export.standalone import Standalone, fold_dueling_layer, list_input_affines
from slipstream.config.values import Json
from slipstream.envs.core.spaces import count_features, is_image, is_integer_box, list_leaf_paths, list_leaves
from slipstream.errors import ConfigError, RunFailed
from slipstream.experience.normalizer import CLIP
from slipstream.nets.cores import LSTM
from slipstream.nets.relative_goals import GAIN
from slipstream.nets.small.blocks import LOG_STD
from slipstream.nets.small.module import SmallPolicy
from slipstream.nets.torsos.mlp.module import MLP
from slipstream.rollout import Array

TEMPLATE = Path(__file__).with_name("policy.h.in")
OTHERS = "; the formats onnx and torch.export do"
ACTIVATIONS = {"tanh": "$_tanh($x)", "relu": "$x < 0.0f ? 0.0f : $x", "silu": "$x * $_sigmoid($x)"}


def make_identifier(stem: str) -> str:
    """The prefix of a header's names, from its file's."""
    name = re.sub(r"[^a-z0-9]+", "_", stem.lower()).strip("_")
    return name if name[:1].isalpha() else f"policy_{name}".rstrip("_")


def _format_literal(value: float, kind: str) -> str:
    if not math.isfinite(value):
        raise ConfigError("format: c cannot hold this policy, whose weights or statistics are not finite")
    return f"{int(value)}" if kind == "long" else f"{value:.8e}f" if kind == "float" else f"{value:.16e}"


class Source:
    """The constants and the statements of `step`; `$_` stands for the prefix."""

    def __init__(self) -> None:
        self.constants: list[str] = []
        self.statements: list[str] = []

    def define_constant(self, name: str, values: Any, kind: str = "float") -> str:
        """Define an array; returns its name."""
        numbers = [_format_literal(v, kind) for v in np.asarray(values).ravel().tolist()]
        lines = "".join(f"    {', '.join(numbers[i : i + 6])},\n" for i in range(0, len(numbers), 6))
        self.constants.append(f"static const {kind} $_{name}[{len(numbers)}] = {{\n{lines}}};")
        return f"$_{name}"

    def emit_loop(self, count: int, statement: str) -> None:
        """Add a statement for each i below `count`."""
        self.statements.append(f"for (i = 0; i < {count}; i++) {statement};")

    def emit_linear(self, name: str, weight: Any, bias: Any, source: str, target: str) -> int:
        """Add a fully connected layer; returns its outputs."""
        arrays = self.define_constant(f"{name}_weight", weight), self.define_constant(f"{name}_bias", bias)
        self.statements.append(f"$_linear({', '.join(arrays)}, {source}, {weight.shape[1]}, {target}, {len(weight)});")
        return len(weight)


def _emit_encoding(s: Standalone, source: Source) -> int:
    """Emit the statements that encode the observation as `x`, and return the observation's length."""
    read = written = 0
    for n, (leaf, affine) in enumerate(zip(list_leaves(s.space), list_input_affines(s.encoder), strict=True)):
        count = math.prod(leaf.shape or ())
        if isinstance(leaf, spaces.Discrete | spaces.MultiDiscrete):
            sizes = np.ravel(leaf.n if isinstance(leaf, spaces.Discrete) else leaf.nvec).tolist()
            for i, (size, start) in enumerate(zip(sizes, np.ravel(leaf.start).tolist(), strict=True)):
                at = written + sum(sizes[:i])
                source.emit_loop(size, f"x[{at} + i] = (long)observation[{read + i}] == i + {start} ? 1.0f : 0.0f")
        elif isinstance(leaf, spaces.Box | spaces.MultiBinary):
            value = f"observation[{read} + i]" + (" / 255.0f" if is_image(leaf) else "")
            if affine is not None:
                offset, factor = (
                    source.define_constant(f"{name}{n}", a, "double")
                    for name, a in zip(("offset", "factor"), affine, strict=True)
                )
                value = f"({value} - {offset}[i]) * {factor}[i]"
            source.emit_loop(count, f"x[{written} + i] = (float)({value})")
        else:
            raise ConfigError(f"format: c takes no observations of {leaf}")
        read, written = read + count, written + count_features(leaf)
    if s.normalized:
        mean, scale = source.define_constant("mean", s.mean), source.define_constant("scale", s.scale)
        source.emit_loop(written, f"x[i] = $_clip((x[i] - {mean}[i]) * {scale}[i], -{CLIP}f, {CLIP}f)")
    if (goals := s.network.torso.relative) is not None:
        reached, wanted = (f"x[{part.start} + i]" for part in (goals.reached, goals.wanted))
        source.emit_loop(goals.reached.stop - goals.reached.start, f"{reached} = {GAIN}f * ({wanted} - {reached})")
    return read


def _emit_network(s: Standalone, source: Source) -> int:
    """Emit the statements that compute `parameters` from `x`, and return the length that `x` and `y` need."""
    net, (now, other), widest = s.network, ("x", "y"), math.prod(s.shape)
    for n, layer in enumerate(net.torso.layers):
        outputs = source.emit_linear(f"layer{n}", layer.weight, layer.bias, now, other)
        source.emit_loop(outputs, f"{other}[i] = {ACTIVATIONS[net.torso.activation_name].replace('$x', f'{other}[i]')}")
        now, other, widest = other, now, max(widest, outputs)
    if net.core is not None:
        cell, size, inputs = net.core.cell, net.core.size, net.torso.out_features
        source.emit_loop(size, f"{now}[{inputs} + i] = state[i]")
        weight = np.concatenate([cell.weight_ih_l0, cell.weight_hh_l0], 1)
        source.emit_linear("lstm", weight, cell.bias_ih_l0 + cell.bias_hh_l0, now, other)
        source.statements.append(f"$_lstm({other}, state, {size});")
        now, widest = "state", max(widest, inputs + size, 4 * size)
    last = fold_dueling_layer(net) if s.dueling else net.pi
    outputs = source.emit_linear("head", last.weight, last.bias, now, "parameters")
    if net.deviations is not None:
        source.emit_loop(
            s.head.deviations, f"parameters[{outputs} + i] = {source.define_constant('log_std', net.deviations)}[i]"
        )
    return widest


def _emit_small_policy(s: Standalone, source: Source) -> int:
    """As `_emit_network`. The small policy's outputs come first, as the base overwrites `x`."""
    net = s.network
    blocks = net.blocks
    (block,) = blocks.each
    features = len(blocks.plain)
    source.statements.append(f"float z[{blocks.context}], sums[{block.outputs + blocks.units}], own[{s.head.outputs}];")
    source.emit_loop(features, "z[i] = x[i]")
    begun = f"state[{blocks.state_size - 1}]"
    for n, decay in enumerate(blocks.decays.tolist()):
        average, kept = f"state[{n * features} + i]", f"{begun} * {_format_literal(decay, 'float')}"
        source.emit_loop(features, f"{average} = {kept} * {average} + (1.0f - {kept}) * x[i]")
        source.emit_loop(features, f"z[{(n + 1) * features} + i] = {average} - x[i]")
    if blocks.state_size:
        source.statements.append(f"{begun} = 1.0f;")
    layer = net.small[0]
    source.emit_linear("first", layer.first.weight, layer.first.bias, "z", "sums")
    source.emit_loop(blocks.units, f"sums[{block.outputs} + i] = $_tanh(sums[{block.outputs} + i])")
    outer = np.hstack([np.eye(block.outputs), layer.second.numpy()])
    if blocks.expansion is None:
        source.emit_linear("second", outer, np.zeros(block.outputs), "sums", "own")
    else:
        source.emit_linear("second", outer, np.zeros(block.outputs), "sums", "y")
        source.emit_linear("levels", blocks.expansion.T, blocks.offsets, "y", "own")

    if net.net.base:
        widest = _emit_network(s, source)
        source.emit_loop(s.head.outputs, "parameters[i] += own[i]")
        return max(widest, block.outputs)
    source.emit_loop(s.head.outputs, "parameters[i] = own[i]")
    source.emit_loop(s.head.deviations, f"parameters[{s.head.outputs} + i] = {LOG_STD}f")
    return max(features, block.outputs)


def _emit_action(s: Standalone, source: Source) -> None:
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
        ConfigError: the network is neither an MLP nor an MLP with an LSTM.
    """
    net = s.network
    if type(net.torso) is not MLP or net.net.has_tables or not (net.core is None or type(net.core) is LSTM):
        other = net.core if type(net.torso) is MLP else net.torso
        name = "net.torso table" if net.net.has_tables else type(other).__name__
        raise ConfigError(f"format: c takes MLPs, with or without an LSTM, not {name}{OTHERS}")
    if s.dueling and net.value_torso is not None:
        raise ConfigError(f"format: c takes no dueling network whose value has a torso of its own{OTHERS}")
    source, name = Source(), make_identifier(about["name"])
    observations = _emit_encoding(s, source)
    emit = _emit_small_policy if isinstance(net, SmallPolicy) else _emit_network
    widest = emit(s, source)
    _emit_action(s, source)
    text = Template(TEMPLATE.read_text(encoding="utf-8")).safe_substitute(
        about="\n".join(_format_comment(s, about)),
        observations=observations,
        actions=len(s.head.sizes),
        parameters=s.head.parameters,
        choices=s.head.choices,
        state=net.state_size,
        widest=widest,
        input="double" if _has_double_observations(s) else "float",
        output="long" if s.head.choices else "float",
        constants="\n".join(source.constants),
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
