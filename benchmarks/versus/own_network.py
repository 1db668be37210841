"""The speed of a user's network: beside the built-in one, a torso in another checkout, and a textbook A3C.

    python -m benchmarks.versus.own_network OTHER [--parts small pong] [--turns 3] [--seconds 15]

OTHER is a checkout with compiled kernels. The sides take turns, each in a new interpreter. A figure is the steps/s
between the end of a warm-up and the end of the seconds.
"""

from __future__ import annotations

import argparse
import os
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import torch
from torch import Tensor, nn
from torch.nn import functional as F

from benchmarks.common.figures import about, median_and_range
from benchmarks.common.kept_runs import THIS_CHECKOUT

PONG = "PongNoFrameskip-v4"
WORKERS, ROLLOUT_STEPS, GAMMA = 8, 20, 0.99
WARM_UP = 0.25  # of the seconds
A3C: dict[str, Any] = {
    "algorithm": "a3c",
    "workers": WORKERS,
    "copies": 4,
    "algo": {"optimizer": "rmsprop", "rollout_steps": ROLLOUT_STEPS},
}


def make_mlp(inputs: int, width: int, outputs: int, activation: type[nn.Module]) -> nn.Sequential:
    """Make two hidden layers and a head."""
    hidden = [nn.Linear(inputs, width), activation(), nn.Linear(width, width), activation()]
    return nn.Sequential(*hidden, nn.Linear(width, outputs))


class ForCartPole(nn.Module):
    """The size of the preset's network."""

    width, activation = 64, nn.Tanh

    def __init__(self, obs_dim: int, n_actions: int) -> None:
        super().__init__()
        self.actor = make_mlp(obs_dim, self.width, n_actions, self.activation)
        self.critic = make_mlp(obs_dim, self.width, 1, self.activation)

    def forward(self, x: Tensor) -> tuple[Tensor, Tensor]:
        """Return logits or means, and values."""
        return self.actor(x), self.critic(x)


class ForHalfCheetah(ForCartPole):
    """Likewise."""

    width, activation = 256, nn.ReLU  # type: ignore[assignment]


class Convolutions(nn.Module):
    """The convolutions as a torso."""

    out_features = 5184

    def __init__(self, shape: tuple[int, ...]) -> None:
        super().__init__()
        self.conv1 = nn.Conv2d(shape[0], 32, 8, 4)
        self.conv2 = nn.Conv2d(32, 64, 4, 2)

    def forward(self, x: Tensor) -> Tensor:
        """Return the flattened feature maps."""
        return F.relu(self.conv2(F.relu(self.conv1(x.float() / 255)))).flatten(1)


class ActorCritic(nn.Module):
    """The network of a typical A3C script."""

    def __init__(self, shape: tuple[int, ...], n_actions: int) -> None:
        super().__init__()
        self.body = Convolutions(shape)
        self.lstm = nn.LSTMCell(5184, 256)
        self.actor = nn.Linear(256, n_actions)
        self.critic = nn.Linear(256, 1)

    def forward(self, x: Tensor, hx: Tensor, cx: Tensor) -> tuple[Tensor, ...]:
        """Return logits, values and the new state."""
        hx, cx = self.lstm(self.body(x), (hx, cx))
        return self.actor(hx), self.critic(hx), hx, cx


NEVER_SOLVED = {"target_return": None}
NORMALIZED = {"normalize_observations": True}  # as the preset has it for the built-in network
SIDES: dict[str, tuple[str, dict[str, Any]]] = {
    "CartPole, own": ("CartPole-v1", {"network": ForCartPole, "algorithm": "a3c", **NEVER_SOLVED}),
    "CartPole, built in": ("CartPole-v1", {"algorithm": "a3c", **NEVER_SOLVED}),
    "HalfCheetah, own": ("HalfCheetah-v5", {"network": ForHalfCheetah, **NORMALIZED}),
    "HalfCheetah, built in": ("HalfCheetah-v5", {}),
    "Pong, own": (PONG, {"network": ActorCritic, **A3C}),
    "Pong, torso in the other checkout": (
        PONG,
        {"torso": Convolutions, "net": {"core": "lstm", "core_size": 256}, **A3C},
    ),
}
TEXTBOOK = "Pong, textbook threads"
RATIOS = {
    "small": [("CartPole, own", "CartPole, built in"), ("HalfCheetah, own", "HalfCheetah, built in")],
    "pong": [
        ("Pong, own", "Pong, torso in the other checkout"),
        ("Pong, own", TEXTBOOK),
    ],
}


def compute_rate(marks: list[tuple[float, int]], seconds: float) -> float:
    """Return the steps/s after the warm-up, from pairs of a time and the steps until then."""
    (begun, before), *_, (ended, after) = (mark for mark in marks if mark[0] >= marks[0][0] + WARM_UP * seconds)
    return (after - before) / (ended - begun)


