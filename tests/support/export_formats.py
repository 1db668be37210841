"""The export formats that the installed torch has."""

import torch

HAS_TORCHSCRIPT = hasattr(torch.jit, "trace")
# For tests of a network in any of torch's own formats; tracing is the faster one.
TORCH_FORMAT = "torchscript" if HAS_TORCHSCRIPT else "torch.export"
