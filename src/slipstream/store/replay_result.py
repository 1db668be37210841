"""The result of a deterministic replay, and the error for a difference."""

from __future__ import annotations

from dataclasses import asdict, dataclass

from slipstream.config.values import Json
from slipstream.errors import RunFailed

ENVIRONMENT = "an environment that is not deterministic given its seed, or whose code or version is another one now"
ARITHMETIC = (
    "changed code of the network or the loss; where torch computes them, other versions of torch or NumPy, another "
    "kind of CPU, or kernels (slipstream doctor) or a C++ compiler on one side only"
)


@dataclass(frozen=True)
class Replay:
    """The result of a deterministic replay.

    Attributes:
        begun: contributions before the checkpoint that it began with.
        rollouts: of actors, that a learner consumed.
        checkpoints: whose weights were compared.
        cpu_seconds: spent by this process.
        not_finite: contributions that were dropped for NaN or Inf.
        first_not_finite: worker and update of the first of these.
        looked_at: what `worker` was computing, if one was asked for.
        files: the files written for it.
        is_search: its contributions are the batches of a search without gradients.
        compared: what its contributions are and what was compared of them, unless they are gradients.
    """

    run: str
    identical: bool
    updates: int
    contributions: int
    checksums: int
    workers: int
    final_checksum: int
    compared_with_checkpoint: bool
    steps: int
    seconds: float
    begun: int = 0
    rollouts: int = 0
    checkpoints: int = 0
    cpu_seconds: float = 0.0
    not_finite: int = 0
    first_not_finite: dict[str, int] | None = None
    looked_at: Json | None = None
    files: str | None = None
    is_search: bool = False
    compared: str = ""

    def to_dict(self) -> Json:
        """Return the fields as a JSON-compatible dict."""
        return asdict(self)


class Differs(RunFailed):
    """The replay differs from the record; the message names the first difference.

    `event` holds the same as values: worker, update, quantity, what was recorded and what is now.
    """

    def __init__(self, text: str, **event: object) -> None:
        super().__init__(text)
        self.event = event
