"""The replay buffer: its storage, samplers and batches."""
