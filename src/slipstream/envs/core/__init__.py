"""The code that all environment families share: vectorization, spaces, infos, goals and saved state."""
