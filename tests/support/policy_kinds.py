"""Every kind of policy and of space. Algorithms, torsos and cores come from their registries."""

from __future__ import annotations

import copy
import typing
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import gymnasium as gym
import numpy as np
from gymnasium import spaces
from torch import nn

from slipstream.config.options import Net
from slipstream.config.registry import find_algorithm, list_built_in_names
from slipstream.config.values import get_option_types
from slipstream.nets.small.blocks import AVERAGES
from slipstream.nets.torsos.kind import list_torsos

ROWS = 5
VECTOR = spaces.Box(-1, 1, (3,))
CHOICE = spaces.Discrete(ROWS, start=1)
VALVES = spaces.Box(0, 9, (2,))
TABLE = spaces.Dict(jobs=spaces.Box(-1, 1, (ROWS, 2)), clock=spaces.Box(0, 1, (1,)))
SCREEN = spaces.Box(0, 255, (36, 36, 1), np.uint8)
GRID = spaces.Box(0, 3, (6, 7, 2), np.uint8)
BOARD = spaces.Box(0, 1, (2, 6, 7))
FEW_STEPS = {"total_steps": 300}  # where an update takes long
SEQUENCE = spaces.Sequence(spaces.Box(-1, 1, (2,)))


class Plant(gym.Env):
    """Any pair of spaces. Observations are random, and the reward is the sum of the action's numbers."""

    def __init__(self, observations: gym.Space, actions: gym.Space, has_masks: bool = False) -> None:
        self.observation_space = copy.deepcopy(observations)
        self.action_space = copy.deepcopy(actions)
        self.has_masks = has_masks

    def reset(self, *, seed: int | None = None, options: Any = None) -> tuple[Any, dict]:
        super().reset(seed=seed)
        self.time = 0
        return self.observe(self.observation_space), self.make_info()

    def step(self, action: Any) -> tuple[Any, float, bool, bool, dict]:
        self.time += 1
        numbers = action if np.isscalar(action) else spaces.flatten(self.action_space, action)
        reward = float(np.ravel(numbers) @ (1 + np.arange(np.size(numbers))))
        return self.observe(self.observation_space), reward, False, self.time == 8, self.make_info()

    def make_info(self) -> dict[str, Any]:
        if not self.has_masks:
            return {}
        return {"action_mask": np.arange(self.action_space.n) != self.time % self.action_space.n}

    def observe(self, space: gym.Space) -> Any:
        """Sample with the environment's own generator, which checkpoints keep."""
        rng = self.np_random
        if isinstance(space, spaces.Dict):
            return {key: self.observe(part) for key, part in space.items()}
        if isinstance(space, spaces.Tuple):
            return tuple(map(self.observe, space))
        if isinstance(space, spaces.Sequence):
            rows = tuple(self.observe(space.feature_space) for _ in range(rng.integers(ROWS + 1)))
            return np.reshape(np.float32(rows), (-1, *space.feature_space.shape)) if space.stack else rows
        if isinstance(space, spaces.Box):
            return rng.uniform(space.low, space.high).astype(space.dtype)
        if isinstance(space, spaces.Text):
            return str(rng.choice(["left", "right", "stop"]))
        return type(space).sample(_with_generator(space, rng))


def _with_generator(space: gym.Space, rng: np.random.Generator) -> gym.Space:
    seeded = copy.copy(space)
    seeded._np_random = rng
    return seeded


class OwnTorso(nn.Sequential):
    out_features = 8

    def __init__(self, shape: tuple[int, ...]) -> None:
        super().__init__(nn.Linear(shape[0], self.out_features), nn.GELU())


@dataclass(frozen=True)
class Kind:
    """The spaces and the options of a run. `parent` has the options of a run that it fine-tunes."""

    observations: gym.Space = field(default_factory=lambda: VECTOR)
    actions: gym.Space = field(default_factory=lambda: VALVES)
    options: dict[str, Any] = field(default_factory=dict)
    has_masks: bool = False
    parent: dict[str, Any] | None = None

    @property
    def own_network(self) -> dict[str, str]:
        """The option that a run which starts from this one is given again."""
        torso = self.options.get("net.torso", "")
        return {"net.torso": torso} if "." in torso else {}

    @property
    def env(self) -> partial[Plant]:
        return partial(Plant, self.observations, self.actions, self.has_masks)


