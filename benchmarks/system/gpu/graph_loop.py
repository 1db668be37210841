"""Synchronous PPO in one process, in the manner of LeanRL: TF32, and CUDA graphs for acting, GAE and a minibatch.

On a CPU the same functions run eagerly.
"""

from __future__ import annotations

import time
from collections.abc import Callable

import torch
from torch import Tensor, nn

from benchmarks.system.gpu.emulator import ACTIONS, GAMES_PER_CORE, make_pong
from benchmarks.system.gpu.sides import Json, list_cores

EPOCHS = 4
MINIBATCHES = 4
GAMMA = 0.99
GAE_LAMBDA = 0.95
CLIP_RANGE = 0.1


class Ppo:
    """The network and the rollout, in memory that never moves. `row` and `chosen` are the graphs' arguments."""

    def __init__(self, steps: int, games: int, device: torch.device) -> None:
        with device:
            convolutions = [nn.Conv2d(4, 32, 8, 4), nn.ReLU(), nn.Conv2d(32, 64, 4, 2), nn.ReLU(), nn.Conv2d(64, 64, 3)]
            dense = [nn.ReLU(), nn.Flatten(), nn.Linear(3136, 512), nn.ReLU(), nn.Linear(512, ACTIONS + 1)]
            self.network = nn.Sequential(*convolutions, *dense)
            self.frames = torch.zeros(games, 4, 84, 84, dtype=torch.uint8)
            self.action = torch.zeros(games, dtype=torch.long)
            self.row = torch.zeros(1, dtype=torch.long)
            self.chosen = torch.zeros(steps * games // MINIBATCHES, dtype=torch.long)
            self.obs = torch.zeros(steps, games, 4, 84, 84, dtype=torch.uint8)
            self.actions = torch.zeros(steps, games, dtype=torch.long)
            self.log_probs, self.values, self.rewards, self.ends, self.advantages = (
                torch.zeros(steps, games) for _ in range(5)
            )
        is_cuda = device.type == "cuda"
        self.optimizer = torch.optim.Adam(self.network.parameters(), 2.5e-4, eps=1e-5, fused=True, capturable=is_cuda)

    def evaluate(self, frames: Tensor) -> tuple[Tensor, Tensor]:
        """Return the log-probabilities of all actions, and the values."""
        outputs = self.network(frames / 255)
        return outputs[:, :-1].log_softmax(1), outputs[:, -1]

    @torch.no_grad()
    def act(self) -> None:
        """Sample `action` for `frames`, and store the step."""
        log_probs, value = self.evaluate(self.frames)
        self.action.copy_((log_probs - torch.empty_like(log_probs).exponential_().log()).argmax(1))
        self.obs.index_copy_(0, self.row, self.frames[None])
        self.actions.index_copy_(0, self.row, self.action[None])
        self.log_probs.index_copy_(0, self.row, log_probs.gather(1, self.action[:, None]).T)
        self.values.index_copy_(0, self.row, value[None])
        self.row.add_(1).remainder_(len(self.obs))

    @torch.no_grad()
    def estimate_advantages(self) -> None:
        """Compute GAE; `frames` follow the rollout."""
        later = self.evaluate(self.frames)[1]
        advantage = torch.zeros_like(later)
        for step in reversed(range(len(self.obs))):
            discount = GAMMA * (1 - self.ends[step])
            advantage = self.rewards[step] + discount * (later + GAE_LAMBDA * advantage) - self.values[step]
            self.advantages[step].copy_(advantage)
            later = self.values[step]

    def update(self) -> None:
        """Learn from the `chosen` steps."""
        rollout = self.obs, self.actions, self.log_probs, self.values, self.advantages
        obs, action, old_log_prob, old_value, advantage = (each.flatten(0, 1)[self.chosen] for each in rollout)
        target = old_value + advantage
        advantage = (advantage - advantage.mean()) / (advantage.std() + 1e-8)
        log_probs, value = self.evaluate(obs)
        ratio = (log_probs.gather(1, action[:, None])[:, 0] - old_log_prob).exp()
        gain = torch.min(ratio * advantage, ratio.clamp(1 - CLIP_RANGE, 1 + CLIP_RANGE) * advantage).mean()
        entropy = -(log_probs.exp() * log_probs).sum(1).mean()
        self.optimizer.zero_grad()
        (0.25 * (value - target).square().mean() - gain - 0.01 * entropy).backward()
        nn.utils.clip_grad_norm_(self.network.parameters(), 0.5)
        self.optimizer.step()


def capture(work: Callable[[], None], device: torch.device) -> Callable[[], None]:
    """Return the replay of a function's CUDA graph, or on other devices the function."""
    if device.type != "cuda":
        return work
    stream = torch.cuda.Stream()
    torch.cuda.synchronize()
    with torch.cuda.stream(stream):
        for _ in range(3):
            work()
    torch.cuda.synchronize()
    graph = torch.cuda.CUDAGraph()
    with torch.cuda.graph(graph, stream=stream):
        work()
    return graph.replay


def measure(seconds: float, device: str, batch: int) -> Json:
    """Return the steps/s of whole rounds after the first."""
    torch.backends.cudnn.benchmark = True
    torch.set_float32_matmul_precision("high")
    place = torch.device(device)
    if place.type == "cuda":
        torch.cuda.set_device(place.index or 0)
        torch.set_num_threads(1)  # the cores are the emulator's
    cores = len(list_cores())
    games = GAMES_PER_CORE * cores
    steps = batch // games
    ppo = Ppo(steps, games, place)
    act, estimate_advantages, update = (capture(work, place) for work in (ppo.act, ppo.estimate_advantages, ppo.update))
    ppo.row.zero_()
    env = make_pong(games, cores)
    ppo.frames.copy_(torch.from_numpy(env.reset()[0]))
    staged = torch.zeros(ppo.frames.shape, dtype=torch.uint8, pin_memory=place.type == "cuda")
    rewards, ends = torch.zeros(2, steps, games).numpy()
    marks: list[float] = []
    while len(marks) < 2 or marks[-1] < marks[0] + seconds:
        for step in range(steps):
            act()
            staged.numpy()[:], rewards[step], terminated, truncated, _ = env.step(ppo.action.cpu().numpy())
            ends[step] = terminated | truncated
            ppo.frames.copy_(staged, non_blocking=True)
        ppo.rewards.copy_(torch.from_numpy(rewards))
        ppo.ends.copy_(torch.from_numpy(ends))
        estimate_advantages()
        for _ in range(EPOCHS):
            for indices in torch.randperm(steps * games, device=place).view(MINIBATCHES, -1):
                ppo.chosen.copy_(indices)
                update()
        assert ppo.network[0].weight.isfinite().all()  # which also waits for the updates
        marks.append(time.perf_counter())
    speed = (len(marks) - 1) * steps * games / (marks[-1] - marks[0])
    return {"speed": speed, "note": f"{games} games, batch {steps * games}, minibatch {len(ppo.chosen)}"}
