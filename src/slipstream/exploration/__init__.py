"""Rewards for what is new, by which a policy finds what chance alone would not."""
