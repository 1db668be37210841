"""Plays whole episodes with policies, controllers and baselines, and judges a run by them."""
