"""Single components."""
