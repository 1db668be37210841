"""A test plays the user's real simulator and controller, whatever their forms, or refuses them."""

from __future__ import annotations

import threading
from functools import partial
from typing import Any

import gymnasium as gym
import numpy as np
import pytest
from gymnasium.vector import AsyncVectorEnv, AutoresetMode, SyncVectorEnv
from gymnasium.wrappers import NormalizeObservation, NormalizeReward, TransformReward, vector

import slipstream as ss
from slipstream import sb3

SAME, NEXT, DISABLED = AutoresetMode.SAME_STEP, AutoresetMode.NEXT_STEP, AutoresetMode.DISABLED
POSITION = gym.spaces.Box(-np.inf, np.inf, (1,), np.float64)
FORCE = gym.spaces.Box(-1, 1, (1,), np.float64)
STARTS = (0.5, -2.0, 6.0, 1.5)  # the third trips the interlock


class Cart(gym.Env):
    """Its start decides its length. With `is_sparse`, only the last step has a reward."""

    observation_space = POSITION
    action_space = FORCE

    def __init__(self, start: float | None = None, is_sparse: bool = False) -> None:
        self.start = start
        self.is_sparse = is_sparse

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        super().reset(seed=seed)
        self.x = self.np_random.choice(STARTS) if self.start is None else self.start
        self.left = 3 + STARTS.index(self.x)
        return np.array([self.x]), {}

    def step(self, action: Any) -> Any:
        self.x += float(action[0]) - 0.4
        self.left -= 1
        reward = 0.0 if self.is_sparse and self.left > 0 else -abs(self.x)
        return np.array([self.x]), reward, self.left <= 0, False, {}


class Carts(gym.vector.VectorEnv):
    """It gives no last observations."""

    num_envs = 8
    single_observation_space = POSITION
    single_action_space = FORCE
    observation_space = gym.vector.utils.batch_space(POSITION, num_envs)
    action_space = gym.vector.utils.batch_space(FORCE, num_envs)

    def __init__(self, mode: AutoresetMode, declares: bool = False, make: Any = Cart) -> None:
        self.mode = mode
        self.metadata = {"autoreset_mode": mode} if declares else {}
        self.carts = [make() for _ in range(self.num_envs)]

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        for row, cart in enumerate(self.carts):
            if options is None or options["reset_mask"][row]:
                cart.reset(seed=None if seed is None else seed + row)
        return np.array([[cart.unwrapped.x] for cart in self.carts]), {}

    def step(self, actions: Any) -> Any:
        rows = [self.step_one(cart, action) for cart, action in zip(self.carts, actions, strict=True)]
        obs, rewards, ended = map(np.array, zip(*rows, strict=True))
        return obs, rewards, ended, np.zeros_like(ended), {}

    def step_one(self, cart: Any, action: Any) -> Any:
        if self.mode is NEXT and cart.unwrapped.left <= 0:
            return cart.reset()[0], 0.0, False
        obs, reward, ended, _, _ = cart.step(action)
        return cart.reset()[0] if ended and self.mode is SAME else obs, reward, ended


class Idle(Cart):
    """No action changes anything."""

    def step(self, action: Any) -> Any:
        return super().step([0.0])


def push(obs: Any) -> Any:
    return np.clip(-0.5 * obs, -1, 1)


def push_unless_tripped(obs: Any) -> Any:
    return 0 * obs if np.abs(obs).max() > 5 else push(obs)


class Integrating:
    total = 0.0

    def __call__(self, obs: Any) -> Any:
        self.total = self.total + obs
        return push(obs + 0.2 * self.total)


def play_plainly(env: gym.Env, controller: Any, seed: int = 0) -> float:
    act = controller() if isinstance(controller, type) else controller
    obs, _ = env.reset(seed=seed)
    total = 0.0
    is_over = False
    while not is_over:
        obs, reward, is_over, _, _ = env.step(act(obs))
        total += reward
    return total


@pytest.mark.parametrize("mode", [SAME, NEXT])
@pytest.mark.parametrize("make", [partial(Cart, 1.5), partial(Cart, 1.5, is_sparse=True), partial(Idle, 1.5)])
def test_an_undeclared_reset_mode_is_probed(mode: AutoresetMode, make: Any) -> None:
    result = ss.evaluate(Integrating, 24, env=partial(Carts, mode, make=make))
    assert result.returns == pytest.approx([play_plainly(make(), Integrating)] * 24)


def make_locked_carts() -> Carts:
    carts = Carts(SAME)
    carts.lock = threading.Lock()
    return carts


@pytest.mark.parametrize("make", [partial(Carts, DISABLED), partial(Carts, SAME, make=Idle), make_locked_carts])
def test_a_reset_mode_that_no_probe_shows_is_refused(make: Any) -> None:
    with pytest.raises(ss.ConfigError, match=r"no metadata\['autoreset_mode'\]"):
        ss.evaluate(push, 24, env=make)