def measure_slipstream(side: str, seconds: float) -> float:
    """Train for so many seconds after every worker has begun."""
    import slipstream as ss

    env, options = SIDES[side]
    marks: list[tuple[float, int]] = []
    first_update = 2 * WORKERS if env == PONG else 1

    def mark(progress: Any) -> None:
        if progress.updates >= first_update and (not marks or progress.steps > marks[-1][1]):
            marks.append((time.perf_counter(), progress.steps))
        if marks and time.perf_counter() > marks[0][0] + seconds:
            progress.stop()

    with tempfile.TemporaryDirectory() as place:
        ss.train(env, run=f"{place}/run", total_steps=10**9, show="none", verdict=False, on_update=mark, **options)
    return compute_rate(marks, seconds)


def make_pong() -> gym.Env[Any, Any]:
    """Make the game with Gymnasium's wrappers."""
    import ale_py

    gym.register_envs(ale_py)
    return gym.wrappers.FrameStackObservation(gym.wrappers.AtariPreprocessing(gym.make(PONG)), 4)


def measure_textbook(seconds: float, device: str = "cpu") -> float:
    """Run eight threads, each with an environment and a local network, that update a shared one under a lock."""
    torch.set_num_threads(1)
    shared = ActorCritic((4, 84, 84), 6).to(device)
    optimizer = torch.optim.RMSprop(shared.parameters(), 1e-4)
    lock = threading.Lock()
    marks: list[tuple[float, int]] = []

    def work(env: gym.Env[Any, Any]) -> None:
        local = ActorCritic((4, 84, 84), 6).to(device)
        obs, _ = env.reset()
        hx = cx = torch.zeros(1, 256, device=device)
        while not marks or time.perf_counter() < marks[0][0] + seconds:
            with lock:
                local.load_state_dict(shared.state_dict())
            steps = []
            for _ in range(ROLLOUT_STEPS):
                logits, value, hx, cx = local(torch.from_numpy(np.asarray(obs))[None].to(device), hx, cx)
                policy = torch.distributions.Categorical(logits=logits)
                action = policy.sample()
                obs, reward, terminated, truncated, _ = env.step(int(action))
                steps.append((policy.log_prob(action), policy.entropy(), value[0], float(reward)))
                if terminated or truncated:
                    obs, _ = env.reset()
            hx, cx = hx.detach(), cx.detach()
            target = local(torch.from_numpy(np.asarray(obs))[None].to(device), hx, cx)[1][0].detach()
            loss = torch.zeros(1, device=device)
            for log_prob, entropy, value, reward in reversed(steps):
                target = reward + GAMMA * target
                loss = loss - log_prob * (target - value).detach() - 0.01 * entropy + 0.25 * (target - value) ** 2
            local.zero_grad()
            loss.backward()
            nn.utils.clip_grad_norm_(local.parameters(), 40)
            with lock:
                for theirs, ours in zip(shared.parameters(), local.parameters(), strict=True):
                    theirs.grad = ours.grad
                optimizer.step()
                marks.append((time.perf_counter(), ROLLOUT_STEPS * len(marks)))

    threads = [threading.Thread(target=work, args=(make_pong(),)) for _ in range(WORKERS)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return compute_rate(marks, seconds)


def measure(side: str, other: Path, seconds: float) -> float:
    """Measure a side in a new interpreter."""
    call = f"measure_textbook({seconds})" if side == TEXTBOOK else f"measure_slipstream({side!r}, {seconds})"
    checkout = other.resolve() if "other checkout" in side else THIS_CHECKOUT
    variables = os.environ | {"PYTHONPATH": os.pathsep.join([str(checkout / "src"), str(THIS_CHECKOUT)])}
    command = [sys.executable, "-c", f"import benchmarks.versus.own_network as own; print(own.{call})"]
    done = subprocess.run(command, env=variables, capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(done.stderr)
    return float(done.stdout.splitlines()[-1])


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("other", type=Path)
    parser.add_argument("--parts", nargs="+", choices=list(RATIOS), default=list(RATIOS))
    parser.add_argument("--turns", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=15, help="of Pong; the others take a third")
    arguments = parser.parse_args()
    print(about()["machine"])
    print("\n| side | steps/s | beside | steps/s | ratio of the medians |\n| --- | --- | --- | --- | --- |")
    for part in arguments.parts:
        rates: dict[str, list[float]] = {side: [] for pair in RATIOS[part] for side in pair}
        for _ in range(arguments.turns):
            for side, own in rates.items():
                own.append(measure(side, arguments.other, arguments.seconds / (1 if part == "pong" else 3)))
        for ours, theirs in RATIOS[part]:
            cells = [f"{side} | {median_and_range(rates[side], ',.0f')}" for side in (ours, theirs)]
            ratio = statistics.median(rates[ours]) / statistics.median(rates[theirs])
            print(f"| {' | '.join(cells)} | {ratio:.2f} |", flush=True)


if __name__ == "__main__":
    main()
