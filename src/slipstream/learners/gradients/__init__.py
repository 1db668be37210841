"""What the two kinds of learner with a loss have in common."""
