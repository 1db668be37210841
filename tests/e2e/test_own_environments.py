"""However a user hands over an environment, every command finds it and reports its true returns."""

from __future__ import annotations

import json
import threading
from functools import partial
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import own_envs
import pytest
from gymnasium.envs.registration import EnvSpec
from own_envs import Corridor, Device, Locked, Reach, Robot
from torch import nn

import slipstream as ss
from slipstream.cli import main as cli
from slipstream.config.files import load_config
from slipstream.envs.core import instances

FILE = own_envs.__file__
SHORT: dict[str, Any] = {"total_steps": 200, "show": "none", "algo": {"rollout_steps": 16}}
SHARED = Corridor()
NAMES = ["own_envs:Own/Corridor-v0", "own_envs:Corridor", f"{FILE}:Corridor", f"{FILE}:Own/Corridor-v0"]
OBJECTS = {
    "registered": lambda: "Own/Corridor-v0",
    "class": lambda: Corridor,
    "partial": lambda: partial(Corridor, 1.0),
    "instance": lambda: gym.wrappers.RecordEpisodeStatistics(Corridor()),
    "lambda of an instance": lambda: lambda: SHARED,
    "uncopyable instance": Locked,
}


@pytest.fixture(autouse=True)
def desk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def log_of(run: Any) -> str:
    return "\n".join(json.loads(line)["message"] for line in Path(run, "log.jsonl").read_text().splitlines())


