"""Update rules, one per file: how gradients become a new version of the weights.

Each has `pull(into) -> version`, `push(contribution)` and `leave()`. `consistent` tells whether a pull is always one
whole version.
"""
