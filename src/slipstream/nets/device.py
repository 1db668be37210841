"""A network on a GPU: the choice of the device, and the network's copy there."""

from __future__ import annotations

import warnings
from functools import partial

import torch
from torch import Tensor, nn

from slipstream.errors import ConfigError, format_one_line
from slipstream.nets.multi_policy import Network
from slipstream.nets.policy import flatten_on_device
from slipstream.nets.user_modules.copies import copy_module, move_module

Outputs = tuple[tuple[Tensor, Tensor], Tensor]
TORCH_RNNS = (nn.RNN.forward, nn.GRU.forward, nn.LSTM.forward)


def list_devices() -> list[str]:
    """List the devices that torch counts. This creates no CUDA context, so the process may still fork."""
    devices = ["cpu", *(f"cuda:{index}" for index in range(torch.cuda.device_count()))]
    if torch.backends.mps.is_available():
        devices.append("mps")
    return devices


def check_device(name: str) -> None:
    """Compute one tensor on a device, so that a driver that is too old fails before any worker starts.

    Raises:
        ConfigError: the machine lacks the device, or it does not compute.
    """
    device = find_device(name)
    try:
        torch.ones(1, device=device).add(1).item()
    except (RuntimeError, AssertionError) as error:
        raise ConfigError(f"device: {name!r} does not compute ({format_one_line(error)}); use cpu") from None


def check_views(network: nn.Module) -> None:
    """Refuse a network with a parameter or a gradient that has left its flat vector, and so would never be trained.

    Raises:
        ConfigError: names that parameter.
    """
    parameters = dict(network.named_parameters())
    flat = max(parameters.values(), key=lambda parameter: parameter.untyped_storage().nbytes())
    for name, parameter in parameters.items():
        if not (_shares_memory(parameter, flat) and _shares_memory(parameter.grad, flat.grad)):
            raise ConfigError(
                f"net.torso: its code has replaced the memory of {name} or of its gradient, so training would not "
                "change it. Do not assign to a parameter, its .data or its .grad, and do not call zero_grad"
            )


def _shares_memory(first: Tensor | None, second: Tensor | None) -> bool:
    if first is None or second is None:
        return False
    return first.untyped_storage().data_ptr() == second.untyped_storage().data_ptr()


def _prepare_for_cudnn(network: nn.Module) -> None:
    """Disable `flatten_parameters`, with which cuDNN moves an RNN's weights; it then copies them at each call."""
    for module in network.modules():
        if isinstance(module, nn.RNNBase):
            vars(module)["flatten_parameters"] = lambda: None
            warnings.filterwarnings("ignore", "RNN module weights are not part of single contiguous chunk")
            if type(module).forward in TORCH_RNNS:  # another `forward` may read the mode
                vars(module)["train"] = partial(_switch_dropout, module, module.dropout)
                module.train(module.training)


def _switch_dropout(module: nn.RNNBase, dropout: float, mode: bool = True) -> nn.RNNBase:
    """Stand for an RNN's `train`. cuDNN has no gradient in `eval()` mode, which differs only in its dropout."""
    module.training = True
    module.dropout = dropout if mode else 0.0
    return module


def find_device(name: str) -> torch.device:
    """Return the device of this name.

    Raises:
        ConfigError: the machine lacks it; the message lists those that it has.
    """
    if ("cuda:0" if name == "cuda" else name) not in (present := list_devices()):
        unbuilt = name.startswith("cuda") and not torch.version.cuda
        why = f" (torch {torch.__version__} is built without CUDA)" if unbuilt else ""
        raise ConfigError(f"device: {name!r} is not here{why}; here is: {', '.join(present)}")
    return torch.device(name)


def select_device(name: str) -> torch.device:
    """Make the device this thread's current one. Pinning creates a CUDA context there, or else on GPU 0."""
    device = find_device(name)
    if device.type == "cuda" and device.index is not None:
        torch.cuda.set_device(device)
    return device


def seed_device(name: str, seed: int) -> None:
    """Seed the generator of the current device, from which dropout samples there."""
    if name == "mps":
        torch.mps.manual_seed(seed)
    elif name != "cpu":
        torch.cuda.manual_seed(seed)


class DeviceCopy:
    """A network's copy on a device. It returns its outputs on the CPU if it got its observations from there."""

    def __init__(self, home: Network, device: torch.device, spare: int = 0) -> None:
        """Its flat `weights` end with `spare` further numbers."""
        self.network = move_module(copy_module(home), device)
        _prepare_for_cudnn(self.network)
        self.weights, self.gradient = flatten_on_device(self.network, device, spare)
        self.device = self.weights.device  # with its index
        self.called_from_host = False
        self.network.register_forward_pre_hook(self._upload_inputs)
        self.network.register_forward_hook(self._return_outputs)

    def _upload_inputs(self, module: nn.Module, inputs: tuple[Tensor, ...]) -> tuple[Tensor, ...]:
        obs, state, *others = inputs  # `starts` stays where it is
        self.called_from_host = obs.is_cpu
        return obs.to(self.device), state.to(self.device), *others

    def _return_outputs(self, module: nn.Module, inputs: object, outputs: Outputs) -> Outputs:
        (params, value), state = outputs
        return ((params.cpu(), value.cpu()), state.cpu()) if self.called_from_host else outputs
