"""The sentences of a `Verdict`."""
