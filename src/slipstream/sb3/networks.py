"""`policy` and `policy_kwargs` as the options of a network."""

from __future__ import annotations

import math
from collections.abc import Callable
from functools import partial
from typing import Any

import numpy as np
from gymnasium import spaces

from slipstream.config.values import Json
from slipstream.envs.core.spaces import bounded, fits_cnn, leaves
from slipstream.errors import ArgumentError, unknown
from slipstream.nets.images import image_like
from slipstream.sb3.unsupported import refuse, refuse_any
from slipstream.sb3.vec_env import DummyVecEnv

POLICIES = ("MlpPolicy", "CnnPolicy", "MultiInputPolicy")
ACTIVATIONS = {"Tanh": "tanh", "ReLU": "relu", "SiLU": "silu"}


def name_of(thing: object) -> str:
    """The name of a class; a saved model has only that."""
    return thing if isinstance(thing, str) else getattr(thing, "__name__", repr(thing))


def network(
    policy: str | None, kwargs: Json, env: DummyVecEnv, hidden: list[int], on_policy: bool
) -> tuple[Json, Callable[..., Any] | None]:
    """The options of `net`, and the torso of a feature extractor. `hidden`: the algorithm's default widths.

    Raises:
        ArgumentError: `kwargs` has something without an equivalent, or the policy does not fit the observations.
    """
    kwargs, space = dict(kwargs), env.observation_space
    policy = _checked(policy, space)
    extractor = kwargs.pop("features_extractor_class", None)
    arguments = kwargs.pop("features_extractor_kwargs", None) or {}
    net_arch, activation = kwargs.pop("net_arch", None), kwargs.pop("activation_fn", "Tanh" if on_policy else "ReLU")
    if name_of(activation) not in ACTIVATIONS:
        raise refuse("activation_fn", name_of(activation))
    layers: Json = {"hidden": _widths(net_arch, hidden), "activation": ACTIVATIONS[name_of(activation)]}
    net: Json = {"log_std": _log_std(kwargs.pop("log_std_init", 0.0), env.action_space)} if on_policy else {}
    orthogonal = kwargs.pop("ortho_init", on_policy) if extractor is not None else on_policy
    defaults = {"ortho_init": True, "normalize_images": True, "share_features_extractor": on_policy}
    for key, value in kwargs.items():
        if key not in defaults or value != defaults[key]:
            raise refuse(key, value)
    if extractor is None:
        refuse_any(features_extractor_kwargs=arguments)
        return net | _built_in(policy, space, layers, bool(net_arch)), None
    if isinstance(extractor, str):
        raise ArgumentError(
            f"the model has the feature extractor {extractor}, and loading runs no code of a file; give it as "
            "custom_objects={'policy_kwargs': ...}"
        )
    from slipstream.nets.extractors import ExtractorTorso

    made = partial(extractor, **arguments)
    return net, partial(ExtractorTorso, space=space, extractor=made, orthogonal=orthogonal, **layers)


def _checked(policy: str | None, space: spaces.Space[Any]) -> str:
    """The name of a policy that fits the observations; None is of a file that names none."""
    policy = policy or ("MultiInputPolicy" if isinstance(space, spaces.Dict) else "MlpPolicy")
    if policy not in POLICIES:
        raise unknown("policy", name_of(policy), POLICIES)
    if isinstance(space, spaces.Dict) != (policy == "MultiInputPolicy"):
        raise ArgumentError(f"policy: MultiInputPolicy is for Dict observations, and only it; these are {space}")
    return policy


def _built_in(policy: str, space: spaces.Space[Any], layers: Json, has_net_arch: bool) -> Json:
    """The options of the MLP or of the Nature CNN."""
    images = {"centre": False, "background": False}
    if policy != "CnnPolicy":
        has_images = policy == "MultiInputPolicy" and any(map(fits_cnn, leaves(space)))
        return layers | (images if has_images else {"torso": "mlp"})
    if not image_like(space.shape or ()):
        raise ArgumentError(f"policy: CnnPolicy is for images of at least 36 x 36 pixels, not for {space}")
    if has_net_arch and layers["hidden"]:
        raise ArgumentError("net_arch: no MLP follows the Nature CNN; put the layers in a features_extractor_class")
    return {"torso": "nature", **images}


def _widths(net_arch: Any, default: list[int]) -> list[int]:
    if not isinstance(net_arch, dict):
        if net_arch is not None and not all(isinstance(width, int | np.integer) for width in net_arch):
            raise refuse("net_arch", net_arch)
        return default if net_arch is None else [int(width) for width in net_arch]
    first, *others = ([int(width) for width in widths] for widths in net_arch.values())
    if others != [first]:
        raise refuse("net_arch", net_arch)
    return first


def _log_std(log_std_init: float, space: spaces.Space[Any]) -> float:
    """Stable-Baselines3 measures the noise in the environment's units, and Slipstream in half the actions' range."""
    if not isinstance(space, spaces.Box):
        return 0.0
    half = np.where(bounded(space), space.high.ravel() / 2 - space.low.ravel() / 2, 1)
    return log_std_init - sum(math.log(h or 1) for h in half.tolist()) / len(half)
