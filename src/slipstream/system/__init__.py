"""The code that differs between Linux, macOS and Windows. No other package tests the platform.

These modules import only the standard library at first, because a command starts its launcher before anything slow.
"""
