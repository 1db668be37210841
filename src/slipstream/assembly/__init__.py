"""Builds the parts of a run from its options: environment, network, data pipeline, update rule, store."""
