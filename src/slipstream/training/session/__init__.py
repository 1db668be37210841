"""The parent process of a run: configuration, the main loop, checkpoints, periodic evaluation and videos."""
