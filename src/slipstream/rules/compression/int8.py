"""int8: stochastic rounding to 127 levels a side of the greatest magnitude of each 2,048 elements; 1 byte each.

Unbiased. It is QSGD with 8 bits but for the norm and the bucket: with the greatest magnitude in place of the length,
steps are about 6 times smaller than those of `qsgd:8` where elements are alike.
"""

from __future__ import annotations

from functools import partial

from slipstream.rules.compression._bits import bare
from slipstream.rules.compression._quantize import Quantizer


def parse(argument: str, options: list[str]) -> partial[Quantizer]:
    """Parse the spec `int8`, which has no options.

    Raises:
        ConfigError: it takes no argument.
    """
    bare("int8", argument, options)
    return partial(Quantizer, 8, "max", 2048)
