"""Wrappers that change an environment, or fix one of another package."""
