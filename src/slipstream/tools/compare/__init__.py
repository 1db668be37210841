"""`slipstream compare`: algorithms and update rules against each other."""
