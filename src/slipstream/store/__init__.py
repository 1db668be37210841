"""The state that processes share (memory, weights and optimizer state), and the files of a run."""
