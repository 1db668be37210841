"""A log gives the same steps however it was saved, or a message that names the cause."""

from __future__ import annotations

import csv
import io
import random
from contextlib import suppress
from pathlib import Path

import numpy as np
import pytest
from gymnasium import spaces

import slipstream as ss
from slipstream.envs.core.spaces import make_action_decoder, make_observation_encoder
from slipstream.errors import ConfigError
from slipstream.experience.logs import csv_file
from slipstream.experience.logs.data_frames import store_data_frame
from slipstream.experience.logs.steps import LoggedSteps, read_steps

HEADER = "obs_0,obs_1,action,reward"


def read(folder: Path, data: bytes) -> LoggedSteps:
    (file := folder / "log.csv").write_bytes(data)
    return read_steps(
        file,
        make_observation_encoder(spaces.Box(-1e9, 1e9, (2,))),
        make_action_decoder(spaces.Discrete(3)),
        "init",
        True,
    )


def save_somehow(columns: dict[str, list], rng: random.Random) -> bytes:
    mark, case = rng.choice(".,"), rng.choice([str.upper, str.title, lambda name: f" {name.replace('_', ' ')} (°C)"])
    names = rng.sample(list(columns), len(columns))
    rows = [[str(cell).replace(".", mark) for cell in row] for row in zip(*map(columns.get, names), strict=True)]
    for _ in range(rng.randrange(4)):
        rows.insert(rng.randrange(len(rows) + 1), rng.choice([[], [""] * len(names)]))
    dialect = {"delimiter": rng.choice(",;\t|"), "lineterminator": "\r\n", "quoting": rng.randrange(2)}
    titles = [["Plant 4; line 2, action log"], [], ["exported", "2026-01-01"]][: rng.randrange(4)]
    csv.writer(text := io.StringIO(), **dialect).writerows([*titles, map(case, names), *rows])
    lines = text.getvalue().replace("\r\n", rng.choice(["\n", "\r", "\r\n"]))
    return lines.encode(rng.choice(["utf-8", "utf-8-sig", "cp1252"]))  # the last differs only in what is not read


@pytest.mark.filterwarnings("ignore:.*log.csv")
@pytest.mark.parametrize("seed", range(40))
def test_every_way_of_saving_gives_the_same_steps(tmp_path: Path, seed: int) -> None:
    rng = random.Random(seed)
    columns = {
        name: [rng.gauss() * 10 ** rng.randint(-7, 6) for _ in range(12)] for name in ("obs_0", "obs_1", "reward")
    }
    columns |= {"action": rng.choices(range(3), k=12), "terminated": rng.choices([True, False], k=12)}
    data = save_somehow(columns | {"remark": ["", 'a "b"; c,\nd', "größer", "total", "#4", "7"] * 2}, rng)
    steps = read(tmp_path, data)
    assert (np.float32([columns["obs_0"], columns["obs_1"]]) == steps.obs.T).all()
    assert all(getattr(steps, name).tolist() == columns[name] for name in ("action", "reward", "terminated"))
    for _ in range(5):
        at = rng.randrange(len(data))
        with suppress(ConfigError):
            assert np.isfinite(read(tmp_path, data[:at] + rng.randbytes(2) + data[at + rng.randrange(30) :]).obs).all()


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("", "Found: no header"),
        (HEADER, "no rows"),
        (
            "obs_0,level,action,reward\n1,2,0,0",
            "lacks obs_1. Expected: obs_0, obs_1, action, reward.*Found: obs_0, level",
        ),
        (f"{HEADER},Action\n1,2,0,0,1", "'action' and 'Action' stand for the same column"),
        (f"{HEADER}\n1,2,0,0\n1,,0,0", "line 3: obs_1 is empty"),
        (f"{HEADER}\n1,#N/A,0,0", "line 2: obs_1 is '#N/A'"),
        (f"{HEADER}\n1,2,0,0\n#N/A,1,0,0", "line 3: obs_0 is '#N/A'"),
        (f"{HEADER}\n1,2,3,0", "line 2: the action .* is not in Discrete"),
        (f"{HEADER}\n1,5,2,5,0,0", "line 2 has 6 cells"),
        (f'{HEADER}\n"1,500",2,0,0', "decimal mark or a thousands separator"),
        (HEADER.replace(",", ";") + "\n950;4;0;0\n1.250;2;0;0", "line 3: obs_0 is '1.250', .*write 1.2500 or 1250"),
        ("PK\x03\x04", "workbook"),
    ],
)
def test_a_fault_is_named(tmp_path: Path, text: str, cause: str) -> None:
    with pytest.raises(ConfigError, match=cause):
        read(tmp_path, text.encode())


