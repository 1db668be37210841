"""The buffers of a user's torso: constants are kept with the weights, and statistics that change are refused."""

from __future__ import annotations

import warnings
from contextlib import suppress
from copy import deepcopy

import torch
from torch import nn

from slipstream.errors import ConfigError
from slipstream.nets.frozen import has_running_statistics, set_module_mode

TRIAL_BATCH = 4


def freeze_buffers(torso: nn.Module, shape: tuple[int, ...], name: str, option: str) -> None:
    """Turn finite float32 buffers into parameters without a gradient, so that checkpoints and policy files hold them.

    Raises:
        ConfigError: a buffer changes in training, which the other workers would not see.
    """
    if next(torso.buffers(), None) is None:
        return
    if changing := _find_changing_buffer(torso, shape):
        raise ConfigError(
            f"{option}: {name} changes its buffer {changing} (running statistics, as in BatchNorm), which workers "
            "do not share; use LayerNorm, or keep the statistics of a pretrained layer by calling its eval() or "
            "requires_grad_(False) in the constructor"
        )
    for module in torso.modules():
        for key, buffer in list(module.named_buffers(recurse=False)):
            if buffer.dtype == torch.float32 and buffer.isfinite().all() and key in module.state_dict():
                setattr(module, key, nn.Parameter(buffer, requires_grad=False))


def _find_changing_buffer(torso: nn.Module, shape: tuple[int, ...]) -> str:
    """Return the name of a buffer that a forward pass in training mode changes, or an empty text."""
    trial = deepcopy(torso)
    set_module_mode(trial, is_training=True)
    for name, module in trial.named_modules():
        if has_running_statistics(module) and module.training:
            return f"{name}.running_mean"
    with torch.random.fork_rng(devices=[]), torch.no_grad(), warnings.catch_warnings():
        warnings.simplefilter("ignore")  # of an input that the module was not written for
        for dtype in (torch.float32, torch.uint8):
            with suppress(Exception):  # the torso may take only one of the two
                trial((2 * torch.rand(TRIAL_BATCH, *shape)).to(dtype))
    before = dict(torso.named_buffers())
    changed = (name for name, after in trial.named_buffers() if name not in before or not after.equal(before[name]))
    return next(changed, "")
