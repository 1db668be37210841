"""Learners that sample from a replay buffer: DQN, SAC, TD3, TQC and XQC."""
