"""`slipstream replay` and `diff`: deterministic replay of a recorded run, and where two runs diverge."""
