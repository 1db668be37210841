"""Measures of the package itself."""
