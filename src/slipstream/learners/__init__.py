"""The kinds of learner. Each has a folder, whose `kind.py` has a subclass `Kind` of `LearnerKind`."""
