"""What only runs of formats 1 to 3, and algorithms with a `differentiate` of their own, need."""
