"""`time_budget`: successive halving. A bracket has rounds, and the best trials of each round continue in the next."""
