"""An output replaces an earlier output of its kind, and never a file of the user's."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable
from pathlib import Path

import gymnasium as gym
import numpy as np
import pytest
from stored_data import DATA

import slipstream as ss
from slipstream import sb3
from slipstream.exporting.formats import FORMATS
from slipstream.system.outputs import check_output
from slipstream.tools import timeline
from slipstream.tools.report.write import report
from slipstream.tools.video import encoder

OWN = b"/* a week of work, for Slipstream */"


def write_video(run: Path, out: Path) -> None:
    pytest.importorskip("imageio_ffmpeg")
    encoder.check(out)
    with encoder.open_video(out, 10) as film:
        film.add(np.zeros((8, 8, 3), np.uint8))


def write_dump(run: Path, out: Path) -> None:
    ss.replay(run, until_update=2, worker=0, dump=out.with_suffix(".npz"))


WRITERS: dict[str, Callable[[Path, Path], object]] = {
    "policy.npz": lambda run, out: ss.export(run, out=out),
    "policy.safetensors": lambda run, out: ss.export(run, out=out),
    "report.html": lambda run, out: report([run], out),
    "trace.json": timeline.write,
    "video.mp4": write_video,
    "video.gif": write_video,
    "episodes.npz": lambda run, out: ss.evaluate(run, episodes=1, save=out),
    "dump.npz": write_dump,
    "dump.json": write_dump,
}


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory) -> Path:
    place = tmp_path_factory.mktemp("outputs") / "run"
    options = {"total_steps": 600, "workers": 1, "trace": True, "verdict": False, "show": "none"}
    return ss.train("CartPole-v1", algo="a3c", run=place, **options).directory


@pytest.mark.trains
@pytest.mark.parametrize("name", WRITERS)
def test_only_an_earlier_output_is_replaced(name: str, run: Path, tmp_path: Path) -> None:
    out = tmp_path / name
    out.write_bytes(OWN)
    with pytest.raises(ss.ConfigError, match="not overwritten"):
        WRITERS[name](run, out)
    assert {file.name: file.read_bytes() for file in tmp_path.iterdir()} == {name: OWN}
    out.write_bytes(b"")
    WRITERS[name](run, out)
    os.utime(out, (0, 0))
    WRITERS[name](run, out)
    assert out.stat().st_mtime > 0


@pytest.mark.trains
def test_a_log_of_the_user_with_the_same_arrays_is_kept(run: Path, tmp_path: Path) -> None:
    ss.evaluate(run, episodes=1, save=tmp_path / "ours.npz")
    np.savez_compressed(tmp_path / "plant.npz", **np.load(tmp_path / "ours.npz"))
    with pytest.raises(ss.ConfigError, match="not overwritten"):
        ss.evaluate(run, episodes=1, save=tmp_path / "plant.npz")


def test_the_file_of_each_team_is_checked(tmp_path: Path) -> None:
    pytest.importorskip("pettingzoo")
    from games import Duel

    policy = shutil.copy(DATA / "runs-0.10" / "duel-teams.safetensors", tmp_path)
    *_, last = ss.export(policy, env=Duel, out=tmp_path / "duel.npz").files
    Path(last).write_bytes(OWN)
    with pytest.raises(ss.ConfigError, match="not overwritten"):
        ss.export(policy, env=Duel, out=tmp_path / "duel.npz")


@pytest.mark.parametrize("file", sorted(DATA.glob("*/exports/*")), ids=lambda file: file.parts[-3] + file.suffix)
def test_a_stored_export_is_known_by_its_own_format_alone(file: Path) -> None:
    for kind in FORMATS.values():
        if kind.suffix.removesuffix("2") == file.suffix:
            check_output("out", file, kind.mark)
        else:
            with pytest.raises(ss.ConfigError, match="not overwritten"):
                check_output("out", file, kind.mark)


def test_an_evaluation_callback_keeps_another_file(tmp_path: Path) -> None:
    np.savez(tmp_path / "evaluations.npz", results=[1.0])
    with pytest.raises(ss.ConfigError, match="not overwritten"):
        sb3.EvalCallback(gym.make("CartPole-v1"), log_path=str(tmp_path))
