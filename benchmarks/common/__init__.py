"""Shared by the benchmarks: timing, turns, tables and the machine's description."""
