"""What a notebook shows of a run: short summaries, plots and the report."""
