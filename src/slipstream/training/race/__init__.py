"""`time_budget`: several whole attempts within a wall time, and a longer run of the best."""
