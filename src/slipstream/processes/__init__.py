"""Starting, supervising and restarting worker processes."""
