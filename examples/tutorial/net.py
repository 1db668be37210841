"""An actor-critic network for CartPole, as an A3C script has it. It imports nothing of Slipstream."""

from torch import Tensor, nn


class ActorCritic(nn.Module):
    """Returns the logits of the actions, and the value."""

    def __init__(self, obs_dim: int, n_actions: int) -> None:
        super().__init__()
        self.actor = nn.Sequential(nn.Linear(obs_dim, 64), nn.Tanh(), nn.Linear(64, n_actions))
        self.critic = nn.Sequential(nn.Linear(obs_dim, 64), nn.Tanh(), nn.Linear(64, 1))

    def forward(self, obs: Tensor) -> tuple[Tensor, Tensor]:
        """Compute both for a batch of observations."""
        return self.actor(obs), self.critic(obs)
