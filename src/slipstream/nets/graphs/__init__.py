"""Functions in torch, recorded as graphs and compiled by Inductor."""
