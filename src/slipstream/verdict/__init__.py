"""The verdict as a pure function of a recorded test. Nothing here knows a run, a file, a clock or a process.

1. `record`: what `evaluation/` has played.
2. `decide`: turns a record and the run's earlier decision into a `decision`.
3. `summary`: turns both into the user's `Verdict`, whose words decide nothing.
"""
