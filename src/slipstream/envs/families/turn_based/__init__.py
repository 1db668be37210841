"""Games in which the players move in turns: PettingZoo's AEC environments, and OpenSpiel's sequential games."""
