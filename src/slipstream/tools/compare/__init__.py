"""`slipstream compare` and `ss.compare`: configurations against each other, over several seeds."""