@pytest.mark.parametrize("units", ["°C,m3/h,-,EUR", "[K],[1/s],[1],", "(N),T,,kWh", "%,m/s²,1,$"])
def test_a_row_of_units_is_skipped(tmp_path: Path, units: str) -> None:
    text = f"{HEADER}\n{units}\n1,2,0,0.5\n3,4,1,0"
    assert read(tmp_path, text.encode()).obs.tolist() == [[1, 2], [3, 4]]
    pandas = pytest.importorskip("pandas")
    spaces_of_log = make_observation_encoder(spaces.Box(0, 9, (2,))), make_action_decoder(spaces.Discrete(3))
    for header in (0, [0, 1]):
        file = store_data_frame(pandas.read_csv(io.StringIO(text), header=header))
        assert read_steps(file, *spaces_of_log, "init", True).reward.tolist() == [0.5, 0]


def test_next_observations_show_where_an_episode_of_arrays_ends(tmp_path: Path) -> None:
    arrays = {"observations": [0, 1, 5, 6], "next_observations": [1, 2, 6, 7], "terminals": [0, 0, 0, 1]}
    np.savez(tmp_path / "log.npz", actions=[[0], [1], [2], [0]], **arrays)
    spaces_of_log = make_observation_encoder(spaces.Box(0, 9)), make_action_decoder(spaces.Discrete(3))
    steps = read_steps(tmp_path / "log.npz", *spaces_of_log, "init", False)
    assert (steps.ends.tolist(), steps.terminated.tolist()) == ([0, 1, 0, 1], [0, 0, 0, 1])


def test_rows_are_ordered_and_a_gap_ends_an_episode(tmp_path: Path) -> None:
    rows = [f"{episode},{step},{step},0,0,0" for episode, step in ("a1", "b0", "a0", "a2", "b1", "a7")]
    with pytest.warns(UserWarning, match="1 row is left out.*line 9"):
        steps = read(tmp_path, "\n".join([f"episode,step,{HEADER}", *rows, "# the end", "Total,11,11,0,0,0"]).encode())
    assert steps.obs[:, 0].tolist() == [0, 1, 2, 7, 0, 1]
    assert np.flatnonzero(steps.ends).tolist() == [2, 3, 5]


@pytest.mark.filterwarnings("error")
def test_a_label_arrives_as_written_from_a_file_and_a_data_frame(tmp_path: Path) -> None:
    pandas = pytest.importorskip("pandas")
    labels = ["total", "total", "1.1", None, "1.10", "010", "10", "average", "average"]
    for episodes, ends in [(labels, [1, 3, 4, 5, 6, 8]), (labels[2:7], [1, 2, 3, 4]), ([2**60, 2**60 + 1], [0, 1])]:
        frame = pandas.DataFrame({"episode": episodes, "obs_0": 1, "obs_1": 2, "action": 0, "reward": 0.5})
        spaces_of_log = make_observation_encoder(spaces.Box(0, 9, (2,))), make_action_decoder(spaces.Discrete(3))
        from_frame = read_steps(store_data_frame(frame), *spaces_of_log, "init", True)
        from_file = read(tmp_path, frame.to_csv(index=False).encode())
        assert np.flatnonzero(from_frame.ends).tolist() == np.flatnonzero(from_file.ends).tolist() == ends


def test_the_rows_that_are_left_out_are_named(tmp_path: Path) -> None:
    with pytest.warns(UserWarning, match=r"2 rows are left out.*line 3 \('offline'\)"):
        steps = read(tmp_path, f"{HEADER}\n1,2,0,0\noffline\n3,4,0,0\nTotal,6,0,0".encode())
    assert steps.obs[:, 1].tolist() == [2, 4]
    assert steps.ends.tolist() == [True, True]


def test_a_log_may_have_spaces_between_its_cells(tmp_path: Path) -> None:
    steps = read(tmp_path, b"obs_0  obs_1 action reward\n  1.5  2 0 0\n 13.5 -4 1 0\n")
    assert steps.obs.tolist() == [[1.5, 2], [13.5, -4]]


@pytest.mark.trains
@pytest.mark.parametrize("option", ["init", "replay.demonstrations"])
def test_a_run_shows_the_rows_that_it_leaves_out(option: str, tmp_path: Path, capsys: pytest.CaptureFixture) -> None:
    rows = [f"0.{step},0,0.0{step},0,{step % 2},1" for step in range(20)]
    (tmp_path / "log.csv").write_text("\n".join(["obs_0,obs_1,obs_2,obs_3,action,reward", *rows, "Total,0,1,0,10,20"]))
    options = {option: str(tmp_path / "log.csv"), "total_steps": 100, "workers": 1, "verdict": False}
    ss.train("CartPole-v1", algo="dqn", run=tmp_path / "run", show="plain", **options)
    assert capsys.readouterr().out.count("beginning with line 22 ('Total')") == 1


def test_a_file_past_the_limit_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(csv_file, "MAX_BYTES", 2**20)
    with pytest.raises(ConfigError, match="the limit is 1 MiB"):
        read(tmp_path, bytes(2**21))
