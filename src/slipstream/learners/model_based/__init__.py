"""The learner of `mbpg`: actors step the environments, while it fits a model and improves the policy in that."""
