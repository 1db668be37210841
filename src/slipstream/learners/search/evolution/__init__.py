"""The search for a small policy without gradients: which episodes are played, and what follows from their returns.

Nothing here knows of processes or environments. The state is a function of the seed and of the order in which batches
of episodes are completed.
"""
