"""The observations that episodes have had before a rollout, from which a recurrent state for another goal follows."""

from __future__ import annotations

from typing import NamedTuple

import numpy as np

from slipstream.rollout import Array, Rollout, Source

MAX_STEPS = 1_024  # that are kept of an episode, as the network repeats them all for each rollout


class Past(NamedTuple):
    """The L timesteps before a rollout. A column without a start has lost the beginning of its episode."""

    obs: Array  # [L, B, width], not normalized
    starts: Array  # [L, B]


class OpenEpisodes:
    """Keeps the unfinished episodes of every actor whose rollouts it is given."""

    def __init__(self) -> None:
        self.pasts: dict[int, Past] = {}  # by actor
        self.expected: dict[int, tuple[int, int]] = {}  # the incarnation and number of the rollout that continues each

    def advance(self, rollout: Rollout) -> Past:
        """Return the timesteps before a rollout or a batch of rollouts, and keep its own."""
        sources = rollout.sources or (rollout.source,)
        width = len(rollout.state) // len(sources)
        parts = [slice(i * width, (i + 1) * width) for i in range(len(sources))]
        pasts = []
        for source, part in zip(sources, parts, strict=True):
            assert source is not None
            pasts.append(self._advance_actor(source, rollout.obs[:, part], rollout.starts[:, part]))

        steps = max(len(past.obs) for past in pasts)
        obs = np.repeat(rollout.obs[:1], steps, 0)  # a network may reject padding that is outside its space
        starts = np.zeros((steps, len(rollout.state)), bool)
        for past, part in zip(pasts, parts, strict=True):
            obs[steps - len(past.obs) :, part] = past.obs
            starts[steps - len(past.obs) :, part] = past.starts
        return Past(obs, starts)

    def _advance_actor(self, source: Source, obs: Array, starts: Array) -> Past:
        past = Past(obs[:0], starts[:0])
        follows = self.expected.get(source.worker) == (source.incarnation, source.rollout)
        if follows and not starts[0].all():
            past = self.pasts[source.worker]
        obs = np.concatenate([past.obs, obs])[-MAX_STEPS - 1 :]
        starts = np.concatenate([past.starts, starts])[-MAX_STEPS - 1 :]
        ages = starts[::-1].argmax(0)  # 0 without a start
        kept = slice(len(obs) - 1 - int(ages.max()), -1)  # the last row opens the next rollout
        self.pasts[source.worker] = Past(obs[kept], starts[kept])
        self.expected[source.worker] = source.incarnation, source.rollout + 1
        return past

    def save(self) -> dict[str, Array]:
        """Return the state that `restore` takes."""
        arrays = {}
        for actor, past in self.pasts.items():
            arrays[f"{actor}.obs"] = past.obs
            arrays[f"{actor}.starts"] = past.starts
            arrays[f"{actor}.expected"] = np.array(self.expected[actor])
        return arrays

    def restore(self, arrays: dict[str, Array]) -> None:
        """Restore the state that `save` returned."""
        for actor in {int(name.partition(".")[0]) for name in arrays}:
            self.pasts[actor] = Past(arrays[f"{actor}.obs"].copy(), arrays[f"{actor}.starts"].astype(bool))
            incarnation, rollout = arrays[f"{actor}.expected"].tolist()
            self.expected[actor] = incarnation, rollout
