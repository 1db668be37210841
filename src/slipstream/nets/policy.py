"""The network over `[T, B, ...]`, and its parameters as views of one flat float32 vector."""

from __future__ import annotations

import importlib
import math
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from typing import Any

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor, nn

from slipstream.config.options import Net
from slipstream.config.registry import import_file
from slipstream.errors import ConfigError, nearest
from slipstream.nets.cores import LSTM, Attention
from slipstream.nets.distributions import Head
from slipstream.nets.inputs.images import Parts, is_large_image
from slipstream.nets.inputs.tables import Tables
from slipstream.nets.pieces import GAINS, Piece, lay_out_parameters
from slipstream.nets.torsos.joined import Joined
from slipstream.nets.torsos.kind import Inputs, Torso, list_torsos
from slipstream.nets.torsos.module import TorsoModule
from slipstream.nets.user_modules.buffers import list_weights
from slipstream.nets.user_modules.frozen import set_module_mode
from slipstream.nets.user_modules.torso_state import prepare_torso
from slipstream.twins import compiled_twin

IMAGES_PER_PASS = 256  # images per forward pass without gradients; more would not fit the cache


class Policy(nn.Module):
    """`policy(obs, state, starts) -> ((params, value), state)` over `[T, B, ...]` with T >= 1.

    `starts[t, b]` says that a new episode begins at t: the state is zeroed there, in acting and in
    learning alike. The caller keeps the state; a torso never sees it.

    In learning, which is without `carry`, torso and core compute in `precision`, and the heads in float32.
    """

    ties: Tensor | None
    # An exploration method may add one of these, after all other parameters. A loaded policy has neither.
    ensemble: nn.Module | None
    novelty: nn.Module | None
    auxiliary_losses: list[Tensor] | None = None

    def __init__(
        self,
        shape: tuple[int, ...],
        head: Head,
        net: Net,
        torso: Any = None,
        own: int = 0,
        quantiles: int = 0,
        parts: Parts | None = None,
        tables: Tables | None = None,
    ) -> None:
        """Build the network for observations of `shape`; `torso` overrides `net.torso` by a callable.

        `own`: with `net.critic: central`, the number of features that the actor sees; the critic sees all. `quantiles`:
        how many of each action's return are learned besides its value, see `quantile_values` of heads.py. `parts`: the
        layout of an observation that mixes vectors and images. `tables`: an observation's, for the torso `table`.
        """
        super().__init__()
        self.shape, self.head, self.net = shape, head, net
        self.own = own if net.critic == "central" else None
        self.precision = "float32"
        inputs = Inputs(shape, tables=tables)
        of_actor = inputs if self.own is None else inputs.keep_first(own)
        self.torso = make_torso(of_actor.shape, net, torso, parts, of_actor.tables)
        separate = net.critic in ("separate", "central")
        if net.critic == "auto" and net.core == "none" and torso is None and parts is None:
            kind = _find_kind(shape, net)
            separate = kind is not None and kind.has_own_critic
        self.value_torso = None
        if separate:
            of_critic = replace(net, hidden=net.critic_widths)
            self.value_torso = make_torso(shape, of_critic, torso, parts, inputs.drop_actions().tables)
        features = self.torso.out_features
        self.core = make_core(features, net)
        features = self.core.out_features if self.core is not None else features
        self.pi = self._make_head(features, 1)
        self.v = nn.Linear(self.value_torso.out_features if self.value_torso is not None else features, 1)
        self.spread = self._make_head(features, quantiles) if quantiles else None
        ties = inputs.tie_deviations()
        self.register_buffer("ties", None if ties is None else torch.from_numpy(ties), persistent=False)
        deviations = head.deviations if ties is None else len(ties)
        self.log_std = nn.Parameter(torch.full((deviations,), net.log_std)) if deviations else None
        self.ensemble = self.novelty = None

    def _make_head(self, features: int, repeats: int) -> Any:
        if isinstance(self.torso, TorsoModule) and (own := self.torso.make_head(repeats)) is not None:
            return own
        return nn.Linear(features, self.head.outputs * repeats)

    def scale_logits(self, factor: float) -> None:
        """Multiply the logits or Q-values by a factor; it needs `torch.no_grad`."""
        if isinstance(self.pi, nn.Linear):
            self.pi.weight[: self.head.choices] *= factor
            self.pi.bias[: self.head.choices] *= factor
        else:
            self.pi.scale_logits(self.head.choices, factor)

    @property
    def own_torso(self) -> bool:
        """Whether the torso is the user's, which may have dropout or other layers that depend on the mode."""
        return not isinstance(self.torso, TorsoModule)

    def set_training_mode(self, on: bool) -> None:
        """Put the torsos in `train()` mode, or in `eval()` mode, in which they act and compute targets."""
        for name, module in self.named_children():
            if name in ("torso", "value_torso", "encoder"):
                set_module_mode(module, on)

    @property
    def deviations(self) -> Tensor | None:
        """The log standard deviations that it acts by, where they are the same in all states."""
        return self.log_std

    @property
    def state_size(self) -> int:
        """Width of the recurrent state of one row."""
        return self.core.state_size if self.core is not None else 0

    @compiled_twin("nets/kernels/policy.py")
    def forward(
        self, obs: Tensor, state: Tensor, starts: Tensor, carry: bool = True, whole: bool = False
    ) -> tuple[tuple[Tensor, Tensor], Tensor]:
        """Distribution parameters `[T, B, P]`, values `[T, B]`, and the state `[B, S]` after the last step.

        Args:
            obs: `[T, B, *shape]`.
            state: `[B, S]` before the first step.
            starts: bool `[T, B]`.
            carry: whether the state after the last step is wanted: in acting, not in learning, which is faster without.
            whole: append to the parameters what learning needs besides: the spread of quantiles, or of an ensemble.
        """
        T, B = obs.shape[:2]
        flat = obs.reshape(T * B, *self.shape)
        half = self.precision == "bfloat16" and not carry
        with torch.autocast(obs.device.type, torch.bfloat16) if half else nullcontext():
            x = self._run_torso("torso", flat if self.own is None else flat[:, : self.own])
            if self.core is not None:
                x, state = self.core(x.view(T, B, -1), state, starts, carry)
                x = x.reshape(T * B, -1)
            y = x if self.value_torso is None else self._run_torso("value_torso", flat)
        if half:
            x, y, state = x.float(), y.float(), state.float()
        if self.value_torso is None and not isinstance(self.pi, nn.Linear):
            y = y[:, : self.v.in_features]
        params, value = self.pi(x), self.v(y)
        if self.log_std is not None:
            log_std = self.log_std if self.ties is None else self.log_std @ self.ties
            params = torch.cat([params, log_std.expand_as(params[:, -len(log_std) :])], -1)
        if whole and self.spread is not None:
            params = torch.cat([params, self.spread(x)], -1)
        if whole and self.ensemble is not None:
            params = torch.cat([params, self.ensemble(x, flat)], -1)
        return (params.view(T, B, -1), value.view(T, B)), state

    def _run_torso(self, name: str, flat: Tensor) -> Tensor:
        flat = flat.clone() if self.own_torso else flat  # the user's may change it in place
        torso: Callable[[Tensor], Tensor] = getattr(self, name)
        if torch.is_grad_enabled() or flat.dim() < 3 or len(flat) <= IMAGES_PER_PASS:
            return torso(flat)
        return torch.cat([torso(part) for part in torch.split(flat, IMAGES_PER_PASS)])

    @contextmanager
    def collect_auxiliary_losses(self) -> Iterator[list[Tensor]]:
        """Collect the loss that a network of the user's returns with each call that has a gradient."""
        self.auxiliary_losses = []
        try:
            yield self.auxiliary_losses
        finally:
            self.auxiliary_losses = None

    def networks(self, obs: object) -> list[Any]:
        """Group the columns of `obs [T, B, ...]` by network; this policy has only one."""
        return [slice(None)]

    beginnings = (0,)  # of each network in the flat vector; see `MultiPolicy`

    @property
    def resting(self) -> tuple[tuple[int, int], ...]:
        """Spans of its weights that an update may leave as they are: see `Layout`."""
        return ()


