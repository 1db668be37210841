"""Slipstream's own small test environments."""
