"""The flags of a transition in the replay buffer."""

TERMINATED, TRUNCATED = 1, 2
VALID = 4  # a transition to learn from
STARTS = 8  # an episode starts
FLIP = 16  # the next to move is the opponent
BEGINS = 32  # a rollout begins
WAITS = 64  # for the next turn, see `Rollout.waits`
