"""The scheduler of a time budget, studied on recorded learning curves."""
