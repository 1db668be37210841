"""Torsos (feature extractors): observations `[N, *shape]` to features `[N, out_features]`.

Each folder has one kind. Its `__init__.py` lists `TORSOS`, each a `kind.Torso`; `module.py` defines it in torch, and
`compiled.py` repeats that in kernels. They are separate files so that a compiled run never imports torch.
"""
