"""The decisions of a race. No module here has a clock, a thread, a file or a run."""
