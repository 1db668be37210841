"""Logs of steps as people have them: CSV files and DataFrames."""
