"""Demonstrations: expert transitions that form a fixed part of every batch.

As in Ball et al. 2023, arXiv 2302.02948. They are episodes of `slipstream eval --save`, or a data set of Minari; a run
keeps its own copy.
"""

from __future__ import annotations

import io
import zipfile
from pathlib import Path
from typing import Any

import numpy as np

from slipstream.config import telemetry
from slipstream.envs.core.spaces import Actions, Observations
from slipstream.errors import ConfigError
from slipstream.experience.replay_buffer.transforms import Selection, Transform
from slipstream.rollout import Array, Batch, Step
from slipstream.store.checkpoint import write_file

FILE = "demonstrations.npz"  # in a run's directory
FIELDS = {
    "obs": "as the network sees them, of each episode one more than it has steps",
    "action": "as the environment takes them",
    "reward": "of each step",
    "terminated": "of each episode, whether it ended by itself",
    "length": "steps of each episode",
}
FIELD = "replay.demonstrations"


class Episodes:
    """Records whole episodes of parallel environments."""

    def __init__(self, copies: int) -> None:
        self.now: list[list[tuple[Any, ...]]] = [[] for _ in range(copies)]
        self.done: dict[str, list[Any]] = {name: [] for name in FIELDS}

    def add(self, obs: Array, action: Array, step: Step, wanted: Array, cut: Array) -> None:
        """One step of all environments; `wanted` are those whose episodes count, `cut` those that are ended here."""
        final = {} if step.final is None else dict(zip(step.final[0].tolist(), step.final[1], strict=True))
        ended = step.terminated | step.truncated | cut
        for b in np.flatnonzero(step.valid & wanted).tolist():
            self.now[b].append((obs[b].copy(), action[b], float(step.reward[b])))
            if ended[b]:
                self._end(b, np.array(final.get(b, step.obs[b])), bool(step.terminated[b]))

    def _end(self, copy: int, last: Array, terminated: bool) -> None:
        seen, actions, rewards = zip(*self.now[copy], strict=True)
        self.now[copy] = []
        self.end(np.stack([*seen, last]), np.stack(actions), np.array(rewards, np.float32), terminated)

    def end(self, obs: Array, action: Array, reward: Array, terminated: bool) -> None:
        """A whole episode."""
        for name, value in zip(FIELDS, (obs, action, reward, [terminated], [len(reward)]), strict=True):
            self.done[name].append(value)

    def restore_units(self, encoder: Observations) -> None:
        """Undo the run's `observation_offset` and `observation_scale`, which another run does not have."""
        if (affine := encoder.affine(slice(None), (-1,))) is not None:
            for obs in self.done["obs"]:
                numbers = encoder.numbers(obs.reshape(len(obs), -1))
                numbers[:] = numbers / affine[1] + affine[0]

    def save(self, file: Path) -> None:
        """Write all of them.

        Raises:
            ConfigError: it cannot be written there.
        """
        memory, arrays = io.BytesIO(), {name: np.concatenate(parts) for name, parts in self.done.items()}
        np.savez_compressed(memory, **arrays)  # type: ignore[arg-type]
        try:
            write_file(file, memory.getvalue())
        except OSError as e:
            raise ConfigError(f"save: cannot write {file}: {e.strerror}") from None


def keep(source: str, directory: Path, encoder: Observations, decoder: Actions) -> None:
    """Put a run's demonstrations into its directory; those that are there stay.

    Raises:
        ConfigError: there are none, or they are of another environment.
    """
    file = directory / FILE
    if file.exists():
        return
    if Path(source).is_dir():
        raise ConfigError(
            f"{FIELD}: {source} is a directory; `slipstream eval {source} --save FILE.npz` writes episodes of a run"
        )
    if source.lower().endswith(".npz") or Path(source).exists():
        arrays = read(Path(source))
    else:
        arrays = from_minari(source, encoder)
    if arrays["obs"].shape[1:] != encoder.shape or arrays["obs"].dtype != encoder.dtype:
        raise ConfigError(
            f"{FIELD}: observations in {source} are {arrays['obs'].dtype} {arrays['obs'].shape[1:]}, those of the run "
            f"{encoder.dtype} {encoder.shape}"
        )
    taken = decoder.space.shape or ()
    if arrays["action"].shape[1:] != taken:
        raise ConfigError(
            f"{FIELD}: actions in {source} have the shape {arrays['action'].shape[1:]}, those of the run {taken}"
        )
    made = Episodes(0)
    made.done = {name: [arrays[name]] for name in FIELDS}
    made.save(file)


