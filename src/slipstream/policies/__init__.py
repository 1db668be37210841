"""A trained policy: loading, acting and evaluation."""
