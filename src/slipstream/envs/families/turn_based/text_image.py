"""Text as an image, for videos of games that only describe their position."""

from __future__ import annotations

import numpy as np

from slipstream.errors import ConfigError
from slipstream.rollout import Array

COLUMNS, LINES = 80, 30  # the rest is cut off: all frames of a video have one size
CELL = 10, 18  # pixels


def draw_text(text: str) -> Array:
    """An RGB image `[height, width, 3]`, with each character in a cell of its own.

    Raises:
        ConfigError: Pillow is not installed.
    """
    try:
        from PIL import Image, ImageDraw, ImageFont
    except ImportError:
        raise ConfigError("watch: drawing a game's text needs Pillow: pip install 'slipstream-rl[video]'") from None
    (width, height), font = CELL, ImageFont.load_default(14)
    image = Image.new("RGB", ((COLUMNS + 2) * width, (LINES + 2) * height), (248, 248, 245))
    pen = ImageDraw.Draw(image)
    for y, line in enumerate(text.splitlines()[:LINES], 1):
        for x, letter in enumerate(line[:COLUMNS], 1):
            pen.text(((x + 0.5) * width, y * height), letter, (30, 30, 30), font, anchor="ma")
    return np.asarray(image)
