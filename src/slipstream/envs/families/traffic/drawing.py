"""Roads from above with vehicles coloured by speed, drawn in NumPy: no display and no other library is needed."""

from __future__ import annotations

from itertools import pairwise
from typing import Any

import numpy as np

from slipstream.rollout import Array

SIZE = 720  # pixels of the longer side
MARGIN = 12
GROUND, ROAD = (248, 248, 245), (176, 180, 184)
SLOW, MIDDLE, FAST = np.array([200, 30, 40]), np.array([240, 170, 30]), np.array([20, 140, 70])
LIGHTS = {"g": (30, 170, 80), "y": (240, 190, 30), "r": (205, 40, 45)}


def speeds_to_colours(share: Array) -> Array:
    """Map fractions of the speed limit to colours `[N, 3]`: red, amber, green."""
    low, high = np.clip(2 * share, 0, 1)[:, None], np.clip(2 * share - 1, 0, 1)[:, None]
    return np.asarray(SLOW + low * (MIDDLE - SLOW) + high * (FAST - MIDDLE), np.uint8)


class Drawing:
    """Images of a simulation; the roads are drawn once."""

    def __init__(self, sumo: Any) -> None:
        self.sumo = sumo
        shapes = {lane: np.array(sumo.lane.getShape(lane)) for lane in sumo.lane.getIDList()}
        every = np.concatenate(list(shapes.values()))
        self.low, high = every.min(0), every.max(0)
        self.scale = (SIZE - 2 * MARGIN) / max(high - self.low)
        width, height = ((high - self.low) * self.scale + 2 * MARGIN).astype(int) // 2 * 2 + 2  # video wants even sides
        self.ground = np.full((height, width, 3), GROUND, np.uint8)
        broad = max(1, round(3.2 * self.scale))
        for shape in shapes.values():
            for a, b in pairwise(shape):
                steps = int(np.hypot(*(b - a)) * self.scale * 2) + 2
                self._paint(self.ground, a + np.linspace(0, 1, steps)[:, None] * (b - a), ROAD, broad)
        self.stops = [
            (
                light,
                [i for i, link in enumerate(links) if link],
                np.array([shapes[link[0][0]][-1] for link in links if link]),
            )
            for light in sumo.trafficlight.getIDList()
            for links in [sumo.trafficlight.getControlledLinks(light)]
        ]

    def _paint(self, picture: Array, places: Array, colours: object, side: int) -> None:
        """Squares of `side` pixels around places in metres."""
        x, y = ((places - self.low) * self.scale + MARGIN).astype(int).T
        y = len(picture) - 1 - y
        for dx in range(-(side // 2), (side + 1) // 2):
            for dy in range(-(side // 2), (side + 1) // 2):
                inside = (y + dy >= 0) & (y + dy < picture.shape[0]) & (x + dx >= 0) & (x + dx < picture.shape[1])
                shades = colours[inside] if isinstance(colours, np.ndarray) else colours
                picture[(y + dy)[inside], (x + dx)[inside]] = shades

    def draw(self) -> Array:
        """Draw the current traffic as an image `[height, width, 3]`."""
        picture = self.ground.copy()
        for light, links, places in self.stops:
            state = self.sumo.trafficlight.getRedYellowGreenState(light)
            shades = np.array([LIGHTS.get(state[i].lower(), ROAD) for i in links], np.uint8)
            self._paint(picture, places, shades, max(2, round(2.5 * self.scale)))
        vehicle = self.sumo.vehicle
        names = vehicle.getIDList()
        if names:
            share = np.array([vehicle.getSpeed(n) / max(0.1, vehicle.getAllowedSpeed(n)) for n in names])
            places = np.array([vehicle.getPosition(n) for n in names])
            self._paint(picture, places, speeds_to_colours(share), max(3, round(4.5 * self.scale)))
        return picture
