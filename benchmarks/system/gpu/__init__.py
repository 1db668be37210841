"""The benchmark of a GPU: `parts` asks the questions, and `sides` runs `ours` and the peers in new interpreters."""
