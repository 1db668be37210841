"""Follows a call of the user's module, and finds the layers that the kernels would have to compute.

The result is a hypothesis, which `examination.py` compares with torch. That comparison shows any misuse of a smooth
operation, but not of one such as `clamp`, which may act only on other values. So only smooth ones are passed over.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from typing import Any

import torch
from torch import Tensor, nn
from torch.overrides import TorchFunctionMode
from torch.utils._pytree import tree_leaves

from slipstream.nets.buffers import list_weights
from slipstream.nets.copies import list_hooks
from slipstream.nets.own import inputs
from slipstream.nets.own.checks import are_close
from slipstream.nets.own.draws import ROWS, draw_observations, draw_state
from slipstream.nets.own.form import DISTRIBUTION, call_module
from slipstream.nets.own.keras_model import KerasModule
from slipstream.nets.own.parameters import read_gaussian, unwrap_distribution
from slipstream.nets.own.plan import CONVOLUTION, LINEAR, LSTM, Plan, Step
from slipstream.nets.own.policy import OwnPolicy

SHAPING = "view reshape flatten squeeze unsqueeze contiguous permute transpose t float to as_tensor clone getitem get"
OF_DISTRIBUTIONS = "softmax log_softmax logsumexp sub sum div exp expand expand_as broadcast_tensors"
PASSED_OVER = {*SHAPING.split(), *OF_DISTRIBUTIONS.split()}
SCALING = {"mul", "rmul", "truediv", "true_divide", "divide", "multiply"}
READING_VALUES = {"bool", "item", "tolist", "numpy", "array", "int", "index", "float"}
ACTIVATIONS = {"relu", "tanh", "silu"}
Chain = tuple[Step, ...]


class Uncovered(Exception):
    """Names what the kernels lack."""


class RunningLayers:
    """Knows the layers of a module that are running."""

    def __init__(self) -> None:
        self.titles = ["the forward of the network"]

    @contextmanager
    def watch(self, module: nn.Module) -> Iterator[None]:
        """Follow the calls of this module's layers."""

        def leave(*_: object) -> None:
            self.titles.pop()

        with ExitStack() as hooks:
            for name, layer in list(module.named_modules())[1:]:
                title = f"the layer {name} ({type(layer).__name__})"
                hooks.enter_context(layer.register_forward_pre_hook(lambda *_, title=title: self.titles.append(title)))
                hooks.enter_context(layer.register_forward_hook(leave))
            yield

    def locate(self, function: str) -> str:
        """Name a function together with the innermost layer."""
        return f"{function} in {self.titles[-1]}"


class Tracer(TorchFunctionMode):
    """Notes for each tensor the layers that it has passed.

    Attributes:
        uncovered: the first operation that the kernels lack, with its layer.
        first_input: the largest number that the first layer has got.
    """

    def __init__(self, policy: OwnPolicy) -> None:
        super().__init__()
        self.names = {id(parameter): name for name, parameter in policy.named_parameters()}
        self.chains: dict[int, tuple[Tensor, Chain]] = {}  # the tensor is kept, so that no other gets its id
        self.layers = RunningLayers()
        self.uncovered = ""
        self.first_input: float | None = None

    def __torch_function__(
        self, func: Callable[..., Any], types: object, args: Any = (), kwargs: Mapping[str, Any] | None = None
    ) -> Any:
        result = func(*args, **(kwargs or {}))
        name = getattr(func, "__name__", "").strip("_")
        given = [each for each in tree_leaves([args, kwargs]) if isinstance(each, Tensor)]
        made = [each for each in tree_leaves(result) if isinstance(each, Tensor)]
        if not given or not (made or name in READING_VALUES):
            return result
        chain = max(map(self.get_chain, given), key=len)
        if self.first_input is None and name in ("linear", "matmul", "conv2d", "lstm_cell", "lstm"):
            self.first_input = float(given[0].detach().abs().max())
        extended = self._extend(chain, name, args, kwargs or {}, given) if made else None
        if extended is None and not self.uncovered:
            self.uncovered = self.layers.locate(name)
        for tensor in made:
            self.chains[id(tensor)] = tensor, extended or chain
        return result

    def get_chain(self, tensor: Tensor) -> Chain:
        """Return the layers that a tensor has passed."""
        return self.chains[id(tensor)][1] if id(tensor) in self.chains else ()

    def _extend(
        self, chain: Chain, name: str, args: Any, kwargs: Mapping[str, Any], given: list[Tensor]
    ) -> Chain | None:
        own = tuple(self.names[id(each)] for each in given if id(each) in self.names)
        last = chain[-1] if chain and chain[-1].activation == "none" and chain[-1].kind != LSTM else None
        if name in ("linear", "matmul") and own:
            return *chain, Step(LINEAR, own, inputs_first=name == "matmul")
        if name == "add" and last and len(last.parameters) == len(own) == 1:  # Keras adds a bias by itself
            return *chain[:-1], replace(last, parameters=last.parameters + own)
        if name == "conv2d" and own and (stride := _read_stride(args, kwargs)):
            return *chain, Step(CONVOLUTION, own, stride=stride)
        if name in ("lstm_cell", "lstm") and len(own) == 4:
            return *chain, Step(LSTM, own)
        if name in ACTIVATIONS and last:
            return *chain[:-1], replace(last, activation=name)
        return chain if name in PASSED_OVER or (name in SCALING and not chain) or _is_ratio(name, given) else None


