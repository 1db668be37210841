"""The processes of a search without gradients: workers that play episodes, and a learner that hands them out."""
