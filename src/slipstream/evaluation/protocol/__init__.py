"""What makes a comparison of players a fair test. The verdict, `evaluate`, validation and delivery all follow it.

1. `scenarios`: every player plays the same list of scenarios, each to its end.
2. `control`: a control experiment finds the `staging` in which an episode is what it is in the user's own loop.
3. `duration`: the time of a test follows from measured episodes.

`verdict/` decides what the episodes show.
"""
