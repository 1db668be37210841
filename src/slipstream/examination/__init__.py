"""Finds the facts of an environment before training, and the plan that follows from them."""
