"""Slipstream beside other libraries."""
