"""The linear part of a small policy, by the names and in the units of the environment's spaces."""

from __future__ import annotations

import math
from dataclasses import dataclass

import numpy as np
from gymnasium import spaces

from slipstream.config.run import Run
from slipstream.envs.core.error_features import ErrorFeatures
from slipstream.envs.core.spaces import (
    Space,
    count_features,
    find_bounded_components,
    get_action_range,
    list_leaf_paths,
)
from slipstream.envs.description import Description
from slipstream.nets.small.blocks import Block, Blocks, count_used_units
from slipstream.policies.kinds.small import SmallKind
from slipstream.policies.policy import Policy
from slipstream.rollout import Array


@dataclass(frozen=True)
class LinearWeights:
    """One block: each output changes by `weights [inputs, outputs]` for one unit of an input. The last input is 1.

    `units` tanh units add to the outputs. With `is_correction` all of that is added to a frozen policy's outputs.
    """

    inputs: list[str]
    outputs: list[str]
    weights: Array
    units: int
    is_correction: bool


@dataclass(frozen=True)
class Quantity:
    """An input z = (x - `offset`) * `factor` of the user's x, or an output y whose action is `offset` + `factor` y."""

    name: str
    offset: float = 0.0
    factor: float = 1.0


def list_linear_weights(policy: Policy) -> list[LinearWeights]:
    """List the linear weights of each block of a policy that a search has found."""
    blocks = SmallKind(policy.run).lay_out_blocks(policy.description)
    own = policy.weights[-blocks.size :]
    features = list_feature_quantities(policy)
    is_correction = policy.run.net.has_frozen_network or bool(policy.run.net.lags)
    actions = list_action_quantities(policy.description.action_space, is_correction)
    listed = []
    for block in blocks.each:
        inputs = _list_inputs(blocks, block, features)
        outputs = _list_outputs(blocks, block, actions, policy.run.net.has_frozen_network)
        first, bias, _ = block.view_weights(own.astype(np.float64))
        slopes = first[: block.outputs].T * [[each.factor] for each in inputs]
        constant = bias[: block.outputs] - np.array([each.offset for each in inputs]) @ slopes
        weights = np.vstack([slopes, constant]) * [each.factor for each in outputs]
        weights[-1] += [each.offset for each in outputs]
        names = [*(each.name for each in inputs), "constant"], [each.name for each in outputs]
        listed.append(LinearWeights(*names, weights, count_used_units(blocks, own), is_correction))
    return listed


def _name_elements(prefix: str, path: tuple[object, ...], leaf: Space, count: int) -> list[str]:
    """Name the `count` features or logits of a leaf."""
    name = "/".join(map(str, path)) or prefix
    if isinstance(leaf, spaces.Discrete):
        return [f"{name} = {leaf.start + i}" for i in range(count)]
    if isinstance(leaf, spaces.MultiDiscrete):
        pairs = zip(np.ndindex(leaf.shape), leaf.start.flat, leaf.nvec.flat, strict=True)
        return [f"{name}{list(index)} = {start + i}" for index, start, size in pairs for i in range(size)]
    if count == 1:
        return [name]
    if count == math.prod(leaf.shape or ()):
        return [f"{name}{list(index)}" for index in np.ndindex(leaf.shape or ())]
    if isinstance(leaf, spaces.MultiBinary):
        return [f"{name}[{i // 2}] = {i % 2}" for i in range(count)]
    return [f"{name}[{i}]" for i in range(count)]


def name_space_features(space: Space) -> list[str]:
    """Name the elements that encode an observation of a space."""
    leaves = list_leaf_paths(space)
    return [name for path, leaf in leaves for name in _name_elements("observation", path, leaf, count_features(leaf))]


