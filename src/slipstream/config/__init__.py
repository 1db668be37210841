"""A run's options: groups, checks, presets and the registry."""
