"""The plain CNNs that `net.torso` may name. The networks, the kernels and the limits of policy files read them here."""

CONVOLUTIONS = {  # (channels, kernel size, stride) of each convolution, and the features
    # Mnih et al. 2015, "Human-level control through deep reinforcement learning"
    "nature": (((32, 8, 4), (64, 4, 2), (64, 3, 1)), 512),
    # Mnih et al. 2013, "Playing Atari with deep reinforcement learning", and A3C's: half of nature's work
    "nips": (((16, 8, 4), (32, 4, 2)), 256),
    "a3c": (((32, 8, 4), (64, 4, 2)), 256),  # the same with twice the channels
}
