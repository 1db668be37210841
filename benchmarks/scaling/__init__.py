"""Models of more workers and nodes than there are."""
