"""Each worker's counters in shared memory: one row per worker, one writer per row.

All are cumulative, also across restarts, so a reader needs no lock: it takes differences between two polls.
"""

from __future__ import annotations

from enum import IntEnum, IntFlag

STALENESS_BINS = 64  # last bin: this or more


class Counter(IntEnum):
    """Index of each number in a worker's row of float64."""

    # life
    BEAT = 0  # grows with every environment step: the heartbeat
    PHASE = 1  # what the worker is doing now: see Phase
    INCARNATION = 2
    PULLED = 3  # version the worker computes from
    PAUSED = 4  # last pause request it has obeyed
    ACTIVE = 5  # 1 while it takes part (the `sync` rule waits for active workers only)
    OFFERED = 6  # tick + 1 of the round its gradient is offered to (`sync`)
    CLOCK = 7  # `server`: its applied gradients, starting from the slowest worker's count
    # work
    ROLLOUTS = 8
    STEPS = 9  # environment steps, reset rows not counted
    UPDATES = 10  # versions this worker's pushes made or took part in
    EPISODES = 11
    NONFINITE = 12  # gradients dropped because of NaN or Inf
    NONFINITE_IN_A_ROW = 13
    ENV_FAILURES = 14
    BYTES = 15  # copied between the store and the worker
    BYTES_DOWN = 30  # weights the worker has received
    BYTES_UP = 31  # gradients the worker has sent, as they were sent
    # time, seconds
    T_COLLECT = 16
    T_GRADIENT = 17
    T_PULL = 18
    T_WAIT = 19  # for the lock, or for the other workers in `sync`
    T_APPLY = 20
    T_BLOCKED = 21  # fraction of T_WAIT spent on other workers (`sync`, `server`) rather than on the lock
    T_IDLE = 22  # a server or learner: time with nothing to apply or to learn from
    T_ENVIRONMENT = 23  # fraction of T_COLLECT in which environments were stepped
    T_SEND = 58  # handing over gradients or rollouts
    T_PAUSED = 59  # for a checkpoint
    # reads of the store
    READS = 24
    READ_RETRIES = 25  # read again because writers lapped the reader
    READS_OVERLAPPED = 26  # hogwild: reads during which another worker was writing
    READS_BAD = 27  # --check-reads: reads whose checksum did not match
    # in-place writes (hogwild)
    WRITES_BEGUN = 28
    WRITES_DONE = 29
    # sums over rollouts; divide by LEARNED
    LEARNED = 32
    LOSS = 33
    GRADIENT_NORM = 37  # before clipping
    GRADIENT_NORM_CLIPPED = 38  # after clipping
    CLIPPED = 39  # rollouts whose gradient was clipped
    LEARNING_RATE = 41
    STALENESS = 42
    STALENESS_MAX = 43
    DROPPED_STALE = 46  # `server`: gradients dropped as too old
    DUPLICATES = 47  # `server`: messages that came again and were not applied again
    # finished episodes are in a ring; how many were ever written
    EPISODE_HEAD = 48
    # actors and a learner
    BYTES_ROLLOUTS = 49  # written by actors for the learner
    TAKEN = 50  # rollouts learned from
    LAG = 51  # the summed policy lag of those rollouts
    LAG_MAX = 52
    ROLLOUTS_DROPPED = 53  # collected and not learned from
    SAMPLES_AGAIN = 54  # samples that were overwritten during the copy, and resampled
    SAMPLE_AGE = 55  # the summed age of the samples, in environment steps
    REPLAY_SIZE = 56  # transitions in the replay buffer
    # the owner of a device, and its inference server
    PASSES = 60  # forward passes
    ANSWERED = 61  # observations in them
    T_QUEUED = 62  # sum over those of the time until their pass began
    T_ANSWERING = 63  # seconds of the server's thread
    T_DEVICE_ACTS = 44  # seconds for which the device had work of the server,
    T_DEVICE_LEARNS = 45  # and of the learner
    DEVICE_MIB = 57  # that torch holds there; not cumulative
    REWARD = 64  # the sum of raw rewards,
    REWARDED = 65  # and their steps
    OPEN_STEPS = 66  # of the rollout that is being collected, where steps are slow
    MASKS = 67  # 1 once its environments have masked actions
    FINISHED_JOBS = 68  # episodes of a search, whose learner gives up those that kill their workers
    COMPILING = 69  # 1 while it records or compiles a graph
    GRAPHS = 70  # the `Graphs` that it has obtained from the compiler
    HISTOGRAM = 72  # STALENESS_BINS numbers from here on


ROW = Counter.HISTOGRAM + STALENESS_BINS
EPISODE_RING_SIZE = 4096  # finished episodes that are buffered for the parent


class Graphs(IntFlag):
    """The functions of a worker that torch's compiler can take over."""

    LOSS = 1
    ACTING = 2


class Phase(IntEnum):
    """A worker's current activity, which distinguishes waiting from hanging."""

    STARTING = 0
    COLLECT = 1
    GRADIENT = 2
    WAIT = 3
    APPLY = 4
    PAUSED = 5
    LEFT = 6
