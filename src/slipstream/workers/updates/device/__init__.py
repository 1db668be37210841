"""The learner whose weights, optimizer state and target network stay on a GPU."""
