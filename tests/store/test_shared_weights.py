"""Processes that share a torch module see whole versions, and lose no update."""

from __future__ import annotations

import gc
import multiprocessing
import pickle
import time

import psutil
import pytest
import torch
from torch import nn

from slipstream.store.shared_weights import SharedWeights

UPDATES = 200


def make_module() -> nn.Module:
    module = nn.Sequential(nn.Linear(100, 100), nn.BatchNorm1d(100))
    for tensor in module.state_dict().values():
        tensor.zero_()
    return module


def list_values(module: nn.Module) -> list[float]:
    floats = [tensor.flatten() for tensor in module.state_dict().values() if tensor.is_floating_point()]
    return torch.cat(floats).unique().tolist()


def count_up(weights: SharedWeights) -> None:
    module = make_module()
    for _ in range(UPDATES):
        with weights.update(module):
            for tensor in module.state_dict().values():
                tensor += 1


@pytest.mark.heavy
def test_writers_lose_no_update_and_a_reader_sees_whole_versions() -> None:
    module = make_module()
    with SharedWeights(module) as weights:
        writers = [multiprocessing.get_context("spawn").Process(target=count_up, args=(weights,)) for _ in range(2)]
        for writer in writers:
            writer.start()
        while any(writer.is_alive() for writer in writers):
            assert [weights.pull(module)] == list_values(module)
            time.sleep(0.001)
        assert [weights.pull(module)] == list_values(module) == [2 * UPDATES]


def test_another_module_publishes_nothing() -> None:
    module = make_module()
    with SharedWeights(module) as weights:
        assert weights.publish(module) == 1
        with pytest.raises(ValueError, match="other shapes"):
            weights.publish(nn.Linear(2, 2))
        with pytest.raises(ValueError, match="float32"):
            weights.publish(make_module().double())
        assert weights.pull(module) == 1
    with pytest.raises(ValueError, match="closed"):
        weights.pull(module)


def test_tensors_are_matched_by_name() -> None:
    first, second = (nn.ModuleDict({name: nn.Linear(2, 2) for name in order}) for order in ("ab", "ba"))
    first.register_buffer("scale", torch.ones(1), persistent=False)
    second.register_buffer("scale", torch.zeros(1), persistent=False)
    with SharedWeights(first) as weights:
        weights.pull(second)
    assert torch.equal(first["a"].weight, second["a"].weight)
    assert second.scale == 1


def test_a_handle_outlives_neither_its_store_nor_its_use() -> None:
    module = make_module()
    with SharedWeights(module) as weights:
        sent = pickle.dumps(weights)
        before = psutil.Process().num_fds()
        for _ in range(20):
            pickle.loads(sent).pull(module)
        gc.collect()
        assert psutil.Process().num_fds() <= before
    with SharedWeights(module), pytest.raises(ValueError, match="closed"):
        pickle.loads(sent).pull(module)


def test_publishing_within_an_update_is_refused() -> None:
    module = make_module()
    with SharedWeights(module) as weights:
        with pytest.raises(ValueError, match="holds the lock"), weights.update(module):
            weights.publish(module)
        assert weights.publish(module) == 1
