"""The data path from environment to learner: rollouts, normalization, queues and the replay buffer."""
