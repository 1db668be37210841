"""A game of your own: Nim as a PettingZoo AEC environment, trained by self-play and tested against a script.

Run it with: python examples/own_game.py
"""

import numpy as np
from gymnasium import spaces
from pettingzoo import AECEnv

import slipstream as ss

HEAPS = (3, 4, 5)


class Nim(AECEnv):
    """Players take any number of matches from one heap. Whoever takes the last match wins."""

    def __init__(self, render_mode=None):
        self.metadata = {"name": "nim", "render_modes": ["ansi"]}
        self.possible_agents, self.render_mode = ["first", "second"], render_mode
        self.moves = [(heap, count) for heap, size in enumerate(HEAPS) for count in range(1, size + 1)]

    def observation_space(self, agent):
        heaps = spaces.MultiDiscrete([size + 1 for size in HEAPS])
        return spaces.Dict(observation=heaps, action_mask=spaces.MultiBinary(len(self.moves)))

    def action_space(self, agent):
        return spaces.Discrete(len(self.moves))

    def reset(self, seed=None, options=None):
        self.heaps, self.agents, self.agent_selection = list(HEAPS), list(self.possible_agents), "first"
        self.rewards, self._cumulative_rewards = dict.fromkeys(self.agents, 0), dict.fromkeys(self.agents, 0)
        self.terminations, self.truncations = dict.fromkeys(self.agents, False), dict.fromkeys(self.agents, False)
        self.infos = {agent: {} for agent in self.agents}

    def observe(self, agent):
        mask = [self.heaps[heap] >= count for heap, count in self.moves]
        return {"observation": np.array(self.heaps), "action_mask": np.array(mask, np.int8)}

    def step(self, action):
        mover = self.agent_selection
        if self.terminations[mover]:
            return self._was_dead_step(action)
        heap, count = self.moves[action]
        self.heaps[heap] -= count
        if not any(self.heaps):
            self.rewards = {agent: 1 if agent == mover else -1 for agent in self.agents}
            self.terminations = dict.fromkeys(self.agents, True)
            self._accumulate_rewards()
        self.agent_selection = "second" if mover == "first" else "first"

    def render(self):
        return "\n".join(f"heap {i}: " + "| " * size for i, size in enumerate(self.heaps))

    def action_name(self, action):  # optional: `slipstream play` shows it
        return "(take {1} from heap {0})".format(*self.moves[action])


def leave_twins(obs, env):
    """The opponent to beat: it knows that two equal heaps win, and otherwise takes one match."""
    heaps = obs["observation"]
    smallest, middle, largest = sorted(heaps)
    count = largest - middle if smallest == 0 and largest > middle else 1
    return env.moves.index((np.argmax(heaps), count))


if __name__ == "__main__":
    # By these names, later commands find the class and the function.
    run = ss.train(f"{__file__}:Nim", against=f"{__file__}:leave_twins", total_steps=300_000, show="plain")
    print(f"Play against it: slipstream play {run.directory}")
