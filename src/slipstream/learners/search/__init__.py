"""Learners without gradients, which rank small policies by whole episodes: CMA-ES and LQR."""
