"""System identification for `lqr`: it excites the plant, fits linear dynamics and a quadratic cost, and races designs.

A row is an observation with the action that has led to it. The state is a window of rows, the newest first.
"""
