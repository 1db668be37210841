"""Each family of environments trains in processes in each form in which a script can name it."""

from __future__ import annotations

import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest

pytestmark = pytest.mark.trains
WRAPPED = """
import gymnasium as gym
import {package}

class Doubled(gym.RewardWrapper):
    def reward(self, reward):
        return 2 * reward

def make(**arguments):
    return Doubled(gym.make({name!r}, max_episode_steps=20, **arguments))

gym.register("Mine-v0", make)
"""
PETTINGZOO = """
import pettingzoo
from pettingzoo.utils import BaseParallelWrapper, BaseWrapper
from games import Duel, Race

pettingzoo.register("parallel", "mine/duel-v0", Duel)
pettingzoo.register("aec", "mine/race-v0", Race)
"""
OWN_GAME = """
import pyspiel
from open_spiel.python.games import tic_tac_toe as original

KIND = pyspiel.GameType(**{
    name: getattr(original._GAME_TYPE, name) for name in dir(original._GAME_TYPE)
    if name in ("long_name", "dynamics", "chance_mode", "information", "utility", "reward_model", "max_num_players",
        "min_num_players", "provides_information_state_string", "provides_information_state_tensor",
        "provides_observation_string", "provides_observation_tensor")
}, short_name="mine")
INFO = original._GAME_INFO

class Mine(original.TicTacToeGame):
    def __init__(self, params=None):
        pyspiel.Game.__init__(self, KIND, INFO, params or {})

pyspiel.register_game(KIND, Mine)
"""
GYMNASIUM_IDS = {
    "classic control": ("gymnasium", "CartPole-v1"),
    "Atari": ("ale_py", "ALE/Pong-v5"),
    "MiniGrid": ("minigrid", "MiniGrid-Empty-5x5-v0"),
    "robotics": ("gymnasium_robotics", "FetchReach-v4"),
    "MuJoCo": ("mujoco", "InvertedPendulum-v5"),
    "Box2D": ("Box2D", "LunarLander-v3"),
}
# The package that it needs, the script's top, its `env`, and what a later command must name unless it works.
CELLS: dict[str, tuple[str, str, str, str]] = {}
for family, (package, name) in GYMNASIUM_IDS.items():
    top = WRAPPED.format(package=package, name=name)
    CELLS[f"{family}, id"] = package, f"import {package}", repr(name), ""
    CELLS[f"{family}, function"] = package, top, "make", "--env FILE.py:NAME"
    CELLS[f"{family}, registered"] = package, top, "'Mine-v0'", "--env path/to/file.py:Mine"
CELLS |= {
    "Atari, RAM": ("ale_py", "", "'ALE/Pong-v5', env_kwargs={'obs_type': 'ram', 'max_frames': 200}", ""),
    "PettingZoo, id": ("mpe2", "", "'pettingzoo:mpe/simple_spread_v4'", ""),
    "PettingZoo, registered": (
        "pettingzoo.env_registry",
        PETTINGZOO,
        "lambda: BaseParallelWrapper(pettingzoo.make('parallel', 'mine/duel-v0'))",
        "--env FILE.py:NAME",
    ),
    "PettingZoo in turns, registered": (
        "pettingzoo.env_registry",
        PETTINGZOO,
        "lambda: BaseWrapper(pettingzoo.make('aec', 'mine/race-v0'))",
        "--env FILE.py:NAME",
    ),
    "OpenSpiel, id": ("pyspiel", "", "'openspiel:tic_tac_toe'", ""),
    "OpenSpiel, imported": ("pyspiel", "import open_spiel.python.games", "'openspiel:python_kuhn_poker'", ""),
    "OpenSpiel, registered by a module": ("pyspiel", "import own_game", "'openspiel:mine'", ""),
    "OpenSpiel, registered": ("pyspiel", OWN_GAME, "'openspiel:mine'", "a module that can be imported"),
}
IN_CI = ("MiniGrid, function", "PettingZoo, registered", "OpenSpiel, registered")
SCRIPT = """
import sys
sys.path.append({support!r})
{top}
import slipstream as ss

def pass_env(env, env_kwargs=None):
    return {{}} if isinstance(env, str) else {{"env": env}}

if __name__ == "__main__":
    options = dict(total_steps=100, workers=1, copies=1, algorithm="a3c", verdict=False, show="none")
    run = ss.train({env}, backend="process", run="run", **options)
    assert ss.resume("run", total_steps=run.steps + 50, show="none", **pass_env({env})).steps > run.steps
    assert ss.evaluate("run", 1, max_episode_steps=20, **pass_env({env})).returns
    assert "Overriding" not in open("run/log.jsonl").read()
"""
VEC_ENV = """
from slipstream.sb3 import PPO, SubprocVecEnv

def make_image():
    return gym.wrappers.FlattenObservation(minigrid.wrappers.ImgObsWrapper(make()))

if __name__ == "__main__":
    import minigrid.wrappers
    assert PPO("MlpPolicy", SubprocVecEnv([make_image] * 2), n_steps=32).learn(64).result.steps >= 64
"""


def run_python(folder: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([sys.executable, *arguments], cwd=folder, capture_output=True, text=True, check=False)


@pytest.mark.slow
@pytest.mark.parametrize(
    "cell", [pytest.param(each, marks=[] if each in IN_CI else pytest.mark.slow) for each in CELLS]
)
def test_a_family_trains_in_each_form_and_later_commands_work_or_name_what_they_need(cell: str, tmp_path: Path) -> None:
    package, top, env, advice = CELLS[cell]
    if not (find_spec(package.partition(".")[0]) and find_spec(package)):
        pytest.skip(f"needs {package}")
    support = str(Path(__file__).parents[1] / "support")
    (tmp_path / "own_game.py").write_text(OWN_GAME)
    (tmp_path / "script.py").write_text(SCRIPT.format(support=support, top=top, env=env))
    done = run_python(tmp_path, "script.py")
    assert done.returncode == 0, done.stderr
    for command in ("eval run --episodes 1 --max-episode-steps 20", "resume run --total-steps 1500"):
        done = run_python(tmp_path, "-m", "slipstream", *command.split())
        assert (done.returncode, advice in done.stderr) == (2 if advice else 0, True), done.stderr


@pytest.mark.slow
def test_the_workers_of_a_subprocess_vector_know_the_ids_of_the_script(tmp_path: Path) -> None:
    pytest.importorskip("minigrid")
    (tmp_path / "script.py").write_text(WRAPPED.format(package="minigrid", name="MiniGrid-Empty-5x5-v0") + VEC_ENV)
    done = run_python(tmp_path, "script.py")
    assert done.returncode == 0, done.stderr
