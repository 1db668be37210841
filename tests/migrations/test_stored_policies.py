"""Each policy that a release has stored acts as it did then, and its environment shows it the same things."""

from __future__ import annotations

import json
from contextlib import closing
from importlib.metadata import version
from pathlib import Path

import numpy as np
import pytest
from export_formats import HAS_TORCHSCRIPT
from exported import open_export
from stored_data import (
    COMMITS,
    DATA,
    FOLDERS,
    copy_stored,
    get_release,
    hash_files,
    locate_scenario,
    require_environment,
)
from stored_pairs import (
    SEED,
    Pairs,
    choose_action,
    count_steps,
    get_value,
    has_base,
    list_policies,
    make_batch,
    make_plain_env,
    read_pairs,
    stack,
)

import slipstream as ss
from slipstream.config.protection.private_values import hide_arguments

pytestmark = pytest.mark.guarantee
COUNTS = [15, 9, 8, 3, 3, 2, 1, 3, 8, 14, 10]  # of each release
TOLERANCE = 1e-4  # the last digits depend on the CPU and the libraries
SIMULATED = [name for name in FOLDERS if Path(name).name.startswith(("sumo", "gymnax", "smax", "hanabi"))]
# An episode in JAX follows from its seed otherwise since 0.10, and these begin at random.
OTHER_EPISODES = ["runs-format-3/hanabi-unmasked", "runs-format-3/smax-masks"]
EXPORT_FORMATS = {".onnx": "onnx", ".npz": "numpy", ".pt": "torchscript", ".h": "c"}
EXPORTS = [file.relative_to(DATA).as_posix() for file in sorted(DATA.glob("runs-*/exports/*"))]


def assert_close(now: np.ndarray, then: np.ndarray, subject: str) -> None:
    assert np.shape(now) == np.shape(then), subject
    np.testing.assert_allclose(now, then, rtol=TOLERANCE, atol=TOLERANCE, err_msg=subject)


def act_again(policy: ss.Policy, pairs: Pairs) -> Pairs:
    """Give a policy the stored observations in their order."""
    policy.reset()
    env = None
    if has_base(policy):  # a controller may read the state of its environment
        env = make_plain_env(policy.run.env, policy.run.env_kwargs)
        env.reset(seed=SEED)
    steps = []
    for step in range(count_steps(pairs)):
        observation = get_value(pairs, "observations", step)
        steps.append(choose_action(policy, observation, get_value(pairs, "masks", step), pairs["batched"], env))
        if env is not None:
            env.step(get_value(pairs, "actions", step))
    return stack(steps)


@pytest.mark.heavy
def test_every_release_is_there_and_every_policy_has_its_pairs() -> None:
    assert {folder.name for folder in DATA.glob("runs-*")} == set(COMMITS)
    paired = {(DATA / name).parent / policy for name in FOLDERS for policy in read_pairs(DATA / name)}
    stored = {policy for release in COMMITS for policy in list_policies(DATA / release)}
    files = {DATA / f"{name}.safetensors" for name in FOLDERS}
    assert paired == stored | set(filter(Path.exists, files))
    assert [sum(get_release(name) == release for name in FOLDERS) for release in COMMITS] == COUNTS


@pytest.mark.heavy
@pytest.mark.parametrize("name", FOLDERS)
def test_it_acts_as_in_its_release(name: str, tmp_path: Path) -> None:
    if name.startswith(("runs-format-1", "runs-format-2")):  # only their environments know their spaces
        require_environment(name)
    folder = copy_stored(name, tmp_path)
    before = hash_files(folder)
    for path, then in read_pairs(DATA / name).items():
        policy = ss.load(tmp_path / path)
        assert policy.deterministic == then["deterministic"], path
        now = act_again(policy, then)
        assert now.keys() == {key for key in then if key.startswith(("actions", "outputs"))}, path
        for key, array in now.items():
            assert_close(array, then[key], f"{key} of {path}")
    assert hash_files(folder) == before


@pytest.mark.heavy
@pytest.mark.parametrize("name", [*SIMULATED, "runs-0.10/gymnax-cartpole.safetensors"])
def test_its_simulator_shows_what_it_did_in_its_release(name: str, tmp_path: Path) -> None:
    require_environment(name)
    folder = name.removesuffix(".safetensors")
    run = copy_stored(folder, tmp_path)
    then = read_pairs(DATA / folder)[run.name]
    package, stored_version = str(then["simulator"]).split()
    # Another SUMO drives otherwise; JAX keeps its random numbers.
    repeats = name not in OTHER_EPISODES and (package == "jax" or version(package) == stored_version)
    with closing(make_batch(ss.load(tmp_path / Path(name).name, **locate_scenario(run)))) as batch:
        observation, mask = batch.reset()
        assert observation.shape == then["observations"].shape[1:]
        assert np.shape(mask) == np.shape(get_value(then, "masks", 0))
        for step in range(count_steps(then) if repeats else 0):
            assert_close(observation, then["observations"][step], f"observation {step}")
            assert np.array_equal(mask, get_value(then, "masks", step))
            result = batch.step(then["actions"][step])
            observation, mask = result.obs, result.mask


@pytest.mark.heavy
@pytest.mark.parametrize("name", EXPORTS)
def test_a_stored_export_runs_as_the_manual_says(name: str, tmp_path: Path) -> None:
    file = DATA / name
    format = EXPORT_FORMATS[file.suffix]
    if format == "onnx":
        pytest.importorskip("onnxruntime")
    if format == "torchscript" and not HAS_TORCHSCRIPT:
        pytest.skip("this torch has no TorchScript")
    run = file.parents[1] / file.stem
    then = read_pairs(run)[run.name]
    copy = tmp_path / f"policy{file.suffix}"  # as the C header was named
    copy.write_bytes(file.read_bytes())
    act = open_export(copy, format, ss.load(run))()
    actions = [act(observation, None) for observation in then["observations"]]
    assert_close(np.reshape(actions, then["actions"].shape), then["actions"], name)


@pytest.mark.heavy
@pytest.mark.parametrize("name", [name for name in FOLDERS if (DATA / f"{name}.safetensors").exists()])
def test_a_stored_policy_file_is_read_whole_and_saved_again(name: str, tmp_path: Path) -> None:
    stored = ss.load(DATA / f"{name}.safetensors")
    run = ss.load(copy_stored(name, tmp_path))
    for policy in (stored, ss.load(stored.save(tmp_path / "again.safetensors"))):
        assert policy.weights.tobytes() == run.weights.tobytes()
        assert (policy.steps, policy.version, policy.deterministic) == (run.steps, run.version, run.deterministic)
        assert policy.file.env == stored.file.env
        kwargs = stored.file.env_kwargs
        assert policy.file.env_kwargs == (kwargs if policy is stored else kwargs and hide_arguments(kwargs))
        then = read_pairs(DATA / name)[Path(name).name]
        assert_close(act_again(policy, then)["outputs"], then["outputs"], name)


@pytest.mark.heavy
def test_a_stored_policy_for_tables_keeps_its_network(tmp_path: Path) -> None:
    name = "runs-0.6/tables/deliveries-table"
    run = copy_stored(name, tmp_path)
    then = json.loads((DATA / f"{name}.eval.json").read_text())
    env = "demanding:Deliveries"
    for stored in (run, run.with_suffix(".safetensors")):
        assert ss.load(stored).run.net.tables == ("stops",)
        assert ss.evaluate(stored, 20, env=env).mean == pytest.approx(then["mean"], abs=then["std"] / 2)
        assert ss.export(stored, out=tmp_path / "policy.npz", env=env).difference < 1e-4
