"""Whether each method learns with the user's network."""