def name_features(run: Run, env: Description) -> list[str]:
    """Name the elements of an encoded observation."""
    names = name_space_features(env.observation_space)
    plant = env.plant
    if plant is not None and env.single_box and run.residual.form == "output":
        own = _name_elements("observation", (), plant.observation_space, count_features(plant.observation_space))
        added = ["base_action", "last_action_less_base"] if run.residual.last_action else ["base_action"]
        count = (len(names) - len(own)) // len(added)
        names = own + [name for each in added for name in _name_elements(each, (), plant.action_space, count)]
    return names + ErrorFeatures(env.errors).name_each(names)


def list_feature_quantities(policy: Policy) -> list[Quantity]:
    """List the policy's inputs, with what converts them to the environment's units."""
    names = name_features(policy.run, policy.description)
    offset, factor = policy.description.encoder.get_affine(slice(None), (-1,)) or (0.0, 1.0)
    normalizer = policy.normalizer
    offsets = offset + normalizer.mean.ravel().astype(np.float64) / factor
    factors = factor * normalizer.scale.ravel().astype(np.float64)
    return [Quantity(*each) for each in zip(names, offsets.tolist(), factors.tolist(), strict=True)]


def list_action_quantities(space: Space, is_correction: bool) -> list[Quantity]:
    """List the policy's outputs: logits, and then the means of continuous actions."""
    logits = []
    means = []
    for path, leaf in list_leaf_paths(space):
        count = count_features(leaf) * (1 + isinstance(leaf, spaces.MultiBinary))
        names = _name_elements("action", path, leaf, count)
        if not isinstance(leaf, spaces.Box):
            logits += [Quantity(f"score of {name}") for name in names]
            continue
        low, high = (bound.ravel().tolist() for bound in get_action_range(leaf))
        for name, first, last, is_bounded in zip(names, low, high, find_bounded_components(leaf), strict=True):
            if is_bounded:
                means.append(Quantity(name, (first + last) / 2 * (not is_correction), (last - first) / 2))
            else:
                means.append(Quantity(name))
    return logits + means


def _name_for_any_row(name: str) -> str:
    """Turn `cars[0, 2]` into `cars[row, 2]`, and `action = 0` into `action = row`."""
    if "[0" in name:
        return name.replace("[0", "[row", 1)
    if " = " in name:
        return f"{name.rpartition(' = ')[0]} = row"
    return f"{name}, of a row"


def _list_inputs(blocks: Blocks, block: Block, features: list[Quantity]) -> list[Quantity]:
    inputs = []
    if block.table is not None:
        columns = [features[cell] for cell in block.table.cells[0]]
        inputs += [Quantity(_name_for_any_row(each.name), each.offset, each.factor) for each in columns]
        inputs.append(Quantity("the row is not padding"))
    plain = [features[index] for index in blocks.plain]
    inputs += plain
    for decay in blocks.decays:
        inputs += [Quantity(f"average ({decay:g}) minus {each.name}", 0.0, each.factor) for each in plain]
    for table in blocks.tables.each:
        columns = [features[cell] for cell in table.cells[0]]
        inputs += [Quantity(f"mean of {_name_for_any_row(each.name)}", each.offset, each.factor) for each in columns]
        inputs.append(Quantity(f"log(1 + rows of {columns[0].name.partition('[')[0]})"))
    return inputs


def _list_outputs(blocks: Blocks, block: Block, actions: list[Quantity], is_correction: bool) -> list[Quantity]:
    if block.table is not None:
        own = [actions[index] for index in block.table.outputs[0]]
        return [Quantity(_name_for_any_row(each.name), each.offset, each.factor) for each in own]
    others = [actions[index] for index in blocks.others]
    if blocks.expansion is None:
        return others
    outputs = []
    for row in blocks.expansion:
        first, last = np.flatnonzero(row)[[0, -1]].tolist()
        if first == last:
            outputs.append(others[first])
            continue
        name, _, lowest = others[first].name.removeprefix("score of ").rpartition(" = ")
        if is_correction:
            outputs.append(Quantity(f"tilt of the scores towards a higher {name}"))
        else:
            outputs.append(Quantity(name, int(lowest) + (last - first) / 2, (last - first) / 2))
    return outputs