def make_core(features: int, net: Net) -> LSTM | Attention | None:
    """The core named by `net.core`."""
    if net.core == "lstm":
        return LSTM(features, net.core_size)
    if net.core == "attention":
        if net.core_size % net.heads:
            raise ConfigError(f"net.heads: {net.heads} does not divide net.core_size {net.core_size}")
        return Attention(features, net.core_size, net.window, net.heads)
    return None


def make_torso(
    shape: tuple[int, ...],
    net: Net,
    provided: Callable[..., Any] | None = None,
    parts: Parts | None = None,
    tables: Tables | None = None,
) -> Any:
    """Make the torso that `net.torso` names, or else call `provided(shape)`.

    Raises:
        ConfigError: it cannot be imported, has no `out_features`, or does not fit the observations.
    """
    if parts is not None:
        return Joined(parts, net)
    # With a torso that is provided, `net.torso` still has the name of the built-in one that it replaces.
    option, name = "torso", getattr(provided, "__name__", "the factory")
    if provided is None:
        kind = _find_kind(shape, net)
        if kind is not None:
            return kind.make_module(Inputs(shape, tables=tables), net)
        provided = _import_torso(net.torso)
        option, name = "net.torso", net.torso
    torso = provided(shape)
    if not isinstance(torso, nn.Module) or not hasattr(torso, "out_features"):
        raise ConfigError(
            f"{option}: {name} must return an nn.Module with an attribute out_features; a whole network is for network="
        )
    prepare_torso(torso, shape, f"{option}: {name}")
    return torso


