"""Exploration behind one interface: action noise, visit counts, random network distillation and UCB."""
