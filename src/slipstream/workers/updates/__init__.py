"""From a batch of experience to new weights: by the kernels, by autograd, or on a device."""
