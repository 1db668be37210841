"""Networks and optimizers computed by the C library in `c/`, without torch. The torch modules define what they do."""
