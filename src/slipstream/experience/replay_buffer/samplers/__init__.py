"""Replay buffer samplers, one per file; the file's name is its name on the command line.

Each has a class `Sampler(cells, options)` over numbered cells with `put(cells, valid)`, `size`, `sample(count, rng,
beta, batches) -> (cells, weights)`, `update(cells, errors)`, `save()` and `restore(arrays)`. `blind` means that TD
errors have no effect, so any number of batches can be sampled at once.
"""
