"""Whole runs: update rules, stragglers, start-up, overheads."""
