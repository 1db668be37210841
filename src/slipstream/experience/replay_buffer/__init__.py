"""Experience that is drawn from again and again: its memory, and the batches made of it."""
