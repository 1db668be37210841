"""Multi-agent environments: agents as rows of a batch, and parameter sharing."""
