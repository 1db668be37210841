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
from slipstream.sb3.unsupported import refuse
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
    policy = policy or POLICIES[2 if isinstance(space, spaces.Dict) else 0]  # None: of a file that does not name it
    if policy not in POLICIES:
        raise unknown("policy", policy, POLICIES)
    if isinstance(space, spaces.Dict) != (policy == "MultiInputPolicy"):
        raise ArgumentError(f"policy: MultiInputPolicy is for Dict observations, and only it; these are {space}")
    extractor, extractor_kwargs = (
        kwargs.pop("features_extractor_class", None),
        kwargs.pop("features_extractor_kwargs", None),
    )
    cnn = extractor is None and (
        policy == "CnnPolicy" or (policy == "MultiInputPolicy" and any(map(fits_cnn, leaves(space))))
    )
    if policy == "CnnPolicy" and extractor is None and not image_like(space.shape or ()):
        raise ArgumentError(
            f"policy: CnnPolicy is for images of at least 36 x 36 pixels; these observations are {space}"
        )
    if extractor is None and extractor_kwargs:
        raise refuse("features_extractor_kwargs", extractor_kwargs)
    given = kwargs.pop("net_arch", None)
    widths = _widths(given, hidden)
    if cnn and policy == "CnnPolicy" and given and widths:
        raise ArgumentError(
            "net_arch: the Nature CNN is followed by no MLP; put the layers in a features_extractor_class"
        )
    name = name_of(kwargs.pop("activation_fn", "Tanh" if on_policy else "ReLU"))
    if name not in ACTIVATIONS:
        raise refuse("activation_fn", name)
    net: Json = {"log_std": _log_std(kwargs.pop("log_std_init", 0.0), env.action_space)} if on_policy else {}
    orthogonal = kwargs.pop("ortho_init", on_policy) if extractor is not None else on_policy
    defaults = {"ortho_init": True, "normalize_images": True, "share_features_extractor": on_policy}
    for key, value in kwargs.items():
        if key not in defaults or value != defaults[key]:
            raise refuse(key, value)
    layers: Json = {"hidden": widths, "activation": ACTIVATIONS[name]}
    if extractor is None:
        images = {"centre": False, "background": False}
        return net | (
            {"torso": "nature", **images} if policy == "CnnPolicy" else layers | (images if cnn else {"torso": "mlp"})
        ), None
    if isinstance(extractor, str):
        raise ArgumentError(
            f"the model has the feature extractor {extractor}, and loading runs no code of a file; give it as "
            "custom_objects={'policy_kwargs': ...}"
        )
    from slipstream.nets.extractors import ExtractorTorso

    made = partial(extractor, **(extractor_kwargs or {}))
    return net, partial(ExtractorTorso, space=space, extractor=made, orthogonal=orthogonal, **layers)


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