def read(file: Path) -> dict[str, Array]:
    """The arrays of a file that `Episodes` wrote.

    Raises:
        ConfigError: it is none, or holds nothing.
    """
    try:
        with np.load(file, allow_pickle=False) as opened:
            arrays = {name: np.asarray(opened[name]) for name in FIELDS}
    except FileNotFoundError:
        raise ConfigError(f"{FIELD}: there is no file {file}") from None
    except (OSError, ValueError, KeyError, EOFError, TypeError, AttributeError, zipfile.BadZipFile) as e:
        raise ConfigError(f"{FIELD}: {file} was not written by `slipstream eval --save`: {e}") from None
    steps = int(arrays["length"].sum())
    if not steps:
        raise ConfigError(f"{FIELD}: {file} holds no steps")
    found = len(arrays["reward"]), len(arrays["action"]), len(arrays["obs"])
    if found != (steps, steps, steps + len(arrays["length"])):
        raise ConfigError(f"{FIELD}: {file} is damaged: its arrays do not fit together")
    if not (np.isfinite(arrays["obs"]).all() and np.isfinite(arrays["reward"]).all()):
        raise ConfigError(f"{FIELD}: {file} holds numbers that are not finite")
    return arrays


def from_minari(name: str, encoder: Observations) -> dict[str, Array]:
    """A data set that Minari has on this machine.

    Raises:
        ConfigError: it has none of this name, or Minari is not installed.
    """
    telemetry.opt_out()
    try:
        import minari
    except ImportError:
        raise ConfigError(
            f"{FIELD}: {name!r} is not a file; data sets of Minari need: pip install 'slipstream-rl[minari]'"
        ) from None
    try:
        data = minari.load_dataset(name)
        made = Episodes(0)
        for e in data.iterate_episodes():
            seen = encoder.encode(e.observations, (len(e.rewards) + 1,))
            made.end(seen, np.asarray(e.actions), np.asarray(e.rewards, np.float32), bool(e.terminations[-1]))
    except (FileNotFoundError, ImportError) as e:
        here = ", ".join(sorted(minari.list_local_datasets())[:5]) or "none"
        raise ConfigError(
            f"{FIELD}: no data set {name!r} here ({e}); `minari download {name}` fetches it. Here are: {here}"
        ) from None
    except (KeyError, ValueError, TypeError, IndexError) as e:
        raise ConfigError(f"{FIELD}: data set {name!r} does not fit the environment's observations: {e}") from None
    return {name: np.concatenate(parts) for name, parts in made.done.items()}


class Demonstrations(Transform):
    """Replaces a fraction of each batch with demonstrations."""

    def __init__(
        self, file: Path, decoder: Actions, share: float, steps: int, gamma: float, scale: float, clip: bool = False
    ) -> None:
        """`share` of a batch are demonstrations; returns are of `steps` steps.

        Rewards are treated as the collector treats them: with `clip` clipped to [-1, 1], then multiplied by `scale`.
        """
        a = read(file)
        self.share, self.obs, self.action = share, a["obs"], decoder.encode(a["action"])
        length = a["length"].astype(np.int64)
        episode = np.repeat(np.arange(len(length)), length)
        now = np.arange(len(episode))
        end = np.cumsum(length)[episode]  # the first step that is of another episode
        self.at = now + episode  # where in `obs` each step was seen from
        taken = np.minimum(end - now, steps)
        self.next_obs = self.at + taken
        self.reward, reward = (
            np.zeros(len(now), np.float32),
            np.float32(scale) * (np.clip(a["reward"], -1, 1) if clip else a["reward"]),
        )
        for k in range(steps):
            there = now + k < end
            self.reward[there] += np.float32(gamma**k) * reward[now[there] + k]
        over = a["terminated"].astype(bool)[episode] & (now + taken == end)
        self.discount = np.where(over, 0, gamma**taken).astype(np.float32)

    def apply(self, batch: Batch, selection: Selection) -> Array:
        """See `Transform.apply`."""
        return self.mix(batch, selection.rng)

    def mix(self, batch: Batch, rng: np.random.Generator) -> Array:
        """Put demonstrations into a batch; returns their indices."""
        rows = np.flatnonzero(rng.random(len(batch.obs)) < self.share)
        drawn = rng.integers(len(self.at), size=len(rows))
        batch.obs[rows], batch.next_obs[rows] = self.obs[self.at[drawn]], self.obs[self.next_obs[drawn]]
        batch.action[rows], batch.reward[rows] = self.action[drawn], self.reward[drawn]
        batch.discount[rows], batch.mask[rows], batch.weight[rows] = self.discount[drawn], True, 1
        return rows
