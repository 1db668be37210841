"""Demanding tasks from control and operations, each with a naive rule (score 0) and a classical method (score 1)."""
