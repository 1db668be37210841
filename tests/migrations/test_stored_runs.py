"""The runs of all releases open without a change to their files, and they replay, resume and report."""

from __future__ import annotations

import json
import re
import subprocess
from contextlib import suppress
from importlib.metadata import version
from pathlib import Path

import pytest
import stored_envs
from export_formats import TORCH_FORMAT
from stored_data import (
    COMMITS,
    DATA,
    RUNS,
    copy_stored,
    get_release,
    hash_files,
    locate_scenario,
    mark_cases,
    require_environment,
)
from stored_pairs import read_pairs

import slipstream as ss
from slipstream.nets.kernels.library import get_library
from slipstream.tools.report.write import report

QUICK = {"backend": "thread", "verdict": False, "show": "none"}
RECORDED = [name for name in RUNS if (DATA / name / "schedule.bin").exists()]
OLD_RECORDINGS = [name for name in RECORDED if get_release(name) not in ("runs-0.10", "runs-0.11")]
BY_TORCH = ["runs-0.10/cartpole-copied-ppo", "runs-0.10/cartpole-own-gru", "runs-0.11/cartpole-attention"]
BY_NUMPY = [  # functions such as its exponential have other bits with AVX-512 than with AVX2
    "runs-0.10/cartpole-replays",
    "runs-0.11/heater-tuned",
    "runs-0.11/market-limits",
    "runs-0.11/pendulum-sac",
    "runs-0.11/trend-choice",
]
KERNEL_RECORDINGS = [name for name in RECORDED if name not in OLD_RECORDINGS + BY_TORCH + BY_NUMPY]
MULTI_AGENT = ("tag", "duel", "sumo", "smax", "hanabi")
IN_CI = [  # each learner, each release and each case that a migration treats; the other runs are slow
    "runs-format-1/avx2/cartpole-dqn",
    "runs-format-1/avx2/hidden-lstm",
    "runs-format-1/avx2/tag-a3c",
    "runs-format-1/image-in-dict",
    "runs-format-1/small-image",
    "runs-format-2/bits-dqn-her",
    "runs-format-2/cartpole-gossip",
    "runs-format-2/cartpole-rnd-best",
    "runs-format-2/pendulum-tqc",
    "runs-format-2/sumo-signals",
    "runs-format-2/sumo-vehicles",
    "runs-format-3/cartpole-appo",
    "runs-format-3/image-codes",
    "runs-format-3/sumo-nema",
    "runs-format-4/car-counts",
    "runs-format-4/pendulum-rounds",
    "runs-0.5/pendulum-budget",
    "runs-0.5/pendulum-clone",
    "runs-0.6/pendulum-cmaes",
    "runs-0.7/crisscross-base",
    "runs-0.8/ballbeam-base-lqr",
    "runs-0.8/pendulum-mbpg",
    "runs-0.9/duel-teams",
    "runs-0.9/heater-robust",
    "runs-0.10/cartpole-copied-ppo",
    "runs-0.10/cartpole-own-gru",
    "runs-0.10/taxi-masks",
    "runs-0.11/market-limits",
    "runs-0.11/trend-choice",
]
SMALL_BUFFER = {"start": 200, "batch": 16, "capacity": 1000}
COPIED_ALGORITHMS = {
    "a3c": {"env": "CartPole-v1"},
    "cmaes": {"env": "Pendulum-v1", "time_limit": 10, "total_steps": 2000},
    "dqn": {"env": "CartPole-v1", "replay": SMALL_BUFFER},
    "ppo": {"env": "CartPole-v1", "algo": {"rollout_steps": 16, "epochs": 1}},
    "sac": {"env": "Pendulum-v1", "replay": SMALL_BUFFER},
    "tqc": {"env": "Pendulum-v1", "replay": SMALL_BUFFER},
}
REPLAYED_IN_CI = [
    "runs-format-1/avx2/hidden-lstm",
    "runs-format-2/cartpole-gossip",
    "runs-format-3/cartpole-appo",
    "runs-format-4/pendulum-rounds",
    "runs-0.5/pendulum-clone",
    "runs-0.9/heater-robust",
    "runs-0.10/cartpole-copied-ppo",
    "runs-0.10/cartpole-replays",
]


