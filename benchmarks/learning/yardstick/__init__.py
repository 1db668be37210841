"""Scenarios, metrics and constraints."""
