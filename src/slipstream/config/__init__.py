"""The declarations of a run's options and of an environment's facts, their files, presets and the registry."""
