"""`slipstream stress`: the margins of a policy against the user's controller."""
