"""What a call does for its verdict: the measurements before training, and the conclusion after it."""
