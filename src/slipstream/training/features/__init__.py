"""Optional features, one folder each. The rest of the package reaches them only through their hooks.

A folder's `__init__.py` has `is_used(run)`, and its `hooks.py` a subclass `Hooks` of `assembly.features.Feature`.
"""