def require_same_simulator(name: str) -> None:
    """Skip a replay whose environment computes with another SUMO."""
    package, _, stored_version = str(read_pairs(DATA / name)[Path(name).name].get("simulator", "")).partition(" ")
    if package == "libsumo" and version(package) != stored_version:
        pytest.skip(f"needs libsumo {stored_version}")


def get_steps(run: Path) -> int:
    return ss.load(run, "last").steps


@pytest.mark.heavy
@pytest.mark.parametrize("name", mark_cases(RUNS, IN_CI))
def test_opening_changes_no_byte(name: str, tmp_path: Path) -> None:
    require_environment(name)
    run = copy_stored(name, tmp_path)
    scenario = locate_scenario(run)
    before = hash_files(run)
    policy = ss.load(run)
    episodes = None if policy.run.scenarios else 1  # a list is played whole
    assert ss.evaluate(run, episodes=episodes, max_episode_steps=30, **scenario).steps == policy.steps
    assert run.name in report([run], tmp_path / "report.html").read_text()
    if not run.name.startswith(MULTI_AGENT) and not policy.is_controller_alone:
        is_plain = not (policy.state_size or "her" in run.name or "image" in run.name)
        made = ss.export(run, "numpy" if is_plain else TORCH_FORMAT, out=tmp_path / "exported")
        assert made.difference < 1e-4
    if name in RECORDED:
        assert ss.diff(run, run).identical
        with suppress(ss.RunFailed):  # other tests say which recordings repeat
            ss.replay(run, until_update=2, **scenario)
    assert hash_files(run) == before


@pytest.mark.trains
@pytest.mark.parametrize("name", mark_cases(RUNS, IN_CI))
def test_it_resumes_and_reports(name: str, tmp_path: Path) -> None:
    require_environment(name)
    run = copy_stored(name, tmp_path)
    scenario = locate_scenario(run)
    before = ss.load(run, "last")
    metrics = (run / "metrics.jsonl").read_text().splitlines()
    assert ss.resume(run, total_steps=before.steps + 100, **QUICK, **scenario).steps >= before.steps + 100
    after = ss.load(run, "last")
    assert after.steps >= before.steps + 100
    assert after.weights.shape == before.weights.shape
    is_mixed = run.name == "duel-teams"  # what today's version trains for simultaneous moves samples them
    assert after.deterministic == (before.deterministic and not is_mixed)
    assert after.description.fits(before.description)
    for option in ("algorithm", "seed", "reward_scale", "normalize_observations", "normalize_rewards", "algo"):
        assert getattr(after.run, option) == getattr(before.run, option)  # nothing is derived for a stored run
    assert (run / "metrics.jsonl").read_text().splitlines()[0] == metrics[0]
    has_other_code = bool(scenario) or before.run.env.startswith("demanding:")  # than that which the run has seen
    assert has_other_code or "the environment has changed" not in (run / "log.jsonl").read_text()
    assert run.name in report([run]).read_text()


@pytest.mark.guarantee
def test_ci_resumes_a_run_of_each_release() -> None:
    assert set(map(get_release, IN_CI)) == set(COMMITS)


@pytest.mark.heavy
@pytest.mark.guarantee
@pytest.mark.skipif(get_library() is None, reason="only the kernels give the same bits on every CPU")
@pytest.mark.parametrize("name", KERNEL_RECORDINGS)
def test_a_recording_of_the_kernels_since_0_10_replays_bit_for_bit(name: str, tmp_path: Path) -> None:
    require_environment(name)
    require_same_simulator(name)
    run = copy_stored(name, tmp_path)
    replayed = ss.replay(run, **locate_scenario(run))
    assert (replayed.identical, replayed.compared_with_checkpoint) == (True, True)