def _is_ratio(name: str, given: list[Tensor]) -> bool:
    """A Categorical divides its probabilities by their sum."""
    return name == "truediv" and len(given) == 2


def _read_stride(args: Any, kwargs: Mapping[str, Any]) -> int:
    """Return the stride of a plain convolution with square windows, or else 0."""
    values = {"stride": 1, "padding": 0, "dilation": 1, "groups": 1}
    values |= dict(zip(values, args[3:], strict=False)) | {name: kwargs[name] for name in values if name in kwargs}
    stride, padding, dilation, groups = (set(tree_leaves(each)) for each in values.values())
    is_plain = padding <= {0, "valid"} and dilation == groups == {1} and args[1].shape[2] == args[1].shape[3]
    return int(stride.pop()) if is_plain and len(stride) == 1 else 0


def trace_module(policy: OwnPolicy) -> tuple[Tracer, list[Any]]:
    """Call the module on drawn observations, and return its outputs too."""
    tracer = Tracer(policy)
    obs, state = draw_observations(policy.task, ROWS), draw_state(policy.network, policy.form, ROWS)
    with tracer.layers.watch(policy.network), torch.no_grad():
        return tracer, call_module(policy.network, policy.form, policy.task, obs, state, around=tracer)


def _find_uncovered_use(policy: OwnPolicy) -> str:
    """Name what the kernels would leave out, although they might compute the same outputs."""
    form, network = policy.form, policy.network
    uses = {
        f"observations {form.layout}": form.layout not in (inputs.AS_IT_IS, inputs.FLAT, inputs.CHANNELS_FIRST),
        "a network that takes no batch": form.rows,
        "the state of initial_state": form.declared,
        "an auxiliary loss": form.loss is not None or (isinstance(network, KerasModule) and network.penalties),
        "noisy layers": form.noise,
        "a recurrent Q-network": form.state and policy.task.by_value,
        "this distribution": form.is_any_distribution or form.policies > 1,
    }
    for name, tensor in list_weights(network):
        uses[f"the frozen parameter or buffer {name}"] = not tensor.requires_grad
        uses[f"the hook of {name}"] = list_hooks(tensor)
    for name, layer in network.named_modules():
        hooks = layer._forward_hooks or layer._forward_pre_hooks or layer._backward_hooks
        uses[f"the hook of {name or 'the network'}"] = hooks
    return next((name for name, is_used in uses.items() if is_used), "")


def make_plan(policy: OwnPolicy, tracer: Tracer, outputs: list[Any]) -> Plan:
    """Divide the layers between the heads.

    Raises:
        Uncovered: names what the kernels lack.
    """
    form, task = policy.form, policy.task
    if uncovered := tracer.uncovered or _find_uncovered_use(policy):
        raise Uncovered(uncovered)
    output = outputs[form.policy]
    if form.meaning == DISTRIBUTION:
        output = read_gaussian(output)[0] if task.is_continuous else vars(unwrap_distribution(output)).get("_param")
    of_policy = list(tracer.get_chain(output))
    of_value = None if form.value is None else list(tracer.get_chain(outputs[form.value]))
    shared = []
    while len(of_policy) > 1 and (of_policy[0].kind != LINEAR if of_value is None else of_policy[:1] == of_value[:1]):
        shared.append(of_policy.pop(0))
        of_value = of_value and of_value[1:]
    if not of_policy or of_value == []:
        raise Uncovered("an output without a layer of its own")
    return Plan(
        [(name, tuple(parameter.shape)) for name, parameter in policy.named_parameters()],
        (tracer.first_input or 0.0) / float(draw_observations(task, ROWS).float().abs().max()),
        shared,
        of_policy,
        of_value,
        _name_log_std(policy, outputs) if task.is_continuous else "",
    )


def _name_log_std(policy: OwnPolicy, outputs: list[Any]) -> str:
    width = policy.head.outputs
    used = policy.read_log_std(outputs)[0]
    for name, parameter in policy.named_parameters():
        if parameter.numel() == width and are_close(parameter.detach(), used.detach()):
            return name
    raise Uncovered("a standard deviation that is not the exponential of one parameter for each action")
