"""Environments that others published, on which the command with no options is judged."""