@pytest.mark.heavy
@pytest.mark.parametrize("name", mark_cases(OLD_RECORDINGS + BY_TORCH + BY_NUMPY, REPLAYED_IN_CI))
def test_another_recording_replays_or_names_the_commit_that_repeats_it(name: str, tmp_path: Path) -> None:
    require_environment(name)
    run = copy_stored(name, tmp_path)
    try:
        assert ss.replay(run, **locate_scenario(run)).identical
        return
    except ss.RunFailed as error:
        message = str(error)
    assert COMMITS[get_release(name)] in message


@pytest.mark.trains
@pytest.mark.guarantee
@pytest.mark.parametrize("release", ["runs-format-3", "runs-0.10"])
def test_texts_and_numbers_that_yaml_may_confuse_keep_their_types(release: str, tmp_path: Path) -> None:
    run = copy_stored(f"{release}/yaml-texts", tmp_path)
    expected = stored_envs.describe(stored_envs.ARGUMENTS)
    assert stored_envs.describe(ss.load(run).run.env_kwargs) == expected
    assert stored_envs.describe(ss.load(run.with_suffix(".safetensors")).file.env_kwargs) == expected
    # The environment refuses other arguments, too.
    repeated = ss.train(config=run / "config.yaml", total_steps=50, run=tmp_path / "repeated", **QUICK)
    assert stored_envs.describe(ss.load(repeated).run.env_kwargs) == expected
    for _ in range(2):  # the second reads what the first has written
        ss.resume(run, total_steps=get_steps(run) + 50, **QUICK)
        assert stored_envs.describe(ss.load(run).run.env_kwargs) == expected


@pytest.mark.trains
@pytest.mark.guarantee
@pytest.mark.parametrize("algorithm", COPIED_ALGORITHMS)
def test_a_copy_of_an_algorithm_of_0_10_trains(algorithm: str, tmp_path: Path) -> None:
    command = ["git", "show", f"{COMMITS['runs-0.10']}:src/slipstream/algos/{algorithm}.py"]
    shown = subprocess.run(command, cwd=DATA, capture_output=True, check=False)
    if shown.returncode:
        pytest.skip("this checkout lacks the history")
    file = tmp_path / f"copied_{algorithm}.py"
    file.write_bytes(shown.stdout)
    options = {"total_steps": 400, "net": {"hidden": [8]}} | COPIED_ALGORITHMS[algorithm]
    run = ss.train(algorithm=str(file), run=tmp_path / "run", **QUICK, **options)
    assert ss.load(run, "last").version > 0


@pytest.mark.guarantee
def test_a_run_of_a_newer_format_is_rejected_in_one_line(tmp_path: Path) -> None:
    run = copy_stored("runs-0.10/cartpole-replays", tmp_path)
    config = run / "config.yaml"
    config.write_text(re.sub(r"(?m)^format: \d+$", "format: 99", config.read_text()))
    for call in (ss.resume, ss.replay):
        with pytest.raises(ss.ConfigError, match="of format 99") as error:
            call(run)
        assert len(str(error.value).splitlines()) == 1


@pytest.mark.trains
@pytest.mark.guarantee
def test_a_replay_that_differs_names_the_other_machine_first(tmp_path: Path) -> None:
    run = ss.train("CartPole-v1", total_steps=300, workers=1, run=tmp_path / "run", show="none").directory
    (part,) = json.loads((run / "parts.json").read_text())
    assert {"CPU", "torch", "numpy", "gymnasium"} <= set(part["machine"])
    part["config"]["algo"]["value_coefficient"] *= 1.001  # stands for other arithmetic
    (run / "parts.json").write_text(json.dumps([part]))
    with pytest.raises(ss.RunFailed, match=r"^the replay differs first in loss"):
        ss.replay(run)
    part["machine"] |= {"CPU": "Z80", "torch": "0.1"}
    (run / "parts.json").write_text(json.dumps([part]))
    with pytest.raises(ss.RunFailed, match=r"^the run was recorded with CPU Z80 \(here: .+\), torch 0\.1 \(here: "):
        ss.replay(run)
