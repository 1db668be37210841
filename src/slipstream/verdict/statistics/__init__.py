"""Estimates, intervals and the claims that episodes support."""
