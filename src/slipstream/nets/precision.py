"""The precision and the compilation of a learner's network: bfloat16 and `torch.compile`."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from slipstream.config.machine import detect_native_bfloat16

if TYPE_CHECKING:
    from slipstream.nets.multi_policy import MultiPolicy
    from slipstream.nets.policy import Policy

ROWS = 16  # of the batch that a network is compiled with


def configure(policy: Policy | MultiPolicy, precision: str, compile: bool) -> list[tuple[str, str]]:
    """Make a policy learn in `precision` and with compiled torsos; returns the level and text of each log message.

    Compiling is done here, by a forward and backward over zeros that leaves gradients alone. Call it after `flatten`.
    """
    from slipstream.nets.multi_policy import MultiPolicy

    if isinstance(policy, MultiPolicy):
        return list(dict.fromkeys(said for one in policy.each for said in configure(one, precision, compile)))
    said = []
    policy.precision = precision
    if precision == "bfloat16" and next(policy.parameters()).is_cpu and not (native := detect_native_bfloat16()):
        why = "may not be native" if native is None else "is emulated"
        said.append(("warning", f"precision: bfloat16 {why} on this CPU, and may be slower than float32"))
    if compile:
        said.append(_compile(policy))
    return said


def _compile(policy: Policy) -> tuple[str, str]:
    import torch._inductor.config as inductor

    inductor.compile_threads = 1  # else it starts processes of its own, which outlive a killed worker
    begun = time.perf_counter()
    policy.compile_learning()
    try:
        _rehearse(policy)
    except Exception as e:  # whatever is missing, the eager network computes the same
        policy.compiled.clear()
        reason = " ".join(str(e).split("\n\n")[0].split()) or type(e).__name__
        return "warning", f"compile: the learner's network is not compiled, which only costs time: {reason[:300]}"
    return "info", f"the learner's network was compiled in {time.perf_counter() - begun:.1f} s"


def _rehearse(policy: Policy) -> None:
    """Forward and backward of a batch."""
    import torch

    from slipstream.nets.images import is_large_image
    from slipstream.nets.torsos.joined import Joined

    seen = is_large_image(policy.shape) or isinstance(policy.torso, Joined)
    kind = torch.uint8 if seen else torch.float32  # images as floats: compiled again when seen
    device = next(policy.parameters()).device
    obs = torch.zeros(ROWS, 1, *policy.shape, dtype=kind, device=device)
    state = torch.zeros(1, policy.state_size, dtype=torch.float32, device=device)
    starts = torch.zeros(ROWS, 1, dtype=torch.bool, device=device)
    with torch.enable_grad():
        (params, value), _ = policy(obs, state, starts, carry=False)
        trained = [p for p in policy.parameters() if p.requires_grad]
        torch.autograd.grad(params.sum() + value.sum(), trained, allow_unused=True)
