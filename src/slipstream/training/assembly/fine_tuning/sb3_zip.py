"""A model that Stable-Baselines3 saved, as a policy of ours. Nothing in the zip is unpickled."""

from __future__ import annotations

import json
import re
from pathlib import Path

import numpy as np

from slipstream.config.archives import open_zip, read_entry
from slipstream.config.values import Json
from slipstream.envs.core.spaces import bounded
from slipstream.envs.description import Description
from slipstream.errors import ConfigError, reading
from slipstream.store.checkpoint import Arrays
from slipstream.store.policy_file import PolicyFile
from slipstream.store.policy_limits import check_sizes
from slipstream.training.assembly.fine_tuning.torch_archive import tensors

NOTE = "stable_baselines3"  # the key of its plain hyperparameters among a policy's notes
RATIO = 20  # by which a zip may expand; weights hardly compress
ALGORITHMS = {  # by an attribute that only this one saves
    "top_quantiles_to_drop_per_net": "tqc", "policy_delay": "td3", "target_entropy": "sac",
    "exploration_fraction": "dqn", "clip_range": "ppo", "vf_coef": "a3c",
}  # fmt: skip
ACTIVATIONS = {"Tanh": "tanh", "ReLU": "relu", "SiLU": "silu"}
COPIES = re.compile(r"(q_net_target|critic_target|actor_target|pi_features_extractor|vf_features_extractor)\.")


class Unsupported(Exception):
    """The model has something that our networks lack."""


def read(path: Path) -> PolicyFile:
    """The policy of a zip; `fit` then adapts it to an environment.

    Raises:
        ConfigError: it is no such zip, or its policy is neither an MLP nor the Nature CNN.
    """
    with reading(f"init: {path} is damaged, or no model of Stable-Baselines3"), open_zip(path, RATIO) as archive:
        data, theirs = json.loads(read_entry(archive, "data")), tensors(read_entry(archive, "policy.pth"))
        variables = tensors(read_entry(archive, "pytorch_variables.pth")) if "target_entropy" in data else {}
        try:
            return _converted(data, theirs, variables)
        except Unsupported as e:
            raise ConfigError(f"init: {path} cannot be imported, as it has {e}") from None


