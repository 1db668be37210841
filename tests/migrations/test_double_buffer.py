"""Data of format 5 lose `split.double_buffer`, and get today's defaults of inference."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from stored_data import DATA, copy_stored

import slipstream as ss
from slipstream.config.files import load_config
from slipstream.migrations import backup, lift_values
from slipstream.store import checkpoint
from slipstream.store.segments_file import read_segments

DOUBLE = "pong-double-buffer"  # by commit 2de4ac94, with 4 copies and a queue of 1


@pytest.mark.parametrize("name", ["runs-format-1/small-image", "runs-0.10/taxi-masks", "runs-0.11/cartpole-a3c"])
def test_the_stored_defaults_become_todays(name: str) -> None:
    split = load_config(DATA / name / "config.yaml").split
    assert (split.inference, split.inference_wait) == ("auto", 0.0)


def test_a_chosen_server_and_its_wait_stay() -> None:
    split = {"inference": "server", "inference_wait": 0.002, "queue": 1}
    lifted = lift_values("options", {"format": 5, "copies": 4, "split": split | {"double_buffer": False}}, "a file")
    assert lifted == {"format": 6, "copies": 4, "split": split}


def test_double_buffering_keeps_the_size_of_a_rollout_and_the_rollouts_in_flight() -> None:
    run = load_config(DATA / DOUBLE / "config.yaml")
    assert (run.copies, run.split.batch, run.slots_per_actor) == (2, 2, 3)
    state = checkpoint.load_newest(DATA / DOUBLE).state
    assert state["stored_by"] == "0.11.0 (commit 2de4ac94)"
    for config in (state["config"], read_segments(DATA / DOUBLE)[0]["config"]):
        assert (config["copies"], config["split"]) == (2, vars(run.split))


def test_the_request_of_a_race_is_lifted() -> None:
    arguments = {"copies": 8, "split.double_buffer": True, "split.queue": 2}
    file = {"split.double_buffer": False, "split.inference": "local", "split.inference_wait": 0.001}
    request = {"config": {"split": {"double_buffer": False}}, "arguments": arguments, "file": file}
    assert lift_values("ledger", {"format": 5, "request": request}, "a ledger")["request"] == {
        "config": {"split": {}},
        "arguments": {"copies": 4, "split.queue": 3},
        "file": {"split.inference": "auto", "split.inference_wait": 0.0},
    }


def test_each_segment_has_the_copy_that_its_release_opens(tmp_path: Path) -> None:
    for number, segments in ((5, 1), (6, 2)):
        (copy := tmp_path / f"before-format-{number}").mkdir()
        (copy / "parts.json").write_text(json.dumps([{}] * segments))
    found = [backup.find_original(tmp_path, segment) for segment in range(3)]
    assert found == [tmp_path / "before-format-5", tmp_path / "before-format-6", tmp_path]


@pytest.mark.slow
@pytest.mark.trains
def test_a_run_with_double_buffering_resumes_and_only_what_follows_replays(tmp_path: Path) -> None:
    pytest.importorskip("ale_py")
    run = copy_stored(DOUBLE, tmp_path)
    start = ss.load(run, "last").checkpoint.name
    refusal = r"\(commit 2de4ac94\) has recorded this with split.double_buffer, which is gone. To repeat it, install"
    with pytest.raises(ss.ConfigError, match=refusal):
        ss.replay(run)
    assert ss.resume(run, total_steps=300, show="none").steps >= 300
    with pytest.raises(ss.ConfigError, match=refusal) as error:
        ss.replay(run)
    for words in (f"slipstream replay {run / backup.FOLDER}`", f"--from {start}`"):
        assert words in str(error.value)
    assert ss.replay(run, begin=start).identical
