"""What the flags of a row of replay say, of each of its columns."""

TERMINATED, TRUNCATED = 1, 2
VALID = 4  # there is something to learn from
STARTS = 8  # an episode does
FLIP = 16  # the next to move is the opponent
BEGINS = 32  # a rollout does
WAITS = 64  # for the next turn, see `Rollout.waits`
