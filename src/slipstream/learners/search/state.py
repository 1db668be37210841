"""The state of a search as safetensors, in the room that the parameter store has for an optimizer's state."""

from __future__ import annotations

from typing import Any, Protocol

import numpy as np
import safetensors.numpy

from slipstream.config.run import Run
from slipstream.errors import ConfigError
from slipstream.learners.search.batches import EpisodeBatch, News, Results
from slipstream.learners.search.evolution import calibration
from slipstream.learners.search.evolution.failures import MAX_KEPT
from slipstream.learners.search.evolution.incumbent import MAX_SEEDS, Incumbent
from slipstream.learners.search.evolution.space import count_moment_rows
from slipstream.nets.small.blocks import Blocks
from slipstream.rollout import Array

NAME = "search"  # among the optimizer's state
HEADER_BYTES = 16_384  # for the names, shapes and scalars


class Directing(Protocol):
    """What decides the batches of a search: a `Director`, or an identification. Its `PARTS` hold plain arrays."""

    run: Run
    main: EpisodeBatch
    test: EpisodeBatch | None
    incumbent: Incumbent

    @property
    def PARTS(self) -> tuple[str, ...]:
        """The names of the attributes that are its state."""

    @property
    def progress(self) -> Any:  # each has a dataclass of its own
        """Its position, with the `steps` so far."""

    def list_batches(self) -> list[EpisodeBatch]:
        """List the open batches, the most urgent first."""

    def make_audit(self, number: int, episodes: int) -> EpisodeBatch | None:
        """Make a batch for an idle worker, if there is any use in one."""

    def complete(self, results: Results) -> News:
        """Take the results of an open batch or of an audit, and open what follows from them."""


def count_main_policies(run: Run) -> int:
    """Count the policies of the largest `Director.main`."""
    return int(max(run.algo.population, calibration.POLICIES))


def count_state_floats(run: Run, blocks: Blocks) -> int:
    """Count the float32 that hold the state of any stage."""
    assert run.traits.Search is not None
    largest = 0
    for units in range(blocks.units + 1):
        search = run.traits.Search(run.algo, np.zeros(blocks.count_weights(units)), 1.0)
        largest = max(largest, sum(np.asarray(value).nbytes for value in vars(search).values()))
    policies = count_main_policies(run)
    weights = (policies + 1) * 8 * blocks.count_weights(blocks.units) + (policies + 3) * 4 * blocks.size
    seeds = 8 * (max(MAX_SEEDS, run.algo.max_episodes) + MAX_SEEDS + 3 * MAX_KEPT)
    return int(HEADER_BYTES + largest + weights + seeds + 8 * count_moment_rows(blocks.inputs) * blocks.inputs) // 4


def save_state(director: Directing, room: Array) -> None:
    """Write the state into float32 `room`, after its length.

    Raises:
        ConfigError: the algorithm's `Search` has grown.
    """
    arrays: dict[str, Array] = {}
    for part in director.PARTS:
        holder = vars(director)[part]
        if holder is not None:
            arrays |= {f"{part}.{name}": np.asarray(value, order="C") for name, value in vars(holder).items()}
    encoded = safetensors.numpy.save(arrays)
    memory = room.view(np.uint8)
    if 8 + len(encoded) > len(memory):
        raise ConfigError(f"algorithm: the attributes of `Search` of {director.run.algorithm!r} must keep their sizes")
    memory[: 8 + len(encoded)] = np.frombuffer(len(encoded).to_bytes(8, "little") + encoded, np.uint8)


def read_parts(room: Array) -> dict[str, dict[str, Any]]:
    """Return the attributes of each part of the state in `room`; nothing if it has none."""
    memory = room.tobytes()
    length = int.from_bytes(memory[:8], "little")
    parts: dict[str, dict[str, Any]] = {}
    for key, array in safetensors.numpy.load(memory[8 : 8 + length]).items() if length else ():
        part, name = key.split(".", 1)
        parts.setdefault(part, {})[name] = array.copy() if array.ndim else array.item()
    return parts


def restore_state(director: Directing, room: Array) -> None:
    """Give a new director the state in `room`, if there is one."""
    parts = read_parts(room)
    if not parts:
        return
    director.main = EpisodeBatch(**parts.pop("main"))
    director.test = EpisodeBatch(**parts.pop("test")) if "test" in parts else None
    if "search" in parts:
        assert director.run.traits.Search is not None
        vars(director)["search"] = director.run.traits.Search(director.run.algo, parts["search"]["mean"], 1.0)
    for part, values in parts.items():
        vars(vars(director)[part]).update(values)
