"""The layers of a plain MLP, as the format `numpy` stores them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, cast

from torch import nn

from slipstream.config.values import Json
from slipstream.nets.actor_critic import ActorCritic
from slipstream.nets.policy import Policy
from slipstream.nets.torsos.mlp.module import MLP
from slipstream.rollout import Array


def list_mlp_layers(module: nn.Module, has_value: bool, dueling: bool) -> Json | None:
    """List `policy.N.weight [in, out]`, `policy.N.bias` and the `value` layers; None for any other network.

    `activation` follows each layer but the last. Q-networks are `critics.N.weight [critics, in, out]` and
    `critics.N.bias`, in the place of `value`.
    """
    net = cast(Policy, module)
    value_torso = net.value_torso or net.torso
    if type(net.torso) is not MLP or type(value_torso) is not MLP or net.net.has_tables or net.net.has_state:
        return None
    if dueling and net.value_torso is not None:
        return None
    made: Json = {"activation": net.torso.activation_name}
    made |= _build_layers("policy", [*net.torso.layers, fold_dueling_layer(net) if dueling else net.pi])
    if isinstance(net, ActorCritic):
        made["layer_norm"] = net.critics.layer_norm
        for i, (weight, bias) in enumerate(net.get_critic_layers()):
            made[f"critics.{i}.weight"] = weight.numpy()
            made[f"critics.{i}.bias"] = bias.numpy()
        if net.categorical is not None:
            made["atoms"] = net.categorical.atoms.numpy()
    elif has_value:
        made |= _build_layers("value", [*value_torso.layers, net.v])
    if net.deviations is not None:
        made["log_std"] = net.deviations.numpy()
    return made


def fold_dueling_layer(net: Any) -> nn.Linear:
    """Fold the dueling head V + A - mean A into one linear layer."""
    layer = nn.Linear(net.pi.in_features, net.pi.out_features).float().requires_grad_(False)
    for out, a, v in ((layer.weight, net.pi.weight, net.v.weight), (layer.bias, net.pi.bias, net.v.bias)):
        out.copy_(v + a - a.mean(0, keepdim=True))
    return layer


def _build_layers(name: str, layers: Sequence[nn.Module]) -> dict[str, Array]:
    made: dict[str, Array] = {}
    for i, layer in enumerate(cast(Sequence[nn.Linear], layers)):
        made[f"{name}.{i}.weight"], made[f"{name}.{i}.bias"] = layer.weight.numpy().T, layer.bias.numpy()
    return made