@pytest.mark.slow
@pytest.mark.parametrize("name", NAMES, ids=["module:Id", "module:Class", "file:Class", "file:Id"])
def test_every_command_takes_every_name(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    def said(*arguments: str) -> Any:
        assert cli.run([*arguments, "--json"]) == 0, capsys.readouterr().err
        return json.loads(capsys.readouterr().out.splitlines()[-1])

    assert said("check", name)["measured"]["return"]["mean"] == 10
    assert said("train", name, "--total-steps", "300", "--run", "r")["mean_return"] == 10
    assert said("eval", "r", "--episodes", "3")["mean"] == 10
    assert said("eval", "r", "--episodes", "3", "--env-kwargs", "{prize: 2}")["mean"] == 20
    assert said("resume", "r", "--total-steps", "1500")["mean_return"] == 10
    assert said("replay", "r")["identical"]
    assert said("watch", "r", "--episodes", "1")["returns"] == [10]
    assert Path(said("export", "r", "--format", "numpy")["file"]).exists()
    found = said("search", name, "--trials", "1", "--jobs", "1", "--check", "0", "--total-steps", "300")
    assert found["trials"] == 1
    assert "has changed" not in log_of("r")


@pytest.mark.slow
@pytest.mark.parametrize("way", OBJECTS)
def test_every_function_takes_every_object(way: str) -> None:
    env = OBJECTS[way]()
    assert ss.check_env(env).ok
    run = ss.train(env, run="r", **SHORT)
    assert run.mean_return == 10
    assert ss.evaluate(run, 20).returns == ss.evaluate("r", 20, env=env).returns == [10] * 20
    assert ss.evaluate(ss.load("r"), env).mean == 10
    assert ss.resume("r", env=env, total_steps=run.steps + 200, show="none").mean_return == 10
    assert ss.replay("r", env=env).identical
    assert Path(ss.export("r", "numpy", env=env).file).exists()
    assert "has changed" not in log_of("r")
    if isinstance(env, Locked):
        assert (env.closed, load_config("r/config.yaml").copies) == (0, 1)  # it is its owner's to close
    else:
        assert ss.record_video("r", 1, env=env).returns == [10]


@pytest.mark.trains
def test_a_factory_that_returns_one_object_gets_copies() -> None:
    held = {"env": Corridor()}
    assert ss.train(lambda: held["env"], backend="thread", **SHORT).mean_return == 10


def test_a_copy_keeps_what_was_changed_after_construction() -> None:
    pytest.importorskip("mujoco")
    env: Any = gym.make("InvertedPendulum-v5")
    env.unwrapped.model.opt.gravity[2] = -1.6
    assert instances.Instance(env)().unwrapped.model.opt.gravity[2] == -1.6


@pytest.mark.slow
@pytest.mark.parametrize("options", [{}, {"algorithm": "dqn"}, {"env_kwargs": {"goals": True}}], ids=str)
def test_an_environment_that_exists_once_is_never_open_twice(options: dict[str, Any], tmp_path: Path) -> None:
    kwargs = {"folder": tmp_path, **options.get("env_kwargs", {})}
    found: list[int] = []
    run = ss.train(
        Robot,
        workers=1,
        copies=1,
        total_steps=1200 if options else 4000,
        evaluate_every=500,
        evaluate_episodes=2,
        show="none",
        on_evaluation=lambda _, e: found.append(e["steps"]),
        **{**options, "env_kwargs": kwargs},
    )
    assert len(found) >= 2
    assert run.steps >= 1200
    assert load_config(run.directory / "config.yaml").processes.has_learner  # so acting does not wait for gradients
    assert ss.evaluate(run, 4).episodes == 4
    assert ss.replay(run).identical
    robot = Robot(**kwargs)
    ss.load(run).act(robot.reset()[0])
    assert not (tmp_path / "twice").exists()


@pytest.mark.slow
def test_open_environments_have_different_indices(tmp_path: Path) -> None:
    (folder := tmp_path / "devices").mkdir()
    ss.train(
        Device,
        env_kwargs={"folder": folder, "goals": True},
        workers=2,
        copies=2,
        total_steps=1100,
        show="none",
        evaluate_every=300,
        evaluate_episodes=3,
        replay={"learners": 1},
    )
    assert sorted(p.name for p in folder.iterdir()) == [*map(str, range(4 + 1 + 3))]  # actors, learner, evaluation


@pytest.mark.slow
def test_large_arguments_are_stored_and_others_asked_for() -> None:
    ss.train(Corridor, env_kwargs={"prize": np.full(4096, 1 / 2048)}, run="array", **SHORT)
    assert Path("array/config.yaml").stat().st_size < 5000
    assert ss.evaluate("array", 2).mean == 20
    assert cli.run(["train", "--config", "array/config.yaml", "--env", "own_envs:Corridor", "--run", "again"]) == 0
    assert ss.evaluate("again", 2).mean == 20

    lock = threading.Lock()
    kwargs = {"prize": lambda: 3.0 + lock.locked()}  # neither stored nor pickled
    run = ss.train(Corridor, env_kwargs={**kwargs, "level": 5}, run="r", **SHORT)
    assert run.mean_return == ss.evaluate(run, 2).mean == ss.evaluate("r", 2, env_kwargs=kwargs).mean == 30
    for call in (ss.evaluate, ss.replay, partial(ss.resume, total_steps=900, show="none")):
        with pytest.raises(ss.ConfigError, match=r"env_kwargs\.prize: .* give it again"):
            call("r")
    assert ss.resume("r", env_kwargs=kwargs, total_steps=900, show="none").mean_return == 30
    assert load_config("r/config.yaml").env_kwargs["level"] == 5
    assert ss.replay("r", env_kwargs=kwargs).identical


@pytest.mark.slow
def test_evaluations_have_their_own_arguments_and_start_again_in_a_changed_environment() -> None:
    run = ss.train(Corridor, evaluate_every=100, evaluate_target=45, evaluate_env_kwargs={"prize": 5}, **SHORT)
    assert (run.mean_return, run.summary["best_evaluation"]["mean"]) == (10, 50)
    changed = {"env_kwargs": {"prize": 2}, "evaluate_env_kwargs": {}}
    again = ss.resume(run, total_steps=run.steps + 500, show="none", **changed)
    assert again.steps >= run.steps + 500
    assert (again.mean_return, again.summary["best_evaluation"]["mean"]) == (20, 20)
    assert ss.load(run, f"best-until-{run.steps}").steps <= run.steps
    assert ss.replay(run).identical


@pytest.mark.slow
@pytest.mark.parametrize("env", ["Own/Corridor-v0", "Own/Corridors-v0"])
@pytest.mark.parametrize("algorithm", ["a3c", "impala"])
def test_nothing_of_the_old_environment_continues_in_a_changed_one(env: str, algorithm: str) -> None:
    """The first segment ends in the middle of its episodes."""
    run = ss.train(f"own_envs:{env}", algorithm=algorithm, workers=1, copies=2, **SHORT)
    assert run.steps % 20
    again = ss.resume(run, total_steps=run.steps + 200, env_kwargs={"prize": 2}, show="none")
    assert again.mean_return == 20
    assert ss.replay(run).identical
    shorter = ss.resume(run, total_steps=again.steps + 200, time_limit=4, show="none")
    assert shorter.mean_return == 8
    assert ss.resume(run, total_steps=shorter.steps + 200, time_limit=0, show="none").mean_return == 20
    assert ss.replay(run).identical


@pytest.mark.guarantee
@pytest.mark.trains
def test_a_change_is_found_after_a_kill_before_the_next_checkpoint() -> None:
    """Then config.yaml has the new arguments already, and the checkpoint the old environment."""
    run = ss.train("own_envs:Own/Corridors-v0", run="r", workers=1, env_kwargs={"prize": 1}, **SHORT)
    config = Path("r/config.yaml")
    config.write_text(config.read_text().replace("prize: 1", "prize: 2"))
    assert ss.resume("r", total_steps=run.steps + 200, show="none").mean_return == 20


@pytest.mark.trains
def test_an_edited_vectorized_environment_keeps_its_new_attributes(monkeypatch: pytest.MonkeyPatch) -> None:
    class Before(own_envs.Corridors):
        def __init__(self, num_envs: int) -> None:
            super().__init__(num_envs, 1.0)

    class After(own_envs.Corridors):
        def __init__(self, num_envs: int) -> None:
            super().__init__(num_envs, 2.0)

    After.__name__ = "Before"
    monkeypatch.setitem(gym.registry, "Edited-v0", EnvSpec("Edited-v0", Corridor, vector_entry_point=Before))
    steps = ss.train("Edited-v0", run="r", workers=1, **SHORT).steps
    steps = ss.resume("r", total_steps=steps + 200, show="none").steps
    assert "changed: env" not in log_of("r")
    monkeypatch.setitem(gym.registry, "Edited-v0", EnvSpec("Edited-v0", Corridor, vector_entry_point=After))
    assert ss.resume("r", total_steps=steps + 200, show="none").mean_return == 20


@pytest.mark.slow
def test_edited_code_is_a_changed_environment_and_a_comment_is_not() -> None:
    code = (
        "from own_envs import Corridor\nclass Mine(Corridor):\n    def __init__(self):\n        super().__init__({})\n"
    )
    for i, (argument, changed) in enumerate([("1.0", False), ("1.0  # the same\n", False), ("2.0", True)]):
        Path("mine.py").write_text(code.format(argument))
        if not i:
            steps = ss.train("mine.py:Mine", run="r", **SHORT).steps
        else:
            steps = ss.resume("r", total_steps=steps + 200, show="none").steps
        assert ("changed: env" in log_of("r")) == changed


@pytest.mark.guarantee
@pytest.mark.trains
def test_a_resume_that_is_rejected_changes_nothing() -> None:
    ss.train(Corridor, run="r", **SHORT)
    before = Path("r/config.yaml").read_text()
    with pytest.raises(ss.ConfigError, match="but the run was trained with"):
        ss.resume("r", env=Reach, total_steps=900, show="none")
    with pytest.raises(ss.ConfigError, match="do not fit"):
        ss.resume("r", env_kwargs={"typo": 1}, total_steps=900, show="none")
    assert Path("r/config.yaml").read_text() == before
    assert ss.evaluate("r", 2).mean == 10


@pytest.mark.trains
@pytest.mark.parametrize("options", [{}, {"options": ss.Run()}], ids=["derived", "given"])
def test_a_run_that_fails_before_its_first_step_leaves_no_directory(options: dict[str, Any]) -> None:
    with pytest.raises(ss.ConfigError, match="a reward is one number"):
        ss.train(lambda: gym.wrappers.TransformReward(Corridor(), lambda r: [r, r]), run="r", **SHORT, **options)
    assert not Path("r").exists()


class Dropping(nn.Sequential):
    out_features = 16

    def __init__(self, shape: tuple[int, ...]) -> None:
        super().__init__(nn.Linear(shape[0], 16), nn.Dropout(0.5))

    def forward(self, x: Any) -> Any:
        import torch

        assert self.training == torch.is_grad_enabled()
        return super().forward(x)


@pytest.mark.guarantee
@pytest.mark.trains
def test_dropout_is_on_for_gradients_only_and_replays() -> None:
    run = ss.train("Pendulum-v1", algorithm="a3c", torso=Dropping, total_steps=500, backend="thread", show="none")
    policy = ss.load(run)
    assert len({float(policy.act(np.ones(3, np.float32))[0]) for _ in range(9)}) == 1
    assert ss.replay(run).identical
    with pytest.raises(ValueError, match="pass its first item"):
        policy.act(gym.make("Pendulum-v1").reset())
    with pytest.raises(ss.ConfigError, match="but the policy was trained with"):
        ss.evaluate(policy, env="CartPole-v1")


@pytest.mark.parametrize(
    ("call", "message"),
    [
        ({"learning_rate": 0.1}, "'algo.learning_rate'"),
        ({"n_workers": 2}, "'workers'"),
        ({"env": "highway-fast-v0"}, "module:highway-fast-v0"),
        ({"env": f"{FILE}:Coridor"}, "Did you mean .*:Corridor"),
        ({"env": FILE}, "add the name of a class"),
        ({"env": "nowhere.py:Mine"}, "No such file"),
        ({"env": Robot}, "needs arguments"),
        ({"env": 3}, "int is not an environment"),
        ({"env": SHARED, "env_kwargs": {"prize": 2}}, "already made"),
        ({"env": Locked(), "workers": 2}, "cannot be copied"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_common_mistakes_get_a_remedy(call: dict[str, Any], message: str) -> None:
    with pytest.raises(ss.ConfigError, match=message):
        ss.train(**{"env": Corridor, **call})
    assert not Path("runs").exists()
