"""How transitions are chosen from replay, one kind a file; its name is its name on the command line.

Every kind offers a class `Sampler(cells, options)` over numbered cells with `put(cells, valid)`, `size`,
`sample(count, rng, beta, batches) -> (cells, weights)`, `update(cells, errors)`, `save()` and `restore(arrays)`;
`blind` says that errors change nothing, so that any number of batches may be drawn at once.
"""
