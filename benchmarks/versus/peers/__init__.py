"""The other libraries' sides of the comparisons."""
