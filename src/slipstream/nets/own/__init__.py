"""A whole network of the user's: how it is made, what its `forward` takes and returns, and its twin in kernels."""
