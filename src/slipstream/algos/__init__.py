"""Algorithms, one file each; the file's name is its name on the command line."""

from slipstream.algos._tensor_loss import tensor_loss as tensor_loss
from slipstream.migrations.algorithm_copies import former_names as former_names