def _converted(data: Json, theirs: Arrays, variables: Arrays) -> PolicyFile:
    algorithm, kwargs = next(name for key, name in ALGORITHMS.items() if key in data), data["policy_kwargs"]
    activation = str(kwargs.get("activation_fn", "Tanh" if algorithm in ("ppo", "a3c") else "ReLU"))
    activation, extractor = activation.rpartition(".")[2].rstrip("'>"), str(kwargs.get("features_extractor_class", ""))
    lacking = {
        "VecNormalize, whose statistics are in a pickle beside it": data.get("_last_original_obs") is not None,
        "state-dependent exploration (use_sde)": data.get("use_sde"),
        f"the activation {activation}": activation not in ACTIVATIONS,
        f"the feature extractor {extractor}": extractor and "stable_baselines3.common.torch_layers." not in extractor,
        "normalize_images=False": kwargs.get("normalize_images") is False,
        "a separate feature extractor for the value": algorithm in ("ppo", "a3c")
        and kwargs.get("share_features_extractor") is False,
    }
    if what := next((name for name, applies in lacking.items() if applies), ""):
        raise Unsupported(what)
    left = {name: array for name, array in theirs.items() if not COPIES.match(name)}

    def layers(prefix: str) -> list[tuple[np.ndarray, np.ndarray]]:
        """Takes the weights and biases of a layer, or of a sequence of layers, in order."""
        names = [name.removesuffix("weight") for name in left if re.fullmatch(rf"{prefix}\.(\d+\.)?weight", name)]
        return [(left.pop(f"{name}weight"), left.pop(f"{name}bias")) for name in names]

    cnn = layers(r"(q_net\.)?features_extractor\.cnn") + layers(r"(q_net\.)?features_extractor\.linear")
    ours: Arrays = {"log_std": left.pop("log_std")} if "log_std" in left else {}
    algo: Json = {"gamma": data["gamma"]}
    critic, value = [], []
    if algorithm in ("ppo", "a3c"):
        hidden, (pi,) = layers(r"mlp_extractor\.policy_net"), layers("action_net")
        critic, value = layers(r"mlp_extractor\.value_net"), layers("value_net")
    elif algorithm == "dqn":
        (*hidden, pi), algo["dueling"] = layers(r"q_net\.q_net"), False
    elif algorithm == "td3":
        *hidden, pi = layers(r"actor\.mu")
    else:
        hidden, parts = layers(r"actor\.latent_pi"), layers(r"actor\.mu") + layers(r"actor\.log_std")
        pi = np.concatenate([weight for weight, _ in parts]), np.concatenate([bias for _, bias in parts])
    if critics := [found for c in range(100) if (found := layers(rf"critic\.qf{c}"))]:
        for i, each in enumerate(zip(*critics, strict=True)):
            ours[f"weights.{i}"] = np.stack([weight.T for weight, _ in each])
            ours[f"biases.{i}"] = np.stack([bias[None] for _, bias in each])
        algo["critics"] = len(critics)
        algo |= {"quantiles": len(critics[0][-1][1])} if algorithm == "tqc" else {}
    if "log_ent_coef" in variables:
        ours["log_temperature"], algo["initial_temperature"] = variables["log_ent_coef"].reshape(()), 1.0
    if left or (cnn and (hidden or critic)):
        raise Unsupported(
            f"layers that an MLP or the Nature CNN alone lacks ({next(iter(left), 'net_arch after a CNN')})"
        )

    named = {f"torso.layers.{i}": layer for i, layer in enumerate(cnn[:-1] or hidden)} | {"pi": pi}
    named |= {f"value_torso.layers.{i}": layer for i, layer in enumerate(critic)}
    named |= ({"torso.fc": cnn[-1]} if cnn else {}) | ({"v": value[0]} if value else {})
    for name, (weight, bias) in named.items():
        ours[f"{name}.weight"], ours[f"{name}.bias"] = weight, bias
    net: Json = {"torso": "nature", "centre": False, "background": False}
    if not cnn:
        net = {"torso": "mlp", "hidden": [len(bias) for _, bias in hidden], "activation": ACTIVATIONS[activation]}
    options: Json = {"algorithm": algorithm, "algo": algo, "net": net | {"core": "none", "relative_goals": False}}
    options |= {"normalize_observations": False, "normalize_rewards": False, "reward_scale": 1.0}
    plain = {name: value for name, value in data.items() if not isinstance(value, dict)}
    check_sizes(options, None, ours)
    return PolicyFile(options, ours, steps=int(data["num_timesteps"]), notes={NOTE: plain})


def fit(weights: Arrays, env: Description) -> Arrays:
    """The weights for our units of observations and actions.

    Stable-Baselines3 scales only images by 255, and its Gaussian policies act in the environment's units.

    Raises:
        ConfigError: an MLP on images, whose pixels it reorders.
    """
    found = dict(weights)
    if env.dtype == np.uint8 and "torso.fc.weight" not in weights:
        if len(env.shape) == 3 or env.images_apart:
            raise ConfigError("init: a Stable-Baselines3 MLP on images cannot be imported")
        for layer in ("torso.layers.0", "value_torso.layers.0") if "torso.layers.0.weight" in found else ("pi", "v"):
            if f"{layer}.weight" in found:
                found[f"{layer}.weight"] = found[f"{layer}.weight"] * 255
        found = {name: array for name, array in found.items() if not name.startswith(("weights.", "biases."))}
    space = env.action_space
    if "log_std" in found and env.head.kind == "gaussian" and found["log_std"].shape == env.head.action_shape:
        low, high = (np.where(bounded(space), end.ravel(), unit) for end, unit in ((space.low, -1), (space.high, 1)))  # type: ignore[attr-defined,arg-type]
        middle, half = (high + low) / 2, np.where(high > low, (high - low) / 2, 1)
        found["pi.weight"], found["pi.bias"] = found["pi.weight"] / half[:, None], (found["pi.bias"] - middle) / half
        found["log_std"] = found["log_std"] - np.log(half)
    return found
