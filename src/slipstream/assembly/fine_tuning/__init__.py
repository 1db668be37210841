"""`init`: a new run that starts from a trained policy."""