class Mislabelled(Carts):
    def __init__(self, mode: AutoresetMode, declared: AutoresetMode, is_sparse: bool) -> None:
        super().__init__(mode, make=partial(Cart, is_sparse=is_sparse))
        self.metadata = {"autoreset_mode": declared}


class Unmasked(Carts):
    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        return super().reset(seed=seed)


@pytest.mark.parametrize(
    ("make", "fault"),
    [
        *((partial(Mislabelled, SAME, NEXT, is_sparse), "shows SAME_STEP") for is_sparse in (False, True)),
        *((partial(Mislabelled, NEXT, SAME, is_sparse), "shows NEXT_STEP") for is_sparse in (False, True)),
        *((partial(Mislabelled, DISABLED, mode, False), "never begins another") for mode in (SAME, NEXT)),
        (partial(Unmasked, DISABLED, True), "also changes the copies"),
    ],
)
def test_a_declared_reset_mode_is_tested(make: Any, fault: str) -> None:
    with pytest.raises(ss.ConfigError, match=fault):
        ss.evaluate(push, 40, env=make)


class Waiting(Cart):
    """In some episodes, or in all, the first action does nothing."""

    def __init__(self, starts: tuple[float, ...]) -> None:
        super().__init__(is_sparse=True)
        self.starts = starts

    def step(self, action: Any) -> Any:
        return super().step([0.0] if self.x in self.starts else action)


@pytest.mark.parametrize("mode", [SAME, NEXT])
@pytest.mark.parametrize("starts", [STARTS, STARTS[:2]])
def test_a_true_declaration_survives_a_first_step_that_counts_for_nothing(mode: AutoresetMode, starts: Any) -> None:
    assert ss.evaluate(push, 40, env=partial(Carts, mode, True, partial(Waiting, starts))).mean < 0


def test_a_simulator_that_cannot_be_copied_is_judged_by_its_own_steps() -> None:
    def make(declared: AutoresetMode) -> Carts:
        carts = make_locked_carts()
        carts.metadata = {"autoreset_mode": declared}
        return carts

    ss.evaluate(push, 40, env=partial(make, SAME))
    with pytest.raises(ss.ConfigError, match="is no reset"):
        ss.evaluate(push, 40, env=partial(make, NEXT))


class Peak(gym.RewardWrapper):
    peak = 1e-8

    def reward(self, reward: Any) -> Any:
        self.peak = max(self.peak, abs(reward))
        return reward / self.peak


class BatchPeak(gym.vector.VectorRewardWrapper):
    peak = 1e-8

    def rewards(self, rewards: Any) -> Any:
        self.peak = max(self.peak, np.abs(rewards).max())
        return rewards / self.peak


class Centred(gym.Wrapper):
    """It begins after some episodes, and reads the simulator."""

    def __init__(self, env: gym.Env) -> None:
        super().__init__(env)
        self.seen = [0.0]

    def step(self, action: Any) -> Any:
        obs, reward, *rest = self.env.step(action)
        self.seen.append(reward - abs(self.unwrapped.x))
        return obs, reward - np.mean(self.seen) * (len(self.seen) > 100), *rest


PEAKS = {"reward": 1e-8}


def divide_by_the_peak(reward: float) -> float:
    PEAKS["reward"] = max(PEAKS["reward"], abs(reward))
    return reward / PEAKS["reward"]


class Shaped(gym.Wrapper):
    """Its state is that of one episode, but for a reward that comes one step late."""

    def __init__(self, env: gym.Env, log: Any = None) -> None:
        super().__init__(env)
        self.log = log
        self.late = 0.0

    def step(self, action: Any) -> Any:
        obs, reward, *rest = self.env.step(action)
        late, self.late = self.late, reward
        if self.log is not None:
            with open(self.log, "a") as file:
                file.write(f"{reward}\n")
        return obs, 3 * reward + 1e-9 * late - abs(action[0]), *rest


@pytest.mark.parametrize("logs", [False, True])
def test_a_fixed_shaping_is_the_users_own_reward(tmp_path: Any, logs: bool) -> None:
    log = tmp_path / "log"
    log.touch()
    result = ss.evaluate(push, 4, env=lambda: Shaped(Idle(1.5), log if logs else None))
    assert result.mean == pytest.approx(play_plainly(Shaped(Idle(1.5)), push))
    assert len(set(log.read_text().split())) == 6 * logs  # no made-up reward


def normalize_rewards() -> gym.Env:
    return NormalizeReward(Cart(6.0))


@pytest.mark.parametrize(
    "make",
    [
        normalize_rewards,
        lambda: TransformReward(normalize_rewards(), lambda reward: np.clip(reward, -2, 2)),
        lambda: SyncVectorEnv([normalize_rewards] * 2),
        lambda: vector.NormalizeReward(SyncVectorEnv([partial(Cart, 6.0)] * 2)),
        "Scaled-v0",
    ],
)
def test_the_rewards_beneath_gymnasiums_normalizer_count(monkeypatch: pytest.MonkeyPatch, make: Any) -> None:
    monkeypatch.setitem(gym.registry, "Scaled-v0", gym.envs.registration.EnvSpec("Scaled-v0", normalize_rewards))
    assert ss.evaluate(push, 8, env=make).returns[:4] == pytest.approx([play_plainly(Cart(6.0), push)] * 4)