def list_algorithm_kinds() -> dict[str, Kind]:
    kinds = {}
    for name in list_built_in_names("algorithm"):
        actions = CHOICE if find_algorithm(name).by_value else VALVES
        steps = FEW_STEPS if name == "xqc" else {}
        if name == "mbpg":
            steps = {"algo.model_updates": 10, "algo.policy_updates": 3}
        kinds[name] = Kind(actions=actions, options={"algorithm": name} | steps)
    return kinds


def list_network_kinds() -> dict[str, Kind]:
    kinds = {}
    for name, torso in list_torsos().items():
        observations = TABLE
        if torso.takes_images:
            observations = {"small": GRID, "codes": GRID, "board": BOARD}.get(name, SCREEN)
        kinds[f"torso {name}"] = Kind(observations, CHOICE, {"net.torso": name}, has_masks=True)
    for core in set(typing.get_args(get_option_types(Net)["core"])) - {"none"}:
        kinds[f"core {core}"] = Kind(options={"net.core": core})
    return dict(sorted(kinds.items()))


ROW_VALVES = spaces.Box(0, 9, (ROWS,))
SEARCH = {"algorithm": "cmaes"}
WINNERS = {  # what else a time budget can deliver, and a network of the user's
    "custom network": Kind(options={"net.torso": f"{__name__}.OwnTorso"}),
    "exploration bonus": Kind(actions=CHOICE, options={"algorithm": "dqn", "explore": "counts"}),
    "dqn on a table": Kind(TABLE, CHOICE, {"algorithm": "dqn", "net.torso": "table"}),
    "sac on a Dict": Kind(TABLE, options={"algorithm": "sac"}),
    "cmaes with moving averages": Kind(options=SEARCH | {"net.averages": AVERAGES}),
    "cmaes with ordered actions": Kind(actions=CHOICE, options=SEARCH | {"net.ordered": True}),
    "cmaes on a table": Kind(TABLE, ROW_VALVES, SEARCH | {"net.torso": "table"}),
    "refinement": Kind(options=SEARCH, parent={}),
    "refinement of lqr": Kind(options=SEARCH, parent={"algorithm": "lqr"}),
    "refinement of a table": Kind(TABLE, ROW_VALVES, SEARCH, parent={"net.torso": "table"}),
    "refinement of an LSTM": Kind(options=SEARCH, parent={"net.core": "lstm"}),
}
SPACES = {
    "float64 and MultiDiscrete": Kind(spaces.Box(1e9, 1e9 + 1, (2,), np.float64), spaces.MultiDiscrete([2, 3])),
    "Discrete and MultiBinary": Kind(spaces.Discrete(4, start=2), spaces.MultiBinary(3)),
    "Tuple and integers": Kind(
        spaces.Tuple([spaces.MultiDiscrete([2, 3]), spaces.MultiBinary(2), VECTOR]), spaces.Box(0, 9, (2,), np.int64)
    ),
    "Dict with an image": Kind(spaces.Dict(screen=SCREEN, speed=VECTOR), CHOICE),
    "Text": Kind(spaces.Dict(word=spaces.Text(8), speed=VECTOR), CHOICE),
    "Sequence": Kind(SEQUENCE, options={"max_rows": ROWS}),
    "stacked Sequence in a Dict": Kind(
        spaces.Dict(jobs=spaces.Sequence(SEQUENCE.feature_space, stack=True), speed=VECTOR), options={"max_rows": ROWS}
    ),
    "unbounded matrix of actions": Kind(actions=spaces.Box(-np.inf, np.inf, (2, 2))),
    "Dict actions": Kind(actions=spaces.Dict(mode=CHOICE, valves=VALVES)),
    "Tuple actions": Kind(actions=spaces.Tuple([CHOICE, spaces.MultiBinary(2)])),
}
KINDS = list_algorithm_kinds() | list_network_kinds() | WINNERS | SPACES
