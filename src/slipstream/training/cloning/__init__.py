"""Clones the controller or the log that `init` names, before reinforcement learning begins."""
