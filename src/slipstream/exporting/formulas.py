"""Torch's operators in terms of the few that a `Program` has. They have the parameters of those in `torch.ops.aten`.

A formula returns None for arguments that it does not cover, and may leave out an operator's last outputs.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from typing import Any

import numpy as np
import torch
from torch import Tensor
from torch.nn import functional as F

INFINITY = 3e38  # it takes the place of the true one, for which C has no literal
ERF_TERMS = (1.061405429, -1.453152027, 1.421413741, -0.284496736, 0.254829592)


def _convert(x: Tensor, dtype: torch.dtype | None = None, **_: object) -> Tensor:
    if dtype == torch.bool:
        return x != 0
    if dtype is not None and x.is_floating_point() and not dtype.is_floating_point:
        return x.trunc()
    return x


def _copy(target: Tensor, source: Tensor | float, non_blocking: bool = False) -> Tensor:
    return _convert(torch.as_tensor(source), target.dtype).expand_as(target)


def _number_elements(x: Tensor) -> Tensor:
    return torch.arange(x.numel()).reshape(x.shape)


def _pad(x: Tensor, widths: Sequence[int], value: float = 0) -> Tensor:
    return torch.cat([x.flatten(), x.new_full((1,), value)])[F.pad(_number_elements(x), widths, value=-1)]


def _put(x: Tensor, indices: Sequence[Any], values: Tensor) -> Tensor:
    first = indices[0]
    if len(indices) == 1 and first.dtype == torch.bool and first.shape == x.shape and values.numel() == 1:
        return torch.where(first, values, x)
    chosen = torch.ops.aten.index(_number_elements(x), indices)
    sources = torch.arange(x.numel()).scatter(0, chosen.flatten(), x.numel() + torch.arange(chosen.numel()))
    return torch.cat([x.flatten(), values.expand_as(chosen).flatten()])[sources].reshape(x.shape)


def encode_one_hot(tensor: Tensor, num_classes: int = -1) -> Tensor:
    """Do what `F.one_hot` does, which reads the values to check them."""
    if num_classes < 0:
        return F.one_hot(tensor)
    return (tensor.unsqueeze(-1) == torch.arange(num_classes)).long()


def _clamp(x: Tensor, low: Tensor | float | None = None, high: Tensor | float | None = None) -> Tensor:
    if low is not None:
        x = x.maximum(torch.as_tensor(low))
    return x if high is None else x.minimum(torch.as_tensor(high))


def _round(x: Tensor) -> Tensor:
    """A half goes to the even neighbour."""
    below = x.floor()
    is_odd = below != 2 * (below / 2).floor()
    return below + torch.where(x - below == 0.5, is_odd, x - below > 0.5)


def _raise_to_power(x: Tensor, exponent: Tensor | float) -> Any:
    if isinstance(exponent, Tensor) or abs(exponent) not in (0.5, 1, 2, 3, 4):
        return None
    power = x.sqrt() if abs(exponent) == 0.5 else math.prod([x] * int(abs(exponent) - 1), start=x)
    return power if exponent > 0 else 1 / power


def _compute_erf(x: Tensor) -> Tensor:
    """This is formula 7.1.26 of Abramowitz and Stegun, whose error is below 1.5e-7."""
    t = 1 / (1 + 0.3275911 * x.abs())
    series = torch.zeros(())
    for term in ERF_TERMS:
        series = (series + term) * t
    return x.sign() * (1 - series * (-x * x).exp())


def _compute_gelu(x: Tensor, approximate: str = "none") -> Tensor:
    if approximate == "tanh":
        return x / 2 * (1 + (math.sqrt(2 / math.pi) * (x + 0.044715 * x**3)).tanh())
    return x / 2 * (1 + (x / math.sqrt(2)).erf())


def _compute_elu(x: Tensor, alpha: float = 1, scale: float = 1, input_scale: float = 1) -> Tensor:
    return scale * (x.relu() + alpha * (input_scale * x.clamp(max=0)).expm1())


def _compute_softplus(x: Tensor, beta: float = 1, threshold: float = 20) -> Tensor:
    return torch.where(beta * x > threshold, x, (beta * x).clamp(max=threshold).exp().log1p() / beta)


def _average(x: Tensor, axes: Any = None, keepdim: bool = False, dtype: object = None) -> Tensor:
    total = x.sum(axes, keepdim)
    return total / (x.numel() // total.numel())


def _compute_variance(x: Tensor, axes: Any = None, correction: float | None = None, keepdim: bool = False) -> Tensor:
    total = (x - x.mean(axes, True)).square().sum(axes, keepdim)
    return total / (x.numel() // total.numel() - (1 if correction is None else correction))


def _compute_norm(x: Tensor, order: float = 2, axes: Any = None, keepdim: bool = False) -> Tensor | None:
    return (x.abs() ** order).sum(axes, keepdim) ** (1 / order) if order in (1, 2) else None


def _locate_maximum(x: Tensor, axis: int | None = None, keepdim: bool = False) -> Tensor:
    """The first of several equal ones counts."""
    if axis is None:
        return x.flatten().argmax(0)
    remaining = x.shape[axis] - torch.arange(x.shape[axis]).reshape(-1, *[1] * (x.dim() - 1 - axis % x.dim()))
    return x.shape[axis] - ((x == x.amax(axis, True)) * remaining).amax(axis, keepdim)


def _find_maximum(x: Tensor, axis: int | None = None, keepdim: bool = False) -> Any:
    return x.amax() if axis is None else (x.amax(axis, keepdim), x.argmax(axis, keepdim))


def _find_minimum(x: Tensor, axis: int | None = None, keepdim: bool = False) -> Any:
    return x.amin() if axis is None else (x.amin(axis, keepdim), (-x).argmax(axis, keepdim))


def _compute_logsumexp(x: Tensor, axes: list[int], keepdim: bool = False) -> Tensor:
    return (x - x.amax(axes, True)).exp().sum(axes, keepdim).log() + x.amax(axes, keepdim)


def _compute_softmax(x: Tensor, axis: int, half_to_float: bool = False) -> Tensor:
    """A row whose entries are all -inf gets NaN, as in torch."""
    largest = x.amax(axis, True)
    odds = (x - largest).exp() * (largest != -INFINITY)
    return odds / odds.sum(axis, True)


def _replace_nan(x: Tensor, nan: float | None = None, high: float | None = None, low: float | None = None) -> Tensor:
    x = torch.where(x == x, x, nan or 0.0)
    x = torch.where(x >= INFINITY, torch.finfo().max if high is None else high, x)
    return torch.where(x <= -INFINITY, torch.finfo().min if low is None else low, x)


def _multiply_matrices(left: Tensor, right: Tensor) -> Tensor:
    return (left.unsqueeze(-1) * right.unsqueeze(-3)).sum(-2)


def _add_product(bias: Tensor, left: Tensor, right: Tensor, beta: float = 1, alpha: float = 1) -> Tensor:
    return beta * bias + alpha * (left @ right)


def _scale_and_shift(x: Tensor, weight: Tensor | None, bias: Tensor | None) -> Tensor:
    if weight is not None:
        x = x * weight
    return x if bias is None else x + bias


def _normalize_layer(x: Tensor, shape: Sequence[int], weight: Any, bias: Any, epsilon: float) -> Tensor:
    axes = list(range(-len(shape), 0))
    centred = x - x.mean(axes, True)
    return _scale_and_shift(centred / (centred.square().mean(axes, True) + epsilon).sqrt(), weight, bias)


def _normalize_groups(x: Tensor, weight: Any, bias: Any, *others: Any) -> Tensor:
    rows, _, _, groups, epsilon = others
    grouped = x.reshape(rows, groups, -1)
    normalized = _normalize_layer(grouped, grouped.shape[2:], None, None, epsilon).reshape(x.shape)
    return _scale_and_shift(normalized.movedim(1, -1), weight, bias).movedim(-1, 1)


def _normalize_batch(
    x: Tensor, weight: Any, bias: Any, mean: Tensor, variance: Tensor, training: bool, momentum: float, epsilon: float
) -> Tensor | None:
    if training:
        return None
    return _scale_and_shift((x.movedim(1, -1) - mean) / (variance + epsilon).sqrt(), weight, bias).movedim(-1, 1)


def _convolve(x: Tensor, weight: Tensor, bias: Tensor | None, *options: Any) -> Tensor | None:
    *sizes, is_transposed, _, groups = options
    if is_transposed or groups != 1:
        return None
    axes = x.dim() - 2
    strides, paddings, dilations = (np.broadcast_to(each, axes).tolist() for each in sizes)
    x = F.pad(x, [width for width in reversed(paddings) for _ in range(2)])
    for axis, (size, stride, dilation) in enumerate(zip(weight.shape[2:], strides, dilations, strict=True)):
        x = x.unfold(2 + axis, dilation * (size - 1) + 1, stride)[..., ::dilation]
    windows = x.movedim(1, 1 + axes).flatten(1 + axes)
    return F.linear(windows, weight.flatten(1), bias).movedim(-1, 1)


def _run_lstm_layer(inputs: Tensor, *others: Any) -> tuple[Tensor, Tensor, Tensor]:
    """Torch has this operator only on some CPUs, and on the others runs the cells itself."""
    weights, state, is_reversed, has_biases = others[:4], others[4:6], others[6], others[11]
    outputs = []
    for x in inputs.flip(0) if is_reversed else inputs:
        state = torch.lstm_cell(x, state, *weights[: 4 if has_biases else 2])
        outputs.append(state[0])
    return torch.stack(outputs[::-1] if is_reversed else outputs), state[0], state[1]


def _attend(query: Tensor, keys: Tensor, values: Tensor, *, attn_mask: Any = None, scale: Any = None) -> Tensor:
    scores = query @ keys.mT * (query.shape[-1] ** -0.5 if scale is None else scale)
    return _scale_and_shift(scores, None, attn_mask).softmax(-1).nan_to_num() @ values


FORMULAS: dict[str, Callable[..., Any]] = {
    "clone": _convert,
    "to_copy": _convert,
    "copy": _copy,
    "fill": _copy,
    "constant_pad_nd": _pad,
    "index_put": _put,
    "masked_fill": lambda x, mask, value: torch.where(mask, value, x),
    "embedding": lambda weight, indices, *_: encode_one_hot(indices, len(weight)).to(weight.dtype) @ weight,
    # arithmetic
    "add": lambda x, y, *, alpha: x + alpha * y,
    "sub": lambda x, y, *, alpha: x - alpha * y,
    "rsub": lambda x, y: -x + y,
    "neg": lambda x: x * -1,
    "abs": lambda x: x.maximum(-x),
    "sign": lambda x: (x > 0).float() - (x < 0).float(),
    "reciprocal": lambda x: torch.ones(()) / x,
    "rsqrt": lambda x: x**-0.5,
    "pow": _raise_to_power,
    "floor": lambda x: x.trunc() - (x < x.trunc()).float(),
    "round": _round,
    "clamp": _clamp,
    "clamp_min": _clamp,
    "clamp_max": lambda x, high: _clamp(x, None, high),
    "nan_to_num": _replace_nan,
    "erf": _compute_erf,
    # logic
    "ne": lambda x, y: ~(x == y),
    "ge": lambda x, y: ~(x < y),
    "le": lambda x, y: ~(x > y),
    "logical_not": lambda x: x == 0,
    "logical_and": lambda x, y: x.bool().minimum(y.bool()),
    "logical_or": lambda x, y: x.bool().maximum(y.bool()),
    "bitwise_not": lambda x: x == 0 if x.dtype == torch.bool else None,
    "bitwise_and": lambda x, y: x * y if torch.result_type(x, y) == torch.bool else None,
    "bitwise_or": lambda x, y: x + y if torch.result_type(x, y) == torch.bool else None,
    # activations
    "relu": lambda x: x.clamp(min=0),
    "leaky_relu": lambda x, slope=0.01: torch.where(x > 0, x, slope * x),
    "prelu_kernel": lambda x, slopes: torch.where(x > 0, x, slopes * x),
    "hardtanh": lambda x, low=-1, high=1: x.clamp(low, high),
    "elu": _compute_elu,
    "celu": lambda x, alpha=1: _compute_elu(x, alpha, 1, 1 / alpha),
    "gelu": _compute_gelu,
    "silu": lambda x: x * x.sigmoid(),
    "mish": lambda x: x * F.softplus(x).tanh(),
    "softplus": _compute_softplus,
    "log_sigmoid_forward": lambda x: -F.softplus(-x),
    "hardsigmoid": lambda x: (x / 6 + 0.5).clamp(0, 1),
    "hardswish": lambda x: x * F.hardsigmoid(x),
    "glu": lambda x, axis=-1: x.chunk(2, axis)[0] * x.chunk(2, axis)[1].sigmoid(),
    # reductions
    "mean": _average,
    "var": _compute_variance,
    "std": lambda *arguments, **options: _compute_variance(*arguments, **options).sqrt(),
    "linalg_vector_norm": _compute_norm,
    "amin": lambda x, *others: -(-x).amax(*others),
    "argmax": _locate_maximum,
    "max": _find_maximum,
    "min": _find_minimum,
    "logsumexp": _compute_logsumexp,
    "softmax": _compute_softmax,
    "safe_softmax": lambda x, axis: x.softmax(axis).nan_to_num(),
    "log_softmax": lambda x, axis, half_to_float: x - x.logsumexp(axis, True),
    # layers
    "mm": _multiply_matrices,
    "bmm": _multiply_matrices,
    "mv": lambda matrix, vector: (matrix * vector).sum(1),
    "addmm": _add_product,
    "baddbmm": _add_product,
    "native_layer_norm": _normalize_layer,
    "native_group_norm": _normalize_groups,
    "native_batch_norm": _normalize_batch,
    "convolution": _convolve,
    "mkldnn_rnn_layer": _run_lstm_layer,
    "scaled_dot_product_flash_attention_for_cpu": _attend,
}