def _find_kind(shape: tuple[int, ...], net: Net) -> Torso | None:
    """Return the built-in torso that `net.torso` names, or None for the user's."""
    if net.torso != "auto":
        return list_torsos().get(net.torso)
    return list_torsos()["nature" if is_large_image(shape) else "mlp"]


def _import_torso(name: str) -> Callable[..., Any]:
    path, _, attribute = name.replace(":", ".").rpartition(".")
    file = name.rpartition(":")[0]
    try:
        module = import_file("net.torso", file) if file.endswith(".py") else importlib.import_module(path)
        factory: Callable[..., Any] = getattr(module, attribute)
        if not callable(factory):
            raise ValueError("not callable")
    except (ImportError, ValueError, AttributeError) as error:
        names = ["auto", *sorted(list_torsos())]
        hint = "".join(f" Did you mean {near}?" for near in nearest(name, names)[:1])
        cause = f" ({error})" if path else ""
        raise ConfigError(
            f"net.torso: {name!r} is neither one of {', '.join(names)} nor an importable 'package.module.Torso' "
            f"or FILE.py:NAME{cause}.{hint}"
        ) from None
    return factory


def initialize(policy: nn.Module, seed: int) -> None:
    """Orthogonal weights, zero biases: gain sqrt(2) in torsos, 0.01 for the policy, 1 for the value.

    (Detail 2 of Huang et al. 2022, "The 37 implementation details of PPO".) Parameters of a torso of
    the user's keep their own initialization, drawn from the same seed.
    """
    generator = torch.Generator().manual_seed(seed)
    plain = isinstance(policy.torso, TorsoModule)
    for name, p in policy.named_parameters():
        part = name.partition(".")[0]
        ours = part in GAINS or (plain and "torso." in name and not name.startswith("novelty.bonus."))
        if not ours or "norm." in name or name.endswith(("distance", "background")):
            continue
        with torch.no_grad():
            if p.dim() < 2:
                p.zero_()
            else:
                nn.init.orthogonal_(p, GAINS.get(part, math.sqrt(2)), generator=generator)


def locate_parameters(policy: nn.Module) -> tuple[list[Piece], int]:
    """The place of each parameter, and the length of the flat vector."""
    return lay_out_parameters((name, tuple(p.shape)) for name, p in list_weights(policy))


def list_weight_decay_spans(policy: nn.Module) -> tuple[tuple[int, int], ...]:
    """Spans of the flat vector for weight decay: the layers' weights, but none that are fixed or measure novelty."""
    each = zip(locate_parameters(policy)[0], list_weights(policy), strict=True)
    return tuple((piece.offset, piece.end) for piece, (_, p) in each if p.requires_grad and piece.decays)


def flatten(policy: nn.Module) -> tuple[NDArray[np.float32], NDArray[np.float32]]:
    """Make every parameter and its gradient a view of one vector each; returns (weights, gradient).

    Afterwards copying weights is one memcpy and a gradient is one vector. The few elements of padding
    between parameters are always 0.
    """
    weights, gradient = flatten_on_device(policy, torch.device("cpu"))
    return weights.numpy(), gradient.numpy()


def adopt(policy: nn.Module, weights: NDArray[np.float32]) -> None:
    """Make every parameter a view of these flat weights."""
    for piece, (_, p) in zip(locate_parameters(policy)[0], list_weights(policy), strict=True):
        p.data = torch.from_numpy(piece.view_in(weights))


def flatten_on_device(policy: nn.Module, device: torch.device, spare: int = 0) -> tuple[Tensor, Tensor]:
    """Flatten a policy's parameters and gradients into vectors on a device, which end with `spare` zeros."""
    places, size = locate_parameters(policy)
    weights, gradient = (torch.zeros(size + spare, dtype=torch.float32, device=device) for _ in range(2))
    for piece, (_, p) in zip(places, list_weights(policy), strict=True):
        span = slice(piece.offset, piece.offset + p.numel())
        weights[span] = p.detach().reshape(-1)
        p.data = weights[span].view(piece.shape)
        if isinstance(p, nn.Parameter):
            p.grad = gradient[span].view(piece.shape)
    return weights, gradient
