"""OpenSpiel's neural fictitious self-play (NFSP) for a given time, with the hyperparameters of its Leduc example.

python -m benchmarks.versus.peers.nfsp_side leduc_poker SECONDS SEED   # prints the exploitability of its average policy
"""

from __future__ import annotations

import sys
import time

import numpy as np
import torch
from open_spiel.python import policy, rl_environment
from open_spiel.python.algorithms import exploitability
from open_spiel.python.pytorch import nfsp

HYPERPARAMETERS = {
    "hidden_layers_sizes": [128],
    "reservoir_buffer_capacity": 2_000_000,
    "anticipatory_param": 0.1,
    "replay_buffer_capacity": 200_000,
    "update_target_network_every": 19_200,
    "epsilon_decay_duration": 20_000_000,
    "epsilon_start": 0.06,
    "epsilon_end": 0.001,
}


def main(name: str, seconds: float, seed: int) -> None:
    """Train, and print the exploitability and the number of moves."""
    torch.set_num_threads(1)  # its networks are too small for a second thread
    env = rl_environment.Environment(name)
    env.seed(seed)
    size, actions = env.observation_spec()["info_state"][0], env.action_spec()["num_actions"]
    agents = [nfsp.NFSP(i, size, actions, seed=2 * seed + i, **HYPERPARAMETERS) for i in range(2)]
    end, moves = time.perf_counter() + seconds, 0
    while time.perf_counter() < end:
        step = env.reset()
        while not step.last():
            step, moves = env.step([agents[step.current_player()].step(step).action]), moves + 1
        for agent in agents:
            agent.step(step)
    table = policy.TabularPolicy(env.game)
    for state, row in zip(table.states, table.action_probability_array, strict=True):
        env.set_state(state)
        agent = agents[state.current_player()]
        with agent.temp_mode_as(nfsp.MODE.AVERAGE_POLICY):
            row[:] = np.asarray(agent.step(env.get_time_step(), is_evaluation=True).probs)
    print(exploitability.exploitability(env.game, table), moves)


if __name__ == "__main__":
    main(sys.argv[1], float(sys.argv[2]), int(sys.argv[3]))
