"""`slipstream serve`: an agent, or a trained policy, for programs that connect over TCP."""