def normalize_observations() -> gym.Env:
    return NormalizeObservation(Cart())


@pytest.mark.parametrize(
    ("make", "name"),
    [
        (lambda: TransformReward(normalize_rewards(), lambda reward: reward - 0.1), "NormalizeReward"),
        (lambda: gym.wrappers.TimeLimit(Peak(Cart()), 9), "Peak"),
        (lambda: Centred(Cart()), "Centred"),
        (lambda: TransformReward(Cart(), divide_by_the_peak), "TransformReward"),
        (lambda: SyncVectorEnv([Cart, lambda: Peak(Cart())]), "Peak"),
        (lambda: AsyncVectorEnv([lambda: Peak(Cart())]), "Peak"),
        (lambda: BatchPeak(SyncVectorEnv([Cart] * 2)), "BatchPeak"),
        (normalize_observations, "NormalizeObservation"),
        (lambda: AsyncVectorEnv([normalize_rewards]), "NormalizeReward"),
        (lambda: AsyncVectorEnv([normalize_observations]), "NormalizeObservation"),
        (lambda: vector.NormalizeObservation(SyncVectorEnv([Cart] * 2)), "NormalizeObservation"),
    ],
)
def test_a_wrapper_with_running_statistics_is_refused(make: Any, name: str) -> None:
    with pytest.raises(ss.ConfigError, match=f"{name}.* running statistics.* leave it out"):
        ss.evaluate(push, 4, env=make)


def test_a_registered_id_with_such_a_wrapper_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(gym.registry, "Scaled-v0", gym.envs.registration.EnvSpec("Scaled-v0", normalize_observations))
    with pytest.raises(ss.ConfigError, match="NormalizeObservation"):
        ss.evaluate(push, 4, env="Scaled-v0")


def test_frozen_statistics_of_observations_are_a_part_of_the_simulator() -> None:
    def make() -> gym.Env:
        env = NormalizeObservation(Cart(1.5))
        env.update_running_mean = False
        return env

    assert ss.evaluate(push, 4, env=make).mean == pytest.approx(play_plainly(make(), push))


@pytest.mark.trains
def test_a_script_for_stable_baselines_keeps_its_wrapper_and_reports_raw_returns() -> None:
    envs = sb3.make_vec_env(partial(Idle, 1.5), 2, wrapper_class=NormalizeReward, vec_env_cls=sb3.SubprocVecEnv)
    result = sb3.PPO("MlpPolicy", envs, n_steps=32).learn(64).result
    assert result.mean_return == pytest.approx(play_plainly(Idle(1.5), push))


def draw_case(seed: int, start: float | None = None) -> tuple[Any, Any, Any]:
    """Return a simulator, a controller, and what makes one of its copies."""
    rng = np.random.default_rng(seed)
    controller = (push, push_unless_tripped, Integrating)[rng.integers(3)]
    factor = (1, 10)[rng.integers(2)]
    is_sparse = bool(rng.integers(2))

    def make(start: float | None = start) -> gym.Env:
        cart = Cart(start, is_sparse)
        return cart if factor == 1 else TransformReward(cart, lambda reward: factor * reward)

    forms = [make]
    forms += [partial(SyncVectorEnv, [make] * 8, autoreset_mode=mode) for mode in (SAME, NEXT, DISABLED)]
    forms += [partial(Carts, mode, True, make) for mode in (SAME, NEXT, DISABLED)]
    forms += [partial(Carts, mode, False, make) for mode in (SAME, NEXT)]
    return forms[seed % len(forms)], controller, make


@pytest.mark.parametrize("seed", range(27))
def test_each_episode_of_an_evaluation_returns_what_a_plain_loop_does(seed: int) -> None:
    simulator, controller, make = draw_case(seed)
    expected = [play_plainly(make(start), controller) for start in STARTS]
    result = ss.evaluate(controller, 40, env=simulator, seed=seed)
    assert len(result.returns) == 40
    distances = np.abs(np.subtract.outer(result.returns, expected))
    assert distances.min(1).max() < 1e-4
    assert len(set(distances.argmin(1))) > 1


@pytest.mark.trains
@pytest.mark.parametrize("seed", [0, 2, 7])
def test_the_means_of_a_verdict_are_those_of_a_plain_loop(tmp_path: Any, seed: int) -> None:
    simulator, controller, make = draw_case(seed, start=1.5)
    options = {"total_steps": 500, "workers": 1, "backend": "thread", "show": "none"}
    run = ss.train(simulator, against=controller, seed=seed, run=tmp_path, **options)
    (against,) = [each for each in run.verdict.comparisons if controller.__name__ in each.name]
    assert against.mean == pytest.approx(play_plainly(make(), controller), abs=1e-4)
    assert run.verdict.deterministic
    assert run.verdict.mean == pytest.approx(play_plainly(make(), ss.load(tmp_path).act), abs=1e-3)
