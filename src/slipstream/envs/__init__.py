"""Environments, one file for each family, all behind one batched interface; registry.py finds them by name.

Row = one agent in one environment copy. See `rollout.Environment` and `rollout.Step`.
"""
