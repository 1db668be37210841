"""What is learned, over several seeds."""
