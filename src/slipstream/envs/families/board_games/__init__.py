"""Two-player board games: positions, the game as a tree, and programs that play it."""
