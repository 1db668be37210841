"""Export of a trained policy to files that run without Slipstream, verified against the original."""
